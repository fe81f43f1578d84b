/* What the usage log shows to have been saved. docs/administration/operations.md states the method.
 *
 * Released device time lies between two consecutive leases of one kernel, which prove that the
 * kernel lived and had no device meanwhile. Nothing counts before its first lease or after its
 * last. Spared run time is a sum of records, which python/reitos/autosave/continuing/spared_work.py
 * writes.
 */
#ifndef REITOS_DEVICE_SAVINGS_H
#define REITOS_DEVICE_SAVINGS_H

#include "base/formats/json.h"
#include "device/usage.h"

struct savings_amount {
    double released; /* device-seconds */
    double spared;   /* seconds of run time */
};

struct savings {
    struct savings_amount total;
    double continued; /* how often a cell or script was */
    bool simulated;   /* some of the released devices were */
    /* Optional: the amounts in `nsteps` periods of `step_us`, of which the first starts at
     * `from_us`. The caller owns the array, and zeroes it. */
    struct savings_amount *steps;
    size_t nsteps;
    int64_t from_us, step_us;
    json_t *last_leases; /* private */
};

/* A usage_query's `visit`, whose `arg` is a zeroed struct savings. A kernel's leases must come in
 * the order in which they ended. */
void savings_visit(void *arg, struct usage_entry *entry);
void savings_free(struct savings *s);

/* The totals and their method, for reports. */
json_t *savings_model(const struct savings *s);

#endif
