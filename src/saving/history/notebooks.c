/* The notebook operations of lineage.h. Each reads the file records, consults the disk in the
 * thread pool (notebook_index.c) and writes back what changed. They run one at a time, so two
 * kernels of a new notebook get the same lineage. */
#include <assert.h>
#include <limits.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/head_own.h"
#include "history/notebook_import.h"

#define NAMESAKES_MAX 64
#define COPIES_MAX 4

struct notebooks {
    uv_loop_t *loop;
    char *data, *root, *home;
    char *legacy_root; /* where relative paths of earlier releases begin */
    bool imported;
    struct list queue; /* the first is running */
};

enum op_kind {
    OP_FIND,
    OP_CLAIM,
    OP_ASSIGN,
    OP_CREATED,
    OP_WRITTEN,
    OP_TRACK,
    OP_SHARE,
    OP_RENAME,
    OP_DELETE,
    OP_LOCATE,
    OP_DESCRIBE,
    OP_ATTACH
};

struct op {
    struct list link;
    struct lineages *ls;
    enum op_kind kind;
    char *name; /* as the caller wrote it */
    char *path, *to, *kernel, *lineage;
    bool revive;
    json_t *records; /* lineage -> text */
    struct notebook_import *import;
    struct notebook_index index;
    json_t *places;
    size_t pending; /* requests to the metadata store */
    struct err e;
    lineage_id_cb on_lineage;
    lineage_cb on_places;
    void (*on_done)(void *arg);
    void *arg;
};

static void op_start(struct op *op);

static void op_end(struct op *op)
{
    struct notebooks *nb = op->ls->notebooks;
    const struct err *e = op->e.code ? &op->e : NULL;
    assert(nb->queue.next == &op->link);
    if (op->on_lineage)
        op->on_lineage(op->arg, e, e ? NULL : op->lineage, 0);
    else if (op->on_places)
        op->on_places(op->arg, e, e ? NULL : op->places);
    else if (e)
        log_warn("cannot update a notebook's history", "path", op->path, "reason", e->msg, NULL);
    if (op->on_done)
        op->on_done(op->arg);
    list_remove(&op->link);
    notebook_index_free(&op->index);
    notebook_import_free(op->import);
    json_decref(op->records);
    json_decref(op->places);
    free(op->name);
    free(op->path);
    free(op->to);
    free(op->kernel);
    free(op->lineage);
    free(op);
    if (!list_empty(&nb->queue))
        op_start(container_of(nb->queue.next, struct op, link));
}

static void one_less(struct op *op)
{
    if (--op->pending == 0)
        op_end(op);
}

/* ---- writing ---- */

static void on_required(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct op *op = arg;
    (void)kv, (void)n;
    if (rc != 0)
        meta_failed(rc, &op->e);
    one_less(op);
}

/* On a full disk a kernel must start all the same. Its first version writes the record. */
static void on_recorded(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct op *op = arg;
    (void)kv, (void)n;
    if (rc != 0) {
        op->ls->notebooks->imported = false;
        log_debug("cannot record a notebook's file", "path", op->path, "reason", err_text(rc),
                  NULL);
    }
    one_less(op);
}

struct marking {
    struct op *op;
    const struct notebook_entry *entry;
    int tries;
};

static void mark_deletion(struct marking *m);

static void on_marked(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct marking *m = arg;
    if (rc == ERR_CONFLICT && ++m->tries < LINEAGE_TRIES) {
        mark_deletion(m);
        return;
    }
    on_required(m->op, rc, kv, n);
    free(m);
}

static void on_mark_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct marking *m = arg;
    struct record r = {0};
    bool deleted = m->entry->state == NOTEBOOK_DELETED;
    rc = record_read(&r, rc, kv, n, NULL);
    if (rc < 0 || !r.value || deleted == (json_object_get(r.value, "deleted") != NULL)) {
        on_marked(m, rc, NULL, 0);
    } else {
        json_object_del(r.value, "deleted");
        if (deleted)
            json_set_int(r.value, "deleted", sys.wall_us());
        autofree char *text = json_text(r.value);
        meta_put(m->op->ls->m, kv->key, text, strlen(text), r.revision, on_marked, m);
    }
    record_free(&r);
}

/* Retention reads the time of deletion from the lineage's record. */
static void mark_deletion(struct marking *m)
{
    record_get(m->op->ls->m, "lineage", m->entry->lineage, on_mark_read, m);
}

