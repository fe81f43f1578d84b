/* The usage of leases that have not ended, for reports and metrics. */
#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"

/* As lease.c will log it. */
static struct usage_entry describe_lease(const struct lease *lease)
{
    struct loan_usage u = loan_usage(&lease->loan);
    struct usage_entry entry = loan_usage_entry(&lease->loan, &u);
    entry.simulated = lend_simulates(lease->broker->lend);
    return entry;
}

struct account_totals running_usage_totals(struct broker *b, const struct account *account)
{
    struct account_totals totals = account->totals;
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        if (lease->account != account || !loan_state(&lease->loan))
            continue;
        struct usage_entry entry = describe_lease(lease);
        totals.gpu_seconds += usage_device_seconds(&entry);
        totals.wait_seconds += usage_waited_seconds(&entry);
    }
    return totals;
}

void running_usage_publish(struct broker *b)
{
    autofree struct usage_entry *entries = NULL;
    struct err e = {0};
    size_t count = 0;
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        if (!loan_state(&lease->loan))
            continue;
        ARRAY_APPEND(entries, count, describe_lease(lease));
    }
    if (!count && !b->has_running_usage)
        return;
    b->has_running_usage = count > 0;
    bool failed = usage_set_running(b->data, entries, count, true, &e) < 0;
    if (failed && !b->running_usage_failed)
        log_warn("reports will omit running leases", "reason", e.msg, NULL);
    b->running_usage_failed = failed;
}

void running_usage_log_wait(struct lease *lease)
{
    account_log_usage(lease->broker, lease->account, describe_lease(lease));
}
