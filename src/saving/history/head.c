#include "history/head_own.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/private_shim.h"
#include "base/formats/json.h"
#include "base/log.h"
#include "base/sys.h"

struct waiter {
    struct list link;
    head_cb cb;
    void *arg;
};

struct lineages *lineages_new(struct meta *m)
{
    struct lineages *ls = xcalloc(1, sizeof *ls);
    ls->m = m;
    list_init(&ls->heads);
    return ls;
}

static void head_free(struct head *h)
{
    list_remove(&h->link);
    while (!list_empty(&h->waiters)) {
        struct waiter *w = container_of(h->waiters.next, struct waiter, link);
        list_remove(&w->link);
        free(w);
    }
    record_free(&h->kernels);
    record_free(&h->lineages);
    free(h->kernel);
    free(h->path);
    free(h->id);
    free(h->branch);
    free(h->process);
    free(h);
}

void lineages_at(struct lineages *ls, const char *node)
{
    free(ls->node);
    ls->node = xstrdup(node);
}

void lineages_free(struct lineages *ls)
{
    if (!ls)
        return;
    list_foreach_entry(struct head, head, &ls->heads, link)
        head_free(head);
    notebooks_free(ls->notebooks);
    pairing_free(&ls->pairing);
    free(ls->node);
    free(ls);
}

/* ---- loading ---- */

static struct head *find(const struct lineages *ls, const char *kernel)
{
    list_foreach_entry(struct head, h, &ls->heads, link)
        if (!strcmp(h->kernel, kernel))
            return h;
    return NULL;
}

static struct head *add(struct lineages *ls, const char *kernel)
{
    struct head *h = xcalloc(1, sizeof *h);
    h->ls = ls;
    h->kernel = xstrdup(kernel);
    list_init(&h->waiters);
    list_append(&ls->heads, &h->link);
    return h;
}

static void answer_waiters(struct head *h, const struct err *e)
{
    struct list waiting;
    list_init(&waiting);
    while (!list_empty(&h->waiters)) {
        struct list *first = h->waiters.next;
        list_remove(first);
        list_append(&waiting, first);
    }
    while (!list_empty(&waiting)) {
        struct waiter *w = container_of(waiting.next, struct waiter, link);
        list_remove(&w->link);
        h->users += !e;
        w->cb(w->arg, e, e ? NULL : h);
        free(w);
    }
}

static void adopt(struct head *h);
static void drop(struct head *h);
static void write_kernel(struct head *h, void (*done)(void *arg), void *arg);

static void load_end(struct head *h, const struct err *e)
{
    if (!e && h->renamed && !h->kernels.value) {
        adopt(h);
        return;
    }
    h->loaded = !e;
    h->loading = 0;
    h->users++; /* those who are answered may release it at once, or open it again */
    answer_waiters(h, e);
    h->users--;
    if (!h->held && !h->users && !h->loading)
        drop(h);
}

static void on_lineage(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct head *h = arg;
    struct err e = {0};
    if (record_read(&h->lineages, rc, kv, n, &e) < 0) {
        load_end(h, &e);
        return;
    }
    if (!h->lineages.value)
        h->lineages.value = lineage_record_new();
    load_end(h, NULL);
}

static void load_lineage(struct head *h, const char *id)
{
    char fresh[SYS_UUID_MAX];
    free(h->id);
    h->id = xstrdup(*id ? id : sys_uuid(fresh));
    record_get(h->ls->m, "lineage", h->id, on_lineage, h);
}

static void on_notebook(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct head *h = arg;
    (void)at;
    if (e) {
        load_end(h, e);
        return;
    }
    h->bound = *lineage != '\0';
    load_lineage(h, lineage);
}

bool head_lacks_path_record(const struct head *h)
{
    return h->path && !h->bound && !h->ls->notebooks;
}

static void track(const struct head *h)
{
    if (h->loaded && h->path && h->kernels.value)
        notebook_track(h->ls, h->id, h->path, false);
}

void heads_track(struct lineages *ls)
{
    list_foreach_entry(struct head, head, &ls->heads, link)
        track(head);
}

/* Replaces the heap string *to with a copy of `text`, which may be NULL. */
static void head_set_text(char **to, const char *text)
{
    free(*to);
    *to = text ? xstrdup(text) : NULL;
}

void head_read_position(struct head *h, const json_t *record)
{
    h->at = (uint64_t)json_get_int(record, "head", 0);
    h->autosave = (uint64_t)json_get_int(record, "autosave", 0);
    h->body = (struct chunk_id){{0}};
    head_set_text(&h->branch, json_get_str(record, "branch", NULL));
}

