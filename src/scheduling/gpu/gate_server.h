/* The shim's end of gate connections (gate/protocol.h). Loop thread only. A peer that violates the
 * protocol, or does not say hello in time, is disconnected. */
#ifndef REITOS_GPU_GATE_SERVER_H
#define REITOS_GPU_GATE_SERVER_H

#include <stdbool.h>

#include "base/err.h"
#include "base/io/loop.h"
#include "base/list.h"
#include "gate/protocol.h"

#define GATE_CANCEL_WINDOW_US 2000000

enum offload_state { OFFLOAD_NONE, OFFLOAD_LEAVING, OFFLOAD_AWAY, OFFLOAD_RETURNING };

/* A process that has called cuInit. */
struct gate_process {
    struct list link; /* in the server's list */
    struct gate_server *server;
    uv_poll_t poll;
    struct loop_timer *hello_deadline;
    int fd, pidfd; /* the latter is -1 before Linux 5.3 */
    pid_t pid;
    struct gate_page *page;
    struct gate_naming naming;
    int64_t disconnected_us;     /* monotonic; 0 while connected */
    bool waiting;                /* GATE_ACQUIRE or GATE_GROW is unanswered */
    bool growing, driver_failed; /* it is the latter; with GATE_GROW_DRIVER_FAILED */
    bool interruptible, no_queue;
    int64_t refuse_until_us; /* monotonic; see gate_process_cancel() */
    char *refusal; /* the last reason that it was given, or NULL; its tenant may free it */

    /* maintained by its tenant */
    struct gpu_tenant *tenant;
    struct list tenant_link;
    uint64_t devices;   /* the GPUs that it sees, or has claimed; a bit for each */
    uint64_t claimable; /* if it chooses its own GPUs: those that GATE_WELCOME has listed */
    int rotation;       /* how many of the host's first GPUs are at the end of that list */
    bool is_replaced;   /* it has completed an execve(), which has freed its memory */
    bool has_context, checkpointed;
    uint64_t checkpoint_bytes, restore_bytes; /* on the host; on its first GPU */
    uint64_t observed_context_bytes;          /* as NVML last showed it; 0: not known */
    int64_t observed_us, first_observed_us;   /* monotonic: the last and the first attempt */
    uint64_t context_bytes;                   /* as measured by a checkpoint; 0: not known */
    uint64_t granted_bytes;                   /* `allocated` and `credit` of its page together */
    int64_t credited_us;                      /* monotonic; when that last increased */
    uint64_t calls;                           /* the last gate_process_calls() */
    bool suspended;         /* by a signal, so it could not use the GPU that it waits for */
    bool restore_requested; /* as last read from the page */
    bool stalled;           /* a thread is blocked in the checkpointed driver */
    bool presumed_stalled;  /* in a call that the gate did not see */
    bool poison_reported;
    enum offload_state offload; /* its context stays resident in all of them */
    int64_t offload_since_us;   /* monotonic; when it was asked to leave or to return */
    bool awaits_reload;         /* it is a rank that is parked while it is offloaded */
};

struct gate_server_ops {
    /* The callee answers, and from now on owns the process. */
    void (*hello)(void *arg, struct gate_process *p, const char *tenant, uint32_t gpus);
    void (*changed)(struct gate_process *p); /* a message arrived, or it disconnected */
};

int gate_server_open(uv_loop_t *loop, const char *path, const struct gate_server_ops *ops,
                     void *arg, struct gate_server **ret, struct err *e) WARN_UNUSED;
void gate_server_close(struct gate_server *server); /* after owners have freed their processes */
bool gate_server_has_pid(struct gate_server *server, int64_t pid);

/* Whether `size` received bytes are a request that is allowed before or after the hello. */
bool gate_request_valid(const struct gate_message *message, size_t size, bool greeted);

void gate_process_send(struct gate_process *p, enum gate_op op, const char *text);
/* Fails an interruptible wait, and those of the next `window_us`: a library may make further CUDA
 * calls before the program gets to handle the interrupt. */
void gate_process_cancel(struct gate_process *p, int64_t window_us);
/* Identifies the driver calls in progress; 0 if there are none. */
uint64_t gate_process_calls(const struct gate_process *p);
/* Whether the driver has freed its memory, which may happen after its socket has closed. */
bool gate_process_exited(const struct gate_process *p);
void gate_process_free(struct gate_process *p);

#endif
