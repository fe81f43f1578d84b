#include "lease/residency.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/formats/text.h"
#include "gate/protocol.h"
#include "lease/backend.h"

/* Weights in the load of a GPU: a running cell counts as much as a quarter of its memory. Each
 * bound tenant counts a little, which spreads the students' contexts over GPUs that trainings fill.
 */
#define LOAD_BOUND 8
#define LOAD_MEMORY 256 /* for a whole GPU */
#define LOAD_LEASED 64
#define LOAD_OUTSIDE (4 * LOAD_MEMORY) /* such memory cannot be swapped out */

void residency_update(struct lend *l, struct loan *loan, bool gated, bool resident)
{
    assert(!resident || loan_idle_devices(loan) || loan_state(loan) == LOAN_HAS);
    bool vacated = loan_status(loan)->resident && !resident;
    loan_set_residency(loan, gated, resident);
    if (vacated)
        lend_left(l, loan);
}

void residency_describe(struct lend *l, struct loan *loan, const struct loan_tenant *tenant)
{
    loan->tenant = *tenant;
    l->ops->described(l, loan);
}

void residency_set_processes(struct lend *l, struct loan *loan, const int32_t *pids)
{
    if (l->ops->set_processes)
        l->ops->set_processes(l, loan, pids);
}

bool residency_is_shared(const struct lend *l)
{
    return lend_gpus(l) && !l->conf.exclusive && !lend_simulates(l);
}

uint64_t residency_idle_contexts(const struct lend *l)
{
    return l->conf.idle_contexts;
}

void residency_resize(struct lend *l, struct loan *loan, uint32_t share)
{
    assert(loan_state(loan) == LOAN_HAS && loan->need.devices == 1);
    uint32_t granted = loan_status(loan)->share;
    uint32_t least = MIN(granted, loan_status(loan)->least_share);
    if (share < least && least == granted && !loan_status(loan)->resizing)
        return; /* a restoring run keeps its former share */
    share = MAX(share, least);
    loan->share = share;
    loan_set_share(loan, share < granted ? share : granted, true);
    l->ops->resize(l, loan);
}

void residency_shrink_idle(struct lend *l, struct loan *loan, uint32_t share)
{
    if (!loan_idle_devices(loan) || share >= loan_status(loan)->left_share)
        return;
    loan_shrink_idle(loan, share);
    l->ops->shrunk(l, loan);
}

bool residency_unreachable(const struct lend *l)
{
    return l->ops->unreachable && l->ops->unreachable(l);
}

unsigned residency_load(const struct loan *loan, uint64_t home, uint64_t device)
{
    bool leased =
        loan_state(loan) && (loan_granted(loan) ? loan_devices(loan) : loan->required) & device;
    /* The cell that has displaced an offloaded run counts in its place. */
    bool is_displaced = loan_state(loan) == LOAN_STOPPED && loan_idle_devices(loan);
    unsigned load = (home & device ? LOAD_BOUND : 0) + (leased && !is_displaced ? LOAD_LEASED : 0);
    if (loan_idle_devices(loan) & device)
        load += LOAD_MEMORY * loan_status(loan)->left_share / SCHED_WHOLE;
    else if (leased)
        load += LOAD_MEMORY * loan_reservation(loan).share / SCHED_WHOLE;
    return load;
}

unsigned residency_load_elsewhere(const struct lend *l, uint64_t device)
{
    uint64_t capacity = residency_capacity(l, device);
    unsigned load = l->ops->load_elsewhere ? l->ops->load_elsewhere(l, device) : 0;
    if (capacity)
        load += (unsigned)(LOAD_OUTSIDE * (capacity - residency_usable(l, device)) / capacity);
    return load;
}

bool residency_devices_known(const struct lend *l)
{
    return !l->ops->devices_known || l->ops->devices_known(l);
}

uint64_t residency_inaccessible_devices(const struct lend *l)
{
    return l->ops->inaccessible ? l->ops->inaccessible(l) : 0;
}

const char *residency_unmanaged(const struct lend *l)
{
    return l->ops->unmanaged ? l->ops->unmanaged(l) : NULL;
}

bool residency_wanted(const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    return s->left && s->wanted_us && !s->refuses;
}

bool residency_is_background(const struct loan *loan)
{
    return text_starts_with(loan->kernel, GATE_BACKGROUND_PREFIX);
}

bool residency_contended(const struct lend *l, const struct loan *loan)
{
    return l->ops->contended(l, loan);
}

