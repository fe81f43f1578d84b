#include "history/pairing.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "history/lineage_own.h"
#include "store/ceiling.h"
#include "store/remote.h"

/* ---- the rules ---- */

struct facts {
    struct identity store;
    bool has_packs;
    char id[SYS_UUID_MAX]; /* of the index */
    uint64_t revision;     /* the highest that the index is known to have reached */
    bool names_contents;   /* only determined for a store without an ID */
};

static bool is_known(const struct facts *f)
{
    return *f->store.id && !strcmp(f->store.id, f->id);
}

static bool matches(const struct facts *f)
{
    if (!f->has_packs)
        return true;
    if (f->store.mismatched)
        return false;
    return *f->store.id ? is_known(f) && f->revision >= f->store.revision : f->names_contents;
}

static void read_id(struct facts *f, const struct meta_kv *kv)
{
    autojson json_t *value = NULL;
    IGNORE_RESULT(json_parse(kv->value, kv->len, &value, NULL)); /* malformed means no ID */
    snprintf(f->id, sizeof f->id, "%s", json_get_str(value, "id", ""));
}

/* A node, or a machine with a mirror, may hold none of the versions that are left. */
static void read_root(struct facts *f, const char *path, struct store *s, const struct meta_kv *kv)
{
    struct version_ref v;
    if (!strcmp(kv->key, "files"))
        f->names_contents = true;
    else if (!f->names_contents && text_starts_with(kv->key, "version/"))
        f->names_contents = !path || remote_of(s) ||
                            (version_ref_read(kv, &v, NULL) == 0 && store_has(s, NULL, &v.body));
}

static int mismatch(const char *path, const struct store *s, struct err *e)
{
    const char *store = identity_store_path(s), *slash = strrchr(store, '/');
    return err_set(e, ERR_CONFLICT,
                   "%s was lost or replaced and does not match the saved state, so recent "
                   "versions may be missing and no disk space is freed. Stop the server and run "
                   "`reitos store repair --data %.*s`",
                   path ? path : "The metadata in etcd", slash ? (int)(slash - store) : 0, store);
}

int pairing_inspect(const char *path, struct store *s, const struct identity *id,
                    const struct records *r, struct err *e)
{
    struct facts f = {.store = *id, .has_packs = store_file_bytes(s) > 0, .revision = r->revision};
    const char *key;
    json_t *text;
    json_object_foreach(r->texts, key, text)
    {
        struct meta_kv kv = {key, json_string_value(text), json_string_length(text), 0};
        if (!strcmp(key, PAIRING_KEY))
            read_id(&f, &kv);
        read_root(&f, path, s, &kv);
    }
    return matches(&f) ? 0 : mismatch(path, s, e);
}

/* ---- one check ---- */

struct check {
    struct pairing *p;
    struct meta *m;
    struct store *s;
    struct facts facts;
    uint64_t record_revision; /* 0: there is no record */
    int reads, tries;
    struct err e;
    pairing_cb cb;
    void *arg;
};

static void finish(struct check *c)
{
    c->cb(c->arg, c->e.code ? &c->e : NULL);
    free(c);
}

static bool write_identity(const struct check *c, const struct identity *id)
{
    struct err why = {0};
    if (identity_write(identity_store_path(c->s), id, &why) == 0)
        return true;
    log_warn("cannot record the identity of the store", "reason", why.msg, NULL);
    return false;
}

static void conclude_mismatch(struct check *c)
{
    struct identity id = c->facts.store;
    id.mismatched = true;
    if (!c->facts.store.mismatched)
        write_identity(c, &id);
    mismatch(meta_path(c->m), c->s, &c->e);
    if (!c->p->problem)
        log_error("the store and its index do not match", "reason", c->e.msg, NULL);
    pairing_free(c->p);
    c->p->problem = xstrdup(c->e.msg);
    finish(c);
}

static void conclude_match(struct check *c)
{
    const struct facts *f = &c->facts;
    struct identity id = {.revision = f->revision};
    snprintf(id.id, sizeof id.id, "%s", f->id);
    bool is_current = is_known(f) && !f->store.mismatched && f->revision >= f->store.revision;
    if (is_current || (*id.id && write_identity(c, &id))) {
        pairing_free(c->p);
        c->p->store = xstrdup(identity_store_path(c->s));
        c->p->identity = id;
    }
    finish(c);
}

static void read_records(struct check *c);

static void on_written(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct check *c = arg;
    if (rc == ERR_CONFLICT && ++c->tries < LINEAGE_TRIES) { /* with another node */
        read_records(c);
    } else if (rc == 0 && n == 1) {
        c->facts.revision = kv->revision - 1; /* as it was before this write */
        (matches(&c->facts) ? conclude_match : conclude_mismatch)(c);
    } else { /* the IDs agree, and a full disk needs the collection */
        finish(c);
    }
}

/* Writing the record creates it, and is the only way to learn the current revision. */
static void decide(struct check *c)
{
    struct facts *f = &c->facts, if_current = *f;
    if_current.revision = UINT64_MAX;
    if (!matches(&if_current) || (c->p->problem && f->has_packs)) {
        conclude_mismatch(c);
    } else if (*f->id && f->revision >= f->store.revision) {
        conclude_match(c);
    } else {
        if (!*f->id)
            sys_uuid(f->id);
        autojson json_t *value = json_pack("{s:s}", "id", f->id);
        autofree char *text = json_text(value);
        meta_put(c->m, PAIRING_KEY, text, strlen(text), c->record_revision, on_written, c);
    }
}

static void on_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct check *c = arg;
    if (rc != 0)
        meta_failed(rc, &c->e);
    for (size_t i = 0; i < n; i++) {
        read_root(&c->facts, meta_path(c->m), c->s, &kv[i]);
        if (strcmp(kv[i].key, PAIRING_KEY) != 0)
            continue;
        read_id(&c->facts, &kv[i]);
        c->facts.revision = c->record_revision = kv[i].revision;
    }
    if (--c->reads > 0)
        return;
    if (c->e.code || meta_server(c->m))
        finish(c);
    else
        decide(c);
}

/* All reads are issued at once, so that they precede this process's first publication. */
static void read_records(struct check *c)
{
    bool needs_roots = c->facts.has_packs && !*c->facts.store.id && !meta_server(c->m);
    c->reads = needs_roots ? 3 : 1;
    c->facts.id[0] = '\0';
    c->facts.revision = c->record_revision = 0;
    meta_get(c->m, PAIRING_KEY, 0, on_read, c);
    if (needs_roots) {
        meta_get(c->m, "version/", 1, on_read, c);
        meta_get(c->m, "files", 0, on_read, c);
    }
}

void pairing_check(struct pairing *p, struct meta *m, struct store *s, pairing_cb cb, void *arg)
{
    struct check *c = xcalloc(1, sizeof *c);
    *c = (struct check){.p = p, .m = m, .s = s, .cb = cb, .arg = arg};
    c->facts.has_packs = store_file_bytes(s) > 0;
    if (identity_read(identity_store_path(s), &c->facts.store, &c->e) == 0)
        c->e.code = 0;
    read_records(c);
}

void pairing_advance(struct pairing *p, uint64_t revision)
{
    if (!p->store || revision <= p->identity.revision)
        return;
    p->identity.revision = revision;
    /* A lower revision is still true, and the next version tries again. */
    IGNORE_RESULT(identity_update(p->store, &p->identity, NULL));
}

void pairing_free(struct pairing *p)
{
    free(p->store);
    free(p->problem);
    *p = (struct pairing){0};
}
