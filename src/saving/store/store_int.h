/* The inside of a store, shared by its files. `lock` guards everything that changes; files are
 * read outside of it, by offsets that never get other content. Internal. */
#ifndef REITOS_STORE_STORE_INT_H
#define REITOS_STORE_STORE_INT_H

#include <pthread.h>

#include "store/ceiling.h"
#include "store/index.h"
#include "store/remote.h"
#include "store/store.h"

#define STORE_FORMAT 1
#define STORE_FORMAT_MAX 64 /* bytes of the file that names it */
#define STORE_PACK_BYTES ((uint64_t)256 << 20)
#define STORE_CACHED_BYTES ((uint64_t)1 << 30) /* of one batch stay in the page cache */

struct stream { /* see store_stream_from() */
    char *mapping;
    size_t len;
    size_t from, to, consumed; /* range and number of the bytes read since the last release */
};

struct capacity { /* bytes that packs can still grow by */
    uint64_t disk, quota;
};

struct store_batch {
    struct store *store;
    uint32_t generation;
    uint64_t losses; /* of the store when it began */
    int exempt;
    /* Where the store stood when it began, if no other was open then. */
    int alone;
    uint32_t number;
    uint64_t tail, bytes;
    uint64_t piece_bytes; /* that it has appended */
    uint64_t admitted;    /* bytes of all its new chunks */
    bool is_refused;      /* the ceiling has refused chunks of it */
    struct dry_run {
        bool active;
        uint64_t after; /* admitted bytes */
        struct index skipped;
        uint64_t skipped_bytes;
        uint64_t file_bytes;      /* that its new chunks take in packs, whether skipped or not */
        struct capacity capacity; /* when it began */
    } dry;
    struct stream stream;
    struct store_batch *next, **link;
};

struct store {
    char *path;
    struct store_options options;
    int dirfd; /* packs/ */
    int lock_fd;
    pthread_mutex_t appending; /* see packs_lock_tail() */
    pthread_mutex_t lock;
    pthread_cond_t synced; /* a sync has ended */
    struct index index;
    struct store_batch *batches;
    uint32_t generation;
    uint64_t bytes;   /* of all packs */
    uint64_t damaged; /* stretches found when packs were opened */
    int unread;       /* the disk did not give all of them then */
    /* The pack that grows; fd -1: none yet. */
    int fd;
    uint32_t number; /* the highest in use */
    uint64_t tail, durable_tail;
    uint64_t written, durable; /* counts of appends */
    uint64_t losses;           /* times that appended records may not have reached the disk */
    int syncing;
    bool was_full;                   /* the file system has refused a write for lack of space */
    struct timespec listed;          /* when packs/ had changed last, as packs_look() found it */
    uint64_t room;                   /* bytes that the disk has for sure */
    int exempt;                      /* what is written now lets a collection free more */
    pthread_mutex_t collecting;      /* one collection or check at a time */
    const struct remote_ops *remote; /* NULL: none */
    void *remote_arg;
    struct chunk_id *held; /* see remote_hold() */
    size_t nheld;
    struct allowance allowance; /* all 0: none */
};

/* The number in the text of a format file; 0 if that is malformed. */
long format_of_store(const char *text);

/* Creates the folder anew after it was deleted; with the lock held. Fails if another process has
 * put a store there. */
int recreate_store(struct store *s, struct err *e) WARN_UNUSED;

/* Hashes a piece. */
struct entry piece_entry(const struct slice *piece);
/* Appends those of up to PACK_RUN_MAX pieces that the store lacks. Takes the locks itself. */
int put_run(struct store_batch *b, const struct entry *entries, const struct slice *pieces,
            size_t n, bool direct, struct err *e) WARN_UNUSED;

/* Takes `appending` and then `lock`, in order to append to the growing pack or seal it. A direct
 * write keeps only the former, so that readers and the event loop do not wait for the disk. */
