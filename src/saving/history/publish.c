/* Publishing a version: one transaction on the records of the version, its lineage and its kernel.
 */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "history/head_own.h"
#include "history/last_run.h"
#include "history/timeline.h"
#include "history/witnesses.h"

#define TRACK_US 10000000
#define AUTOSAVES_MAX 16 /* names per lineage */

struct publish {
    struct head *h;
    struct chunk_id body;
    uint64_t seq, number;
    int tries, flags, revives;
    char *branch;
    json_t *lineage, *kernel; /* as they will be */
    json_t *save;             /* see head_publish_save(); may be NULL */
    json_t *unwitnessed;      /* the logs whose witnesses it deletes */
    publish_cb cb;
    void *arg;
};

static void publish_end(struct publish *p, const struct err *e)
{
    struct head *h = p->h;
    h->writing--;
    p->cb(p->arg, e, e ? 0 : p->number);
    head_release(h);
    json_decref(p->lineage);
    json_decref(p->kernel);
    json_decref(p->save);
    json_decref(p->unwitnessed);
    free(p->branch);
    free(p);
}

static void publish_try(struct publish *p);

static void on_revived(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)arg, (void)rc, (void)kv, (void)n; /* there may be another notebook of that name */
}

/* The notebook was deleted, and somebody still works with it. */
static void revive(const struct head *h)
{
    autojson json_t *notebook = json_pack("{s:s}", "lineage", h->id);
    record_put(h->ls->m, "notebook", h->path, notebook, 0, on_revived, NULL);
}

/* Other programs save the notebook without telling us. */
static void track_file(struct head *h, bool revives)
{
    int64_t now = sys.mono_us();
    if (h->tracked_us && now - h->tracked_us < TRACK_US && !revives)
        return;
    h->tracked_us = now;
    notebook_track(h->ls, h->id, h->path, true);
}

static void on_published(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct publish *p = arg;
    struct head *h = p->h;
    struct err e = {0};
    if (rc == ERR_CONFLICT && ++p->tries < LINEAGE_TRIES) {
        publish_try(p);
        return;
    }
    if (rc != 0) {
        h->doubt |= rc == META_UNKNOWN;
        meta_failed(rc, &e);
        publish_end(p, &e);
        return;
    }
    if (n > 0)
        pairing_advance(&h->ls->pairing, kv[n - 1].revision);
    for (size_t i = 0; i < n; i++) {
        if (text_starts_with(kv[i].key, "lineage/"))
            h->lineages.revision = kv[i].revision;
        else if (text_starts_with(kv[i].key, "kernel/"))
            h->kernels.revision = kv[i].revision;
    }
    json_decref(h->lineages.value);
    h->lineages.value = STEAL(p->lineage);
    json_decref(h->kernels.value);
    h->kernels.value = STEAL(p->kernel);
    head_read_position(h, h->kernels.value);
    h->seq = p->seq;
    h->body = p->body;
    h->moved = 0;
    h->covered = json_get_bool(h->kernels.value, "covered", 0);
    h->bound = 1;
    if (h->path && h->ls->notebooks)
        track_file(h, p->revives);
    else if (h->path && p->revives)
        revive(h);
    publish_end(p, NULL);
}

static void plan_autosave_names(struct publish *p)
{
    json_t *changes = json_object_get(p->save, "autosaves");
    if (!json_object_size(changes))
        return;
    if (!json_is_object(json_object_get(p->lineage, "autosaves")))
        json_object_set_new(p->lineage, "autosaves", json_object());
    json_t *names = json_object_get(p->lineage, "autosaves"), *assigned;
    const char *name;
    json_object_foreach(changes, name, assigned)
    {
        json_object_del(names, name);
        if (json_is_true(assigned) && (p->flags & PUBLISH_AUTOSAVE))
            json_set_int(names, name, (json_int_t)p->number);
    }
    while (json_object_size(names) > AUTOSAVES_MAX)
        record_remove_oldest(names);
}

static void plan_new_head(struct publish *p)
{
    struct head *h = p->h;
    json_t *branches = json_object_get(p->lineage, "branches");
    free(p->branch);
    if (h->branch && (uint64_t)json_get_int(branches, h->branch, 0) == h->at)
        p->branch = xstrdup(h->branch);
    else
        p->branch = xasprintf("run-%llu", (unsigned long long)p->number);
    json_set_int(branches, p->branch, (json_int_t)p->number);
    p->kernel = head_record(h, p->number, p->branch, p->seq, p->flags & PUBLISH_COVERED);
}

