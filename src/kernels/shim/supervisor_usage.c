/* Reports running leases to `reitos usage`. */
#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/usage.h"
#include "gpu/gpu_host.h"
#include "gpu/gpu_tenant.h"
#include "shim/supervisor.h"

#define USAGE_INTERVAL_US SCHED_SECOND

bool supervisor_publish_usage(struct supervisor *s)
{
    autofree struct usage_entry *entries = NULL;
    struct err e = {0};
    size_t count = 0;
    list_foreach_entry(const struct gpu_tenant, t, &s->host->gpus->tenants, link) {
        if (!loan_state(t->loan))
            continue;
        struct loan_usage usage = loan_usage(t->loan);
        ARRAY_APPEND(entries, count, gpu_tenant_usage_entry(t, &usage));
    }
    if (count ? sys.mono_us() < s->usage_us : !s->has_usage)
        return count > 0;
    s->usage_us = sys.mono_us() + USAGE_INTERVAL_US;
    s->has_usage = count > 0;
    bool failed = usage_set_running(s->host->data, entries, count, false, &e) < 0;
    if (failed && !s->usage_failed)
        log_warn("reports will omit running leases", "reason", e.msg, NULL);
    s->usage_failed = failed;
    return count > 0;
}