static void write_entry(struct op *op, const struct notebook_entry *n)
{
    autofree char *key = record_key("file", n->lineage);
    autofree char *text = notebook_entry_text(&op->index, n);
    op->pending++;
    meta_put(op->ls->m, key, text, strlen(text), META_ANY, on_recorded, op);
    if (n->was_deleted == (n->state == NOTEBOOK_DELETED))
        return;
    struct marking *m = xcalloc(1, sizeof *m);
    *m = (struct marking){.op = op, .entry = n};
    op->pending++;
    mark_deletion(m);
}

static void write_kernel(struct op *op)
{
    autojson json_t *kernel = json_pack("{s:s,s:o?,s:i}", "lineage", op->lineage, "path",
                                        json_string(op->path), "head", 0);
    autofree char *key = record_key("kernel", op->kernel), *text = json_text(kernel);
    op->pending++;
    meta_put(op->ls->m, key, text, strlen(text), 0, on_required, op);
}

static void on_lineage_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct op *op = arg;
    if (rc == 0 && n == 0)
        err_set(&op->e, ERR_NOT_FOUND, "%s: no version of it has been saved", op->name);
    on_required(op, rc, kv, n);
}

static void on_decided(void *arg)
{
    struct op *op = arg;
    op->pending = 1;
    for (size_t i = 0; i < op->index.count && !op->e.code; i++)
        if (op->index.entries[i]->dirty)
            write_entry(op, op->index.entries[i]);
    if (!op->e.code && op->kind == OP_ASSIGN)
        write_kernel(op);
    if (!op->e.code && op->kind == OP_FIND) {
        autofree char *key = record_key("lineage", op->lineage);
        op->pending++;
        meta_get(op->ls->m, key, 0, on_lineage_record, op);
    }
    if (op->e.code)
        op->ls->notebooks->imported = false;
    one_less(op);
}

/* ---- deciding, in the thread pool ---- */

static json_t *locate_all(struct notebook_index *x)
{
    json_t *places = json_object();
    for (size_t i = 0; i < x->count; i++) {
        struct notebook_entry *n = x->entries[i];
        const char *status = notebook_index_follow(x, n) ? "present" : "missing";
        if (n->state == NOTEBOOK_DELETED)
            status = "deleted";
        else if (n->state == NOTEBOOK_EARLIER)
            status = "earlier";
        json_object_set_new(
            places, n->lineage,
            json_pack("{s:o?,s:s}", "path", json_string(n->file.path), "status", status));
    }
    return places;
}

/* The notebooks of which `own` has most cells. Of equally similar ones, the last seen is first. */
static json_t *list_copies(const struct notebook_index *x, const struct notebook_entry *own)
{
    struct {
        const struct notebook_entry *entry;
        size_t shared;
    } best[COPIES_MAX + 1] = {0};
    for (size_t i = 0; own && i < x->count; i++) {
        const struct notebook_entry *n = x->entries[i];
        size_t shared = notebook_hashes_shared(own->file.sources, n->file.sources), at = 0;
        if (n == own || n->state != NOTEBOOK_PRESENT ||
            2 * shared <= json_array_size(n->file.sources))
            continue;
        while (at < COPIES_MAX && best[at].entry &&
               (best[at].shared > shared ||
                (best[at].shared == shared && best[at].entry->seen_us > n->seen_us)))
            at++;
        memmove(best + at + 1, best + at, (COPIES_MAX - at) * sizeof *best);
        best[at].entry = n;
        best[at].shared = shared;
    }
    json_t *copies = json_array();
    for (size_t i = 0; i < COPIES_MAX && best[i].entry; i++)
        json_array_append_new(copies, json_pack("{s:s,s:s}", "lineage", best[i].entry->lineage,
                                                "path", best[i].entry->file.path));
    return copies;
}

/* Files of the same name that this machine lacks, such as those of a rented one. */
static json_t *list_namesakes(const struct notebook_index *x, const struct notebook_entry *own)
{
    json_t *namesakes = json_array();
    for (size_t i = 0; own && i < x->count && json_array_size(namesakes) < NAMESAKES_MAX; i++) {
        const struct notebook_entry *n = x->entries[i];
        const char *name = strrchr(n->file.path, '/');
        if (n == own || n->state != NOTEBOOK_PRESENT ||
            strcmp(name, strrchr(own->file.path, '/')) != 0)
            continue;
        if (access(n->file.path, F_OK) < 0)
            json_array_append_new(
                namesakes, json_pack("{s:s,s:s}", "lineage", n->lineage, "path", n->file.path));
    }
    return namesakes;
}

