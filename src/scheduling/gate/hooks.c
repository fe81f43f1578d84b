#include "gate/hooks.h"

#include <dlfcn.h>
#include <sched.h>
#include <stddef.h>
#include <unistd.h>

#include "gate/backing.h"
#include "gate/client.h"
#include "gate/connection.h"
#include "gate/device_cache.h"
#include "gate/meter.h"
#include "gate/offload.h"
#include "gate/own_cache.h"
#include "gate/query_cache.h"

#define SLOT_STRIDE 16 /* consecutive threads write to different cache lines */
#define ATTEMPTS_MAX 8 /* at a call for which the driver lacks memory */
#define HAND_OVER_POLL_US 5000

static struct hook {
    _Atomic(void *) real;
    _Atomic(const struct call_rule *) rule;
    _Atomic(backing_handler *) handler;
    atomic_bool plain; /* under a lease, the gate has nothing to do unless the call fails */
} hooks[HOOKS_MAX];

static atomic_uint thread_count;
static GATE_THREAD_LOCAL unsigned thread_slot, call_serial;
static GATE_THREAD_LOCAL bool is_inside_hook;

/* Lock-free, so that a fork cannot leave the table locked. */
void *hooks_wrap(const char *name, int cuda_version, void *real)
{
    if (!real)
        return NULL;
    const struct call_rule *rule = classify_call(name, cuda_version);
    for (size_t i = 0; i < HOOKS_MAX; i++) {
        void *found = atomic_load(&hooks[i].real);
        if ((!found && atomic_compare_exchange_strong(&hooks[i].real, &found, real)) ||
            found == real) {
            hooks[i].rule = rule;
            hooks[i].handler = backing_find_handler(name, rule);
            hooks[i].plain =
                rule->kind <= CALL_CREATE && rule->effect == EFFECT_NONE && !hooks[i].handler;
            return (void *)hook_thunks[i];
        }
    }
    client_report("the CUDA gate cannot intercept any more driver functions");
    return NULL;
}

void *hooks_unhooked(_Atomic(void *) *cache, const char *name)
{
    if (!*cache) {
        void *driver = dlopen("libcuda.so.1", RTLD_LAZY);
        *cache = driver ? libc_dlsym()(driver, name) : NULL;
    }
    return *cache;
}

/* A call that reaches a checkpointed driver blocks there. The shim sees this mark and treats it as
 * a lease request. */
static inline atomic_uint *enter_driver(void)
{
    if (!call_serial)
        thread_slot = thread_count++ * SLOT_STRIDE % GATE_THREAD_SLOTS;
    atomic_uint *mark = &client_page->calls[thread_slot];
    call_serial = (call_serial + 1) | 1;
    atomic_store_explicit(mark, call_serial, memory_order_relaxed);
    return mark;
}

atomic_uint *hooks_enter_driver(void)
{
    return enter_driver();
}

static inline void leave_driver(atomic_uint *mark)
{
    atomic_store_explicit(mark, 0, memory_order_relaxed);
}

int driver_call_run(const struct driver_call *call)
{
    void *const *a = call->args;
    return call->real(a[0], a[1], a[2], a[3], a[4], a[5], a[6], a[7], a[8], a[9], a[10], a[11],
                      a[12], a[13], a[14], a[15], call->f0, call->f1);
}

/* Ends the count in `offload_calls` that prepare_call() has begun. */
static int call_driver(const struct driver_call *call, struct meter_call *metered)
{
    bool stateless = call->rule->kind >= CALL_STATELESS; /* it may run while checkpointed */
    atomic_uint *mark = enter_driver();
    if (!stateless)
        device_cache_refresh();
    int result = query_cache_deferred_context && !stateless ? query_cache_apply_context() : 0;
    if (!result)
        result = call->handler ? call->handler(call) : driver_call_run(call);
    meter_end(metered, result);
    leave_driver(mark);
    offload_calls--;
    return result;
}

/* NCCL aborts the process if its watchdog, which polls events, is blocked for minutes. */
static bool polls_without_lease(const struct call_rule *rule)
{
    return rule->traits & TRAIT_POLLS && offload_is_engaged() && !client_page->is_checkpointed;
}

/* Waits for a lease. If the result is 0, the call counts in `offload_calls`. */
static int admit_call(const struct call_rule *rule, bool may_fail)
{
    for (;;) {
        int refusal = polls_without_lease(rule) ? 0 : client_admit(rule->kind, may_fail);
        if (refusal)
            return refusal;
        offload_calls++;
        if (rule->traits & TRAIT_POLLS || rule->kind >= CALL_STATELESS || !offload_is_engaged())
            return 0;
        offload_calls--;
        if (!connection_is_open() && !offload_return_alone())
            return CUDA_ERROR_DEVICE_UNAVAILABLE;
        sched_yield(); /* the shim is about to close the gate, or has just opened it */
    }
}

