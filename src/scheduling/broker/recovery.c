/* Restores the leases that the ledger has from an earlier broker. */
#include <string.h>

#include "base/log.h"
#include "broker/broker_own.h"

static bool restore_idle_devices(struct lease *lease)
{
    struct loan *loan = &lease->loan;
    for (uint64_t rest = lease->recorded.left; rest; rest &= rest - 1) {
        loan->need = (struct sched_need){.devices = 1, .share = lease->recorded.left_share};
        if (lend_adopt_idle(lease->broker->lend, loan, rest & -rest) < 0)
            return false;
    }
    return true;
}

/* The time for which no broker ran is not charged, because the lease may have ended meanwhile. */
static bool restore_grant(struct lease *lease)
{
    const struct ledger_record *record = &lease->recorded;
    struct loan *loan = &lease->loan;
    uint32_t cores[LEDGER_CORES] = {0}, count = 0;
    for (uint32_t core = 0; core < LEDGER_CORES; core++)
        if (record->cores[core / 64] >> core % 64 & 1)
            cores[count++] = core;
    loan->need = record->need;
    loan->need.cores = count;
    struct loan_usage earlier = {.need = record->need,
                                 .granted_us = record->waited_us,
                                 .held_us = record->held_us,
                                 .joules = record->joules,
                                 .measured = record->measured};
    if (lend_adopt(lease->broker->lend, loan, record->devices, cores, &earlier) < 0)
        return false;
    lend_charge(lease->broker->lend, loan->user, loan->need.devices,
                record->held_us * loan->need.share / SCHED_WHOLE);
    return true;
}

void recovery_restore(struct broker *b)
{
    struct ledger_record record;
    for (size_t slot = 0; slot < LEDGER_SLOTS; slot++) {
        if (!ledger_read(b->ledger, slot, &record))
            continue;
        struct lease *lease = lease_new(b, &record.owner, record.kernel, slot);
        lease->recorded = record;
        lease->loan.never_stopped = true; /* until its client reports otherwise */
        lease->decision.serial = record.serial;
        lease->report.renewals = record.renewals;
        memcpy(lease->processes, record.processes, sizeof lease->processes);
        if (!restore_idle_devices(lease) || (record.granted && !restore_grant(lease)))
            log_warn("cannot restore a lease: its resources are missing or taken", "user",
                     lease->account->name, "kernel", record.kernel, NULL);
    }
}
