/* Control records in SQLite. The connection belongs to one thread-pool job at a time. A job takes
 * everything that waits and does it in one transaction, so that a burst of writes costs one sync.
 */
#include <fcntl.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/list.h"
#include "meta/meta_file.h"
#include "meta/meta_own.h"

#define BATCH_MAX 4096
#define PENDING_BYTES_MAX ((size_t)256 << 20)
#define BUSY_MS 5000
#define SCHEMA_VERSION 1

enum op_kind { OP_GET, OP_LIST, OP_WRITE, OP_REFUSED };

struct op {
    struct list link;
    enum op_kind kind;
    char *key;                   /* of a get */
    struct meta_change *changes; /* of a write; keys and values are its own */
    size_t nchanges, bytes;
    meta_cb cb;
    void *arg;
    int rc;
    struct meta_kv *kv;
    size_t nkv;
};

enum stmt {
    ST_GET,
    ST_LIST,
    ST_PUT,
    ST_DELETE,
    ST_NEXT,
    ST_BEGIN,
    ST_COMMIT,
    ST_ROLLBACK,
    ST_SAVE,
    ST_UNDO,
    ST_RELEASE,
    ST_N
};

static const char *const sql[ST_N] = {
    [ST_GET] = "SELECT key, value, revision FROM kv WHERE key = ?1",
    [ST_LIST] = "SELECT key, value, revision FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key",
    [ST_PUT] = ("INSERT INTO kv(key, value, revision) VALUES(?1, ?2, ?3) "
                "ON CONFLICT(key) DO UPDATE SET value = ?2, revision = ?3"),
    [ST_DELETE] = "DELETE FROM kv WHERE key = ?1",
    [ST_NEXT] = "UPDATE counter SET n = n + 1 RETURNING n",
    [ST_BEGIN] = "BEGIN IMMEDIATE",
    [ST_COMMIT] = "COMMIT",
    [ST_ROLLBACK] = "ROLLBACK",
    [ST_SAVE] = "SAVEPOINT txn",
    [ST_UNDO] = "ROLLBACK TO txn",
    [ST_RELEASE] = "RELEASE txn",
};

struct watch {
    struct meta_watch base;
    struct list link;
    char *prefix;
    meta_watch_cb cb; /* NULL: nobody watches any more */
    void *arg;
    int listed;
};

struct db {
    struct meta base;
    char *path;
    sqlite3 *db; /* NULL: see keep_file() */
    sqlite3_stmt *st[ST_N];
    struct list queue; /* of struct op, waiting */
    struct list batch; /* with the pool job, or being answered */
    struct list watches;
    size_t pending_bytes;
    int running;
};

static int sql_error(struct db *m, struct err *e, const char *what)
{
    int code = sqlite3_errcode(m->db) & 0xff;
    int rc = code == SQLITE_FULL                            ? ERR_FULL
             : code == SQLITE_BUSY || code == SQLITE_LOCKED ? ERR_BUSY
             : code == SQLITE_NOMEM                         ? ERR_MEMORY
             : code == SQLITE_READONLY                      ? ERR_DENIED
                                                            : ERR_IO;
    return err_set(e, rc, "%s: %s%s", what, sqlite3_errmsg(m->db),
                   code == SQLITE_CORRUPT || code == SQLITE_NOTADB ? "; run `reitos store repair`"
                                                                   : "");
}

static int exec(struct db *m, const char *text, const char *what, struct err *e)
{
    return sqlite3_exec(m->db, text, NULL, NULL, NULL) == SQLITE_OK ? 0 : sql_error(m, e, what);
}

/* Returns the schema's version, which is 0 in a new file. */
static int check_version(struct db *m, const char *path, struct err *e)
{
    sqlite3_stmt *st;
    if (sqlite3_prepare_v2(m->db, "PRAGMA user_version", -1, &st, NULL) != SQLITE_OK)
        return sql_error(m, e, path);
    int version = sqlite3_step(st) == SQLITE_ROW ? sqlite3_column_int(st, 0) : -1;
    sqlite3_finalize(st);
    if (version < 0)
        return sql_error(m, e, path);
    if (version > SCHEMA_VERSION)
        return err_set(e, ERR_UNSUPPORTED, "%s: written by a newer version of reitosd (format %d)",
                       path, version);
    return version;
}