/* Waits for a lease and for credit. If the result is 0, call_driver() must follow. */
static int prepare_call(const struct driver_call *call, struct meter_call *metered,
                        bool first_attempt)
{
    bool may_fail = call->rule->traits & TRAIT_MAY_FAIL;
    int unclaimed = client_claim(call->rule->kind, call->args, may_fail);
    if (unclaimed)
        return unclaimed;
    for (;;) {
        int refusal = admit_call(call->rule, may_fail);
        *metered = (struct meter_call){.effect = call->rule->effect, .args = call->args};
        if (refusal || meter_begin(metered))
            return refusal;
        offload_calls--;
        if (first_attempt && own_cache_goes_first(metered)) {
            own_cache_retrying = true;
            return CUDA_ERROR_OUT_OF_MEMORY;
        }
        first_attempt = false;
        refusal = client_grow(metered->demand, false);
        if (refusal)
            return refusal;
    }
}

/* `result` is the outcome of the first attempt. */
static int finish_call(const struct driver_call *call, struct meter_call *metered, int result)
{
    const struct call_rule *rule = call->rule;
    bool repeatable = rule->traits & TRAIT_REPEATABLE && !metered->on_host;
    for (int i = 1; result == CUDA_ERROR_OUT_OF_MEMORY && repeatable && i < ATTEMPTS_MAX; i++) {
        int refusal = client_grow(metered->demand, true);
        if (refusal || (refusal = prepare_call(call, metered, false)))
            return refusal;
        result = call_driver(call, metered);
    }
    if (result) {
        if (rule->kind < CALL_STATELESS)
            client_note_error(result);
        return result;
    }
    query_cache_record(rule->kind, call->args);
    device_cache_adjust(rule->kind, call->args);
    void **function = call->args[1];
    if (rule->kind == CALL_LOOKUP && call->args[0] && function)
        *function = hooks_wrap(call->args[0], (int)(intptr_t)call->args[2], *function);
    return 0;
}

/* Returns whether the process is off the GPU, and all its work has finished. During a hand-over,
 * even a restore that will find no memory, that is unknown, so this waits for the outcome. */
static bool await_drained(void)
{
    while (!client_page->drained) {
        if (!reitos_gate_released() || !connection_is_open())
            return false;
        usleep(HAND_OVER_POLL_US);
    }
    return true;
}

/* Libraries abort if such a call fails, so an interrupt could not cancel its wait. But once the
 * process is checkpointed there is no work to order, and the call can succeed without the driver.
 */
static bool skip_if_refused(const struct call_rule *rule)
{
    if (!(rule->traits & TRAIT_ORDERS_WORK) || polls_without_lease(rule))
        return false;
    int refusal = client_admit(rule->kind, true);
    if (!refusal || meter_capturing())
        return false;
    if (refusal == CUDA_ERROR_DEINITIALIZED) /* an exit does not wait */
        return client_page->drained;
    return await_drained();
}

static int run_call(const struct driver_call *call)
{
    enum call_class kind = call->rule->kind;
    if (kind == CALL_INIT)
        return client_init_driver((int (*)(unsigned))(void *)call->real,
                                  (unsigned)(uintptr_t)call->args[0]);
    if (reitos_gate_released() && query_cache_answer(kind, call->args))
        return 0;
    if (skip_if_refused(call->rule))
        return 0;
    struct meter_call metered;
    bool first_attempt = !own_cache_retrying;
    if (call->rule->effect == EFFECT_ALLOC)
        own_cache_retrying = false;
    int refusal = prepare_call(call, &metered, first_attempt);
    return refusal ? refusal : finish_call(call, &metered, call_driver(call, &metered));
}

/* `failure` is the result of an attempt on the fast path, or 0 if there was none. */
__attribute__((noinline)) static int dispatch_slowly(DRIVER_PARAMS, const struct hook *hook,
                                                     int failure)
{
    struct driver_call call = {
        (driver_fn)hook->real,
        hook->rule,
        hook->handler,
        {a0, a1, a2, a3, a4, a5, a6, a7, a8, a9, a10, a11, a12, a13, a14, a15},
        f0,
        f1};
    is_inside_hook = true;
    int result = failure ? finish_call(&call, &(struct meter_call){0}, failure) : run_call(&call);
    is_inside_hook = false;
    return result;
}

int hooks_dispatch(DRIVER_PARAMS, double slot)
{
    const struct hook *hook = &hooks[(int)slot];
    /* A driver that calls its own functions must not be admitted and counted a second time. */
    if (is_inside_hook)
        return ((driver_fn)hook->real)(DRIVER_ARGS);
    int result = 0;
    if (own_cache_retrying && hook->plain && hook->rule->kind == CALL_CREATE)
        own_cache_retrying = false;
    offload_calls++;
    bool is_fast = hook->plain && client_page->flags == GATE_FAST_PATH &&
                   !query_cache_deferred_context && !offload_is_engaged();
    if (is_fast) {
        atomic_uint *mark = enter_driver();
        is_inside_hook = true;
        result = ((driver_fn)hook->real)(DRIVER_ARGS);
        is_inside_hook = false;
        leave_driver(mark);
    }
    offload_calls--;
    if (is_fast && !result)
        return 0;
    return dispatch_slowly(DRIVER_ARGS, hook, result);
}
