#include "gate/offload.h"

#include <linux/futex.h>
#include <string.h>
#include <sys/param.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "gate/hooks.h"
#include "gate/meter.h"
#include "gate/region_sharing.h"
#include "gate/regions.h"

#define DRAIN_POLL_US 200
#define DRAIN_POLLS_MAX 25000 /* five seconds */
#define RETURN_POLL_US 200000
#define RETURN_POLLS_MAX 300

atomic_uint offload_calls;
static atomic_bool is_started;
static unsigned served; /* the `offload_step` that the thread serves; only it uses this */

/* Fails if the shim has withdrawn or replaced the request `*seen`. */
static bool take_step(unsigned *seen, enum gate_offload step)
{
    unsigned expected = *seen, next = gate_offload_with_step(expected, step);
    if (!atomic_compare_exchange_strong(&client_page->offload_step, &expected, next))
        return false;
    *seen = next;
    return true;
}

static void *find_context(const struct region *r)
{
    return r->context ? r->context : meter_primary_context(r->properties.device);
}

/* Calls `visit` for each region that is moving, in its context, until one fails. */
static int visit_moving(int (*visit)(struct region *r))
{
    foreach_region(r)
    {
        if (!r->is_moving)
            continue;
        int result = driver_calls()->set_context(find_context(r));
        if (result || (result = visit(r)))
            return result;
    }
    return 0;
}

static int finish_step(int result)
{
    foreach_region(r)
    {
        r->is_moving = false;
        if (!r->is_stale && !r->is_staged)
            region_free_host_copy(r);
    }
    regions_unlock();
    return result;
}

static int await_work(struct region *r)
{
    (void)r;
    return driver_calls()->synchronize();
}

/* ---- to the host ---- */

static bool await_calls(void)
{
    for (int i = 0; offload_calls && i < DRAIN_POLLS_MAX; i++) {
        if (client_page->offload_step != served)
            return false;
        usleep(DRAIN_POLL_US);
    }
    return !offload_calls;
}

void reitos_gate_mark_unused(uint64_t address, uint64_t size, unsigned stamp)
{
    regions_lock();
    foreach_region(r)
    {
        if (r->address >= address && r->address + r->size <= address + size)
            r->unused_at = stamp;
    }
    regions_unlock();
}

/* Adds either blank regions or the others to the `chosen` bytes until those suffice, and returns
 * the sum. The order is always the same, so that the staged regions are chosen again. */
static uint64_t choose_regions(uint64_t chosen, bool is_blank)
{
    uint64_t target = client_page->offload_target;
    unsigned stamp = reitos_gate_stamp();
    foreach_region(r)
    {
        if (target && chosen >= target)
            break;
        if (r->is_moving || !region_is_offloadable(r) || (is_blank && r->unused_at != stamp))
            continue;
        r->is_moving = true;
        r->is_blank = is_blank;
        chosen += r->size;
    }
    return chosen;
}

static int reserve_host_copy(struct region *r)
{
    return r->is_blank || region_reserve_host_copy(r) ? 0 : GATE_OFFLOAD_NO_HOST_MEMORY;
}

/* A region that the driver does not unmap stays as it is, and is not counted as offloaded. */
static int free_on_device(struct region *r)
{
    if (driver_calls()->unmap(r->address, r->size))
        return 0;
    r->is_offloaded = r->is_stale = true;
    return driver_calls()->release(r->handle);
}

/* Each region is freed and reported at once, so that another process can start to fill it. */
static int move_region_out(struct region *r)
{
    int result = r->is_blank ? 0 : driver_calls()->copy_to_host(r->host_copy, r->address, r->size);
    if (result)
        return result;
    if (!take_step(&served, GATE_OFFLOAD_COMMITTED))
        return GATE_OFFLOAD_BUSY;
    result = free_on_device(r);
    regions_publish();
    client_notify_changed();
    return result;
}

static int move_out(void)
{
    uint64_t chosen = choose_regions(client_page->offloaded, true);
    choose_regions(chosen, false);
    int result = visit_moving(await_work);
    if (result || (result = visit_moving(reserve_host_copy)))
        return result;
    return visit_moving(move_region_out);
}

/* Waiting for the GPU's work would invalidate a graph that is being captured. */
static int offload(void)
{
    if (!await_calls() || meter_capturing())
        return GATE_OFFLOAD_BUSY;
    regions_lock();
    return finish_step(move_out());
}

/* ---- back to the GPU ---- */

static int put_on_device(struct region *r)
{
    if (!r->is_offloaded)
        return 0; /* an earlier attempt could not take it back */
    int result = driver_calls()->create(&r->handle, r->size, &r->properties, 0);
    if (result)
        return result;
    result = region_map(r);
    if (result)
        driver_calls()->release(r->handle);
    r->is_offloaded = result != 0;
    return result;
}

