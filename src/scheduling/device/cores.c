/* Cores and memory that this process may use. */
#include "device/cores.h"

#include <sched.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/process/cgroup.h"
#include "device/device.h"

static void limit_cores(void *arg, const struct cgroup *group)
{
    struct quota *q = arg;
    const char *folder = group->folder;
    int64_t quota = cgroup_read_counter(folder, group->is_v2 ? "cpu.max" : "cpu.cfs_quota_us", "");
    int64_t period = group->is_v2 ? cgroup_read_counter(folder, "cpu.max", " ")
                                  : cgroup_read_counter(folder, "cpu.cfs_period_us", "");
    if (quota > 0 && period > 0 && (q->cores <= 0 || (double)quota / (double)period < q->cores))
        q->cores = (double)quota / (double)period;
}

static void limit_memory(void *arg, const struct cgroup *group)
{
    struct quota *q = arg;
    int64_t bytes = cgroup_memory_limit(group);
    if (bytes > 0 && (!q->memory || (uint64_t)bytes < q->memory))
        q->memory = (uint64_t)bytes;
}

struct quota quota_read(const char *root)
{
    struct quota q = {0};
    cgroup_visit(root, 0, "cpu", limit_cores, &q);
    cgroup_visit(root, 0, "memory", limit_memory, &q);
    return q;
}

static bool serves_node;

void device_serve_node(void)
{
    serves_node = true;
}

static struct quota own_quota(void)
{
    return serves_node ? (struct quota){0} : quota_read("");
}

size_t device_cores(uint32_t *ret, size_t max)
{
    double quota = own_quota().cores;
    cpu_set_t set[8] = {0}; /* 8192 cores: Linux has no more */
    size_t n = 0;
    if (quota > 0 && quota < (double)max)
        max = quota < 1 ? 1 : (size_t)quota;
    IGNORE_RESULT(sched_getaffinity(0, sizeof set, set)); /* fails only when they do not fit */
    for (uint32_t i = 0; i < 8 * sizeof set && n < max; i++)
        if (CPU_ISSET_S(i, sizeof set, set))
            ret[n++] = i;
    return n;
}

uint64_t device_memory(void)
{
    uint64_t limit = own_quota().memory;
    uint64_t all = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
    return limit && limit < all ? limit : all;
}