static void plan(struct publish *p)
{
    struct head *h = p->h;
    json_decref(p->lineage);
    json_decref(p->kernel);
    p->lineage = json_deep_copy(h->lineages.value);
    p->revives = json_object_del(p->lineage, "deleted") == 0;
    p->number = (uint64_t)json_get_int(p->lineage, "next", 1);
    json_set_int(p->lineage, "next", (json_int_t)p->number + 1);
    if (h->path)
        json_object_del(p->lineage, "transient");
    else if (p->number == 1)
        json_set_bool(p->lineage, "transient", true);
    json_object_del(p->lineage, "evicted");
    if (!json_object_get(p->lineage, "budget_since"))
        json_set_int(p->lineage, "budget_since", sys.wall_us());
    plan_autosave_names(p);
    json_decref(p->unwitnessed);
    p->unwitnessed = witnesses_apply_save(p->lineage, p->save);
    timeline_apply_save(p->lineage, p->save, p->number, sys.wall_us());
    if (p->flags & PUBLISH_AUTOSAVE) {
        p->kernel = head_record(h, h->at, h->branch, p->seq, h->covered);
        json_set_int(p->kernel, "autosave", (json_int_t)p->number);
    } else {
        plan_new_head(p);
    }
    if (!(p->flags & PUBLISH_UNCHANGED))
        h->run.damaged = 0;
    last_run_plan(h, p->lineage, (uint64_t)json_get_int(p->kernel, "head", 0),
                  json_get_bool(p->kernel, "covered", 0), p->flags & PUBLISH_UNCHANGED);
}

json_t *head_origin(const struct head *h, const json_t *save)
{
    autofree char *file = head_notebook_path(h);
    json_t *origin = json_pack("{s:s,s:I,s:I,s:I,s:O*,s:O*}", "lineage", h->id, "number",
                               (json_int_t)json_get_int(h->lineages.value, "next", 1), "parent",
                               (json_int_t)h->at, "time", (json_int_t)sys.wall_us(), "autosave",
                               json_object_get(save, "autosave"), "autosaves",
                               json_object_get(save, "autosaves"));
    json_object_set(origin, "timeline", json_object_get(save, "timeline"));
    json_object_set(origin, "script", json_object_get(save, "script"));
    json_set_str(origin, "notebook", file ? file : h->path); /* if it is UTF-8 */
    if (!h->ls->notebooks)
        json_set_bool(origin, "by_path", true);
    if (h->run.tracked)
        json_object_update_new(origin,
                               json_pack("{s:b,s:s}", "interactive", 1, "kernel", h->kernel));
    return origin;
}

static struct meta_change change(const char *key, char **text, const json_t *v, uint64_t revision)
{
    *text = json_text(v);
    return (struct meta_change){key, *text, strlen(*text), revision};
}

static void publish_write(struct publish *p)
{
    struct head *h = p->h;
    plan(p);
    struct version_ref v = {
        .number = p->number, .parent = h->at, .time_us = sys.wall_us(), .body = p->body};
    v.keep = h->process && !strcmp(h->process, HEAD_JOURNAL);
    v.coalesced = (p->flags & PUBLISH_COALESCED) != 0;
    v.autosave = (p->flags & PUBLISH_AUTOSAVE) != 0;
    autofree char *version = version_ref_text(&v);
    autojson json_t *notebook = json_pack("{s:s}", "lineage", h->id);
    autofree char *vkey = version_key(h->id, p->number);
    autofree char *lkey = record_key("lineage", h->id);
    autofree char *kkey = record_key("kernel", h->kernel);
    autofree char *nkey = record_key("notebook", h->path ? h->path : "");
    char *text[3] = {0};
    size_t n = 0;
    size_t deletions = json_array_size(p->unwitnessed);
    autofree struct meta_change *c = xcalloc(deletions + 4, sizeof *c);
    while (n < deletions) {
        const char *log = json_string_value(json_array_get(p->unwitnessed, n));
        c[n++] = (struct meta_change){witness_key(h->id, log), NULL, 0, META_ANY};
    }
    c[n++] = (struct meta_change){vkey, version, strlen(version), 0};
    c[n++] = change(lkey, &text[0], p->lineage, h->lineages.revision);
    c[n++] = change(kkey, &text[1], p->kernel, h->kernels.revision);
    if (head_lacks_path_record(h))
        c[n++] = change(nkey, &text[2], notebook, META_ANY);
    meta_txn(h->ls->m, c, n, on_published, p);
    for (size_t i = 0; i < COUNTOF(text); i++)
        free(text[i]);
    for (size_t i = 0; i < deletions; i++)
        free((char *)c[i].key);
}

