/* What the on-demand server needs from a batch system. A job runs `reitos cluster node`.
 * Blocking; one thread. Errors carry the system's own message. */
#ifndef REITOS_CLI_PROVIDER_H
#define REITOS_CLI_PROVIDER_H

#include <stdbool.h>

#include "cli/core/cli.h"

struct job_id {
    char name[64];
    char scope[128]; /* in which the name is valid, such as a Slurm cluster; "": the default */
};

struct job_size {
    int64_t gpus, cores, memory_mib; /* 0: the system's default */
    int64_t least_mib;               /* replaces a default memory that is less */
};

/* JOB_CANCELLED: by a person, so its cell does not continue. A cell that still waits for a job
 * fails if that is JOB_ENDED, and gets another if it is JOB_EVICTED. */
enum job_phase { JOB_PENDING, JOB_RUNNING, JOB_ENDING, JOB_CANCELLED, JOB_EVICTED, JOB_ENDED };

struct job_status {
    enum job_phase phase;
    char detail[512]; /* why it waits or has ended, in the system's terms */
};

struct provider {
    const struct provider_ops *ops;
    const struct cli *cli;        /* borrowed; the options of `reitos cluster up` */
    const char *dir;              /* borrowed; the absolute cluster folder */
    struct provider_state *state; /* the provider's own, or NULL; the caller of start() frees it */
};

struct provider_ops {
    const char *noun;           /* for messages, such as "Slurm job" */
    const char *node_prefix;    /* a job's node is PREFIX-NAME */
    const char *if_unsuitable;  /* advice when a job lacks what it was submitted for */
    const char *if_short_lived; /* ... and when jobs keep ending before they are used */
    bool has_logs;              /* in DIR/PREFIX-NAME.log */
    bool users_can_cancel;      /* poll() may report JOB_CANCELLED */
    /* Checks the options, and cancels the jobs of an earlier server. */
    int (*start)(struct provider *p, struct err *e);
    int (*submit)(const struct provider *p, struct job_size size, struct job_id *ret,
                  struct err *e);
    int (*poll)(const struct provider *p, const struct job_id *job, struct job_status *ret,
                struct err *e);
    int (*cancel)(const struct provider *p, const struct job_id *job, struct err *e);
    /* Notes that the job's node has been up, so the job will not be cancelled; may be NULL. */
    void (*note_joined)(const struct provider *p, const struct job_id *job);
    /* Called a few times per second; may be NULL. */
    void (*maintain)(const struct provider *p);
    /* Ends all jobs, after giving their kernels time to return. */
    int (*stop)(const struct provider *p, struct err *e);
};

extern const struct provider_ops kubernetes_provider, slurm_provider;

#endif