/* The notebook whose kernel `own` has used, or NULL. */
static json_t *describe_shared(const struct notebook_index *x, const struct notebook_entry *own)
{
    const struct notebook_entry *n = own && own->shared ? notebook_index_get(x, own->shared) : NULL;
    if (!n)
        return NULL;
    char since[SYS_TIME_MAX];
    return json_pack("{s:s,s:s,s:s}", "lineage", n->lineage, "path", n->file.path, "since",
                     sys_time_iso(own->shared_us, since));
}

static json_t *describe_notebook(struct op *op)
{
    struct notebook_entry *own = notebook_index_get(&op->index, op->lineage);
    const char *path = op->path;
    if (own && access(path, F_OK) < 0 && notebook_index_follow(&op->index, own))
        path = own->file.path;
    autofree char *real = notebook_real_path(path);
    json_t *others = json_array();
    for (size_t i = 0; i < op->index.count; i++) {
        const struct notebook_entry *n = op->index.entries[i];
        bool is_here = !strcmp(n->file.path, real);
        bool unclaimed = is_here && (n->state == NOTEBOOK_ABSENT || n->state == NOTEBOOK_EARLIER);
        bool moved =
            !is_here && n->state == NOTEBOOK_PRESENT && n->former && !strcmp(n->former, real);
        if (n != own && (unclaimed || moved))
            json_array_append_new(others,
                                  json_pack("{s:s,s:s?,s:b}", "lineage", n->lineage, "moved_to",
                                            moved ? n->file.path : NULL, "unmatched",
                                            unclaimed && !n->file.inode.number));
    }
    return json_pack("{s:o?,s:o,s:o,s:o*,s:o}", "path", json_string(path), "others", others,
                     "copies", list_copies(&op->index, own), "shared",
                     describe_shared(&op->index, own), "namesakes",
                     list_namesakes(&op->index, own));
}

static void load_index(struct op *op)
{
    const struct notebooks *nb = op->ls->notebooks;
    const char *lineage;
    json_t *text;
    struct err e = {0};
    op->index.home = nb->home;
    json_object_foreach(op->records, lineage, text)
    {
        /* One damaged record must not cost the other notebooks their histories. */
        if (notebook_index_load(&op->index, lineage, json_string_value(text), &e) < 0)
            log_warn("a history is not attached to its notebook", "reason", e.msg, NULL);
    }
    /* Without a store there are no versions to import. */
    if (op->import &&
        notebook_import_apply(op->import, &op->index, nb->data, nb->legacy_root, &e) < 0 &&
        e.code != ERR_NOT_FOUND)
        op->e = e;
}

static void decide(void *arg)
{
    static const int flags[] = {[OP_FIND] = 0,
                                [OP_CLAIM] = FIND_CREATE,
                                [OP_ASSIGN] = FIND_CREATE | FIND_FUTURE | FIND_ANY_CELLS,
                                [OP_CREATED] = 0,
                                [OP_WRITTEN] = FIND_ANY_CELLS | FIND_IN_PLACE};
    struct op *op = arg;
    load_index(op);
    if (op->e.code)
        return;
    switch (op->kind) {
    case OP_FIND:
    case OP_CLAIM:
    case OP_ASSIGN:
    case OP_CREATED:
    case OP_WRITTEN: {
        const struct notebook_entry *n = notebook_index_find(&op->index, op->path, flags[op->kind]);
        op->lineage = xstrdup(n ? n->lineage : "");
        break;
    }
    case OP_TRACK:
        notebook_index_track(&op->index, op->lineage, op->path, op->revive);
        break;
    case OP_SHARE:
        notebook_index_share(&op->index, op->lineage, op->path);
        break;
    case OP_RENAME:
        notebook_index_rename(&op->index, op->path, op->to);
        break;
    case OP_DELETE:
        notebook_index_delete(&op->index, op->path);
        break;
    case OP_ATTACH:
        /* on_decided() finds the error in op->e. */
        IGNORE_RESULT(notebook_index_attach(&op->index, op->lineage, op->path, &op->e));
        break;
    case OP_DESCRIBE:
        op->places = describe_notebook(op);
        break;
    case OP_LOCATE:
        op->places = locate_all(&op->index);
        break;
    }
}

/* ---- reading ---- */

