/* A tenant is a kernel with its child processes, or one `reitos exec` job: the processes that share
 * one lease. It requests the lease when one of them waits in the gate, opens their gates while it
 * has the lease, enlarges the lease as they allocate, and checkpoints or offloads them when
 * another tenant needs their memory.
 *
 * Invariant: a process has memory on a GPU only while the scheduler reserves a share of that GPU
 * for its tenant, either as a granted lease or as loan_idle_devices().
 *
 * Events only schedule a reconciliation, which derives the next step from the current state. Loop
 * thread only. The struct is embedded in its owner; `ops` are called from the loop, with loan->arg.
 */
#ifndef REITOS_GPU_GPU_TENANT_H
#define REITOS_GPU_GPU_TENANT_H

#include "gpu/checkpointer.h"
#include "gpu/gate_server.h"
#include "lease/lend.h"

/* A message about programs outside the queue, whose memory an allocation lacks. */
struct gpu_shortage {
    const char *code;
    char *text;
    char *programs; /* NULL if they are not known */
};

struct gpu_tenant_ops {
    /* Optional. Unless it returns true, the process prints the text. */
    bool (*show_shortage)(void *arg, const struct gpu_shortage *shortage);
    /* Replaces the loan, if any, with one that includes the tenant's GPUs. */
    int (*acquire)(void *arg, struct err *e);
    void (*release)(void *arg);            /* ends an implicit lease */
    int64_t (*idle_timeout_us)(void *arg); /* of an implicit lease without CUDA calls */
    /* A checkpoint is impossible: stop the processes, or call gpu_tenant_refuse(). May repeat. */
    void (*evict)(void *arg);
    void (*warn)(void *arg); /* show gpu_tenant_describe_blocking() */
    void (*killed)(void *arg, pid_t pid, const char *reason); /* before SIGKILL; optional */
    void (*show_wait)(void *arg, const char *text);           /* NULL: the wait is over */
    const char *(*usage_path)(void *arg);                     /* for the usage log */
    const char *(*usage_cell)(void *arg);                     /* the last cell's ID; optional */
    void (*notify)(void *arg, pid_t pid, const char *text);   /* for its user; optional */
    bool (*is_busy)(void *arg);                               /* a cell runs; optional */
    bool (*is_own_process)(void *arg, pid_t pid); /* the one that runs cells; with is_busy */
    /* Returns why a cell cannot start although it is not in the queue, or NULL. Optional. */
    const char *(*describe_delay)(void *arg);
    void (*reconciled)(void *arg); /* may free the tenant */
};

struct gpu_tenant {
    struct list link; /* in the host's list */
    struct gpu_host *host;
    const struct gpu_tenant_ops *ops;
    struct loan *loan;
    struct list processes;
    struct loop_timer *timer;
    struct gate_process *target;         /* of the checkpoint or restore in progress */
    uint64_t destination;                /* the GPU to which that restore moves it; or 0 */
    bool elastic;                        /* its lease covers only the memory that it uses */
    uint64_t margin_bytes;               /* reserved for memory that is not accounted for */
    uint32_t share;                      /* thousandths of a GPU in the last lease that it used */
    uint64_t last_devices;               /* of that lease */
    char failure[CHECKPOINT_REASON_MAX]; /* why the last checkpoint failed */
    uint32_t named_gpus;                 /* see gpu_host_note_code() */
    uint32_t obtainable_gpus; /* when a process last left their number to the gate; or 0 */
    bool knows_hidden_gpus;   /* its user was told that it sees fewer */
    enum sched_exit exit;     /* set by the owner */
    uint64_t first_gpu; /* that the processes of `reitos run` see as GPU 0; or 0: not chosen */
    bool warned;        /* of the pending revocation */
    /* monotonic microseconds; 0: not applicable */
    int64_t retry_us;         /* no checkpoint is attempted before this */
    int64_t restore_us;       /* nor a restore before this */
    int64_t swappable_us;     /* a checkpoint last seemed possible */
    int64_t trim_deadline_us; /* of the trim in progress */
    int64_t trimmed_us;       /* the end of the last one */
    int64_t used_us;          /* the last CUDA call seen */
    int64_t sampled_us;       /* the last poll of the shared pages */
    int64_t waiting_us;       /* a process or a delayed cell has waited since */
    int64_t delay_us;         /* it has waited outside the queue, uncounted, since */
    int64_t wanted_us;        /* another tenant has waited since */
    int64_t preempted_us;     /* its cell has been due to pause since */
    int64_t evicted_us;       /* it was last told to leave a GPU that returns to the pool */
    int64_t blocking_us;      /* it has blocked others, uncharged, since */
    uint32_t blocked_devices; /* how many GPUs that concerns */
    struct {
        int64_t since_us, cpu_us; /* the running cell has used no CPU time since then */
        bool restored;            /* for that reason, during this cell */
    } stall;
    struct {                      /* of tenant_offload.c; times as above */
        int64_t started_us;       /* the attempt in progress */
        int64_t deadline_us;      /* of that attempt */
        int64_t copy_deadline_us; /* of the last request; it outlasts a failed attempt */
        bool has_asked;           /* that attempt has reached the processes */
        bool is_planned;          /* the present pause is to be made by offloading */
        uint64_t park_at;         /* the boundary at which its ranks wait; 0: none */
        int64_t finished_us;      /* a process was last offloaded */
        int64_t retry_us;         /* no attempt starts before this */
        unsigned failures;        /* in a row */
    } offload;
};

