#include "history/undo_logs.h"

#include <assert.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/lineage_own.h"

#define REMOVED_PREFIX ".removed-"
#define WITNESS_FILE "witness" /* as in python/reitos/autosave/checking/witness/steps.py */

struct sweep {
    uv_loop_t *loop;
    struct lineages *lineages;
    struct fs_root root;
    bool is_open;
    json_t *candidates, *renamed; /* arrays of names in `root` */
    size_t next;                  /* of `candidates` */
    void (*done)(void *arg);
    void *arg;
};

static void report(const struct err *e)
{
    log_warn("cannot remove undo logs", "reason", e->msg, NULL);
}

static void remove_renamed(void *arg)
{
    const struct sweep *s = arg;
    json_foreach_item(item, s->renamed) {
        struct err e = {0};
        if (fs_remove_tree(&s->root, json_string_value(item), &e) < 0)
            report(&e);
    }
}

static void finish(void *arg)
{
    struct sweep *s = arg;
    if (s->is_open)
        fs_root_close(&s->root);
    json_decref(s->candidates);
    json_decref(s->renamed);
    s->done(s->arg);
    free(s);
}

static void check_next(struct sweep *s);

static void on_versions(void *arg, const struct err *failed, const struct version_ref *v, size_t n)
{
    struct sweep *s = arg;
    const char *lineage = json_string_value(json_array_get(s->candidates, s->next++));
    assert(lineage);
    bool is_needed = failed || heads_use(s->lineages, lineage);
    for (size_t i = 0; i < n; i++)
        is_needed |= v[i].autosave != 0;
    if (failed)
        report(failed);
    if (!is_needed) {
        autofree char *name =
            xasprintf(REMOVED_PREFIX "%s-%lld", lineage, (long long)sys.wall_us());
        struct err e = {0};
        if (fs_rename(&s->root, lineage, name, &e) < 0)
            report(&e);
        else
            json_array_append_new(s->renamed, json_string(name));
    }
    check_next(s);
}

static void check_next(struct sweep *s)
{
    const char *lineage = json_string_value(json_array_get(s->candidates, s->next));
    if (lineage)
        lineage_versions(s->lineages, lineage, on_versions, s);
    else
        loop_work(s->loop, remove_renamed, finish, s);
}

static int list_folders(struct sweep *s, const char *data, const json_t *closed, struct err *e)
{
    autofree char *path = xasprintf("%s/undo", data);
    DIR *dir;
    int rc = fs_root_open(path, &s->root, e);
    s->is_open = rc >= 0;
    if (rc >= 0)
        rc = fs_opendir(&s->root, "", &dir, e);
    if (rc < 0)
        return rc;
    for (const struct dirent *entry; (entry = readdir(dir));) {
        if (text_starts_with(entry->d_name, REMOVED_PREFIX))
            json_array_append_new(s->renamed, json_string(entry->d_name));
        else if (json_object_get(closed, entry->d_name))
            json_array_append_new(s->candidates, json_string(entry->d_name));
    }
    closedir(dir);
    return 0;
}

void undo_logs_collect(uv_loop_t *loop, struct lineages *ls, const char *data, const json_t *closed,
                       void (*done)(void *arg), void *arg)
{
    struct sweep *s = xcalloc(1, sizeof *s);
    *s = (struct sweep){.loop = loop,
                        .lineages = ls,
                        .candidates = json_array(),
                        .renamed = json_array(),
                        .done = done,
                        .arg = arg};
    struct err e = {0};
    int rc = list_folders(s, data, closed, &e);
    if (rc < 0 && rc != ERR_NOT_FOUND)
        report(&e);
    check_next(s);
}

typedef int (*folder_visitor)(const struct fs_root *root, const char *folder, struct err *e);

/* Calls visit() for each folder in `parent`, which need not exist. Stops at the first error. */
static int visit_folders(const struct fs_root *root, const char *parent, folder_visitor visit,
                         struct err *e)
{
    DIR *dir;
    int rc = fs_opendir(root, parent, &dir, e);
    if (rc < 0)
        return rc == ERR_NOT_FOUND ? 0 : rc;
    for (const struct dirent *entry; rc >= 0 && (entry = readdir(dir));) {
        autofree char *inner = xasprintf("%s/%s", parent, entry->d_name);
        struct stat st;
        if (entry->d_name[0] == '.')
            continue;
        rc = fs_stat(root, inner, &st, e);
        if (rc >= 0 && S_ISDIR(st.st_mode))
            rc = visit(root, inner, e);
        if (rc == ERR_NOT_FOUND) /* there is no witness, or a kernel has just removed the log */
            rc = 0;
    }
    closedir(dir);
    return rc;
}

static int erase_witness_of_log(const struct fs_root *root, const char *log, struct err *e)
{
    autofree char *file = xasprintf("%s/" WITNESS_FILE, log);
    return fs_unlink(root, file, e);
}

static int erase_witnesses_of_cell(const struct fs_root *root, const char *cell, struct err *e)
{
    return visit_folders(root, cell, erase_witness_of_log, e);
}

int undo_logs_erase_witnesses(const char *data, const char *lineage, struct err *e)
{
    assert(data && lineage);
    autofree char *path = xasprintf("%s/undo", data);
    struct fs_root root;
    int rc = fs_root_open(path, &root, e);
    if (rc < 0)
        return rc == ERR_NOT_FOUND ? 0 : rc;
    rc = visit_folders(&root, lineage, erase_witnesses_of_cell, e);
    fs_root_close(&root);
    return rc;
}