static int copy_to_device(struct region *r)
{
    return r->is_blank ? 0 : driver_calls()->copy_to_device(r->address, r->host_copy, r->size);
}

static int take_back(struct region *r)
{
    if (!r->is_offloaded)
        free_on_device(r);
    return 0;
}

/* At least `target` bytes stay on the host. */
static int reload(uint64_t target)
{
    regions_lock();
    uint64_t remaining = client_page->offloaded;
    foreach_region(r)
    {
        r->is_moving = r->is_stale && (!target || remaining >= target + r->size);
        remaining -= r->is_moving && r->is_offloaded ? r->size : 0;
    }
    int result = visit_moving(put_on_device);
    if (!result)
        result = visit_moving(copy_to_device);
    if (!result) /* a copy from pageable memory may return before it has reached the GPU */
        result = visit_moving(await_work);
    if (result)
        visit_moving(take_back);
    foreach_region(r)
    {
        r->is_stale &= result || !r->is_moving;
    }
    return finish_step(result);
}

/* ---- reading ---- */

int reitos_gate_offloadable(void)
{
    return client_page->offloadable || client_page->offloaded;
}

int reitos_gate_offloaded(void)
{
    if (client_page->is_checkpointed && client_page->offloadable)
        return false;
    enum gate_offload step = gate_offload_step(client_page->offload_step);
    return client_page->offloaded && (step != GATE_OFFLOAD_IN || client_page->prefetch_target);
}

/* The context can still read a region that has stayed on the GPU, and no work changes it. */
static bool read_region(const struct region *r, char *target, uint64_t source, uint64_t size)
{
    if (r->is_stale) {
        if (!r->is_blank) /* otherwise any contents will do */
            memcpy(target, (char *)r->host_copy + (source - r->address), size);
        return true;
    }
    void *context = find_context(r);
    if (client_page->is_checkpointed || driver_calls()->push_context(context))
        return false;
    int result = driver_calls()->copy_to_host(target, source, size);
    driver_calls()->pop_context(&context);
    return result == 0;
}

int reitos_gate_read_offloaded(char *target, uint64_t source, uint64_t size)
{
    regions_lock();
    atomic_uint *mark = hooks_enter_driver(); /* a checkpoint may start after the check for one */
    bool is_readable = client_page->offloaded != 0;
    for (uint64_t done = 0; is_readable && done < size;) {
        const struct region *r = regions_find(source + done);
        uint64_t part = r ? MIN(size - done, r->address + r->size - (source + done)) : 0;
        is_readable = r && read_region(r, target + done, source + done, part);
        done += part;
    }
    *mark = 0;
    regions_unlock();
    return is_readable;
}

/* ---- the thread ---- */

static void serve_request(void)
{
    bool is_leaving = gate_offload_step(served) == GATE_OFFLOAD_OUT;
    uint64_t target = client_page->prefetch_target;
    int result = is_leaving ? offload() : reload(target);
    bool is_away = is_leaving ? client_page->offloaded != 0 : result || target;
    client_page->offload_result = result;
    client_note_error(result);
    take_step(&served, is_away ? GATE_OFFLOAD_AWAY : GATE_OFFLOAD_NONE);
    client_notify_changed();
}

static void *serve_requests(void *unused)
{
    for (;;) {
        served = client_page->offload_step;
        enum gate_offload step = gate_offload_step(served);
        if (step == GATE_OFFLOAD_OUT || step == GATE_OFFLOAD_IN)
            serve_request();
        else
            syscall(SYS_futex, &client_page->offload_step, FUTEX_WAIT, served, NULL, NULL, 0);
    }
    return unused;
}

bool offload_start(void)
{
    if (atomic_exchange(&is_started, true))
        return true;
    is_started = client_start_thread(serve_requests, NULL);
    return is_started;
}

bool offload_return_alone(void)
{
    static int polls; /* of all calls, because libraries repeat one that has failed */
    for (; polls < RETURN_POLLS_MAX && offload_is_engaged(); polls++) {
        unsigned request = client_page->offload_step;
        client_page->prefetch_target = 0;
        if (gate_offload_step(request) == GATE_OFFLOAD_AWAY && take_step(&request, GATE_OFFLOAD_IN))
            syscall(SYS_futex, &client_page->offload_step, FUTEX_WAKE, 1, NULL, NULL, 0);
        usleep(RETURN_POLL_US);
    }
    return !offload_is_engaged();
}

void offload_reset_after_fork(void)
{
    offload_calls = 0;
    is_started = false;
    regions_reset_after_fork();
    region_sharing_reset_after_fork();
}