void gpu_tenant_init(struct gpu_tenant *t, struct gpu_host *host, struct loan *loan,
                     const struct gpu_tenant_ops *ops);
void gpu_tenant_close(struct gpu_tenant *t); /* before lend_close(); disconnects its processes */
void gpu_tenant_adopt(struct gpu_tenant *t, struct gate_process *p, uint64_t devices);
void gpu_tenant_wake(struct gpu_tenant *t);
void gpu_tenant_notify(struct gpu_tenant *t, enum loan_event event); /* every event of the loan */
/* The warning for a tenant with loan->blocked; `owner` is "kernel" or "job". The caller frees it.
 */
char *gpu_tenant_describe_blocking(const struct gpu_tenant *t, const char *owner);

/* Before lend_ask(): extends loan->need to the GPUs that the processes are bound to. */
void gpu_tenant_constrain(struct gpu_tenant *t);
void gpu_tenant_revoke(struct gpu_tenant *t); /* before lend_end(): closes the gates */
/* Fails the CUDA calls that wait; with `in_cell`, also those until gpu_tenant_end_interrupt(). */
void gpu_tenant_interrupt(struct gpu_tenant *t, bool in_cell);
void gpu_tenant_end_interrupt(struct gpu_tenant *t); /* further calls may queue again */
/* A process prints a repeated reason for failing a call only once, until this is called. */
void gpu_tenant_forget_refusals(struct gpu_tenant *t);
/* It keeps its GPU although others wait. `why` says what prevents stopping its processes. */
void gpu_tenant_refuse(struct gpu_tenant *t, const char *why);
void gpu_tenant_print(struct gpu_tenant *t, const char *text); /* on waiting processes' stderr */
/* The entry borrows its strings from the tenant's owner. */
struct usage_entry gpu_tenant_usage_entry(const struct gpu_tenant *t,
                                          const struct loan_usage *usage);
/* Writes the request that has just ended, with or without a grant, to the usage log. */
void gpu_tenant_log_usage(struct gpu_tenant *t, const struct loan_usage *ended, int64_t cell,
                          int64_t run_us);

/* The GPUs that `pid`, or with 0 any of its processes, sees; a bit for each. */
uint64_t gpu_tenant_devices(const struct gpu_tenant *t, pid_t pid);
uint64_t gpu_tenant_home(const struct gpu_tenant *t); /* those, or the one that it will use */
/* `pid` initialized CUDA while no GPU of the pool was attached, so it will never see one. */
bool gpu_tenant_missed_pool(const struct gpu_tenant *t, pid_t pid);
uint64_t gpu_tenant_checkpoint_bytes(const struct gpu_tenant *t); /* now in host memory */
uint64_t gpu_tenant_allocated(const struct gpu_tenant *t);        /* bytes, without contexts */
/* What its contexts take or, if it has none, would take on a GPU of `capacity` bytes. */
uint64_t gpu_tenant_context_bytes(const struct gpu_tenant *t, uint64_t capacity);
/* Whether its processes see only these GPUs, or the driver can move them there. */
bool gpu_tenant_can_use(const struct gpu_tenant *t, uint64_t devices);
/* Whether it fits beside the running cells on a shared GPU that it can use. */
bool gpu_tenant_has_room(const struct gpu_tenant *t);
/* It is swapped out of a GPU that running cells fill, another GPU is idle, and only a restart
 * could take it there. */
bool gpu_tenant_is_stranded(struct gpu_tenant *t);
bool gpu_tenant_can_checkpoint(const struct gpu_tenant *t);
bool gpu_tenant_interruptible(const struct gpu_tenant *t); /* user code waits in the gate */
bool gpu_tenant_waits(const struct gpu_tenant *t); /* one of its processes needs the GPU now */

#endif
