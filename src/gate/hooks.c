#include "gate/hooks.h"

#include <stddef.h>

#include "gate/client.h"
#include "gate/query_cache.h"

#define SLOT_STRIDE 16 /* consecutive threads write to different cache lines */

static struct hook {
    _Atomic(void *) real;
    _Atomic(enum call_class) kind;
} hooks[HOOKS_MAX];

static atomic_uint thread_count;
static GATE_THREAD_LOCAL unsigned thread_slot, call_serial;

/* Lock-free, so that a fork cannot leave the table locked. */
void *hooks_wrap(const char *name, void *real)
{
    if (!real)
        return NULL;
    for (size_t i = 0; i < HOOKS_MAX; i++) {
        void *found = atomic_load(&hooks[i].real);
        if ((!found && atomic_compare_exchange_strong(&hooks[i].real, &found, real)) ||
            found == real) {
            hooks[i].kind = classify_call(name);
            return (void *)hook_thunks[i];
        }
    }
    client_report("the CUDA gate cannot intercept any more driver functions");
    return NULL;
}

int hooks_dispatch(DRIVER_PARAMS, double slot)
{
    struct hook *hook = &hooks[(int)slot];
    enum call_class kind = hook->kind;
    void *real = hook->real;
    if (kind == CALL_INIT)
        return client_init_driver((int (*)(unsigned))real, (unsigned)(uintptr_t)a0);
    if (client_page->flags != GATE_FAST_PATH || kind == CALL_MAP_HOST) {
        if (reitos_gate_released() && query_cache_answer(kind, a0, a1, a2))
            return 0;
        int refusal = client_admit(kind);
        if (refusal)
            return refusal;
    }
    if (!call_serial)
        thread_slot = thread_count++ * SLOT_STRIDE % GATE_THREAD_SLOTS;
    /* A call that reaches a checkpointed driver blocks there. The shim sees this mark and treats it
     * as a lease request. */
    atomic_uint *mark = &client_page->calls[thread_slot];
    call_serial = (call_serial + 1) | 1;
    atomic_store_explicit(mark, call_serial, memory_order_relaxed);
    int result = ((driver_fn)real)(DRIVER_ARGS);
    atomic_store_explicit(mark, 0, memory_order_relaxed);
    if (kind >= CALL_RETAIN && !result)
        query_cache_record(kind, a0, a1, a2);
    if (kind == CALL_LOOKUP && !result && a0 && a1)
        *(void **)a1 = hooks_wrap(a0, *(void **)a1);
    return result;
}
