/* A folder of files as chunks, so that nodes without a common disk can have the same files.
 *
 * Each folder is a chunk: its entries by name, each with a reference to what it holds (the bytes of
 * a file, the target of a link, another folder). Equal folders are equal chunks: what has not
 * changed is neither read, nor compared, nor copied. docs/internals/formats.md has the bytes.
 *
 * Three folders make one: `base`, which both sides began with; `mine`, on this disk; `theirs`. What
 * only one side has changed is taken from it. Where both have changed a file, theirs stays under
 * its name and mine is kept beside it: "a (n1 2026-12-22 14.30.05).ipynb". What one side has
 * changed and the other deleted stays.
 *
 * Not copied, and left alone: hidden files (unless `hidden`), the daemon's own files and data
 * folder, other file systems mounted below, sockets and devices, and what cannot be read. To the
 * other nodes these are as they were.
 *
 * Any thread, one at a time for each folder. Calls block on the disk.
 */
#ifndef REITOS_NODE_FOLDER_H
#define REITOS_NODE_FOLDER_H

#include "base/files/fs.h"
#include "store/store.h"

#define FOLDER_DEPTH_MAX 100
#define FOLDER_PART ((size_t)1 << 20) /* bytes of a file in one chunk; a larger file is a list */

enum { FOLDER_NONE = 0, FOLDER_FILE = 'f', FOLDER_LINK = 'l', FOLDER_SUB = 'd' };

struct folder_entry {
    char *name;
    char kind;          /* FOLDER_NONE: there is something, and it is not copied */
    uint32_t mode;      /* permissions */
    uint64_t size;      /* of a file */
    int64_t mtime_ns;   /* of a file: clients compare it */
    struct chunk_id id; /* what it holds */
    struct folder *sub; /* of a FOLDER_SUB; NULL: only in the store */
    int apart;          /* what is on the disk is left alone */
    uint64_t ino;       /* as it was on the disk when it was read; ino 0: not known */
    int64_t ctime_ns;
};

struct folder { /* entries by name, in the order of strcmp() */
    struct folder_entry *e;
    size_t n;
};

void folder_free(struct folder *f); /* NULL-safe */
/* NULL: there is none of this name. folder_find(): nor for what is not copied. */
const struct folder_entry *folder_any(const struct folder *f, const char *name);
const struct folder_entry *folder_find(const struct folder *f, const char *name);
/* One level. No id: an empty folder. */
int folder_load(struct store *s, const struct chunk_id *id, struct folder **ret,
                struct err *e) WARN_UNUSED;
int folder_decode(const struct chunk *c, struct folder **ret, struct err *e) WARN_UNUSED;
/* Puts all levels that are in memory; `ret` is the chunk of the top. */
int folder_put(struct store_batch *b, struct folder *f, struct chunk_id *ret,
               struct err *e) WARN_UNUSED;

struct folder_conf {
    struct store_batch *batch; /* keeps what is put until it is published */
    const struct fs_root *root;
    const char *node; /* name of this one, for files that are kept beside others */
    int hidden;       /* hidden files, too */
    int same_base;    /* folder_scan() */
    dev_t data_dev;   /* the daemon's data folder */
    ino_t data_ino;
};

/* What is on the disk now, with all levels in memory. Files that are as they were in `before` (the
 * last result; may be NULL) are not read again. `same_base`: that one was made with this base. */
int folder_scan(const struct folder_conf *c, const struct folder *before,
                const struct chunk_id *base, struct folder **ret, struct err *e) WARN_UNUSED;
/* `mine` has been put, so that its folders have ids. */
int folder_merge(const struct folder_conf *c, const struct chunk_id *base,
                 const struct folder *mine, const struct chunk_id *theirs, struct folder **ret,
                 struct err *e) WARN_UNUSED;
/* Makes the disk, which was `mine`, be `next`. Whatever has changed since it was read is left as it
 * is: 1 then, and the next scan finds it; else 0. */
int folder_apply(const struct folder_conf *c, const struct folder *mine, const struct folder *next,
                 struct err *e) WARN_UNUSED;

#endif
