/* TEST DOUBLE of libcuda.so.1: declarations shared by its source files. See README.md. */
#ifndef DOUBLES_DRIVER_H
#define DOUBLES_DRIVER_H

#include <string.h>

#include "driver_api.h" /* generated: cuda.h with every ABI version under its exported name */
#include "machine.h"
#include "trace.h"

struct CUstream_st {
    CUcontext context;
    unsigned flags;
    int priority;
    CUgraph capture; /* the last one that it took part in */
};

struct CUctx_st {
    CUdevice device;
    int references;
    struct CUstream_st default_stream;
    unsigned flags;
};

struct transfer { /* a copy or, if `from` is 0, a memset */
    CUdeviceptr to, from;
    size_t size;
    unsigned char value;
    bool to_pinned;   /* or to managed memory */
    bool is_pageable; /* one side is ordinary host memory */
};

struct entry_point {
    const char *name;
    int version;
    bool per_thread;
    void *function;
};

struct driver {
    struct machine *machine;
    struct process *process; /* NULL before cuInit and in a forked child */
    int device_count;
    int gpu_of[GPUS_MAX];          /* by device ordinal */
    int first_gpu_of[GPUS_MAX];    /* before any move */
    _Atomic int64_t busy_until_ns; /* when submitted work completes */
    bool is_probe;                 /* of the checkpoint helper's self-test; counts as no tenant */
    _Atomic bool shares_memory;    /* it has exported or imported device memory */
    _Atomic int exporter;          /* the pid from which it has imported memory, or 0 */
    pthread_mutex_t mutex;         /* guards allocations, contexts and changes of state */
    pthread_cond_t unlocked;
};

#pragma GCC visibility push(hidden)
extern struct driver driver;
extern __thread CUcontext current_context;
extern const struct entry_point entry_points[]; /* in order of preference; ends with a NULL name */

int64_t now_ns(void);
const char *error_name(CUresult error); /* NULL if cuda.h does not define it */
CUuuid gpu_uuid(int gpu);
void note_work(void); /* for NVML's samples; needs a current context */
void set_device_node_open(bool wanted);
/* Applies the fault knobs of a step: sleeps, hangs, or returns the error to report. */
CUresult inject_fault(enum step step);

/* These block while the process is locked or checkpointed. */
CUresult enter_query(void);
CUresult enter_context(void);
CUresult lock_running(void); /* holds driver.mutex on success */
CUresult submit_work(void);
CUresult wait_for_work(void); /* for launches only */
CUresult stream_wait(CUstream stream);
CUresult stream_wait_for_context(void);

CUresult checkpoint_start_thread(void); /* sets driver.process */

/* The caller holds driver.mutex. */
void stream_submit(CUstream stream, const struct transfer *transfer);
void stream_complete_all(void);
CUresult stream_complete_for_launch(CUstream stream); /* fails while it captures */
void memory_transfer(const struct transfer *transfer);
void memory_free_context(CUcontext context);
bool memory_has_managed(void);
void memory_corrupt(void);
void memory_discard(CUdeviceptr p, size_t size);
void virtual_find_mapping(CUdeviceptr p, CUdeviceptr *address, size_t *size); /* if there is one */
bool virtual_is_accessible(CUdeviceptr p, size_t size);
void *memory_contents(CUdeviceptr p, size_t size); /* NULL unless one allocation has the range */
void *memory_mapped_contents(CUdeviceptr p, size_t size); /* also NULL if it is not mapped */

/* A range of device addresses that takes no device memory. These lock driver.mutex. */
CUresult memory_reserve_range(CUdeviceptr *ret, size_t size);
CUresult memory_allocate_uncounted(CUdeviceptr *ret,
                                   size_t size); /* likewise, but usable at once */
CUresult memory_free(CUdeviceptr p);
#pragma GCC visibility pop

#define TRY(call)                 \
    do {                          \
        CUresult error_ = (call); \
        if (error_)               \
            return error_;        \
    } while (0)
#define REQUIRE(condition, error) TRY((condition) ? CUDA_SUCCESS : (error))
#define ENTER_QUERY() TRY((trace(__func__), enter_query()))
#define ENTER_CONTEXT() TRY((trace(__func__), enter_context()))
#define ENTER_DEVICE(d) \
    ENTER_QUERY();      \
    REQUIRE((d) >= 0 && (d) < driver.device_count, CUDA_ERROR_INVALID_DEVICE)

#endif
