/* Notebooks by their path below the root, for clusters: each node has its own replica of a file. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/lineage_own.h"

struct assign {
    struct lineages *ls;
    char *kernel, *path;
    char lineage[SYS_UUID_MAX];
    lineage_id_cb cb;
    void *arg;
};

static void assign_end(struct assign *a, const struct err *e)
{
    a->cb(a->arg, e, e ? NULL : a->lineage, 0);
    free(a->kernel);
    free(a->path);
    free(a);
}

static void on_assigned(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct err e = {0};
    (void)kv, (void)n;
    if (rc != 0)
        meta_failed(rc, &e);
    assign_end(arg, rc ? &e : NULL);
}

static void on_assign(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct assign *a = arg;
    struct err e = {0};
    struct record r = {0};
    if (record_read(&r, rc, kv, n, &e) < 0) {
        assign_end(a, &e);
        return;
    }
    snprintf(a->lineage, sizeof a->lineage, "%s", json_get_str(r.value, "lineage", ""));
    if (!r.value)
        sys_uuid(a->lineage);
    autojson json_t *notebook = json_pack("{s:s}", "lineage", a->lineage);
    autojson json_t *kernel =
        json_pack("{s:s,s:s,s:i}", "lineage", a->lineage, "path", a->path, "head", 0);
    autofree char *nkey = record_key("notebook", a->path), *ntext = json_text(notebook);
    autofree char *kkey = record_key("kernel", a->kernel), *ktext = json_text(kernel);
    struct meta_change c[] = {{kkey, ktext, strlen(ktext), 0},
                              {nkey, ntext, strlen(ntext), r.revision}};
    meta_txn(a->ls->m, c, COUNTOF(c), on_assigned, a);
    record_free(&r);
}

void paths_assign(struct lineages *ls, const char *kernel, const char *path, lineage_id_cb cb,
                  void *arg)
{
    struct assign *a = xcalloc(1, sizeof *a);
    *a = (struct assign){ls, xstrdup(kernel), xstrdup(path), "", cb, arg};
    record_get(ls->m, "notebook", path, on_assign, a);
}

struct rename {
    struct lineages *ls;
    char *from, *to;
};

static struct rename *rename_new(struct lineages *ls, const char *from, const char *to)
{
    struct rename *r = xcalloc(1, sizeof *r);
    *r = (struct rename){ls, xstrdup(from), xstrdup(to)};
    return r;
}

static void rename_free(struct rename *r)
{
    free(r->from);
    free(r->to);
    free(r);
}

static void on_rename_done(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)arg, (void)kv, (void)n;
    if (rc != 0)
        log_warn("versions keep a notebook's old path", "reason", err_text(rc), NULL);
}

static void on_rename_list(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct rename *r = arg;
    if (rc != 0)
        on_rename_done(NULL, rc, NULL, 0);
    for (size_t i = 0; i < n; i++) {
        autofree char *path = path_moved(kv[i].key + strlen("notebook/"), r->from, r->to);
        if (!path)
            continue;
        autofree char *key = record_key("notebook", path);
        struct meta_change c[] = {{key, kv[i].value, kv[i].len, META_ANY},
                                  {kv[i].key, NULL, 0, kv[i].revision}};
        meta_txn(r->ls->m, c, COUNTOF(c), on_rename_done, NULL);
    }
    rename_free(r);
}

void paths_renamed(struct lineages *ls, const char *from, const char *to)
{
    autofree char *prefix = record_key("notebook", from);
    meta_get(ls->m, prefix, 1, on_rename_list, rename_new(ls, from, to));
}

/* ---- notebooks that are deleted ---- */

struct deletions { /* a notebook, or all in a folder */
    struct lineages *ls;
    char *path;
    size_t left; /* under way */
    void (*done)(void *arg);
    void *arg;
};

struct deletion {
    struct deletions *all;
    char *notebook, *lineage; /* keys */
    uint64_t revision;        /* of the notebook's record */
};

static void one_less(struct deletions *all)
{
    if (--all->left)
        return;
    all->done(all->arg);
    free(all->path);
    free(all);
}

static void on_deleted(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)kv, (void)n;
    if (rc != 0)
        log_warn("the next notebook of that name has the versions of the one that was deleted",
                 "reason", err_text(rc), NULL);
    one_less(arg);
}

static void on_deletion(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct deletion *d = arg;
    struct record r = {0};
    if (record_read(&r, rc, kv, n, NULL) == 0 && r.value) {
        json_set_int(r.value, "deleted", sys.wall_us());
        autofree char *text = json_text(r.value);
        struct meta_change c[] = {{d->lineage, text, strlen(text), r.revision},
                                  {d->notebook, NULL, 0, d->revision}};
        meta_txn(d->all->ls->m, c, COUNTOF(c), on_deleted, d->all);
    } else {
        one_less(d->all);
    }
    record_free(&r);
    free(d->notebook);
    free(d->lineage);
    free(d);
}

static void on_deletion_list(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct deletions *all = arg;
    for (size_t i = 0; i < n; i++) {
        autofree char *path = path_moved(kv[i].key + strlen("notebook/"), all->path, all->path);
        autojson json_t *record = NULL;
        if (!path || json_parse(kv[i].value, kv[i].len, &record, NULL) < 0)
            continue;
        struct deletion *d = xcalloc(1, sizeof *d);
        *d = (struct deletion){all, xstrdup(kv[i].key),
                               record_key("lineage", json_get_str(record, "lineage", "")),
                               kv[i].revision};
        all->left++;
        meta_get(all->ls->m, d->lineage, 0, on_deletion, d);
    }
    on_deleted(all, rc, NULL, 0);
}

void paths_deleted(struct lineages *ls, const char *path, void (*done)(void *arg), void *arg)
{
    struct deletions *all = xcalloc(1, sizeof *all);
    *all = (struct deletions){ls, xstrdup(path), 1, done, arg};
    autofree char *prefix = record_key("notebook", path);
    meta_get(ls->m, prefix, 1, on_deletion_list, all);
}