static int open_db(struct db *m, struct err *e)
{
    const char *path = m->path;
    static const char schema[] =
        "CREATE TABLE IF NOT EXISTS kv(key BLOB PRIMARY KEY, value BLOB NOT NULL, "
        "revision INTEGER NOT NULL) WITHOUT ROWID;"
        "CREATE TABLE IF NOT EXISTS counter(n INTEGER NOT NULL);"
        "INSERT INTO counter SELECT 0 WHERE NOT EXISTS(SELECT 1 FROM counter);"
        "PRAGMA user_version = 1;";
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX;
    if (sqlite3_open_v2(path, &m->db, flags, NULL) != SQLITE_OK)
        return m->db ? sql_error(m, e, path) : err_set(e, ERR_MEMORY, "%s", path);
    sqlite3_busy_timeout(m->db, BUSY_MS);
    int rc = exec(m, "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;", path, e);
    if (rc == 0)
        rc = check_version(m, path, e);
    if (rc >= 0) /* writing it again would cost every reader three flushes */
        rc = rc == SCHEMA_VERSION ? 0 : exec(m, schema, path, e);
    for (int i = 0; rc == 0 && i < ST_N; i++) {
        if (sqlite3_prepare_v3(m->db, sql[i], -1, SQLITE_PREPARE_PERSISTENT, &m->st[i], NULL) !=
            SQLITE_OK)
            rc = sql_error(m, e, path);
    }
    return rc;
}

static void close_db(struct db *m)
{
    for (int i = 0; i < ST_N; i++) {
        sqlite3_finalize(m->st[i]);
        m->st[i] = NULL;
    }
    sqlite3_close(m->db);
    m->db = NULL;
}

static void free_db(struct db *m)
{
    close_db(m);
    free(m->path);
    free(m);
}

/* ---- on the thread pool ---- */

static int copy_to(struct db *m, const char *path)
{
    unlink(path); /* left by an attempt that failed */
    char *text = sqlite3_mprintf("VACUUM INTO %Q", path);
    int rc = exec(m, text, path, NULL);
    sqlite3_free(text);
    autofd int fd = rc == 0 ? open(path, O_RDWR | O_CLOEXEC) : -1;
    return fd >= 0 && fsync(fd) == 0 ? 0 : ERR_IO;
}

/* Somebody has removed the file below us: a cleaner of old files, say. We have it open still, and
 * put a copy there. Where another file is in its place, nothing is written any more. */
static int keep_file(struct db *m)
{
    int moved = 0;
    if (m->db)
        sqlite3_file_control(m->db, NULL, SQLITE_FCNTL_HAS_MOVED, &moved);
    if (m->db && !moved)
        return 0;
    if (moved) {
        autofree char *copy = xasprintf("%s.new", m->path);
        if (access(m->path, F_OK) == 0 || copy_to(m, copy) < 0)
            return ERR_IO;
        close_db(m); /* removes what belongs to the old one */
        if (rename(copy, m->path) < 0)
            return ERR_IO;
    }
    int rc = open_db(m, NULL);
    if (rc < 0)
        close_db(m);
    return rc;
}

/* SQLITE_DONE or SQLITE_ROW, or an error code; the statement stays open after a row. */
static int step(struct db *m, struct op *op, int rc)
{
    if (rc != SQLITE_ROW && rc != SQLITE_DONE)
        op->rc = sql_error(m, NULL, "");
    return rc;
}

static void add_row(struct op *op, sqlite3_stmt *st)
{
    op->kv = xrealloc(op->kv, (op->nkv + 1) * sizeof *op->kv);
    size_t klen = (size_t)sqlite3_column_bytes(st, 0), vlen = (size_t)sqlite3_column_bytes(st, 1);
    char *value = xmalloc(vlen + 1);
    if (vlen)
        memcpy(value, sqlite3_column_blob(st, 1), vlen);
    value[vlen] = '\0';
    op->kv[op->nkv++] = (struct meta_kv){.key = xstrndup(sqlite3_column_blob(st, 0), klen),
                                         .value = value,
                                         .len = vlen,
                                         .revision = (uint64_t)sqlite3_column_int64(st, 2)};
}

static void bind_key(sqlite3_stmt *st, int i, const char *key, size_t len)
{
    sqlite3_bind_blob(st, i, len ? key : "", (int)len, SQLITE_TRANSIENT);
}