static void on_import(void *arg, const struct err *e, struct notebook_import *import)
{
    struct op *op = arg;
    if (e) {
        op->e = *e;
        op_end(op);
        return;
    }
    op->import = import;
    op->ls->notebooks->imported = true;
    loop_work(op->ls->notebooks->loop, decide, on_decided, op);
}

static void on_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct op *op = arg;
    if (rc != 0) {
        meta_failed(rc, &op->e);
        op_end(op);
        return;
    }
    op->records = json_object();
    for (size_t i = 0; i < n; i++)
        json_object_set_new(op->records, kv[i].key + strlen("file/"),
                            json_stringn_nocheck(kv[i].value, kv[i].len));
    if (op->ls->notebooks->imported)
        on_import(op, NULL, NULL);
    else
        notebook_import_read(op->ls->m, op->records, on_import, op);
}

static void op_start(struct op *op)
{
    meta_get(op->ls->m, "file/", 1, on_records, op);
}

static char *absolute_path(const struct notebooks *nb, const char *path)
{
    if (*path == '/')
        return xstrdup(path);
    return xasprintf("%s/%s", nb->root && strcmp(nb->root, "/") ? nb->root : "", path);
}

/* The caller completes the operation before it returns to the loop. */
static struct op *submit(struct lineages *ls, enum op_kind kind, const char *path, void *arg)
{
    struct op *op = xcalloc(1, sizeof *op);
    *op = (struct op){.ls = ls, .kind = kind, .name = xstrdup(path), .arg = arg};
    op->path = absolute_path(ls->notebooks, path);
    bool idle = list_empty(&ls->notebooks->queue);
    list_append(&ls->notebooks->queue, &op->link);
    if (idle)
        op_start(op);
    return op;
}

/* Whether the last operation for `path` is of this kind and has not begun. This bounds the queue
 * by the number of notebooks and requests. */
static struct op *find_waiting(const struct notebooks *nb, enum op_kind kind, const char *path)
{
    for (struct list *it = nb->queue.prev; it != &nb->queue && it != nb->queue.next;
         it = it->prev) {
        struct op *op = container_of(it, struct op, link);
        if (op->kind == kind && !strcmp(op->name, path))
            return op;
        if (op->kind == OP_RENAME || op->kind == OP_DELETE)
            break;
    }
    return NULL;
}

/* ---- operations ---- */

void lineage_of_notebook(struct lineages *ls, const char *path, lineage_id_cb cb, void *arg)
{
    if (ls->notebooks)
        submit(ls, OP_FIND, path, arg)->on_lineage = cb;
    else
        paths_find_lineage(ls, path, cb, arg);
}

struct claim {
    lineage_id_cb cb;
    void *arg;
};

static void on_path_claimed(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    autofree struct claim *c = arg;
    c->cb(c->arg, e && e->code != ERR_NOT_FOUND ? e : NULL, lineage, at);
}

void notebook_claim(struct lineages *ls, const char *path, lineage_id_cb cb, void *arg)
{
    if (ls->notebooks) {
        submit(ls, OP_CLAIM, path, arg)->on_lineage = cb;
        return;
    }
    struct claim *c = xmalloc(sizeof *c);
    *c = (struct claim){cb, arg};
    paths_find_lineage(ls, path, on_path_claimed, c);
}

void lineage_assign(struct lineages *ls, const char *kernel, const char *path, lineage_id_cb cb,
                    void *arg)
{
    if (!ls->notebooks) {
        paths_assign(ls, kernel, path, cb, arg);
        return;
    }
    struct op *op = submit(ls, OP_ASSIGN, path, arg);
    op->kernel = xstrdup(kernel);
    op->on_lineage = cb;
}

void notebook_track(struct lineages *ls, const char *lineage, const char *path, bool revive)
{
    if (!ls->notebooks)
        return;
    struct op *op = find_waiting(ls->notebooks, OP_TRACK, path);
    if (!op || strcmp(op->lineage, lineage) != 0) {
        op = submit(ls, OP_TRACK, path, NULL);
        op->lineage = xstrdup(lineage);
    }
    op->revive |= revive;
}

static void on_shared_head(void *arg, const struct err *e, struct head *h)
{
    autofree char *path = arg;
    if (e)
        log_warn("cannot record a shared kernel", "path", path, "reason", e->msg, NULL);
    else if (h->path)
        submit(h->ls, OP_SHARE, path, NULL)->lineage = xstrdup(h->id);
    head_release(h);
}

