/* The state of a kernel in a store, so that versions share what did not change.
 *
 * `state_tree_put_streamed` lays an image into chunks: a root, pages that list names, and the bytes
 * of each name cut by content. Putting the next image writes what differs only: kilobytes for an
 * edited element of a large dict, one piece of 32 KiB and its manifests for an edited array. The
 * same state gives the same id. `state_tree_map` makes an image again, which decodes to the same
 * objects; segments and buffers may lie in another order.
 *
 * What is read is not trusted. A chunk that is damaged, missing or nonsense costs the names that
 * need it and no others: they are in the image as STATE_SEG_MISSING, with the reason; so are names
 * that refer to objects of such a name or share a buffer with it. Names of a page that cannot be
 * read are not known any more; one entry tells of them all, called "(64 names)".
 *
 *     r = state_tree_put_streamed(batch, img, NULL, NULL, NULL, NULL, &id, &e);
 *     // then store_sync() and publish id
 *     r = state_tree_map(store, &id, NULL, memfd, NULL, &e);
 *
 * Errors: those of the store. ERR_UNSUPPORTED: a tree of a newer format. ERR_PARSE, ERR_IO,
 * ERR_NOT_FOUND: root or all pages cannot be read.
 * Any thread; calls block on the disk. docs/internals/formats.md, "Tree", specifies the
 * chunks.
 */
#ifndef REITOS_STATE_TREE_H
#define REITOS_STATE_TREE_H

#include <stdbool.h>

#include "base/formats/json.h"
#include "state/image.h"
#include "state/stream.h"
#include "state/tree_cache.h"
#include "store/store.h"

#define STATE_TREE_FORMAT 1
#define STATE_TREE_NAMES_MAX ((size_t)1 << 20)
#define STATE_TREE_BYTES_MAX ((uint64_t)1 << 44) /* of all names together */

/* Stores an image. The batch keeps all of its chunks from being collected. A name that is no UTF-8
 * or is longer than 64 KiB is stored as missing. ERR_INVALID: parts of the image overlap, or a name
 * is there twice. An image that tells only what differs needs the tree that it differs from, which
 * is in the store for as long as this takes; ERR_CONFLICT: that is not there (`base` NULL), cannot
 * be read, or lacks what the image takes from it.
 *
 * The image's streamed buffers are in `stream` (may be NULL), which has ended and
 * was stored by this batch. ERR_CONFLICT also if the stream lacks them. The other buffers
 * go through `matcher` (may be NULL). `cache` (may be NULL) then describes the new tree, or is
 * empty after a failure. */
int state_tree_put_streamed(struct store_batch *b, const struct state_image *img,
                            const struct chunk_id *base, const struct state_stream *stream,
                            struct matcher *matcher, struct tree_cache *cache, struct chunk_id *ret,
                            struct err *e) WARN_UNUSED;

/* The tree of a state without names. */
int state_tree_put_empty(struct store_batch *b, struct chunk_id *ret, struct err *e) WARN_UNUSED;

/* With this, state_tree_map() lets large buffers stay where they are: the image says where they lie
 * in the store's files. They are read once, and one that is damaged costs its name. */
struct state_files {
    int fds[STATE_FILES_MAX]; /* file 1 comes first; the caller closes them, also after a failure */
    uint64_t packs[STATE_FILES_MAX];
    uint32_t n;
    int skip_unavailable; /* input: ERR_UNAVAILABLE costs only the name, as damage does */
    uint32_t damaged;     /* entries and pages whose own chunks could not be read */
    json_t *lost; /* input, may be NULL: an object that gets the variables among them as keys */
};
/* Writes the image of a tree to `fd`, an empty file. Without `files`, every chunk is checked
 * against its name, and the image is self-contained: ERR_GONE if a model file that the tree refers
 * to is lost. With a `variable`, large names that it does not need are missing (tree_select()). */
int state_tree_map(struct store *s, const struct chunk_id *id, const char *variable, int fd,
                   struct state_files *files, struct err *e) WARN_UNUSED;

struct state_tree_name {
    uint8_t kind;              /* enum state_seg_kind */
    const char *name;          /* NUL follows; may hold others */
    size_t name_len;           /* without the last */
    const char *type, *reason; /* UTF-8; "" when there is none */
    uint64_t bytes;            /* records and buffers of its own */
    struct chunk_id content;   /* equal for equal records, buffers and names referred to */
};

struct state_tree_names {
    struct state_tree_name *list; /* in the namespace's order */
    size_t n;
    struct tree *memory; /* what they point into */
};

/* Lists a tree without reading what its names hold. */
int state_tree_names(struct store *s, const struct chunk_id *id, struct state_tree_names *ret,
                     struct err *e) WARN_UNUSED;
/* `keep` (may be NULL) is asked about each page, in order, with the number of its names.
 * `parsed` (may be NULL) is the caller's JSON object, at first empty. It keeps a bounded number of
 * pages by their ids, so that a walk through versions parses only those that differ. Each page is
 * still read and checked. Its entries must not be changed. */
struct state_tree_filter {
    bool (*keep)(void *arg, const struct chunk_id *page, uint32_t names);
    void *arg;
    json_t *parsed;
};
/* Lists only the pages that `filter` keeps; all if it is NULL. */
int state_tree_names_filtered(struct store *s, const struct chunk_id *id,
                              const struct state_tree_filter *filter, struct state_tree_names *ret,
                              struct err *e) WARN_UNUSED;
void state_tree_names_free(struct state_tree_names *l); /* zeroed ones, too */

/* The name in `l` that is called as `n` is; NULL: none. It is looked for at `hint` first. */
const struct state_tree_name *state_tree_find(const struct state_tree_names *l,
                                              const struct state_tree_name *n, size_t hint);
/* Do both hold the same, as far as their own records go? */
int state_tree_same(const struct state_tree_name *a, const struct state_tree_name *b);
/* Sets marks[i] of each name of `now` that is new or changed, or refers to one that is. */
void state_tree_changes(const struct state_tree_names *before, const struct state_tree_names *now,
                        unsigned char *marks);
/* Marks all that share objects with a marked name, directly or by way of others. */
void state_tree_sharing(const struct state_tree_names *l, unsigned char *marks);
/* Sets marks[i] of each name of `there` that need not be made anew where the objects of `here` are:
 * it holds the same in both, and shares nothing with one that does not. */
void state_tree_common(const struct state_tree_names *here, const struct state_tree_names *there,
                       unsigned char *marks);

#endif
