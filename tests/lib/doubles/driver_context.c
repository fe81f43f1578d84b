/* TEST DOUBLE of libcuda.so.1: contexts and work. */
#include "driver.h"

#include <stdatomic.h>

#define STACK_MAX 64

__thread CUcontext current_context;
static __thread CUcontext stack[STACK_MAX];
static __thread int depth;
static struct CUctx_st primary[GPUS_MAX];

CUresult lock_running(void)
{
    pthread_mutex_lock(&driver.mutex);
    while (driver.process->state == CU_PROCESS_STATE_LOCKED ||
           driver.process->state == CU_PROCESS_STATE_CHECKPOINTED)
        pthread_cond_wait(&driver.unlocked, &driver.mutex);
    if (driver.process->state == CU_PROCESS_STATE_RUNNING)
        return CUDA_SUCCESS;
    pthread_mutex_unlock(&driver.mutex);
    return CUDA_ERROR_UNKNOWN;
}

static inline CUresult wait_until_running(void)
{
    if (driver.process->state != CU_PROCESS_STATE_RUNNING) {
        TRY(lock_running());
        pthread_mutex_unlock(&driver.mutex);
    }
    return CUDA_SUCCESS;
}

CUresult enter_query(void)
{
    REQUIRE(driver.process, CUDA_ERROR_NOT_INITIALIZED);
    return driver.machine->queries_block ? wait_until_running() : CUDA_SUCCESS;
}

CUresult enter_context(void)
{
    REQUIRE(driver.process, CUDA_ERROR_NOT_INITIALIZED);
    TRY(wait_until_running());
    REQUIRE(current_context, CUDA_ERROR_INVALID_CONTEXT);
    REQUIRE(current_context->references, CUDA_ERROR_CONTEXT_IS_DESTROYED);
    REQUIRE(!driver.machine->lost[driver.gpu_of[current_context->device]], CUDA_ERROR_UNKNOWN);
    return driver.process->fatal_error;
}

/* The launches of all processes on a GPU run one after another. Returns when this one ends. */
static int64_t queue_launch(int64_t duration)
{
    _Atomic int64_t *busy = &driver.machine->busy_until_ns[driver.gpu_of[current_context->device]];
    int64_t before = *busy, now = now_ns(), end;
    do
        end = (before > now ? before : now) + duration;
    while (!atomic_compare_exchange_weak(busy, &before, end));
    return end;
}

void note_work(void)
{
    int64_t now = now_ns(), until = driver.busy_until_ns;
    driver.process->worked_ns[driver.gpu_of[current_context->device]] = until > now ? until : now;
}

CUresult submit_work(void)
{
    TRY(enter_context());
    int64_t duration = driver.machine->launch_ms * 1000000;
    if (duration)
        driver.busy_until_ns =
            driver.machine->time_slicing ? queue_launch(duration) : now_ns() + duration;
    note_work();
    return CUDA_SUCCESS;
}

CUresult wait_for_work(void)
{
    TRY(enter_context());
    for (int64_t left; (left = driver.busy_until_ns - now_ns()) > 0;)
        usleep(left < 100000000 ? left / 1000 + 1 : 100000);
    return CUDA_SUCCESS;
}

static CUresult retain_context(CUcontext context, CUdevice d)
{
    CUresult result = CUDA_SUCCESS;
    if (!context->references)
        TRY(inject_fault(STEP_CONTEXT));
    TRY(lock_running());
    if (driver.machine->lost[driver.gpu_of[d]])
        result = CUDA_ERROR_DEVICE_UNAVAILABLE;
    else if (context->references ||
             machine_reserve(driver.process, driver.gpu_of[d], driver.machine->context_memory))
        *context = (struct CUctx_st){d, context->references + 1, {context}, context->flags};
    else
        result = CUDA_ERROR_OUT_OF_MEMORY;
    pthread_mutex_unlock(&driver.mutex);
    return result;
}

static CUresult release_context(CUcontext context)
{
    TRY(lock_running());
    bool active = context && context->references;
    if (active && --context->references == 0) {
        memory_free_context(context);
        driver.process->used[driver.gpu_of[context->device]] -= driver.machine->context_memory;
    }
    pthread_mutex_unlock(&driver.mutex);
    return active ? CUDA_SUCCESS : CUDA_ERROR_INVALID_CONTEXT;
}

CUresult cuDevicePrimaryCtxRetain(CUcontext *ret, CUdevice d)
{
    ENTER_DEVICE(d);
    TRY(retain_context(&primary[d], d));
    *ret = &primary[d];
    return CUDA_SUCCESS;
}