static void on_kernel(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct head *h = arg;
    struct err e = {0};
    if (record_read(&h->kernels, rc, kv, n, &e) < 0) {
        load_end(h, &e);
        return;
    }
    const json_t *v = h->kernels.value;
    if (v) {
        head_read_position(h, v);
        h->seq = (uint64_t)json_get_int(v, "seq", 0);
        h->covered = json_get_bool(v, "covered", 0);
        h->bound = 1;
        head_set_text(&h->process, json_get_str(v, "process", NULL));
        if (!h->path)
            head_set_text(&h->path, json_get_str(v, "path", NULL));
        load_lineage(h, json_get_str(v, "lineage", ""));
    } else if (h->path) {
        notebook_claim(h->ls, h->path, on_notebook, h);
    } else {
        load_lineage(h, "");
    }
}

static void load(struct head *h)
{
    h->loading = 1;
    record_get(h->ls->m, "kernel", h->kernel, on_kernel, h);
}

void lineages_refresh(struct lineages *ls)
{
    list_foreach_entry(struct head, h, &ls->heads, link) {
        if (!h->loaded || h->users)
            continue;
        h->loaded = 0;
        h->body = (struct chunk_id){{0}};
        load(h);
    }
}

/* Copies of the record learn the name. Their revision stays old, so the next publication meets a
 * conflict and reads it again. */
void heads_named(struct lineages *ls, const char *lineage, const char *kind, const char *name,
                 uint64_t number)
{
    list_foreach_entry(struct head, h, &ls->heads, link) {
        json_t *names = json_object_get(h->lineages.value, kind);
        if (!h->loaded || strcmp(h->id, lineage) != 0)
            continue;
        if (number)
            json_set_int(names, name, (json_int_t)number);
        else
            json_object_del(names, name);
    }
}

void lineages_watch(struct lineages *ls, const struct lineages_ops *ops, void *arg)
{
    ls->ops = ops;
    ls->arg = arg;
}

static int has_folder(void *data, const char *kernel)
{
    autofree char *folder = xasprintf("%s/kernels/%s", (const char *)data, kernel);
    return access(folder, F_OK) == 0 || private_shim_has_kernel(data, kernel);
}

void lineages_watch_folders(struct lineages *ls, const char *data)
{
    static const struct lineages_ops ops = {.lives = has_folder};
    lineages_watch(ls, &ops, (void *)(uintptr_t)data);
}

bool heads_use(const struct lineages *ls, const char *lineage)
{
    list_foreach_entry(const struct head, h, &ls->heads, link)
        if (h->id && !strcmp(h->id, lineage))
            return true;
    return false;
}

void lineages_rewritten(struct lineages *ls, const char *lineage)
{
    list_foreach_entry(struct head, h, &ls->heads, link) {
        if (h->id && !strcmp(h->id, lineage))
            h->body = (struct chunk_id){{0}};
    }
    if (ls->ops && ls->ops->rewritten)
        ls->ops->rewritten(ls->arg);
}

void head_open(struct lineages *ls, const char *kernel, head_cb cb, void *arg)
{
    struct head *h = find(ls, kernel);
    if (h && h->loaded) {
        h->users++;
        cb(arg, NULL, h);
        return;
    }
    struct waiter *w = xcalloc(1, sizeof *w);
    w->cb = cb;
    w->arg = arg;
    if (!h)
        h = add(ls, kernel);
    list_append(&h->waiters, &w->link);
    if (!h->loading)
        load(h);
}

/* A kernel that is told its notebook when it runs already takes the notebook's lineage, unless it
 * has saved something by then. Whoever opens it meanwhile waits. */
struct adopt {
    struct head *h;
    char *id;
};

static void adopt_end(struct adopt *a)
{
    a->h->users--;
    load_end(a->h, NULL);
    free(a->id);
    free(a);
}

static int has_begun(const struct head *h)
{
    return h->kernels.value != NULL || h->users - h->run.writes > 2; /* its connection, and we */
}

static void on_adopt_lineage(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct adopt *a = arg;
    struct record r = {0};
    if (record_read(&r, rc, kv, n, NULL) == 0 && !has_begun(a->h)) {
        if (!r.value)
            r.value = lineage_record_new();
        head_set_text(&a->h->id, a->id);
        record_free(&a->h->lineages);
        a->h->lineages = r;
        a->h->bound = 1;
    } else {
        record_free(&r);
    }
    adopt_end(a);
}

