/* Packs: files of records that are only ever appended to, and their index files. Internal to the
 * store. The formats are specified in docs/internals/formats.md, "Packs".
 *
 * A chunk record holds one body (count of references, references, payload), raw or compressed. A
 * run record holds pieces of large buffers: a table of ids and checksums, then the pieces, each at
 * a page border.
 * Any thread; no state.
 */
#ifndef REITOS_STORE_PACK_H
#define REITOS_STORE_PACK_H

#include "base/buf.h"
#include "base/err.h"
#include "store/hash.h"
#include "store/store.h"

#define PACK_HEAD 64
#define PACK_RECORD_HEAD 72
#define PACK_RUN_ENTRY 44
#define PACK_PAGE 4096
#define PACK_RUN_MAX 1024 /* pieces of one run: 32 MiB */
#define PACK_PARTS_MAX (PACK_RUN_MAX + 3)
#define PACK_BODY_MAX (STORE_CHUNK_MAX + 4 + STORE_REFS_MAX * CHUNK_ID_BYTES)
#define PACK_NAME_MAX 32
#define INDEX_ENTRY 56

enum { /* flags of an entry */
       ENTRY_ZSTD = 1,
       ENTRY_REFS = 2,   /* the chunk refers to others */
       ENTRY_PIECE = 4,  /* the payload alone lies there; uncompressed, at a page border */
       ENTRY_MARK = 8,   /* reached by the collection that is going on */
       ENTRY_DENSE = 16, /* a piece that was tried, and does not get smaller; in indexes alone */
       ENTRY_ON_DISK = ENTRY_ZSTD | ENTRY_REFS | ENTRY_PIECE | ENTRY_DENSE,
};

struct entry {
    struct chunk_id id; /* none: an empty slot of the index */
    uint8_t flags;
    uint32_t pack;
    uint32_t stored, plain; /* bytes there; bytes of the body, or of a piece's payload */
    uint32_t crc;           /* of the bytes there */
    uint32_t touched;       /* generation of the last batch that put it */
    uint64_t offset;
};

const char *pack_name(uint32_t number, const char *suffix, char out[PACK_NAME_MAX]);
/* Numbers of the packs in a folder, ascending; heap. */
int pack_list(int dirfd, uint32_t **ret, size_t *ret_n, struct err *e) WARN_UNUSED;

/* A new file with its head, open for reading and writing; the folder is synced. */
int pack_create(int dirfd, uint32_t number, int *ret_fd, struct err *e) WARN_UNUSED;

void pack_chunk_head(const struct entry *n, uint8_t out[PACK_RECORD_HEAD]);
/* The table of `n` pieces into `out` (n * PACK_RUN_ENTRY) and the head before it. */
void pack_run_head(const struct entry *pieces, size_t n, uint8_t head[PACK_RECORD_HEAD],
                   uint8_t *table);
/* Offset of the first piece of a run that begins at `offset`, and the bytes of the whole record. */
uint64_t pack_run_pieces(uint64_t offset, size_t n);
uint64_t pack_align(uint64_t offset, uint64_t to);

/* What the records of a pack say, each checked: entries (heap) with their places. Damaged
 * stretches are passed over and counted; the end is that of the last whole record. */
struct pack_scan {
    struct entry *entries;
    size_t n;
    uint64_t end;
    uint64_t damaged;
    int unread; /* the disk did not give all: another scan may find more */
};
int pack_scan(int fd, uint32_t number, struct pack_scan *ret, struct err *e) WARN_UNUSED;

/* One entry of an index. pack_row_get() leaves the number of the pack at 0. */
void pack_row_put(const struct entry *n, uint8_t row[INDEX_ENTRY]);
struct entry pack_row_get(const uint8_t row[INDEX_ENTRY]);

/* The index of a closed pack. pack_index_read: ERR_NOT_FOUND when it is absent or not whole, which
 * a scan mends. */
int pack_index_write(int dirfd, uint32_t number, const struct pack_scan *scan,
                     struct err *e) WARN_UNUSED;
int pack_index_read(int dirfd, uint32_t number, struct pack_scan *ret, struct err *e) WARN_UNUSED;

/* The body (or payload of a piece) of an entry, decompressed; `out` is empty. ERR_IO: damaged. */
int pack_read(int fd, const struct entry *n, struct buf *out, struct err *e) WARN_UNUSED;
/* The bytes that lie there, compressed or not, appended to `out`. ERR_IO: damaged. */
int pack_read_stored(int fd, const struct entry *n, struct buf *out, struct err *e) WARN_UNUSED;
/* Turns those bytes into what pack_read() gives; `out` is empty and may take over `stored`. */
int pack_decode(const struct entry *n, struct buf *stored, struct buf *out,
                struct err *e) WARN_UNUSED;
/* 1 when `body`, as pack_read gives it, has this id. */
int pack_body_is(const struct entry *n, const struct buf *body);

/* pread and pwrite in full; `n`: at most PACK_PARTS_MAX. */
int pack_pread(int fd, void *data, size_t len, uint64_t offset, struct err *e) WARN_UNUSED;
int pack_pwrite(int fd, const struct slice *parts, size_t n, uint64_t offset,
                struct err *e) WARN_UNUSED;

#endif