CUresult cuDevicePrimaryCtxRelease_v2(CUdevice d)
{
    ENTER_DEVICE(d);
    return release_context(&primary[d]);
}

CUresult cuDevicePrimaryCtxRelease(CUdevice d)
{
    return cuDevicePrimaryCtxRelease_v2(d);
}

CUresult cuDevicePrimaryCtxGetState(CUdevice d, unsigned *flags, int *active)
{
    ENTER_DEVICE(d);
    *flags = 0;
    *active = primary[d].references > 0;
    return CUDA_SUCCESS;
}

CUresult cuCtxCreate_v2(CUcontext *ret, unsigned flags, CUdevice d)
{
    ENTER_DEVICE(d);
    struct CUctx_st context = {0};
    TRY(retain_context(&context, d));
    *ret = malloc(sizeof context); /* never freed, so that use after destruction is reported */
    **ret = context;
    (*ret)->default_stream.context = *ret;
    return cuCtxPushCurrent_v2(*ret);
}

CUresult cuCtxCreate_v3(CUcontext *ret, CUexecAffinityParam *params, int count, unsigned flags,
                        CUdevice d)
{
    return cuCtxCreate_v2(ret, flags, d);
}

CUresult cuCtxCreate_v4(CUcontext *ret, CUctxCreateParams *params, unsigned flags, CUdevice d)
{
    return cuCtxCreate_v2(ret, flags, d);
}

/* These two are declared in cudaGL.h and cudaVDPAU.h. */
CUresult cuGLCtxCreate_v2(CUcontext *ret, unsigned flags, CUdevice d)
{
    return cuCtxCreate_v2(ret, flags, d);
}

CUresult cuVDPAUCtxCreate_v2(CUcontext *ret, unsigned flags, CUdevice d, unsigned vdp, void *lookup)
{
    return cuCtxCreate_v2(ret, flags, d);
}

CUresult cuCtxDestroy_v2(CUcontext context)
{
    ENTER_QUERY();
    TRY(release_context(context));
    return context == current_context ? cuCtxPopCurrent_v2(NULL) : CUDA_SUCCESS;
}

CUresult cuCtxPushCurrent_v2(CUcontext context)
{
    ENTER_QUERY();
    REQUIRE(context && depth < STACK_MAX, CUDA_ERROR_INVALID_VALUE);
    stack[depth++] = current_context;
    current_context = context;
    return CUDA_SUCCESS;
}

CUresult cuCtxPopCurrent_v2(CUcontext *ret)
{
    ENTER_QUERY();
    REQUIRE(current_context, CUDA_ERROR_INVALID_CONTEXT);
    if (ret)
        *ret = current_context;
    current_context = depth ? stack[--depth] : NULL;
    return CUDA_SUCCESS;
}

CUresult cuCtxSetCurrent(CUcontext context)
{
    ENTER_QUERY();
    current_context = !context && depth ? stack[--depth] : context;
    return CUDA_SUCCESS;
}

CUresult cuCtxGetCurrent(CUcontext *ret)
{
    ENTER_QUERY();
    *ret = current_context;
    return CUDA_SUCCESS;
}

CUresult cuCtxGetDevice_v2(CUdevice *ret, CUcontext context)
{
    ENTER_QUERY();
    REQUIRE(context || current_context, CUDA_ERROR_INVALID_CONTEXT);
    *ret = (context ? context : current_context)->device;
    return CUDA_SUCCESS;
}

CUresult cuCtxGetDevice(CUdevice *ret)
{
    return cuCtxGetDevice_v2(ret, NULL);
}

CUresult cuCtxGetFlags(unsigned *flags)
{
    ENTER_CONTEXT();
    *flags = current_context->flags;
    return CUDA_SUCCESS;
}

CUresult cuCtxSetFlags(unsigned flags)
{
    ENTER_CONTEXT();
    REQUIRE(!(flags & ~CU_CTX_FLAGS_MASK), CUDA_ERROR_INVALID_VALUE);
    current_context->flags = flags;
    return CUDA_SUCCESS;
}

CUresult cuCtxGetStreamPriorityRange(int *least, int *greatest)
{
    ENTER_CONTEXT();
    *least = 0;
    *greatest = -5;
    return CUDA_SUCCESS;
}

CUresult cuEventElapsedTime_v2(float *ms, CUevent start, CUevent end)
{
    ENTER_CONTEXT();
    *ms = 0;
    return CUDA_SUCCESS;
}
