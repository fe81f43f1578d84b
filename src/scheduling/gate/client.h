/* The lease state of a gated process. Any thread. Results are CUresult codes; reasons go to stderr.
 * Without GATE_ENV_SOCKET, and in a child forked after cuInit, every call passes. */
#ifndef REITOS_GATE_CLIENT_H
#define REITOS_GATE_CLIENT_H

#include <stdbool.h>

#include "gate/classify.h"
#include "gate/protocol.h"

#define GATE_EXPORT __attribute__((visibility("default")))
#define GATE_THREAD_LOCAL __thread __attribute__((tls_model("initial-exec")))

enum {
    CUDA_ERROR_INVALID_VALUE = 1,
    CUDA_ERROR_OUT_OF_MEMORY = 2,
    CUDA_ERROR_DEINITIALIZED = 4,
    CUDA_ERROR_DEVICE_UNAVAILABLE = 46, /* PyTorch raises an exception, and can try again */
    CUDA_ERROR_NOT_FOUND = 500
};

extern struct gate_page *_Atomic client_page; /* private to the process until cuInit */

/* Calls the driver's cuInit with only the home GPUs visible. Does not wait for a lease. */
int client_init_driver(int (*init)(unsigned), unsigned flags);
/* Returns 0 when a call may enter the driver. Waits in the queue for as long as the shim runs, or
 * until an `interruptible` wait is interrupted. */
int client_admit(enum call_class kind, bool interruptible);
/* Before client_admit(): waits until the lease covers the GPU that a call is about to use. It does
 * nothing unless the process chooses its own GPUs (claims.h). */
int client_claim(enum call_class kind, void *const *args, bool interruptible);
/* Asks for the credit to allocate `bytes`, or for the memory that the driver lacked. Waits like an
 * interruptible client_admit(). Returns 0 if the call should be tried again, from its admission. */
int client_grow(uint64_t bytes, bool driver_failed);
bool client_is_growing(void);
bool client_is_copying(void);         /* this thread saves or restores state */
void client_note_error(int result);   /* reports those that invalidate the context to the shim */
void client_note_capture_query(void); /* the gate has answered one in place of the driver */
void client_note_host_mapping(void);  /* as a call of the class CALL_MAP_HOST does */
void client_notify_changed(void);
void client_become_trimmer(void); /* this thread's calls need residency only, and are not use */
/* Whether the process has been moved, and if so to which GPU. */
bool client_moved_to(char uuid[GATE_UUID_MAX]);
/* The process's GPUs now, and CUDA_VISIBLE_DEVICES as it was at cuInit. False before cuInit. */
bool client_devices(const char **setting, char leased[GATE_TEXT_MAX]);
bool client_off_gpu(void); /* it is gated, and has no context or a checkpointed one */
void client_report(const char *text);
bool client_start_thread(void *(*run)(void *arg), void *arg); /* it gets no signals */

/* For the state code in kernels; python/reitos/resources/gate.py describes them. */
GATE_EXPORT unsigned reitos_gate_epoch(void);
GATE_EXPORT unsigned reitos_gate_stamp(void); /* like the epoch, but saves and restores count too */
GATE_EXPORT unsigned reitos_gate_device_count(void); /* 0 before cuInit */
GATE_EXPORT int reitos_gate_released(void);
GATE_EXPORT unsigned reitos_gate_capture_queries(void);
GATE_EXPORT unsigned reitos_gate_fatal_error(void);
GATE_EXPORT int reitos_gate_take_cancellation(void);
GATE_EXPORT int reitos_gate_wanted(void);
GATE_EXPORT int reitos_gate_waiting(void); /* a thread waits for a lease or for more memory */
GATE_EXPORT int reitos_gate_yield_request(void);
GATE_EXPORT int reitos_gate_host_memory_mapped(void);
GATE_EXPORT void reitos_gate_set_save_pending(int pending);
GATE_EXPORT unsigned reitos_gate_allocated_mib(void);
GATE_EXPORT void reitos_gate_set_pause_delay(unsigned ms);
GATE_EXPORT int reitos_gate_pause_pending(void);
GATE_EXPORT void reitos_gate_request_restore(int requested);
GATE_EXPORT int reitos_gate_restore_requested(void);
#define GATE_LOCKING_STAGING 2 /* for `on`: the host memory that it registers is no variable's */
GATE_EXPORT void reitos_gate_set_copying(int on);
GATE_EXPORT int reitos_gate_set_no_queue(int on); /* returns the previous setting */

#endif
