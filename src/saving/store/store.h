/* libreitos-store: chunks of bytes under the name of their content, on a local disk.
 *
 * A chunk is a list of references (ids of other chunks) and a payload. Its id is the digest of
 * both, so that equal chunks are stored once and a chunk can be checked against its name. Chunks
 * are never changed; those that nothing refers to are collected by store_gc().
 *
 *     struct store *s;
 *     struct store_batch *b;
 *     struct chunk_id id;
 *     store_open("/var/lib/x", &(struct store_options){0}, &s, &e);
 *     b = store_begin(s);
 *     store_put(b, NULL, 0, "hello", 5, &id, &e);
 *     store_sync(b, &e);   // durable from here on
 *     ... publish id somewhere that store_gc()'s roots will name ...
 *     store_end(b);
 *
 * Batches keep what was put, or found to be there already, from being collected before it is
 * published. Durability: what was put before a store_sync() that succeeded survives a crash of
 * process or machine at any later moment. One fdatasync serves all callers that wait.
 *
 * A store belongs to one user: folder 0700, one process that writes (ERR_BUSY names its pid), any
 * number that read beside it (`read_only`; they see what was there when they opened it). Two
 * stores never share anything.
 *
 * Errors: ERR_FULL at the quota or a full disk: nothing is lost and later puts work once there is
 * room. The last bytes of a disk are left to others. ERR_NOT_FOUND: no such chunk. ERR_IO with the
 * chunk named: damaged; it is forgotten, so that the next put of the same content writes it anew.
 * ERR_UNSUPPORTED: a newer format.
 *
 * Any thread. Calls block on the disk. The format on disk is specified in
 * docs/internals/formats.md.
 */
#ifndef REITOS_STORE_STORE_H
#define REITOS_STORE_STORE_H

#include "base/buf.h"
#include "base/err.h"
#include "store/hash.h"

#define STORE_CHUNK_MAX ((size_t)16 << 20) /* payload */
#define STORE_REFS_MAX ((size_t)1 << 16)
#define STORE_PIECE ((size_t)32 << 10) /* bytes of one piece of a large buffer */

struct store;
struct store_batch;

struct store_options {
    uint64_t quota;      /* bytes on disk; 0: none */
    uint64_t pack_bytes; /* a pack is closed beyond this; 0: 256 MiB */
    int read_only;
    int defers_loading; /* only store_path() and store_close() may precede store_load() */
};

int store_open(const char *path, const struct store_options *o, struct store **ret,
               struct err *e) WARN_UNUSED;
/* Reads the index of every pack, unless that is done. After an error, close the store. */
int store_load(struct store *s, struct err *e) WARN_UNUSED;
void store_close(struct store *s); /* NULL-safe; all batches have ended; without a sync */

const char *store_path(const struct store *s);

struct store_batch *store_begin(struct store *s);
void store_end(struct store_batch *b); /* NULL-safe */
/* What it has put is not wanted, and gives its room back at once when no other batch and no
 * collection was at work meanwhile; else the next collection does that. The batch is of no use
 * afterwards. */
void store_drop(struct store_batch *b);
/* It puts what lets a collection free more: quota and what is left to others do not stop it. */
void store_exempt(struct store_batch *b);
struct store *store_of(const struct store_batch *b);
/* 1 when all batches that began before it have ended: what was dead then is held by none. */
int store_is_oldest(const struct store_batch *b);

int store_put(struct store_batch *b, const struct chunk_id *refs, size_t nrefs, const void *data,
              size_t len, struct chunk_id *ret, struct err *e) WARN_UNUSED;
/* Cuts `data` into pieces of STORE_PIECE bytes (the last may be shorter), each a chunk without
 * references, stored page-aligned and uncompressed, neighbours together, so that they can be
 * mapped. `ids` has room for store_pieces(len). */
int store_put_pieces(struct store_batch *b, const void *data, size_t len, struct chunk_id *ids,
                     struct err *e) WARN_UNUSED;
size_t store_pieces(size_t len);
/* Declares that the batch's input lies in a shared or read-only file mapping. Puts then release the
 * pages they have read, so about 40 MiB stay resident. Call it with NULL and 0 before munmap(). */
