/* Which devices are reserved or drained now. A reservation bars others only while it is in use. */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/residency.h"

/* The highest numbers, because the scheduler hands out the lowest first. */
static uint64_t take_devices(uint64_t *available, int64_t count)
{
    uint64_t taken = 0;
    for (; *available && count > 0; count--) {
        taken |= 1ULL << (63 - __builtin_clzll(*available));
        *available &= ~taken;
    }
    return taken;
}

static void observe_use(struct broker *b, struct reservation *reservation)
{
    int64_t now_us = sys.mono_us();
    list_foreach_entry(struct lease, lease, &b->leases, link) {
        const struct loan *loan = &lease->loan;
        if (!loan_state(loan) || !loan->need.devices ||
            !access_covers(lease->account, reservation->rule.subject))
            continue;
        reservation->used_us = now_us;
        bool waits = loan_state(loan) != LOAN_HAS || loan_status(loan)->resizing;
        reservation->awaited |= waits && !lend_limited(b->lend, loan);
    }
    reservation->in_use =
        reservation->used_us && now_us - reservation->used_us <= reservation->rule.idle_us;
}

static const struct reservation *find_reservation(const struct admin *admin,
                                                  const struct rule *rule)
{
    for (size_t i = 0; i < admin->nreservations; i++)
        if (!strcmp(admin->reservations[i].rule.id, rule->id))
            return &admin->reservations[i];
    return NULL;
}

bool reservations_update(struct broker *b)
{
    struct admin *admin = &b->admin;
    struct reservation *reservations = NULL;
    size_t count = 0;
    int64_t now_us = sys.wall_us();
    uint64_t available = b->devices & ~residency_lost_devices(b->lend) & ~b->detached;
    bool draining = false, changed = false;
    for (size_t i = 0; i < admin->book.count; i++) {
        const struct rule *rule = &admin->book.rules[i];
        /* A single host keeps its rules when it is renamed. */
        if (!rule_is_current(rule, now_us) || (b->site && strcmp(rule->host, admin->host) != 0))
            continue;
        draining |= rule->kind == RULE_DRAIN;
        int64_t end_us = rule_reserved_until(rule, now_us);
        if (!end_us)
            continue;
        const struct reservation *before = find_reservation(admin, rule);
        reservations = xrealloc(reservations, (count + 1) * sizeof *reservations);
        struct reservation *reservation = &reservations[count++];
        *reservation = (struct reservation){.rule = *rule,
                                            .devices = take_devices(&available, rule->gpus),
                                            .end_us = end_us,
                                            .used_us = before ? before->used_us : 0};
        observe_use(b, reservation);
        changed |= !before || before->in_use != reservation->in_use ||
                   before->devices != reservation->devices;
    }
    changed |= count != admin->nreservations || draining != admin->draining;
    free(admin->reservations);
    admin->reservations = reservations;
    admin->nreservations = count;
    admin->draining = draining;
    return changed;
}