void packs_lock_tail(struct store *s);
void packs_unlock_tail(struct store *s);

/* Opening and closing packs (packs.c); the caller holds the lock or is alone. */
int packs_load(struct store *s, struct err *e) WARN_UNUSED;
/* Makes the growing pack durable and writes its index; the next append begins another. */
int packs_seal(struct store *s, struct err *e) WARN_UNUSED;
/* After a failed sync: nobody can tell what of the pack reached the disk, so that all behind
 * `from` is forgotten. */
void packs_lose(struct store *s, uint32_t number, uint64_t from);
/* Forgets packs that somebody else has removed: a cleaner of old files, or who restores a backup.
 * It counts as a loss, so that nobody builds on what was in them. */
void packs_look(struct store *s);
/* Forgets all that was appended behind `tail` of pack `number`, and gives its room back. */
void packs_cut(struct store *s, uint32_t number, uint64_t tail);
/* Appends records; entries get their places. The caller locks the tail. At a failure nothing of
 * the record counts, and the pack is closed so that nothing follows what was half written. */
int packs_append_chunk(struct store *s, struct entry *n, const struct slice *body, size_t parts,
                       struct err *e) WARN_UNUSED;
/* `direct`: the data is page-aligned, and a long run bypasses the page cache if it can. */
int packs_append_run(struct store *s, struct entry *pieces, const struct slice *data, size_t n,
                     bool direct, struct err *e) WARN_UNUSED;
/* Opens a pack for reading; ERR_NOT_FOUND when it has been collected meanwhile. */
int packs_open(const struct store *s, uint32_t number, int *ret_fd, struct err *e) WARN_UNUSED;
/* The body at an entry's place, read and checked against its checksum. Takes the lock itself to
 * look again when the pack was collected meanwhile, and forgets a chunk that is damaged. */
int packs_read(struct store *s, const struct chunk_id *id, struct entry *ret, struct buf *body,
               struct err *e) WARN_UNUSED;
/* The same with `read` in place of pack_read(). */
typedef int (*pack_read_fn)(int fd, const struct entry *n, struct buf *out, struct err *e);
int packs_read_with(struct store *s, const struct chunk_id *id, pack_read_fn read,
                    struct entry *ret, struct buf *out, struct err *e) WARN_UNUSED;
/* Compresses a body where that saves a tenth or more: `n` gets flags and lengths, `out` the
 * bytes; else out stays empty. */
void packs_compress(struct entry *n, const struct slice *parts, size_t nparts, int level,
                    struct buf *out);
uint64_t packs_file_bytes(const struct store *s, uint32_t number); /* 0 when it is gone */
void packs_unlink(const struct store *s, uint32_t number);
/* Bytes that the disk has room for, and of those the ones that are left to others. */
uint64_t packs_disk_room(const struct store *s, uint64_t *ret_reserve);

/* Chunks that are not on the local disk (remote.c). Only remote_find() allows the lock. */
bool remote_find(const struct store *s, const struct chunk_id *id, struct entry *ret);
/* As packs_read(), but falls back to the remote. */
int remote_read(struct store *s, const struct chunk_id *id, struct entry *ret, struct buf *body,
                struct err *e) WARN_UNUSED;
int remote_locate(struct store *s, const struct entry *n, struct store_place *ret, int *ret_fd,
                  struct err *e) WARN_UNUSED;

/* Takes the lock itself. */
struct capacity ceiling_capacity(struct store *s);
/* ERR_FULL, naming the limit, unless `bytes` fit. */
int ceiling_require(const struct store *s, const struct capacity *c, uint64_t bytes,
                    struct err *e) WARN_UNUSED;
/* ceiling.c, with the lock held. Returns 1 if these new chunks are to be written, 0 if a dry run
 * skips them, or ERR_FULL. */
int ceiling_admit(struct store_batch *b, const struct entry *entries, size_t n,
                  struct err *e) WARN_UNUSED;

#endif