void store_stream_from(struct store_batch *b, void *mapping, size_t len);
/* Reports bytes that the caller read itself. Addresses outside the mapping are ignored. */
void store_stream_consumed(struct store_batch *b, const void *data, size_t len);
/* Makes what this batch has put durable. After a failure of the disk (ERR_IO) every open batch
 * fails here: what it had put may be lost, and is put again in a new one. */
int store_sync(struct store_batch *b, struct err *e) WARN_UNUSED;

/* 1 when present (and kept for this batch, where one is given), else 0. */
int store_has(struct store *s, struct store_batch *b, const struct chunk_id *id);
/* 1 when it is present and refers to others, which may be gone: what nothing reaches is collected
 * in any order. */
int store_refers(struct store *s, const struct chunk_id *id);

struct chunk {
    struct chunk_id *refs;
    size_t nrefs;
    char *data; /* NUL follows */
    size_t len;
    char *memory; /* holds both */
};
int store_get(struct store *s, const struct chunk_id *id, struct chunk *ret,
              struct err *e) WARN_UNUSED;
void chunk_free(struct chunk *c);

/* Where a piece lies, for mapping: an open file (the caller closes it; `ret_fd` NULL: who has the
 * file open already), offset and length; the bytes stay as they are for as long as the file is open
 * or mapped, also when collected. ERR_UNSUPPORTED: it is compressed; use store_get(). The content
 * is not checked. */
struct store_place {
    uint64_t pack; /* number of the file: equal numbers, same file */
    uint64_t offset;
    size_t len;
};
int store_locate(struct store *s, const struct chunk_id *id, struct store_place *ret, int *ret_fd,
                 struct err *e) WARN_UNUSED;

/* Collection. `roots` is called once, after which nothing published later is in danger; it calls
 * visit(arg, id) for each root. What roots, open batches and their references reach stays. */
struct store_gc_options {
    int exact; /* leaves no dead byte behind (reitos forget); else packs half dead are redone */
    int64_t cold_s; /* pieces in packs older than this many seconds are compressed; 0: none */
};
struct store_gc_result {
    uint64_t chunks, bytes;      /* on disk afterwards */
    uint64_t dead_chunks, freed; /* collected; bytes given back */
    uint64_t held;               /* kept only since open batches may need them */
    uint64_t missing;            /* references that lead nowhere */
    uint64_t unreadable;         /* damaged chunks, kept as they are */
    uint64_t
        stuck; /* packs that may keep dead bytes: the disk does not give all that lives there */
};
typedef void (*store_visit_fn)(void *visit_arg, const struct chunk_id *id);
typedef int (*store_roots_fn)(void *arg, store_visit_fn visit, void *visit_arg, struct err *e);
int store_gc(struct store *s, const struct store_gc_options *o, store_roots_fn roots, void *arg,
             struct store_gc_result *ret, struct err *e) WARN_UNUSED;

/* Measures the stored size of a growing set of roots. A tally belongs to one thread and blocks
 * garbage collection until it ends. */
struct store_tally;
struct store_tally *store_tally_begin(struct store *s);
/* Adds `root` and returns 1 if that grows the set by at most `max` bytes; otherwise returns 0 and
 * leaves the set unchanged. Absent chunks count as empty. After an error, only end the tally. */
int store_tally_add(struct store_tally *t, const struct chunk_id *root, uint64_t max,
                    uint64_t *ret_bytes, struct err *e) WARN_UNUSED;
void store_tally_end(struct store_tally *t);

struct store_usage {
    uint64_t chunks, packs;
    uint64_t bytes;   /* of files */
    uint64_t stored;  /* of chunks in them */
    uint64_t plain;   /* of chunks before compression */
    uint64_t damaged; /* stretches of packs that could not be read when they were opened */
};
void store_usage(struct store *s, struct store_usage *ret);
/* Whether its disk is full but for what is left to others. */
int store_is_full(const struct store *s);

/* Reads every chunk and checks it against its name, and that what it refers to is there. `report`
 * (may be NULL) is called for each fault, `progress` (may be NULL) now and then; a nonzero result
 * of progress ends the check with ERR_TIMEOUT. Returns the number of faults. */
struct store_check {
    void (*report)(void *arg, const struct chunk_id *id, const char *what);
    int (*progress)(void *arg, uint64_t done, uint64_t all);
    void *arg;
};
int64_t store_verify(struct store *s, const struct store_check *c, struct err *e) WARN_UNUSED;

#endif
