/* Shared by head.c (loading and moving heads) and publish.c (publishing versions).
 * Loop thread only. */
#ifndef REITOS_HISTORY_HEAD_OWN_H
#define REITOS_HISTORY_HEAD_OWN_H

#include "base/process/stop_cause.h"
#include "history/lineage_own.h"

struct head {
    struct list link;
    struct lineages *ls;
    char *kernel, *path; /* path: NULL without a notebook */
    int loaded;
    int loading; /* neither: the records could not be read; the next one who opens it tries */
    int held;    /* by head_bind(): the kernel lives */
    int ended;   /* for good: its record is to say so */
    int users;   /* whoever opened it, and publications under way */
    int writing; /* publications under way */
    int bound;   /* the notebook's record names this lineage */
    int64_t tracked_us; /* when its file was last recorded; monotonic */
    int renamed;        /* `path` is news since it was loaded, or began to be */
    struct list waiters;
    char *id;               /* of the lineage */
    struct record kernels;  /* kernel/<id> */
    struct record lineages; /* lineage/<id> */
    uint64_t at, seq;
    uint64_t autosave;    /* the version that save `seq` left, if it is not `at`; otherwise 0 */
    int moved;            /* since save `seq` */
    int doubt;            /* it is not known whether the last write of its records took place */
    struct chunk_id body; /* of that save's version, when it is known: its first byte is not 0 */
    int covered;
    char *branch, *process;
    struct {
        bool tracked;
        char cause[STOP_CAUSE_MAX]; /* empty until the kernel is being stopped */
        int64_t cell, last_cell;
        int64_t changed_us; /* `time` of the record when it was last this kernel's */
        uint64_t damaged;   /* see last_run_fall_back() */
        int writes;         /* under way */
    } run;                  /* last_run.c */
};

/* Takes the head's version, autosave and branch from a kernel's record. */
void head_read_position(struct head *h, const json_t *record);
/* The value of kernel/<id>. New reference. */
json_t *head_record(const struct head *h, uint64_t at, const char *branch, uint64_t seq,
                    int covered);
/* Whether a kernel's record names another node. */
int head_record_is_foreign(const struct head *h, const json_t *record);
/* Whether the next write of its records must include notebook/<path>. */
bool head_lacks_path_record(const struct head *h);

#endif
