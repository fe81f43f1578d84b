#include "gate/query_cache.h"

#include "gate/client.h"

#define STATE_KNOWN (1ULL << 32) /* above the 32 bits of context flags */
#define STATE_ACTIVE (1ULL << 33)

static _Atomic uint64_t primary_states[GATE_DEVICES_MAX];
static GATE_THREAD_LOCAL void *current_context; /* a new thread has none */
static GATE_THREAD_LOCAL bool context_changed;

void query_cache_record(enum call_class kind, void *a0, void *a1, void *a2)
{
    unsigned device = (unsigned)(uintptr_t)(kind == CALL_RETAIN ? a1 : a0);
    if (kind == CALL_GET_CONTEXT) {
        current_context = *(void **)a0;
        context_changed = false;
    } else if (kind == CALL_GET_PRIMARY && device < GATE_DEVICES_MAX && a1 && a2) {
        primary_states[device] = STATE_KNOWN | (*(int *)a2 ? STATE_ACTIVE : 0) | *(unsigned *)a1;
    } else if (kind == CALL_RETAIN && device < GATE_DEVICES_MAX) {
        primary_states[device] |= STATE_ACTIVE;
    } else if (kind == CALL_DROP_PRIMARY && device < GATE_DEVICES_MAX) {
        primary_states[device] = 0;
    } else if (kind == CALL_SET_CONTEXT || kind == CALL_NEW_CONTEXT) {
        context_changed = true;
    }
}

bool query_cache_answer(enum call_class kind, void *a0, void *a1, void *a2)
{
    unsigned device = (unsigned)(uintptr_t)a0;
    uint64_t state = device < GATE_DEVICES_MAX ? primary_states[device] : 0;
    if (kind == CALL_GET_PRIMARY && state & STATE_KNOWN && a1 && a2) {
        *(unsigned *)a1 = (unsigned)state;
        *(int *)a2 = (state & STATE_ACTIVE) != 0;
        return true;
    }
    if (!a0 || context_changed)
        return false;
    if (kind == CALL_GET_CONTEXT)
        *(void **)a0 = current_context;
    else if (kind == CALL_GET_COUNT)
        *(int *)a0 = (int)reitos_gate_device_count();
    else if (kind == CALL_GET_DEVICE && current_context && reitos_gate_device_count() == 1)
        *(int *)a0 = 0;
    else
        return false;
    return true;
}