/* A write that was in doubt has taken place: the kernel's record is ours as it is now, and the next
 * version follows that one. */
static void take_record(struct head *h, struct record r)
{
    record_free(&h->kernels);
    h->kernels = r;
    if (h->moved || !h->process || strcmp(json_get_str(r.value, "process", ""), h->process) != 0)
        return;
    head_read_position(h, r.value);
}

/* Whether a record that another node has changed is still, or again, this node's: one that was to
 * go on with the kernel has given it back, or has not done so in time. */
static int is_ours(const struct head *h, const json_t *record)
{
    const struct lineages_ops *ops = h->ls->ops;
    const char *node = json_get_str(record, "node", ""), *taker = json_get_str(record, "taker", "");
    int same = h->process && !strcmp(json_get_str(record, "process", ""), h->process);
    if (!h->ls->node || (!same && (uint64_t)json_get_int(record, "head", 0) != h->at))
        return 0; /* others go on from what it has published */
    if (*taker || head_record_is_foreign(h, record))
        return ops && ops->left_by && ops->left_by(h->ls->arg, h->kernel, *taker ? taker : node);
    return 1;
}

static void on_own_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct publish *p = arg;
    struct head *h = p->h;
    struct err e = {0};
    struct record r = {0};
    if (record_read(&r, rc, kv, n, &e) < 0) {
        publish_end(p, &e);
        return;
    }
    if (!is_ours(h, r.value)) {
        record_free(&r);
        err_set(&e, ERR_CONFLICT, "another process has published versions of kernel %s", h->kernel);
        publish_end(p, &e);
        return;
    }
    take_record(h, r);
    publish_write(p);
}

static void on_reread(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct publish *p = arg;
    struct err e = {0};
    struct record r = {0};
    if (record_read(&r, rc, kv, n, &e) < 0) {
        publish_end(p, &e);
        return;
    }
    if (r.revision == p->h->lineages.revision) {
        record_free(&r);
        record_get(p->h->ls->m, "kernel", p->h->kernel, on_own_record, p);
        return;
    }
    record_free(&p->h->lineages);
    p->h->lineages = r;
    if (!r.value)
        p->h->lineages.value = lineage_record_new();
    publish_write(p);
}

static void on_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct publish *p = arg;
    struct head *h = p->h;
    struct err e = {0};
    struct record r = {0};
    if (record_read(&r, rc, kv, n, &e) < 0) {
        publish_end(p, &e);
        return;
    }
    h->doubt = 0;
    if (r.revision == h->kernels.revision || head_record_is_foreign(h, r.value))
        record_free(&r); /* what another node wrote is a conflict */
    else
        take_record(h, r);
    publish_write(p);
}

static void publish_try(struct publish *p)
{
    if (head_is_foreign(p->h) && !head_is_reserved(p->h)) {
        record_get(p->h->ls->m, "kernel", p->h->kernel, on_own_record, p);
        return;
    }
    if (p->h->doubt) {
        record_get(p->h->ls->m, "kernel", p->h->kernel, on_record, p);
        return;
    }
    if (!p->tries) {
        publish_write(p);
        return;
    }
    record_get(p->h->ls->m, "lineage", p->h->id, on_reread, p);
}

void head_publish_save(struct head *h, const struct chunk_id *body, uint64_t seq, int flags,
                       json_t *save, publish_cb cb, void *arg)
{
    struct publish *p = xcalloc(1, sizeof *p);
    *p = (struct publish){.h = h, .body = *body, .seq = seq, .flags = flags, .cb = cb, .arg = arg};
    p->save = json_incref(save);
    h->users++;
    h->writing++;
    publish_try(p);
}

void head_publish(struct head *h, const struct chunk_id *body, uint64_t seq, int flags,
                  publish_cb cb, void *arg)
{
    head_publish_save(h, body, seq, flags, NULL, cb, arg);
}
