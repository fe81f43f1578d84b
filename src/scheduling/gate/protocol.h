/* The protocol between the CUDA gate, a library preloaded into a process, and the shim.
 *
 * The gate connects to a SOCK_SEQPACKET socket at its first cuInit. Every packet is one struct
 * gate_message, and a process has at most one request outstanding. Both sides also map one struct
 * gate_page, so that a CUDA call under a lease needs no system call. Nothing here is stored, but a
 * shim outlives an upgrade: new fields are appended, and zero must keep the earlier behaviour.
 */
#ifndef REITOS_GATE_PROTOCOL_H
#define REITOS_GATE_PROTOCOL_H

#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

#define GATE_VERSION 1
#define GATE_LIBRARY "libreitos-gate.so"
#define GATE_ENV_SOCKET "REITOS_GATE_SOCKET"
#define GATE_ENV_TENANT "REITOS_GATE_TENANT" /* a kernel's id, or GATE_JOB_PREFIX and a name */
#define GATE_ENV_HOST_GPUS "REITOS_GATE_HOST_GPUS" /* their number, for hidden_gpus.py */
#define GATE_JOB_PREFIX "exec:"
#define GATE_BACKGROUND_PREFIX GATE_JOB_PREFIX "sticky:" /* a job that yields to other tenants */
#define GATE_RUN_PREFIX GATE_JOB_PREFIX "run:"           /* a job that chooses its GPUs: claims.h */
#define GATE_DEVICES_MAX 64
#define GATE_UUID_MAX 96
#define GATE_TEXT_MAX 4096
#define GATE_THREAD_SLOTS 1021 /* prime, so that any stride visits every slot */

enum gate_op {
    /* to the shim */
    GATE_HELLO = 1, /* value: GPUs wanted; text: tenant; carries the page as a sealed memfd */
    GATE_ACQUIRE,   /* value: GATE_GROW_INTERRUPTIBLE and GATE_GROW_NO_QUEUE */
    GATE_CANCEL,    /* withdraws GATE_ACQUIRE, which is still answered */
    GATE_SAVED,     /* save_pending was cleared; not answered */
    /* to the gate */
    GATE_WELCOME, /* text: UUIDs of the process's GPUs, separated by commas */
    GATE_GRANTED,
    GATE_DENIED, /* text: the reason, for stderr; may be empty; value: enum gate_refusal_flag */
    GATE_STATUS, /* text: progress of a wait, for stderr; not an answer */
    /* To the shim, if the page is `metered`: the process lacks the credit for an allocation of
     * `demand` bytes. value: enum gate_grow_flag. It may be checkpointed and restored before the
     * answer, which is GATE_GRANTED (try again), GATE_NO_MEMORY or GATE_DENIED. */
    GATE_GROW,
    GATE_NO_MEMORY, /* to the gate: fail the call as out of memory; fields as in GATE_DENIED */
    GATE_CHANGED,   /* to the shim: the process has changed its page; not answered */
    GATE_UNMANAGED  /* instead of GATE_WELCOME: use the driver directly; text: for stderr */
};

enum gate_grow_flag {
    GATE_GROW_INTERRUPTIBLE = 1,
    /* The driver reported out of memory for a call that had its credit or needs none, so the
     * accounts are wrong. The shim clears the GPU of others, or answers GATE_NO_MEMORY. */
    GATE_GROW_DRIVER_FAILED = 2,
    GATE_GROW_NO_QUEUE = 4 /* answer GATE_NO_MEMORY instead of waiting for running cells */
};

enum gate_refusal_flag { GATE_REFUSAL_REPEATED = 1 /* the user has seen its text */ };

/* Why the driver must not be asked to checkpoint a process. */
enum gate_hazard { GATE_HAZARD_MANAGED = 1, GATE_HAZARD_IPC = 2, GATE_HAZARD_NCCL = 4 };

struct gate_message {
    uint16_t version, op;
    uint32_t value;
    char text[GATE_TEXT_MAX]; /* NUL-terminated */
};

/* The GPUs that a program has named by index, which it gets as far as the host and its user's limit
 * allow. This occupies the last bytes of GATE_HELLO's text. */
struct gate_naming {
    uint8_t count; /* 0: it has named none */
    uint8_t index; /* if it has named one */
};
#define GATE_NAMING_OFFSET (GATE_TEXT_MAX - sizeof(struct gate_naming))

enum gate_flag {
    GATE_OPEN = 1,     /* set by the shim: the process has a lease */
    GATE_RESIDENT = 2, /* set by the shim: its memory is on the GPU, so a save may read it */
    GATE_USED = 4,     /* set by each use; cleared by the shim to detect idleness */
    GATE_DIRTY = 8,    /* set by each use except saves; cleared by the process */
    GATE_FAST_PATH = GATE_OPEN | GATE_RESIDENT | GATE_USED | GATE_DIRTY
};

/* What a background job must do between its calls, because another tenant waits for its GPU. */
enum gate_yield {
    GATE_YIELD_NONE,
    GATE_YIELD_PAUSE, /* stop using the GPU, so that it can be checkpointed */
    GATE_YIELD_EXIT   /* it cannot be checkpointed */
};

/* Whether processes make their allocations offloadable; see backing.h. An earlier shim may send 1,
 * for ranks only, which now counts as GATE_BACK_ALWAYS. */
enum gate_backing { GATE_BACK_NONE, GATE_BACK_ALWAYS = 2 };

/* The steps of offload.h. The page has them in the low bits of a word whose other bits number the
 * requests, so that a late answer cannot be taken for that of the next request. */
