#include "lease/residency.h"

#include <assert.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/sys.h"
#include "device/device.h"
#include "lease/lend_own.h"

void residency_update(struct lend *l, struct loan *loan, bool gated, bool resident)
{
    assert(!resident || loan->left || loan->state == LOAN_HAS);
    bool vacated = loan->resident && !resident;
    loan->gated = gated;
    loan->resident = resident;
    if (vacated)
        lend_left(l, loan);
}

bool residency_wanted(const struct loan *loan)
{
    return loan->left && loan->wanted_us && !loan->refuses;
}

/* The devices whose release could help a queued request. */
static uint64_t useful_devices(const struct lend *l, const struct loan *loan)
{
    if (loan->state == LOAN_STOPPED)
        return loan->devices;
    if (loan->state != LOAN_WAITS || lend_limited(l, loan))
        return 0;
    return loan->need.devices > (uint32_t)__builtin_popcountll(loan->required) ? ~0ULL
                                                                               : loan->required;
}

bool residency_contended(const struct lend *l, const struct loan *loan)
{
    uint64_t occupied = loan->left | (loan->state == LOAN_HAS ? loan->devices : 0);
    for (uint32_t i = 0; i < l->nloans; i++)
        if (l->loans[i] && l->loans[i] != loan && useful_devices(l, l->loans[i]) & occupied)
            return true;
    return false;
}

bool residency_blocks_bound_request(const struct lend *l, const struct loan *idle)
{
    for (uint32_t i = 0; i < l->nloans; i++) {
        const struct loan *other = l->loans[i];
        if (other && other != idle && useful_devices(l, other) &&
            (other->state == LOAN_STOPPED ? other->devices : other->required) & idle->left)
            return true;
    }
    return false;
}

void residency_set_preemptible(struct lend *l, struct loan *loan, bool preemptible)
{
    if (loan_granted(loan))
        sched_set_preemptible(l->sched, loan->cell, preemptible);
}

void residency_finish_preemption(struct lend *l, struct loan *loan)
{
    assert(loan->preempting && loan->state == LOAN_HAS);
    loan->preempting = false;
    if (loan->resident)
        sched_pause_failed(l->sched, sys.mono_us(), loan->cell);
    else
        lend_pause_soon(l, loan);
}

void residency_charge(struct lend *l, const struct loan *loan, uint32_t devices, int64_t us)
{
    sched_charge(l->sched, sys.mono_us(), loan->owner, devices, us);
    l->changes++;
}

static void describe_obstacles(struct lend *l, uint64_t useful, struct buf *text)
{
    list_foreach(it, &l->idle)
    {
        const struct loan *idle = container_of(it, struct loan, idle);
        if (idle->blocked && idle->left & useful)
            buf_add(text, "\nGPU %d is held by an idle process that cannot release it: %s.",
                    __builtin_ctzll(idle->left & useful), idle->blocked);
    }
    for (uint64_t rest = l->bad & useful; rest; rest &= rest - 1) {
        int index = __builtin_ctzll(rest);
        buf_add(text, "\nGPU %d %s; see reitos devices.", index,
                devices_at(l->devices, (size_t)index)->lost
                    ? "does not respond"
                    : "is used by a process outside the queue");
    }
}

char *residency_describe_wait(struct lend *l, const struct loan *loan)
{
    char need[NEED_TEXT_MAX];
    if (loan->state != LOAN_WAITS && loan->state != LOAN_STOPPED)
        return NULL;
    need_text(&loan->need, need);
    enum sched_whose limit = lend_limited(l, loan);
    if (limit == SCHED_USERS)
        return xasprintf("Waiting for %s until another cell of %s finishes (user-limit reached).",
                         need, loan->user);
    if (limit == SCHED_GROUPS)
        return xasprintf(
            "Waiting for %s until another cell of the group %s finishes (group-limit reached).",
            need, lend_group(l, loan));
    struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    if (loan->state == LOAN_STOPPED && loan->pid)
        buf_add(&text, "Paused so that shorter cells can run. ");
    buf_add(&text, "Waiting for %s (position %u in the queue).", need, lend_place(l, loan) + 1);
    describe_obstacles(l, useful_devices(l, loan), &text);
    return buf_steal(&text);
}

uint64_t residency_used_bytes(struct lend *l, uint64_t devices)
{
    uint64_t bytes = 0;
    lend_poll_devices(l);
    for (; devices; devices &= devices - 1)
        bytes += devices_at(l->devices, (size_t)__builtin_ctzll(devices))->memory_used;
    return bytes;
}

static uint64_t select_by_health(const struct lend *l, bool lost)
{
    uint64_t devices = 0;
    for (uint32_t i = 0; i < l->ndevices; i++)
        devices |= (uint64_t)(devices_at(l->devices, i)->lost == lost) << i;
    return devices;
}

uint64_t residency_responding_devices(struct lend *l)
{
    lend_poll_devices(l);
    return select_by_health(l, false);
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
                devices_at(l->devices, (size_t)__builtin_ctzll(devices))->id);
    return xstrdup(buf_str(&list));
}