static void on_adopt_notebook(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct adopt *a = arg;
    (void)at;
    if (e || !*lineage) {
        adopt_end(a);
        return;
    }
    a->id = xstrdup(lineage);
    record_get(a->h->ls->m, "lineage", a->id, on_adopt_lineage, a);
}

static void adopt(struct head *h)
{
    struct adopt *a = xcalloc(1, sizeof *a);
    a->h = h;
    h->users++;
    h->loading = 1;
    h->renamed = h->loaded = h->bound = 0; /* the first version tells the notebook its lineage */
    notebook_claim(h->ls, h->path, on_adopt_notebook, a);
}

void head_bind(struct lineages *ls, const char *kernel, const char *path)
{
    struct head *h = find(ls, kernel);
    int fresh = !h;
    if (fresh)
        h = add(ls, kernel);
    h->held = 1;
    if (!h->path || strcmp(h->path, path) != 0) {
        head_set_text(&h->path, path);
        h->renamed = !fresh;
        if (h->loaded && !h->kernels.value)
            adopt(h);
    }
    if (fresh)
        load(h);
}

static void on_end_written(void *arg)
{
    (void)arg; /* what goes wrong has been logged */
}

/* Nobody uses it any more. The last word comes after the kernel's last version. */
static void drop(struct head *h)
{
    if (h->ended && h->kernels.value) {
        h->ended = 0;
        json_set_bool(h->kernels.value, "ended", true);
        write_kernel(h, on_end_written, NULL);
    } else {
        head_free(h);
    }
}

void head_close(struct lineages *ls, const char *kernel)
{
    struct head *h = find(ls, kernel);
    if (!h)
        return;
    h->held = 0;
    track(h);
    if (!h->loading && !h->users)
        drop(h);
}

static void on_last(void *arg, const struct err *e, struct head *h)
{
    (void)arg;
    if (e)
        return; /* without records nobody can be told */
    h->ended = 1;
    head_release(h);
}

void head_end(struct lineages *ls, const char *kernel)
{
    if (ls->node)
        head_open(ls, kernel, on_last, NULL);
}

void head_release(struct head *h)
{
    if (h && --h->users == 0 && !h->held)
        drop(h);
}

const char *head_lineage(const struct head *h)
{
    return h->id;
}

const char *head_branch(const struct head *h)
{
    return h->branch;
}

int64_t head_evicted_us(const struct head *h)
{
    return json_get_int(h->lineages.value, "evicted", 0);
}

uint64_t head_version(const struct head *h)
{
    return h->at;
}

uint64_t head_seq(const struct head *h)
{
    return h->seq;
}

/* The next save is a delta of the head again. */
static void leave_autosave(struct head *h)
{
    if (h->autosave)
        h->body = (struct chunk_id){{0}};
    h->autosave = 0;
}

static uint64_t base_version(const struct head *h)
{
    return h->autosave ? h->autosave : h->at;
}

int head_has_process(const struct head *h, const char *process)
{
    return h->process && !strcmp(h->process, process);
}

uint64_t head_begin(struct head *h, const char *process, int restore, uint64_t at)
{
    if (head_has_process(h, process))
        return h->seq;
    head_set_text(&h->process, process);
    h->seq = 0;
    h->moved = 0;
    leave_autosave(h);
    if (!restore)
        head_move(h, at);
    return 0;
}

void head_move(struct head *h, uint64_t version)
{
    const char *name;
    json_t *tip;
    leave_autosave(h);
    if (h->at == version)
        return;
    h->at = version;
    h->moved = 1;
    h->covered = 0;
    h->run.damaged = 0;
    h->body = (struct chunk_id){{0}};
    head_set_text(&h->branch, NULL);
    if (version)
        json_object_foreach(json_object_get(h->lineages.value, "branches"), name, tip)
        {
            if ((uint64_t)json_integer_value(tip) == version)
                head_set_text(&h->branch, name);
        }
}

void head_take_branch(struct head *h, const char *name)
{
    head_set_text(&h->branch, name);
}

struct base {
    struct head *h;
    base_cb cb;
    void *arg;
};

static void on_base(void *arg, const struct err *e, const struct version_ref *v, size_t n)
{
    struct base *b = arg;
    struct err none = {0};
    (void)n;
    if (!e && v->number == base_version(b->h))
        b->h->body = v->body;
    else if (!e)
        err_set(&none, ERR_CONFLICT, "the base version no longer exists");
    b->cb(b->arg, e ? e : none.code ? &none : NULL, &b->h->body);
    head_release(b->h);
    free(b);
}

