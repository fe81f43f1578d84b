/* What a cell or script has consumed, with or without a lease, and the energy that this implies.
 * docs/administration/operations.md names the sources of the model. Any thread. */
#ifndef REITOS_DEVICE_FOOTPRINT_H
#define REITOS_DEVICE_FOOTPRINT_H

#include <stdbool.h>

#include "base/formats/json.h"

#define FOOTPRINT_WATTS_PER_GB 0.392

/* Records are merged by adding each amount, so none may be a rate or a maximum. */
#define FOOTPRINT_AMOUNTS(X)                                                  \
    X(runs)               /* cells and scripts that have started */           \
    X(seconds)            /* for which they ran */                            \
    X(cpu_s)              /* of all their processes */                        \
    X(leased_cpu_s)       /* of these; their energy is in a lease's entry */  \
    X(gb_s)               /* memory times seconds */                          \
    X(gpu_j)              /* outside leases */                                \
    X(gpu_measured_j)     /* of these */                                      \
    X(gpu_unidentified_j) /* of unknown processes meanwhile; in no total */   \
    X(continued)          /* cells and scripts that started at a savepoint */ \
    X(spared_s)           /* their earlier run time, which was not repeated */

struct footprint_amounts {
#define X(name) double name;
    FOOTPRINT_AMOUNTS(X)
#undef X
};

void footprint_sum(struct footprint_amounts *total, const struct footprint_amounts *part);

json_t *
footprint_to_json(const struct footprint_amounts *f); /* new reference; zeros are left out */
/* False unless `object` is one, and each amount in it is a plausible number. */
bool footprint_from_json(const json_t *object, struct footprint_amounts *ret);

/* Joules. None of them includes what a lease has been charged. */
double footprint_cpu_joules(const struct footprint_amounts *f);
double footprint_memory_joules(const struct footprint_amounts *f);
double footprint_joules(const struct footprint_amounts *f); /* these two and the GPUs' */

#endif