void lineage_shared(struct lineages *ls, const char *kernel, const char *path)
{
    if (ls->notebooks)
        head_open(ls, kernel, on_shared_head, xstrdup(path));
}

void lineage_written(struct lineages *ls, const char *path, bool created)
{
    enum op_kind kind = created ? OP_CREATED : OP_WRITTEN;
    if (ls->notebooks && !find_waiting(ls->notebooks, kind, path))
        submit(ls, kind, path, NULL);
}

void lineage_renamed(struct lineages *ls, const char *from, const char *to)
{
    heads_renamed(ls, from, to);
    if (!ls->notebooks) {
        paths_renamed(ls, from, to);
        return;
    }
    struct op *op = submit(ls, OP_RENAME, from, NULL);
    op->to = absolute_path(ls->notebooks, to);
    if (*from != '/') /* the kernels of proxies have absolute paths */
        heads_renamed(ls, op->path, op->to);
}

void lineage_deleted(struct lineages *ls, const char *path, void (*done)(void *arg), void *arg)
{
    if (ls->notebooks)
        submit(ls, OP_DELETE, path, arg)->on_done = done;
    else
        paths_deleted(ls, path, done, arg);
}

void lineages_locate(struct lineages *ls, lineage_cb cb, void *arg)
{
    if (ls->notebooks) {
        submit(ls, OP_LOCATE, "/", arg)->on_places = cb;
        return;
    }
    autojson json_t *none = json_object();
    cb(arg, NULL, none);
}

char *head_notebook_path(const struct head *h)
{
    if (!h->ls->notebooks || !h->path)
        return NULL;
    return absolute_path(h->ls->notebooks, h->path);
}

void head_describe_notebook(const struct head *h, lineage_cb cb, void *arg)
{
    if (h->ls->notebooks && h->path) {
        struct op *op = submit(h->ls, OP_DESCRIBE, h->path, arg);
        op->lineage = xstrdup(h->id);
        op->on_places = cb;
        return;
    }
    autojson json_t *answer = json_pack("{s:o?,s:[]}", "path", json_string(h->path), "others");
    cb(arg, NULL, answer);
}

void lineage_describe_notebook(struct lineages *ls, const char *path, lineage_cb cb, void *arg)
{
    assert(ls->notebooks);
    struct op *op = submit(ls, OP_DESCRIBE, path, arg);
    op->lineage = xstrdup("");
    op->on_places = cb;
}

void lineage_attach(struct lineages *ls, const char *lineage, const char *path, lineage_id_cb cb,
                    void *arg)
{
    assert(ls->notebooks);
    struct op *op = submit(ls, OP_ATTACH, path, arg);
    op->lineage = xstrdup(lineage);
    op->on_lineage = cb;
}

/* ---- life cycle ---- */

static char *read_legacy_root(const char *data, const char *root)
{
    autofree char *path = xasprintf("%s/served", data);
    autobuf struct buf text = BUF_INIT(PATH_MAX);
    if (fs_read_path(path, PATH_MAX, &text, NULL) >= 0 && *buf_str(&text) == '/')
        return buf_steal(&text);
    return xstrdup(root ? root : "/");
}

void lineages_track_files(struct lineages *ls, uv_loop_t *loop, const char *data, const char *root)
{
    assert(!ls->notebooks && !ls->node && (!root || *root == '/'));
    const char *home = sys.env("HOME");
    struct notebooks *nb = xcalloc(1, sizeof *nb);
    *nb = (struct notebooks){.loop = loop,
                             .data = xstrdup(data),
                             .root = xstrdup(root),
                             .home = home ? realpath(home, NULL) : NULL,
                             .legacy_root = read_legacy_root(data, root)};
    list_init(&nb->queue);
    ls->notebooks = nb;
    /* Import at once, while the files are where the old records say. */
    if (root)
        submit(ls, OP_CREATED, "/", NULL);
}

void lineages_flush(struct lineages *ls)
{
    if (!ls || !ls->notebooks)
        return;
    heads_track(ls);
    while (!list_empty(&ls->notebooks->queue))
        uv_run(ls->notebooks->loop, UV_RUN_ONCE);
}

void notebooks_free(struct notebooks *nb)
{
    if (!nb)
        return;
    assert(list_empty(&nb->queue));
    free(nb->data);
    free(nb->root);
    free(nb->home);
    free(nb->legacy_root);
    free(nb);
}
