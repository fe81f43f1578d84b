/* The state channel's connections, and what its files call in each other. Loop thread only. */
#ifndef REITOS_HISTORY_STATECHAN_CONN_H
#define REITOS_HISTORY_STATECHAN_CONN_H

#include "base/list.h"
#include "history/run_marks.h"
#include "history/statechan.h"
#include "history/statechan_own.h"
#include "mirror/lag.h"
#include "state/tree_cache.h"

struct statechan {
    struct statechan_conf conf;
    int fd;
    uv_poll_t *poll;
    struct list conns;
    char *packet;       /* the one that is being read */
    int checks;         /* of restored states and of the pairing, under way */
    bool needs_pairing; /* it is not known to have been checked */
    int64_t told_us;    /* that kernels wait */
    int ending;         /* jobs: one that fails at once ends within the end of another */
    uint64_t saved_bytes;
    struct budget_watch *budget;
    struct loop_timer *mirror_poll; /* NULL without a mirror */
    struct loop_timer *space_poll;  /* NULL unless a save is parked */
    struct run_marks marks;
    int64_t quiet_until_us; /* monotonic; notify-command is not run again before */
};

/* Two exact savepoints have names, and a third may be on its way. */
#define HELD_WITNESSES_MAX 3

struct held_witness {
    char *log;       /* NULL: this place is free */
    char *text;      /* NULL: the metadata store has the last one */
    bool is_written; /* the metadata store has some text of it */
};

struct conn {
    struct list link;
    struct statechan *sc;
    int fd;
    uv_poll_t *poll;
    char *kernel, *process; /* from its hello */
    int restore;
    int resume;          /* it wants the state of the notebook's last kernel, even if `restore` */
    bool defer;          /* it takes the version now, and asks for the state with another hello */
    bool is_guest;       /* it is interactive, and no shim reports it (%load_ext reitos) */
    bool takes_fallback; /* it reports that it got an earlier version (history/intact.h) */
    int64_t fallback_us; /* when that version was published; 0: unknown */
    json_t *run;         /* the run that it resumes, or restores (history/last_run.h); NULL: none */
    uint64_t at;         /* what it says it stands at */
    struct head *head;
    struct tree_cache cache; /* lent to the running save */
    struct list jobs;        /* the first one is at work */
    size_t njobs;
    int working;
    char *failure;           /* of the last save; NULL when it was published */
    int alone;               /* no other node has the last version */
    int64_t deferred_us;     /* since when the kernel has had a deferred save; 0: it has none */
    struct upload *upload;   /* for the next save; NULL: none */
    int flushing;            /* it has been asked to capture that save */
    bool wants_space;        /* the budget has refused one of its saves */
    bool has_lost_savepoint; /* the last of its saves that failed was a savepoint */
    bool was_full;     /* the disk or the quota has refused one, and none has succeeded since */
    bool is_local;     /* its last save needs nothing from the mirror */
    bool is_fetched;   /* a copy of what it needs from there has been started */
    json_t *mirror;    /* the status that it was last sent; NULL: none */
    int64_t marked_us; /* the time in its run mark */
    struct lag lag;    /* of its saves in the mirror */

    struct statejob *parked; /* a save that is not in `jobs` yet; NULL: none */
    uv_poll_t *parked_poll;
    struct statejob *successor; /* takes its place if it is withdrawn; NULL: none */
    uint64_t withdrawn_seq;     /* of the last parked save, if it was withdrawn; otherwise 0 */

    struct held_witness witnesses[HELD_WITNESSES_MAX];
    int64_t witnessed_us; /* when the last one was written, monotonic */
};

/* ---- statechan.c: the socket ---- */

/* These take the message and borrow the descriptors. A kernel that does not read is disconnected:
 * it reconnects, and learns what it missed from the welcome. */
void statechan_send(struct conn *c, json_t *message);
void statechan_send_files(struct conn *c, json_t *m, const int *fds, size_t nfds);
/* With a text file and the image, if it has one; with neither if `text` is -1. */
void statechan_send_state(struct conn *c, json_t *m, int text, const struct stateask_image *image);
/* Reads packets only while the connection's queue has free capacity. */
void statechan_update_polling(struct conn *c);
void statechan_free_conn(struct conn *c); /* it is closed and has no jobs */

/* ---- statechan_queue.c: the order of jobs ---- */

int statechan_is_same_kernel(const struct conn *a, const struct conn *b);
void statechan_push_job(struct conn *c, struct statejob *j); /* takes `j` */
void statechan_next_job(struct conn *c);                     /* starts it, unless it must wait */
/* Frees the running job, and the connection too if it is closed and has no other. */
void statechan_end_job(struct conn *c, struct statejob *j);
/* Records that the kernel has the state of a version that it did not save, and ends the job. */
void statechan_check_out(struct statejob *j, uint64_t version, uint64_t seq);

/* ---- statechan_parked.c: saves that stay in shared memory ---- */

void statechan_park(struct conn *c, struct statejob *j); /* takes `j` */
/* Takes `j`, which is dropped unless the kernel withdraws the parked save with the same `seq`. */
void statechan_offer_successor(struct conn *c, struct statejob *j);
/* Settles the parked save only if the kernel has withdrawn it or wants it written. */
void statechan_settle_decided(struct conn *c);
/* The bytes that the disk, the quotas and the space budget leave for saves. */
uint64_t statechan_free_space(const struct statechan *sc);
/* Queues the parked save, if there is one, or frees it if the kernel has withdrawn it. */
void statechan_settle_parked(struct conn *c);
/* Whether a dead process of the same notebook or script has left one that is not published yet. */
bool statechan_awaits_orphaned_save(const struct conn *c);

/* ---- statechan_hello.c, statechan_save.c and statechan_ask.c: the jobs ---- */

/* Each ends its job, possibly within the call. The first is a callback of head_open(). */
void statechan_start_hello(void *arg, const struct err *e, struct head *h);
void statechan_start_save(struct conn *c, struct statejob *j);
void statechan_start_ask(struct conn *c, struct statejob *j);
/* These send j->e to the kernel, and end the job. */
void statechan_fail_save(struct statejob *j);
void statechan_fail_ask(struct statejob *j);
/* Copies to the local disk, in the background, what a version has only in the mirror. */
void statechan_start_fetch(struct conn *c, const struct chunk_id *body);

/* ---- statechan_witness.c: witnesses on their way to the metadata store ---- */

int statechan_take_witness(struct conn *c, const json_t *m); /* -1: the message is malformed */
void statechan_write_witnesses(struct conn *c);              /* those that are due */
/* Returns a text that has not been written yet, or NULL. Borrowed. */
const char *statechan_find_witness(struct conn *c, const char *log);
void statechan_drop_witnesses(struct conn *c); /* from memory */

/* ---- statechan_report.c: notifications ---- */

/* Checks that the store and its index match, unless that is known, and reports a mismatch. */
void statechan_check_pairing(struct statechan *sc);
/* Updates the notebook's run mark, if the mirror may not record its last save. */
void statechan_mark_run(struct conn *c);

/* Callbacks of a timer and of history/budget_watch.h; `arg` is the channel. */
void statechan_report_mirror(void *arg);
bool statechan_notify(void *arg, const char *text, const char *code);
void statechan_report_room(void *arg, uint64_t room);

#endif
