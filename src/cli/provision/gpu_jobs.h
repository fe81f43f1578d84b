/* Submits jobs for the cells that wait for GPUs, and reports each job's progress in them.
 * The daemon migrates a kernel once a suitable node is up, and idle nodes end themselves
 * (noderun.c). Blocking; one thread. */
#ifndef REITOS_CLI_GPU_JOBS_H
#define REITOS_CLI_GPU_JOBS_H

#include "cli/provision/provider.h"

struct gpu_jobs {
    const struct cli *cli;           /* borrowed; conf.data is the server's data folder */
    const struct provider *provider; /* borrowed */
    json_t *attempts; /* {kernel ID: {cell, count}}: jobs submitted since that cell last ran */
    json_t *jobs;     /* {job: {devices, cores, memory, ...}} whose node is not in use yet */
    json_t *used;     /* {node: {name, scope, ...}} of the latest jobs that have left `jobs` */
    int64_t query_us; /* monotonic: when the provider is asked next */
    int64_t pause_us; /* between two queries; grows while jobs are pending */
};

void gpu_jobs_init(struct gpu_jobs *g, const struct provider *provider);
void gpu_jobs_free(struct gpu_jobs *g);
/* Call a few times per second. Failures are reported in the waiting cells, or logged. */
void gpu_jobs_poll(struct gpu_jobs *g);
/* The job's entry in the daemon's list of nodes, if it is up; borrowed. */
const json_t *gpu_jobs_find_node(const struct provider *p, const json_t *nodes, const char *job);

#endif