void head_base(struct head *h, uint64_t seq, base_cb cb, void *arg)
{
    struct err e = {0};
    if (!base_version(h) || h->seq != seq || h->moved) {
        err_set(&e, ERR_CONFLICT, "the base version was not saved");
        cb(arg, &e, NULL);
    } else if (h->body.b[0]) {
        cb(arg, NULL, &h->body);
    } else {
        struct base *b = xcalloc(1, sizeof *b);
        *b = (struct base){h, cb, arg};
        h->users++;
        lineage_version(h->ls, h->id, base_version(h), on_base, b);
    }
}

int head_has_base(const struct head *h, const struct chunk_id *body)
{
    return chunk_id_equal(&h->body, body);
}

int head_is_covered(const struct head *h)
{
    return h->covered;
}

json_t *head_record(const struct head *h, uint64_t at, const char *branch, uint64_t seq,
                    int covered)
{
    return json_pack("{s:s,s:s?,s:I,s:s?,s:s?,s:I,s:b,s:s*}", "lineage", h->id, "path", h->path,
                     "head", (json_int_t)at, "branch", branch, "process", h->process, "seq",
                     (json_int_t)seq, "covered", covered, "node", h->ls->node);
}

struct writing {
    struct head *h;
    void (*done)(void *arg);
    void *arg;
};

static void on_written(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct writing *w = arg;
    w->h->doubt |= rc == META_UNKNOWN;
    if (rc == 0 && n == 1)
        w->h->kernels.revision = kv[0].revision;
    else
        log_warn("cannot write kernel metadata", "kernel", w->h->kernel, "reason",
                 rc < 0 ? err_text(rc) : "no answer", NULL); /* the next version does it */
    w->done(w->arg);
    head_release(w->h);
    free(w);
}

static void write_kernel(struct head *h, void (*done)(void *arg), void *arg)
{
    struct writing *w = xcalloc(1, sizeof *w);
    *w = (struct writing){h, done, arg};
    h->users++;
    autofree char *key = record_key("kernel", h->kernel);
    autofree char *text = json_text(h->kernels.value);
    struct meta_change change = {key, text, strlen(text), h->kernels.revision};
    meta_txn(h->ls->m, &change, 1, on_written, w);
}

int head_record_is_foreign(const struct head *h, const json_t *record)
{
    const char *node = json_get_str(record, "node", NULL);
    return node && h->ls->node && strcmp(node, h->ls->node) != 0;
}

int head_is_foreign(const struct head *h)
{
    return head_record_is_foreign(h, h->kernels.value);
}

struct taking {
    struct head *h;
    json_t *record; /* as it will be: until then, a process that begins has to wait */
    int tries;
    void (*done)(void *arg);
    void *arg;
};

static void take_try(struct taking *t);

static void take_end(struct taking *t, int rc)
{
    t->h->doubt |= rc == META_UNKNOWN;
    if (rc != 0)
        log_warn("cannot write kernel metadata", "kernel", t->h->kernel, "reason",
                 rc < 0 ? err_text(rc) : "no answer", NULL); /* the next version does it */
    t->done(t->arg);
    head_release(t->h);
    json_decref(t->record);
    free(t);
}

/* Whoever ran it until now has published one more version. */
static void on_newer(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct taking *t = arg;
    struct head *h = t->h;
    struct record r = {0};
    if (record_read(&r, rc, kv, n, NULL) < 0 || !r.value) {
        record_free(&r);
        take_end(t, rc ? rc : ERR_CONFLICT);
        return;
    }
    record_free(&h->kernels);
    h->kernels = r;
    head_read_position(h, r.value);
    leave_autosave(h); /* the process that takes over restores the head */
    h->covered = json_get_bool(r.value, "covered", 0);
    take_try(t);
}

static void on_took(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct taking *t = arg;
    if (rc == ERR_CONFLICT && ++t->tries < LINEAGE_TRIES) {
        record_get(t->h->ls->m, "kernel", t->h->kernel, on_newer, t);
        return;
    }
    if (rc == 0 && n == 1) {
        json_decref(t->h->kernels.value);
        t->h->kernels = (struct record){STEAL(t->record), kv[0].revision};
    }
    take_end(t, rc);
}

