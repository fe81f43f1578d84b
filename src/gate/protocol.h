/* The protocol between the CUDA gate, a library preloaded into a process, and the shim.
 *
 * The gate connects to a SOCK_SEQPACKET socket at its first cuInit. Every packet is one struct
 * gate_message, and a process has at most one request outstanding. Both sides also map one struct
 * gate_page, so that a CUDA call under a lease needs no system call. Nothing here is stored.
 */
#ifndef REITOS_GATE_PROTOCOL_H
#define REITOS_GATE_PROTOCOL_H

#include <stdatomic.h>
#include <stdint.h>

#define GATE_VERSION 1
#define GATE_LIBRARY "libreitos-gate.so"
#define GATE_ENV_SOCKET "REITOS_GATE_SOCKET"
#define GATE_ENV_TENANT "REITOS_GATE_TENANT" /* a kernel's id, or GATE_JOB_PREFIX and a name */
#define GATE_JOB_PREFIX "exec:"
#define GATE_BACKGROUND_PREFIX GATE_JOB_PREFIX "sticky:" /* a job that yields to other tenants */
#define GATE_DEVICES_MAX 64
#define GATE_TEXT_MAX 4096
#define GATE_THREAD_SLOTS 1021 /* prime, so that any stride visits every slot */

enum gate_op {
    /* to the shim */
    GATE_HELLO = 1, /* value: GPUs wanted; text: tenant; carries the page as a sealed memfd */
    GATE_ACQUIRE,   /* value: 1 if an interrupt may cancel the wait */
    GATE_CANCEL,    /* withdraws GATE_ACQUIRE, which is still answered */
    GATE_SAVED,     /* save_pending was cleared; not answered */
    /* to the gate */
    GATE_WELCOME, /* text: UUIDs of the process's GPUs, separated by commas */
    GATE_GRANTED,
    GATE_DENIED, /* text: the reason, for stderr; may be empty */
    GATE_STATUS  /* text: progress of a wait, for stderr; not an answer */
};

struct gate_message {
    uint16_t version, op;
    uint32_t value;
    char text[GATE_TEXT_MAX]; /* NUL-terminated */
};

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

struct gate_page {
    atomic_uint flags;
    atomic_uint wanted;       /* set by the shim: another tenant waits for this GPU */
    atomic_uint save_pending; /* set by the process: do not release the GPU yet */
    /* Set by the process, to queue for its checkpointed memory without blocking. Cleared by the
     * process, or by the shim if the request fails. */
    atomic_uint restore_requested;
    atomic_uint yield; /* set by the shim: enum gate_yield */
    /* Per thread: a serial number while it is inside the driver, otherwise 0. */
    _Alignas(64) atomic_uint calls[GATE_THREAD_SLOTS];
};

#endif
