/* Shared by the state channel and statejob.c (what the thread pool does). */
#ifndef REITOS_KERNEL_STATECHAN_OWN_H
#define REITOS_KERNEL_STATECHAN_OWN_H

#include "base/formats/json.h"
#include "base/list.h"
#include "history/stateask.h"
#include "history/upload.h"
#include "store/store.h"

#define STATECHAN_PACKET_MAX ((size_t)64 << 10)

enum statejob_kind {
    STATEJOB_HELLO,
    STATEJOB_SAVE,
    STATEJOB_ASK,
    STATEJOB_MOVE,
    STATEJOB_COVERED,
    STATEJOB_PROBE
};

struct statejob {
    struct list link;
    enum statejob_kind kind;
    struct store *store;
    void *owner;
    uint64_t seq; /* of a save; id of a question; version moved to */
    json_t *question;
    int record_fd, image_fd;     /* -1 none; of a restore only the first */
    struct stateask_image image; /* what a restore reads */
    int64_t base; /* of a save: the one that it tells differences from; < 0: it is whole */
    int covered;
    bool is_offline;        /* of a restore: the mirror is unreachable, so waiting is of no use */
    bool needs_mirror;      /* of a save: its base may have chunks only there; afterwards, it has */
    int64_t due_us;         /* of a save: when its first cell was reported, monotonic */
    int coalesced;          /* a save's result: it is only a log entry */
    size_t bytes;           /* a save's result: the size of its image and stream */
    struct chunk_id before; /* the version of that one */
    struct chunk_id body;   /* a save's result; what a restore reads */
    struct upload *upload;  /* of a save: its streamed buffers; NULL: none */
    json_t *model_files;    /* a save's result: matcher_dependencies() */
    json_t *origin;         /* of a save: head_origin() */
    struct tree_cache *cache; /* of a save: borrowed from its connection */
    struct store_batch *batch;
    struct err e;     /* code 0: it went well */
    const char *code; /* of a failed save: from statecodes.h, or NULL */
};

struct statejob *statejob_new(struct store *s, void *owner, enum statejob_kind kind);
void statejob_free(struct statejob *j); /* lets the store's batch go */

/* A file with a JSON text, for answers may be long. Returns its descriptor. */
int statejob_text_file(const json_t *v, struct err *e) WARN_UNUSED;

/* On the thread pool; `arg` is the job. */
void statejob_save(void *arg);
void statejob_restore(void *arg);
void statejob_probe(void *arg); /* makes the system calls of a save, and stores nothing */

#endif
