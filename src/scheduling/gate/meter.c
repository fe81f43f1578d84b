#include "gate/meter.h"

#include <pthread.h>
#include <sys/param.h>

#include "gate/backing.h"
#include "gate/client.h"
#include "gate/hooks.h"
#include "gate/pools.h"

/* From cuda.h. */
#define PITCH_ALIGNMENT 512
#define LOCATION_TYPE_DEVICE 1
#define POOL_RELEASE_THRESHOLD 4
#define ARRAY_WITHOUT_MEMORY (0x40 | 0x80) /* sparse, or with deferred mapping */
#define CAPTURE_INVALIDATED 901
#define CAPTURE_UNJOINED 904

/* The start of both CUmemAllocationProp and CUmemPoolProps. */
struct allocation_properties {
    int type, handle_types, location_type;
};
struct array_descriptor {
    size_t width, height;
    unsigned format, channels;
};
struct array_3d_descriptor {
    size_t width, height, depth;
    unsigned format, channels, flags;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct books {
    struct ledger ledger;
    struct pools pools;
    uint64_t reserved; /* by calls in progress */
    /* Hazards count from the start of a call, so that no checkpoint begins during it. */
    unsigned managed_calls, sharing_calls;
    bool shared, nccl, has_managed_variable;
    void *primary[GATE_DEVICES_MAX];
} books;
static atomic_int captures;

static uint64_t word(const struct meter_call *call, int index)
{
    return (uintptr_t)call->args[index];
}

static uint64_t output(const struct meter_call *call, int index)
{
    return *(const uint64_t *)call->args[index];
}

/* ---- sizes ---- */

static uint64_t multiply(uint64_t a, uint64_t b)
{
    uint64_t product;
    return __builtin_mul_overflow(a, b ? b : 1, &product) ? UINT64_MAX : product;
}

/* Formats other than these are compressed, planar or normalized, and are estimated. */
static unsigned channel_bytes(unsigned format)
{
    static const unsigned char sizes[] = {[0x01] = 1, [0x02] = 2, [0x03] = 4, [0x08] = 1,
                                          [0x09] = 2, [0x0a] = 4, [0x10] = 2, [0x20] = 4};
    return format < sizeof sizes && sizes[format] ? sizes[format] : 1;
}

static uint64_t array_bytes(const struct array_descriptor *d)
{
    if (!d)
        return 0;
    return multiply(multiply(d->width, d->height),
                    (uint64_t)channel_bytes(d->format) * d->channels);
}

static uint64_t array_3d_bytes(const struct array_3d_descriptor *d)
{
    if (!d || d->flags & ARRAY_WITHOUT_MEMORY)
        return 0;
    struct array_descriptor plane = {d->width, d->height, d->format, d->channels};
    return multiply(array_bytes(&plane), d->depth);
}

/* Each level of a two-dimensional image has a quarter of the size of the previous one. */
static uint64_t mipmap_bytes(const struct array_3d_descriptor *d, unsigned levels)
{
    uint64_t base = array_3d_bytes(d);
    return levels > 1 ? multiply(base / 3 + (base % 3 != 0), 4) : base;
}

static uint64_t requested_bytes(const struct meter_call *call)
{
    switch (call->effect) {
    case EFFECT_ALLOC:
    case EFFECT_ALLOC_POOLED:
        return word(call, 1);
    case EFFECT_CREATE_HANDLE:
        return call->on_host ? 0 : word(call, 1);
    case EFFECT_ALLOC_PITCH:
        return multiply((word(call, 2) + PITCH_ALIGNMENT - 1) & -(uint64_t)PITCH_ALIGNMENT,
                        word(call, 3));
    case EFFECT_CREATE_ARRAY:
        return array_bytes(call->args[1]);
    case EFFECT_CREATE_ARRAY_3D:
        return array_3d_bytes(call->args[1]);
    case EFFECT_CREATE_MIPMAP:
        return mipmap_bytes(call->args[1], (unsigned)word(call, 2));
    default:
        return 0;
    }
}

/* ---- the page; the caller holds the lock ---- */

static bool take_credit(uint64_t bytes)
{
    uint64_t credit = client_page->credit;
    while (credit >= bytes)
        if (atomic_compare_exchange_weak(&client_page->credit, &credit, credit - bytes))
            return true;
    return false;
}

static void publish_hazards(void)
{
    unsigned hazards = books.nccl ? GATE_HAZARD_NCCL : 0;
    if (books.managed_calls || books.ledger.managed || books.has_managed_variable)
        hazards |= GATE_HAZARD_MANAGED;
    if (pools_may_hold_managed(&books.pools))
        hazards |= GATE_HAZARD_MANAGED;
    if (books.sharing_calls || books.shared)
        hazards |= GATE_HAZARD_IPC;
    client_page->hazards = hazards;
}

/* The driver may have chosen a wider pitch than was reserved, so `allocated` can also grow here. */
static void publish_allocated(void)
{
    uint64_t now = books.ledger.bytes + books.reserved;
    uint64_t before = atomic_exchange(&client_page->allocated, now);
    if (!client_page->metered)
        return;
    if (now < before)
        client_page->credit += before - now;
    else if (!take_credit(now - before))
        client_page->credit = 0;
}

/* ---- pools; the caller holds the lock ---- */

static void classify_pool_allocation(struct meter_call *call)
{
    const struct pool *pool = pools_find(&books.pools, call->args[2]);
    if (!pool) {
        call->effect = EFFECT_ALLOC_POOLED;
        return;
    }
    call->on_host = true;
    call->is_managed = pool->is_managed;
    client_note_host_mapping();
}

static void record_pool_allocation(const struct meter_call *call)
{
    struct pool *pool = pools_find(&books.pools, call->args[2]);
    if (pool)
        pool->has_memory = true;
    if (call->is_managed) /* it outlives the context, and the pool's handle */
        ledger_add(&books.ledger, LEDGER_MANAGED, output(call, 0), word(call, 1), NULL);
}

static void record_pool_selection(const void *handle)
{
    struct pool *pool = pools_find(&books.pools, handle);
    if (!pool)
        return;
    pool->is_current = true;
    client_note_host_mapping();
}

static void record_pool_trim(const void *handle, uint64_t keep_bytes)
{
    struct pool *pool = pools_find(&books.pools, handle);
    if (!pool)
        ledger_trim_pools(&books.ledger, keep_bytes);
    else if (!keep_bytes && !books.ledger.managed)
        pool->has_memory = false;
}

static void record_pool_change(const struct meter_call *call)
{
    void *const *args = call->args;
    const struct allocation_properties *properties = args[1];
    const int *location_type = args[1];
    switch (call->effect) {
    case EFFECT_CREATE_POOL:
        return pools_note(&books.pools, *(void **)args[0], properties->type,
                          properties->location_type);
    case EFFECT_FIND_POOL:
        return pools_note(&books.pools, *(void **)args[0], (int)word(call, 2),
                          location_type ? *location_type : 0);
    case EFFECT_ALLOC_FROM_POOL:
        return record_pool_allocation(call);
    case EFFECT_SELECT_POOL:
        return record_pool_selection(args[1]);
    case EFFECT_CONFIGURE_POOL:
        if ((int)word(call, 1) == POOL_RELEASE_THRESHOLD && !pools_find(&books.pools, args[0]))
            books.ledger.pool_threshold = output(call, 2);
        return ledger_trim_pools(&books.ledger, books.ledger.pool_threshold);
    case EFFECT_TRIM_POOL:
        return record_pool_trim(args[0], word(call, 1));
    case EFFECT_DESTROY_POOL:
        record_pool_trim(args[0], 0);
        return pools_remove(&books.pools, args[0]);
    default:
        return;
    }
}

/* ---- calls ---- */

static struct ledger_entry *detach_freed(const struct meter_call *call)
{
    switch (call->effect) {
    case EFFECT_FREE:
        return ledger_detach(&books.ledger, LEDGER_LINEAR, word(call, 0));
    case EFFECT_DESTROY_ARRAY:
        return ledger_detach(&books.ledger, LEDGER_ARRAY, word(call, 0));
    case EFFECT_RELEASE_HANDLE:
        return ledger_detach(&books.ledger, LEDGER_HANDLE, word(call, 0));
    case EFFECT_UNMAP:
        return ledger_detach_mappings(&books.ledger, word(call, 0), word(call, 1));
    default:
        return NULL;
    }
}

bool meter_begin(struct meter_call *call)
{
    if (call->effect == EFFECT_NONE)
        return true;
    if (call->effect == EFFECT_CREATE_HANDLE) {
        const struct allocation_properties *properties = call->args[2];
        call->on_host = !properties || properties->location_type != LOCATION_TYPE_DEVICE;
    }
    call->is_managed = call->effect == EFFECT_ALLOC_MANAGED;
    pthread_mutex_lock(&lock);
    if (call->effect == EFFECT_ALLOC_FROM_POOL)
        classify_pool_allocation(call);
    call->demand = requested_bytes(call);
    uint64_t cached = call->effect == EFFECT_ALLOC_POOLED ? books.ledger.pool_cached : 0;
    call->demand -= cached < call->demand ? cached : call->demand;
    bool metered = client_page->metered;
    bool allowed = !metered || take_credit(call->demand);
    if (allowed) {
        call->reserved = metered ? call->demand : 0;
        books.reserved += call->reserved;
        client_page->allocated += call->reserved;
        books.managed_calls += call->is_managed;
        books.sharing_calls += call->effect == EFFECT_SHARE;
        call->freeing = detach_freed(call);
        publish_hazards();
    }
    pthread_mutex_unlock(&lock);
    return allowed;
}

static const void *current_context(void)
{
    static _Atomic(void *) cache;
    int (*get)(void **) = hooks_unhooked(&cache, "cuCtxGetCurrent");
    void *context = NULL;
    return get && get(&context) == 0 ? context : NULL;
}

static bool primary_is_active(int device)
{
    static _Atomic(void *) cache;
    int (*get)(int, unsigned *, int *) = hooks_unhooked(&cache, "cuDevicePrimaryCtxGetState");
    unsigned flags;
    int active = 1;
    return !get || get(device, &flags, &active) != 0 || active;
}

static void record_allocation(const struct meter_call *call, const void *context)
{
    struct ledger *l = &books.ledger;
    switch (call->effect) {
    case EFFECT_ALLOC:
        return ledger_add(l, LEDGER_LINEAR, output(call, 0), word(call, 1), context);
    case EFFECT_ALLOC_PITCH:
        return ledger_add(l, LEDGER_LINEAR, output(call, 0), output(call, 1) * word(call, 3),
                          context);
    case EFFECT_ALLOC_MANAGED:
        return ledger_add(l, LEDGER_MANAGED, output(call, 0), word(call, 1), context);
    case EFFECT_CREATE_ARRAY:
    case EFFECT_CREATE_ARRAY_3D:
    case EFFECT_CREATE_MIPMAP:
        return ledger_add(l, LEDGER_ARRAY, output(call, 0), requested_bytes(call), context);
    /* These outlive the context. */
    case EFFECT_ALLOC_POOLED:
        return ledger_add(l, LEDGER_POOLED, output(call, 0), word(call, 1), NULL);
    case EFFECT_CREATE_HANDLE:
        return ledger_add(l, LEDGER_HANDLE, output(call, 0), requested_bytes(call), NULL);
    default:
        return;
    }
}

static void record_change(const struct meter_call *call)
{
    struct ledger *l = &books.ledger;
    switch (call->effect) {
    case EFFECT_MAP:
        return ledger_map(l, word(call, 0), word(call, 1), word(call, 3));
    case EFFECT_RETAIN_HANDLE:
        return ledger_retain(l, output(call, 0), word(call, 1));
    case EFFECT_FIND_MANAGED:
        books.has_managed_variable = true;
        return client_note_host_mapping();
    case EFFECT_RETAIN_PRIMARY:
        books.primary[(unsigned)word(call, 1) % GATE_DEVICES_MAX] = *(void **)call->args[0];
        return;
    case EFFECT_RESET_PRIMARY:
        return ledger_drop_context(l, books.primary[(unsigned)word(call, 0) % GATE_DEVICES_MAX]);
    case EFFECT_DESTROY_CONTEXT:
        return ledger_drop_context(l, call->args[0]);
    case EFFECT_SHARE:
        books.shared = true; /* the other process may keep using the memory */
        return;
    default:
        return;
    }
}

static void count_captures(enum call_effect effect, int result)
{
    bool ended = !result || result == CAPTURE_INVALIDATED || result == CAPTURE_UNJOINED;
    if (effect == EFFECT_BEGIN_CAPTURE && !result)
        captures++;
    else if (effect == EFFECT_END_CAPTURE && ended && captures > 0)
        captures--;
}

void meter_end(struct meter_call *call, int result)
{
    if (call->effect == EFFECT_NONE)
        return;
    count_captures(call->effect, result);
    /* The driver is queried outside the lock, because it blocks during a checkpoint. */
    bool allocated = !result && (call->demand || call->effect == EFFECT_ALLOC_MANAGED);
    const void *context = allocated ? current_context() : NULL;
    if (!result && call->effect == EFFECT_RELEASE_PRIMARY && !primary_is_active((int)word(call, 0)))
        call->effect = EFFECT_RESET_PRIMARY;
    if (!result && call->effect == EFFECT_RESET_PRIMARY)
        backing_drop_context(books.primary[(unsigned)word(call, 0) % GATE_DEVICES_MAX]);
    else if (!result && call->effect == EFFECT_DESTROY_CONTEXT)
        backing_drop_context(call->args[0]);
    pthread_mutex_lock(&lock);
    books.reserved -= call->reserved;
    books.managed_calls -= call->is_managed;
    books.sharing_calls -= call->effect == EFFECT_SHARE;
    if (result) {
        ledger_reattach(&books.ledger, call->freeing);
    } else {
        ledger_drop(&books.ledger, call->freeing);
        record_allocation(call, context);
        record_change(call);
        record_pool_change(call);
    }
    publish_allocated();
    publish_hazards();
    pthread_mutex_unlock(&lock);
}

void meter_note_nccl(void)
{
    pthread_mutex_lock(&lock);
    books.nccl = true;
    publish_hazards();
    pthread_mutex_unlock(&lock);
}

void meter_adjust_total(size_t *total)
{
    uint64_t limit = client_page->limit;
    if (limit && limit < *total)
        *total = limit;
}

/* What the accounts allow the process to add on all of its GPUs. */
static uint64_t allowance(uint64_t total)
{
    uint64_t ceiling = total * MAX(reitos_gate_device_count(), 1U);
    uint64_t allocated = client_page->allocated, obtainable = client_page->obtainable;
    if (client_page->metered)
        ceiling = MIN(ceiling, obtainable);
    return ceiling - MIN(ceiling, allocated);
}

/* The driver's figure is exact and current, so the accounts only add to it or impose a limit. */
void meter_adjust_free(size_t *available, size_t *total)
{
    meter_adjust_total(total);
    uint64_t allowed = allowance(*total), unused = *available, answer = allowed;
    if (!client_page->metered) {
        answer = MIN(allowed, unused);
    } else if (client_page->knows_neighbours && unused != SIZE_MAX) {
        uint64_t after_evictions = unused + client_page->evictable;
        answer = MIN(allowed, after_evictions);
        if (!client_page->limit)
            answer = MAX(answer, unused);
    }
    /* The total shrinks too, because programs such as vLLM take a fraction of it, and then insist
     * that so much is free. */
    answer = MIN(answer, *total);
    *available = answer - MIN(answer, client_page->room);
    *total -= MIN(*total, client_page->room);
}

void *meter_primary_context(int device)
{
    pthread_mutex_lock(&lock);
    void *context = books.primary[(unsigned)device % GATE_DEVICES_MAX];
    pthread_mutex_unlock(&lock);
    return context;
}

bool meter_capturing(void)
{
    return captures > 0;
}

/* Another thread may have held the lock, and the child has none of the parent's memory. */
void meter_reset_after_fork(void)
{
    pthread_mutex_init(&lock, NULL);
    books = (struct books){0};
    captures = 0;
}
