#include "history/child_runs.h"

#include <assert.h>
#include <fnmatch.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "history/notebook_index.h"

/* The brackets prevent trigraphs. */
#define LINEAGE_PATTERN "????????[-]????[-]????[-]????[-]????????????"

/* The folders of the data folder that have one subfolder for each notebook. */
static const struct {
    const char *name;
    const char *pattern; /* of the rest of a run file's path */
} folders[] = {{"children", LINEAGE_PATTERN "/*.resume.d"},
               {"ranks.resume.d", LINEAGE_PATTERN "/ranks-*"}};

/* Returns the lineage that a run file's path contains, or NULL. Heap. */
static char *find_notebook(const char *path)
{
    for (size_t i = 0; i < COUNTOF(folders); i++) {
        autofree char *folder = xasprintf("/%s/", folders[i].name);
        for (const char *at = strstr(path, folder); at; at = strstr(at + 1, folder)) {
            const char *rest = at + strlen(folder);
            if (fnmatch(folders[i].pattern, rest, FNM_PATHNAME | FNM_LEADING_DIR) == 0)
                return xstrndup(rest, strcspn(rest, "/"));
        }
    }
    return NULL;
}

/* Returns the lineage of the script that started a rank, or NULL. Heap. */
static char *find_script(const char *path, const json_t *lineages_by_path)
{
    const char *suffix = strstr(path, ".resume.d/ranks-");
    if (!suffix || fnmatch(".resume.d/ranks-*/rank*.resume", suffix, FNM_PATHNAME) != 0)
        return NULL;
    autofree char *run_file = xstrndup(path, (size_t)(suffix - path) + strlen(".resume"));
    return xstrdup(json_get_str(lineages_by_path, run_file, NULL));
}

json_t *child_runs_find_parents(const struct meta_kv *files, size_t count)
{
    struct notebook_index index = {0};
    for (size_t i = 0; i < count; i++) {
        autofree char *text = xstrndup(files[i].value, files[i].len);
        /* notebooks.c logs a damaged record. */
        IGNORE_RESULT(notebook_index_load(&index, files[i].key + strlen("file/"), text, NULL));
    }
    autojson json_t *lineages_by_path = json_object();
    for (size_t i = 0; i < index.count; i++) {
        const struct notebook_entry *n = index.entries[i];
        if (n->state == NOTEBOOK_PRESENT)
            json_object_set_new_nocheck(lineages_by_path, n->file.path, json_string(n->lineage));
    }
    json_t *parents = json_object();
    for (size_t i = 0; i < index.count; i++) {
        const struct notebook_entry *n = index.entries[i];
        autofree char *parent = find_notebook(n->file.path);
        if (!parent)
            parent = find_script(n->file.path, lineages_by_path);
        if (parent)
            json_set_str(parents, n->lineage, parent);
    }
    notebook_index_free(&index);
    return parents;
}

static bool has_savepoints(const json_t *record)
{
    return json_object_size(json_object_get(record, "autosaves")) > 0;
}

bool child_runs_is_orphan(const char *data, const json_t *record, const char *parent,
                          const json_t *parent_record)
{
    assert(data && record && parent);
    if (json_object_size(json_object_get(record, "tags")))
        return false;
    if (parent_record)
        return has_savepoints(record) && !has_savepoints(parent_record);
    /* A deletion removes the undo logs. If they are still there, the parent may have got another ID
     * when the mirror joined two histories of its notebook (mirror/twins.c). */
    autofree char *undo_logs = xasprintf("%s/undo/%s", data, parent);
    return access(undo_logs, F_OK) < 0;
}

static int remove_folder(const char *path, const char *name, struct err *e)
{
    struct fs_root root;
    int rc = fs_root_open(path, &root, e);
    if (rc < 0)
        return rc;
    rc = fs_remove_tree(&root, name, e);
    fs_root_close(&root);
    return rc;
}

void child_runs_remove_files(const char *data, const char *parent)
{
    if (fnmatch(LINEAGE_PATTERN, parent, FNM_PATHNAME) != 0) /* from the key of a damaged record */
        return;
    for (size_t i = 0; i < COUNTOF(folders); i++) {
        autofree char *path = xasprintf("%s/%s", data, folders[i].name);
        struct err e = {0};
        int rc = remove_folder(path, parent, &e);
        if (rc < 0 && rc != ERR_NOT_FOUND)
            log_warn("cannot remove the run files of a deleted notebook", "reason", e.msg, NULL);
    }
}