static void take_try(struct taking *t)
{
    struct head *h = t->h;
    json_decref(t->record);
    t->record = json_deep_copy(h->kernels.value);
    json_set_str(t->record, "node", h->ls->node);
    json_object_del(t->record, "taker");
    record_put(h->ls->m, "kernel", h->kernel, t->record, h->kernels.revision, on_took, t);
}

void head_take(struct head *h, void (*done)(void *arg), void *arg)
{
    struct taking *t = xcalloc(1, sizeof *t);
    *t = (struct taking){.h = h, .done = done, .arg = arg};
    h->users++;
    take_try(t);
}

const char *head_taker(const struct head *h)
{
    return json_get_str(h->kernels.value, "taker", "");
}

int head_is_reserved(const struct head *h)
{
    return h->ls->node && !strcmp(head_taker(h), h->ls->node);
}

struct reservation {
    struct head *h;
    json_t *record;
    head_reserved_cb cb;
    void *arg;
};

static void on_reserved(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct reservation *r = arg;
    struct head *h = r->h;
    struct err e = {0};
    h->doubt |= rc == META_UNKNOWN;
    if (rc != 0)
        meta_failed(rc, &e);
    for (size_t i = 0; i < n && rc == 0; i++)
        if (!strncmp(kv[i].key, "kernel/", 7))
            h->kernels.revision = kv[i].revision;
    if (rc == 0) {
        json_decref(h->kernels.value);
        h->kernels.value = STEAL(r->record);
        h->bound = 1;
    }
    json_decref(r->record);
    r->cb(r->arg, rc ? &e : NULL);
    head_release(h);
    free(r);
}

void head_reserve(struct head *h, const char *node, head_reserved_cb cb, void *arg)
{
    struct reservation *r = xcalloc(1, sizeof *r);
    *r = (struct reservation){.h = h, .cb = cb, .arg = arg};
    h->users++;
    r->record = h->kernels.value ? json_deep_copy(h->kernels.value)
                                 : head_record(h, h->at, h->branch, h->seq, h->covered);
    if (!h->kernels.value)
        json_set_str(r->record, "node", node);
    json_set_str(r->record, "taker", h->ls->node);
    autojson json_t *notebook = json_pack("{s:s}", "lineage", h->id);
    autofree char *key = record_key("kernel", h->kernel), *text = json_text(r->record);
    autofree char *nkey = record_key("notebook", h->path ? h->path : "");
    autofree char *ntext = json_text(notebook);
    struct meta_change changes[] = {{key, text, strlen(text), h->kernels.revision},
                                    {nkey, ntext, strlen(ntext), META_ANY}};
    meta_txn(h->ls->m, changes, head_lacks_path_record(h) ? 2 : 1, on_reserved, r);
}

static void on_given_back(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)arg, (void)rc, (void)kv, (void)n; /* else it is taken back after a while (is_ours()) */
}

void head_give_back(const struct head *h)
{
    if (!head_is_reserved(h))
        return;
    autojson json_t *record = json_deep_copy(h->kernels.value);
    json_object_del(record, "taker");
    record_put(h->ls->m, "kernel", h->kernel, record, h->kernels.revision, on_given_back, NULL);
}

void head_checkout(struct head *h, uint64_t version, uint64_t seq, void (*done)(void *arg),
                   void *arg)
{
    head_move(h, version);
    h->seq = seq;
    h->moved = 0;
    json_decref(h->kernels.value);
    h->kernels.value = head_record(h, version, h->branch, seq, h->covered);
    write_kernel(h, done, arg);
}

void head_covered(struct head *h, uint64_t seq, void (*done)(void *arg), void *arg)
{
    if (h->covered || h->moved || h->autosave || h->seq != seq || !h->kernels.value) {
        done(arg);
        return;
    }
    h->covered = 1;
    json_set_bool(h->kernels.value, "covered", true);
    write_kernel(h, done, arg);
}

int lineages_stand_on(const struct lineages *ls, const char *lineage, uint64_t version)
{
    list_foreach_entry(const struct head, h, &ls->heads, link) {
        uint64_t recorded = (uint64_t)json_get_int(h->kernels.value, "head", 0);
        if (h->loaded && (h->at == version || recorded == version) && !strcmp(h->id, lineage))
            return 1;
    }
    return 0;
}

void heads_renamed(struct lineages *ls, const char *from, const char *to)
{
    list_foreach_entry(struct head, h, &ls->heads, link) {
        char *path = h->path ? path_moved(h->path, from, to) : NULL;
        if (path) {
            free(h->path);
            h->path = path;
        }
    }
}