enum gate_offload {
    GATE_OFFLOAD_NONE,      /* the memory is on the GPU */
    GATE_OFFLOAD_OUT,       /* set by the shim after NONE or AWAY, to which it may go back */
    GATE_OFFLOAD_COMMITTED, /* it may no longer */
    GATE_OFFLOAD_AWAY,
    GATE_OFFLOAD_IN /* set by the shim */
};
#define GATE_OFFLOAD_STEPS 8U

static inline enum gate_offload gate_offload_step(unsigned word)
{
    return (enum gate_offload)(word % GATE_OFFLOAD_STEPS);
}

static inline unsigned gate_offload_with_step(unsigned word, enum gate_offload step)
{
    return word - word % GATE_OFFLOAD_STEPS + (unsigned)step;
}

/* Results of such a step, beside those of the driver. */
enum { GATE_OFFLOAD_BUSY = -1, GATE_OFFLOAD_NO_HOST_MEMORY = -2 };

/* Whether other processes may wait for this one in a collective; see boundaries.h. */
enum gate_role {
    GATE_ROLE_UNKNOWN,
    GATE_ROLE_ALONE,
    GATE_ROLE_RANK,       /* it counts its boundaries */
    GATE_ROLE_SILENT_RANK /* a launcher has started it, and it does not */
};

struct gate_page {
    atomic_uint flags;
    atomic_uint wanted;       /* set by the shim: another tenant waits for this GPU */
    atomic_uint save_pending; /* set by the process: do not release the GPU yet */
    /* Set by the process, to queue for its checkpointed memory without blocking. Cleared by the
     * process, or by the shim if the request fails. */
    atomic_uint restore_requested;
    atomic_uint yield; /* set by the shim: enum gate_yield */
    /* These three fill padding, so the page keeps its size. */
    atomic_uint pause_delay_ms; /* set by the process: the time that it needs for a savepoint */
    atomic_uint pause_pending;  /* set by the shim: that time is running */
    _Atomic uint64_t claims;    /* set by the process, before GATE_ACQUIRE; see claims.h */
    /* Per thread: a serial number while it is inside the driver, otherwise 0. */
    _Alignas(64) atomic_uint calls[GATE_THREAD_SLOTS];

    /* Device memory in bytes, without the context's own. An allocation moves its size from `credit`
     * to `allocated`, and freeing it moves the size back. The shim adds to `credit`, and may take
     * what is left at any time. `allocated` is maintained even if the page is not `metered`. */
    _Alignas(64) atomic_uint metered; /* set by the shim: allocations need credit */
    _Atomic uint64_t allocated, credit;
    _Atomic uint64_t demand;     /* set by the process, before GATE_GROW */
    _Atomic uint64_t obtainable; /* set by the shim: what `allocated` could reach, if `metered` */
    _Atomic uint64_t limit;      /* set by the shim: the total that queries report; 0: the GPU's */
    /* The shim increments `trims_requested`. A process with `can_trim` then frees its libraries'
     * cached blocks, which needs only GATE_RESIDENT, and copies the number to `trims_done`. */
    atomic_uint can_trim, trims_requested, trims_done;
    atomic_uint hazards;     /* set by the process: enum gate_hazard */
    atomic_uint fatal_error; /* set by the process: the CUresult that invalidated its context */
    /* Set by the shim while the process is checkpointed: the UUID of the GPU to which it was moved.
     * `moves` is incremented afterwards. Only a process that sees one GPU is moved. */
    atomic_uint moves;
    char moved_to[GATE_UUID_MAX];
    /* Set by the shim: it is checkpointed or offloaded, so its GPU work has finished. It is 0 while
     * the driver restores it, because calls that were blocked in there may then submit more. */
    atomic_uint drained;
    /* Set by the shim, if `knows_neighbours`: the bytes that other tenants would give up, and what
     * `allocated` can reach without that. */
    atomic_uint knows_neighbours;
    _Atomic uint64_t evictable, vacant;

    /* Offloading. The process sets those fields of which nothing else is said. */
    atomic_uint backing;      /* set by the shim: enum gate_backing */
    atomic_uint offload_step; /* see enum gate_offload; the shim wakes it as a futex */
    atomic_int offload_result;
    _Atomic uint64_t offloadable, offloaded; /* parts of `allocated` */
    atomic_uint role, group_size;            /* enum gate_role; the number of ranks */
    _Atomic uint64_t boundaries, parked_at;  /* the number reached; that at which it waits, or 0 */
    _Atomic uint64_t park_at;                /* set by the shim: wait from this one on; 0: never */
    atomic_uint park_changes;                /* the shim increments and wakes it afterwards */
    atomic_uint boundary_wait_ms;            /* for a process that is no rank to park */
    _Atomic uint64_t offload_target; /* set by the shim: what `offloaded` is to reach; 0: all */

    _Atomic uint64_t room; /* set by the shim: bytes that memory queries leave for idle contexts */
    atomic_bool is_reordered; /* set by the shim, before GATE_WELCOME; see claims.h */
    /* Set by the shim, from before a checkpoint until after its restore: driver calls may block. */
    atomic_bool is_checkpointed;
    atomic_bool can_prefetch;         /* set by the process: it heeds the next field */
    _Atomic uint64_t prefetch_target; /* set by the shim: the bytes that a reload is to leave */
};

/* The size of the page's file, which a shim of the previous release insists on. The later fields
 * are accessible too, because they are in the file's last page of memory. */
#define GATE_PAGE_FILE_SIZE offsetof(struct gate_page, backing)

#endif