static void do_get(struct db *m, struct op *op)
{
    sqlite3_stmt *st = m->st[op->kind == OP_LIST ? ST_LIST : ST_GET];
    size_t len = strlen(op->key);
    bind_key(st, 1, op->key, len);
    if (op->kind == OP_LIST) {
        autofree char *end = xasprintf("%s\xff", op->key); /* above every UTF-8 text */
        bind_key(st, 2, end, len + 1);
    }
    while (step(m, op, sqlite3_step(st)) == SQLITE_ROW)
        add_row(op, st);
    sqlite3_reset(st);
}

/* The revision of a key, 0 when it does not exist, or -1 with op->rc set. */
static int64_t revision_of(struct db *m, struct op *op, const char *key)
{
    sqlite3_stmt *st = m->st[ST_GET];
    bind_key(st, 1, key, strlen(key));
    int rc = step(m, op, sqlite3_step(st));
    int64_t rev = rc == SQLITE_ROW ? sqlite3_column_int64(st, 2) : rc == SQLITE_DONE ? 0 : -1;
    sqlite3_reset(st);
    return rev;
}

static int64_t next_revision(struct db *m, struct op *op)
{
    sqlite3_stmt *st = m->st[ST_NEXT];
    int64_t n = step(m, op, sqlite3_step(st)) == SQLITE_ROW ? sqlite3_column_int64(st, 0) : -1;
    sqlite3_reset(st);
    return n;
}

static void check_conditions(struct db *m, struct op *op)
{
    for (size_t i = 0; i < op->nchanges && op->rc == 0; i++) {
        const struct meta_change *c = &op->changes[i];
        if (c->if_revision == META_ANY)
            continue;
        int64_t rev = revision_of(m, op, c->key);
        if (rev >= 0 && (uint64_t)rev != c->if_revision)
            op->rc = ERR_CONFLICT;
    }
}

static void apply(struct db *m, struct op *op, const struct meta_change *c)
{
    sqlite3_stmt *st = m->st[c->value ? ST_PUT : ST_DELETE];
    bind_key(st, 1, c->key, strlen(c->key));
    int64_t rev = 0;
    if (c->value) {
        rev = next_revision(m, op);
        if (rev < 0)
            return;
        sqlite3_bind_blob(st, 2, c->len ? c->value : "", (int)c->len, SQLITE_STATIC);
        sqlite3_bind_int64(st, 3, rev);
    }
    if (step(m, op, sqlite3_step(st)) == SQLITE_DONE && c->value)
        op->kv[op->nkv++] = (struct meta_kv){.key = xstrdup(c->key), .revision = (uint64_t)rev};
    sqlite3_reset(st);
}

static int simple(struct db *m, enum stmt which)
{
    int rc = sqlite3_step(m->st[which]);
    int code = rc == SQLITE_DONE || rc == SQLITE_ROW ? 0 : sql_error(m, NULL, "");
    sqlite3_reset(m->st[which]);
    return code;
}

/* All changes or none of them, whatever else the batch does. */
static void do_write(struct db *m, struct op *op)
{
    check_conditions(m, op);
    int several = op->nchanges > 1;
    if (op->rc == 0 && several)
        op->rc = simple(m, ST_SAVE);
    if (op->rc < 0)
        return;
    op->kv = xcalloc(op->nchanges, sizeof *op->kv);
    for (size_t i = 0; i < op->nchanges && op->rc == 0; i++)
        apply(m, op, &op->changes[i]);
    if (!several || sqlite3_get_autocommit(m->db))
        return;
    int undone = op->rc < 0 ? simple(m, ST_UNDO) : 0;
    int rc = simple(m, ST_RELEASE);
    if (op->rc == 0)
        op->rc = rc;
    if (undone < 0 || rc < 0)
        IGNORE_RESULT(simple(m, ST_ROLLBACK)); /* half of it must not be committed: run_batch() */
}

static void fail_all(struct db *m, int rc, int writes_only)
{
    list_foreach_entry(struct op, op, &m->batch, link)
        if (op->rc == 0 && (!writes_only || op->kind == OP_WRITE))
            op->rc = rc;
}

