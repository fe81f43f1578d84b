/* Records the footprints of kernels and scripts, in a thread of its own.
 *
 *     s = sampler_new(data);
 *     sampler_start(s);
 *     sampler_report(s, &(struct sampler_report){.pid = pid, .run = 1, .path = "train.py"});
 *     sampler_free(s);
 *
 * The owner reports whenever a process starts or stops a cell, which costs it two clock readings.
 * The thread reads /proc and the GPUs then and in between, and writes the footprint log. It
 * leaves the GPUs alone while none of its processes has loaded the CUDA driver.
 *
 * A slow disk or driver delays only the thread. If its queue fills, reports are dropped, and their
 * consumption goes to the wrong cell. What cannot be written waits for a later record of its
 * process, and is lost if there is none. Both are logged once.
 * The functions are for one thread, the owner's. */
#ifndef REITOS_FOOTPRINT_SAMPLER_H
#define REITOS_FOOTPRINT_SAMPLER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

enum sampler_gpus {
    SAMPLER_GPUS_METERED,
    SAMPLER_GPUS_LEASED, /* their energy is in the lease log */
    /* Likewise, but nobody reports the leases: a process that is on a GPU counts as `leased`. */
    SAMPLER_GPUS_GATED,
};

/* What a process does from now on. The strings are borrowed, and may be NULL. */
struct sampler_report {
    pid_t pid;
    bool has_exited; /* then nothing else counts */
    uint64_t run;    /* as in struct activity, like the next two lines */
    const char *user, *kernel, *path, *cell;
    int64_t count;
    pid_t leased; /* the process or a descendant, if a lease is charged for its CPU time; or 0 */
    enum sampler_gpus gpus;
};

struct sampler;
/* With `claims`, it claims each process that it records (claim.h); otherwise the owner does. */
struct sampler *sampler_new(const char *data, bool claims);
void sampler_start(struct sampler *s); /* earlier reports wait until then */
void sampler_report(struct sampler *s, const struct sampler_report *report);
void sampler_free(struct sampler *s); /* waits for the last records; NULL-safe */

#endif
