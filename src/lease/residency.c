#include "lease/residency.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/sys.h"
#include "device/device.h"
#include "gate/protocol.h"
#include "lease/remote.h"

/* Weights in the load of a GPU: each tenant bound to it counts 1. */
#define LOAD_CONTEXT 4
#define LOAD_LEASED 64

void residency_update(struct lend *l, struct loan *loan, bool gated, bool resident)
{
    assert(!resident || loan->left || loan->state == LOAN_HAS);
    bool vacated = loan->resident && !resident;
    loan->gated = gated;
    loan->resident = resident;
    if (vacated)
        lend_left(l, loan);
}

void residency_set_processes(struct lend *l, struct loan *loan, const int32_t *pids, uint64_t home)
{
    if (!l->remote || (!loan->remote && !home))
        return;
    remote_loan_open(l->remote, loan);
    memcpy(loan->remote->report.pids, pids, sizeof loan->remote->report.pids);
    loan->remote->report.home = (int64_t)home;
    remote_wake(l->remote);
}

unsigned residency_load(const struct loan *loan, uint64_t home, uint64_t device)
{
    bool leased = loan->state && (loan_granted(loan) ? loan->devices : loan->required) & device;
    return (home & device ? 1 : 0) + (loan->left & device ? LOAD_CONTEXT : 0) +
           (leased ? LOAD_LEASED : 0);
}

unsigned residency_load_elsewhere(const struct lend *l, uint64_t device)
{
    const json_t *loads = l->remote ? json_object_get(l->remote->capacity, "loads") : NULL;
    return (unsigned)json_integer_value(json_array_get(loads, (size_t)__builtin_ctzll(device)));
}

bool residency_devices_known(const struct lend *l)
{
    return !l->remote || l->remote->inventory;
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

bool residency_is_background(const struct loan *loan)
{
    return strncmp(loan->kernel, GATE_BACKGROUND_PREFIX, strlen(GATE_BACKGROUND_PREFIX)) == 0;
}

bool residency_contended(const struct lend *l, const struct loan *loan)
{
    if (l->remote)
        return loan->remote && loan->remote->decision.contended;
    uint64_t occupied = loan->left | (loan->state == LOAN_HAS ? loan->devices : 0);
    if (loan->left & l->leaving)
        return true;
    bool background = loan->state == LOAN_HAS && residency_is_background(loan);
    for (uint32_t i = 0; i < l->nloans; i++)
        if (l->loans[i] && l->loans[i] != loan && useful_devices(l, l->loans[i]) & occupied &&
            !(background && residency_is_background(l->loans[i])))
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
    if (loan->remote)
        loan->remote->report.preemptible = preemptible;
    else if (loan_granted(loan))
        sched_set_preemptible(l->sched, loan->cell, preemptible);
}

void residency_finish_preemption(struct lend *l, struct loan *loan)
{
    assert(loan->preempting && loan->state == LOAN_HAS);
    loan->preempting = false;
    if (l->remote)
        remote_loan_answer_pause(loan, !loan->resident);
    else if (loan->resident)
        sched_pause_failed(l->sched, sys.mono_us(), loan->cell);
    else
        lend_pause_soon(l, loan);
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
    for (uint64_t rest = l->bad & ~l->held_back & useful; rest; rest &= rest - 1) {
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
    if (l->remote)
        return remote_loan_describe_wait(loan);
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

uint64_t residency_used_bytes(struct lend *l, const struct loan *loan, uint64_t devices)
{
    if (l->remote)
        return (uint64_t)loan->remote->decision.used_bytes;
    uint64_t bytes = 0;
    lend_poll_devices(l);
    for (; devices; devices &= devices - 1)
        bytes += devices_at(l->devices, (size_t)__builtin_ctzll(devices))->memory_used;
    return bytes;
}

static bool is_lost(const struct lend *l, uint32_t index)
{
    return l->remote ? (uint64_t)json_get_int(l->remote->capacity, "lost", 0) >> index & 1
                     : devices_at(l->devices, index)->lost;
}

static uint64_t select_by_health(const struct lend *l, bool lost)
{
    uint64_t devices = 0;
    for (uint32_t i = 0; i < l->ndevices; i++)
        devices |= (uint64_t)(is_lost(l, i) == lost) << i;
    return devices;
}

uint64_t residency_responding_devices(struct lend *l)
{
    if (!l->remote)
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
                lend_device_id(l, (size_t)__builtin_ctzll(devices)));
    return xstrdup(buf_str(&list));
}