static void run_batch(void *arg)
{
    struct db *m = arg;
    int kept = keep_file(m), rc = m->db ? simple(m, ST_BEGIN) : kept;
    if (rc < 0) {
        fail_all(m, rc, 0);
        return;
    }
    if (kept < 0)
        fail_all(m, kept, 1);
    list_foreach_entry(struct op, op, &m->batch, link) {
        if (op->kind == OP_GET || op->kind == OP_LIST)
            do_get(m, op);
        else if (op->kind == OP_WRITE)
            do_write(m, op);
        if (sqlite3_get_autocommit(m->db)) { /* the error rolled the transaction back */
            fail_all(m, op->rc < 0 ? op->rc : ERR_IO, 1);
            return;
        }
    }
    rc = simple(m, ST_COMMIT);
    if (rc < 0) {
        if (!sqlite3_get_autocommit(m->db))
            IGNORE_RESULT(simple(m, ST_ROLLBACK)); /* the failed commit is what is reported */
        fail_all(m, rc, 1);
    }
}

/* ---- on the loop ---- */

static void op_free(struct db *m, struct op *op)
{
    meta_kv_free(op->kv, op->nkv);
    meta_changes_free(op->changes, op->nchanges);
    m->pending_bytes -= op->bytes;
    free(op->key);
    free(op);
}

static void start_batch(struct db *m);

/* What a write has left under each prefix. */
static void tell_watches(struct db *m, const struct op *op)
{
    list_foreach_entry(const struct watch, w, &m->watches, link) {
        size_t len = strlen(w->prefix), n = 0, put = 0;
        struct meta_kv *kv = xcalloc(op->nchanges + 1, sizeof *kv);
        for (size_t i = 0; i < op->nchanges; i++) {
            const struct meta_change *c = &op->changes[i];
            uint64_t revision = c->value ? op->kv[put++].revision : 0;
            if (!strncmp(c->key, w->prefix, len))
                kv[n++] = (struct meta_kv){c->key, c->value, c->len, revision};
        }
        if (n && w->listed && w->cb)
            w->cb(w->arg, 0, kv, n);
        free(kv);
    }
}

static void batch_done(void *arg)
{
    struct db *m = arg;
    while (!list_empty(&m->batch)) {
        struct op *op = container_of(m->batch.next, struct op, link);
        list_remove(&op->link);
        if (op->cb)
            op->cb(op->arg, op->rc, op->rc == 0 ? op->kv : NULL, op->rc == 0 ? op->nkv : 0);
        if (op->rc == 0 && op->kind == OP_WRITE)
            tell_watches(m, op);
        op_free(m, op);
    }
    m->running = 0;
    start_batch(m);
}

static void start_batch(struct db *m)
{
    if (m->running || list_empty(&m->queue))
        return;
    for (int n = 0; n < BATCH_MAX && !list_empty(&m->queue); n++) {
        struct list *first = m->queue.next;
        list_remove(first);
        list_append(&m->batch, first);
    }
    m->running = 1;
    loop_work(m->base.loop, run_batch, batch_done, m);
}

static struct op *enqueue(struct db *m, enum op_kind kind, meta_cb cb, void *arg)
{
    struct op *op = xcalloc(1, sizeof *op);
    op->kind = kind;
    op->cb = cb;
    op->arg = arg;
    list_append(&m->queue, &op->link);
    return op;
}

static void db_get(struct meta *meta, const char *prefix_or_key, int prefix, meta_cb cb, void *arg)
{
    struct db *m = (struct db *)meta;
    struct op *op = enqueue(m, prefix ? OP_LIST : OP_GET, cb, arg);
    op->key = xstrdup(prefix_or_key);
    start_batch(m);
}

static void db_txn(struct meta *meta, const struct meta_change *changes, size_t n, int rc,
                   meta_cb cb, void *arg)
{
    struct db *m = (struct db *)meta;
    struct op *op = enqueue(m, OP_WRITE, cb, arg);
    for (size_t i = 0; i < n; i++)
        op->bytes += changes[i].value ? changes[i].len : 0;
    m->pending_bytes += op->bytes;
    op->rc = rc < 0 ? rc : m->pending_bytes > PENDING_BYTES_MAX ? ERR_BUSY : 0;
    if (op->rc < 0) {
        op->kind = OP_REFUSED;
    } else {
        op->changes = meta_changes_copy(changes, n);
        op->nchanges = n;
    }
    start_batch(m);
}

/* ---- watches ---- */

static void watch_free(struct watch *w)
{
    list_remove(&w->link);
    free(w->prefix);
    free(w);
}

static void on_listed(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct watch *w = arg;
    w->listed = 1;
    if (!w->cb)
        watch_free(w);
    else if (rc == 0)
        w->cb(w->arg, 1, kv, n);
}