void residency_set_preemptible(struct lend *l, struct loan *loan, bool preemptible)
{
    l->ops->set_preemptible(l, loan, preemptible);
}

void residency_finish_preemption(struct lend *l, struct loan *loan)
{
    assert(loan_status(loan)->preempting);
    loan_end_preemption(loan);
    l->ops->finish_preemption(l, loan);
}

char *residency_describe_wait(struct lend *l, const struct loan *loan)
{
    bool is_growing = loan_state(loan) == LOAN_HAS && loan_status(loan)->resizing &&
                      loan->share > loan_status(loan)->share;
    if (loan_state(loan) != LOAN_WAITS && loan_state(loan) != LOAN_STOPPED && !is_growing)
        return NULL;
    return l->ops->describe_wait(l, loan);
}

uint64_t residency_capacity(const struct lend *l, uint64_t devices)
{
    uint64_t bytes = 0;
    for (; devices; devices &= devices - 1)
        bytes += l->ops->device_bytes(l, (size_t)__builtin_ctzll(devices));
    return bytes;
}

uint64_t residency_usable(const struct lend *l, uint64_t devices)
{
    uint64_t bytes = residency_capacity(l, devices);
    for (; devices; devices &= devices - 1)
        bytes -= MIN(bytes, l->ops->outside_bytes(l, (size_t)__builtin_ctzll(devices)));
    return bytes;
}

const char *residency_outside_names(const struct lend *l, uint64_t device)
{
    return l->ops->outside_names(l, (size_t)__builtin_ctzll(device));
}

void residency_add_footprint(struct footprint *sum, const struct loan *loan, uint64_t device)
{
    if (!(loan_occupied(loan) & device))
        return;
    if (loan_idle_devices(loan) & device) {
        sum->share += loan_status(loan)->left_share;
    } else {
        sum->share += loan_status(loan)->share;
        sum->running += loan_status(loan)->share;
    }
    if (!loan->blocked)
        sum->evictable += loan->tenant.bytes;
}

struct footprint residency_footprint_elsewhere(const struct lend *l, uint64_t device)
{
    if (!l->ops->footprint_elsewhere)
        return (struct footprint){0};
    return l->ops->footprint_elsewhere(l, device);
}

uint64_t residency_same_model(const struct lend *l, uint64_t device)
{
    size_t index = (size_t)__builtin_ctzll(device);
    uint64_t others = 0;
    if (!text_starts_with(l->ops->device_id(l, index), "GPU-"))
        return 0;
    for (size_t i = 0; i < l->ndevices; i++)
        if (i != index && text_starts_with(l->ops->device_id(l, i), "GPU-") &&
            !strcmp(l->ops->device_name(l, i), l->ops->device_name(l, index)) &&
            l->ops->device_bytes(l, i) == l->ops->device_bytes(l, index))
            others |= 1ULL << i;
    return others & ~residency_inaccessible_devices(l);
}

json_t *residency_models(const struct lend *l)
{
    json_t *models = json_object();
    for (size_t i = 0; i < l->ndevices; i++)
        json_set_bool(models, l->ops->device_name(l, i), true);
    return models;
}

uint32_t residency_running_share(const struct lend *l, uint64_t device)
{
    return l->ops->running_share(l, (size_t)__builtin_ctzll(device));
}

static uint64_t select_by_health(const struct lend *l, bool lost)
{
    uint64_t devices = 0;
    for (uint32_t i = 0; i < l->ndevices; i++)
        devices |= (uint64_t)(l->ops->device_lost(l, i) == lost) << i;
    return devices;
}

uint64_t residency_responding_devices(struct lend *l)
{
    lend_poll_devices(l);
    return select_by_health(l, false);
}

unsigned residency_gpu_count(const struct lend *l)
{
    return (unsigned)__builtin_popcountll(select_by_health(l, false));
}

uint64_t residency_lost_devices(const struct lend *l)
{
    return select_by_health(l, true);
}

uint64_t residency_withheld_devices(const struct lend *l)
{
    return l->bad;
}

char *residency_device_list(const struct lend *l, uint64_t devices)
{
    autobuf struct buf list = BUF_INIT(BUF_DEFAULT_MAX);
    for (; devices; devices &= devices - 1)
        buf_add(&list, "%s%s", list.len ? "," : "",
                l->ops->device_id(l, (size_t)__builtin_ctzll(devices)));
    return xstrdup(buf_str(&list));
}