static void watch_end(struct meta_watch *base)
{
    struct watch *w = (struct watch *)base;
    w->cb = NULL;
    if (w->listed)
        watch_free(w);
}

static struct meta_watch *db_watch(struct meta *meta, const char *prefix, meta_watch_cb cb,
                                   void *arg)
{
    struct db *m = (struct db *)meta;
    struct watch *w = xcalloc(1, sizeof *w);
    *w = (struct watch){.base.end = watch_end, .prefix = xstrdup(prefix), .cb = cb, .arg = arg};
    list_append(&m->watches, &w->link);
    db_get(meta, prefix, 1, on_listed, w);
    return &w->base;
}

static void db_close(struct meta *meta)
{
    struct db *m = (struct db *)meta;
    while (m->running)
        uv_run(meta->loop, UV_RUN_ONCE);
    free_db(m);
}

int sqlite_open(uv_loop_t *loop, const char *path, struct meta **ret, struct err *e)
{
    static const struct meta_driver driver = {
        .get = db_get, .txn = db_txn, .watch = db_watch, .close = db_close};
    struct db *m = xcalloc(1, sizeof *m);
    m->base = (struct meta){.driver = &driver, .loop = loop};
    list_init(&m->queue);
    list_init(&m->batch);
    list_init(&m->watches);
    m->base.path = m->path = xstrdup(path);
    int rc = open_db(m, e);
    if (rc < 0) {
        free_db(m);
        return rc;
    }
    *ret = &m->base;
    return 0;
}

/* ---- without a loop (meta/meta_file.h) ---- */

struct meta_file {
    struct db db;
};

int meta_file_open(const char *path, struct meta_file **ret, struct err *e)
{
    struct meta_file *f = xcalloc(1, sizeof *f);
    f->db.path = xstrdup(path);
    int rc = open_db(&f->db, e);
    if (rc < 0)
        meta_file_close(f);
    else
        *ret = f;
    return rc;
}

void meta_file_close(struct meta_file *f)
{
    if (f)
        free_db(&f->db);
}

int64_t meta_file_generation(struct meta_file *f, struct err *e)
{
    struct db *m = &f->db;
    sqlite3_stmt *st;
    int moved = 0;
    sqlite3_file_control(m->db, NULL, SQLITE_FCNTL_HAS_MOVED, &moved);
    if (moved)
        return err_set(e, ERR_GONE, "%s was removed", m->path);
    if (sqlite3_prepare_v2(m->db, "PRAGMA data_version", -1, &st, NULL) != SQLITE_OK)
        return sql_error(m, e, m->path);
    int64_t generation = sqlite3_step(st) == SQLITE_ROW ? (uint32_t)sqlite3_column_int(st, 0)
                                                        : (int64_t)sql_error(m, e, m->path);
    sqlite3_finalize(st);
    return generation;
}

int meta_file_list(struct meta_file *f, const char *prefix, meta_cb cb, void *arg, struct err *e)
{
    struct op op = {.kind = OP_LIST, .key = xstrdup(prefix)};
    do_get(&f->db, &op);
    if (op.rc == 0)
        cb(arg, 0, op.kv, op.nkv);
    meta_kv_free(op.kv, op.nkv);
    free(op.key);
    return op.rc < 0 ? err_set(e, op.rc, "%s: %s", f->db.path, err_text(op.rc)) : 0;
}

int64_t meta_file_txn(struct meta_file *f, const struct meta_change *changes, size_t n,
                      struct err *e)
{
    struct db *m = &f->db;
    struct op op = {.kind = OP_WRITE, .changes = meta_changes_copy(changes, n), .nchanges = n};
    op.rc = simple(m, ST_BEGIN);
    if (op.rc == 0)
        do_write(m, &op);
    if (op.rc == 0)
        op.rc = simple(m, ST_COMMIT);
    if (!sqlite3_get_autocommit(m->db))
        IGNORE_RESULT(simple(m, ST_ROLLBACK)); /* the first error is the one to report */
    int64_t revision = op.nkv ? (int64_t)op.kv[op.nkv - 1].revision : 0;
    meta_kv_free(op.kv, op.nkv);
    meta_changes_free(op.changes, n);
    return op.rc < 0 ? err_set(e, op.rc, "%s: %s", m->path, err_text(op.rc)) : revision;
}
