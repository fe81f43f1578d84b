#include "footprint/tree_meter.h"

#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "proc/kproc.h"

#define WALKS_MAX 5
#define STATM_MAX 256
#define EXACT_EVERY_US 250000
#define EXACT_BUDGET 200 /* times its duration until the next: it blocks their mmap() */

struct walk {
    struct tree_meter *meter;
    size_t capacity;
    int64_t children_us;
    uint64_t fingerprint; /* of the members */
};

static void add_member(void *arg, pid_t pid)
{
    struct walk *walk = arg;
    struct tree_meter *m = walk->meter;
    struct proc_stat p;
    if (!proc_stat(pid, 0, &p))
        return;
    if (m->count == walk->capacity) {
        walk->capacity = 2 * walk->capacity + 8;
        m->members = xrealloc(m->members, walk->capacity * sizeof *m->members);
    }
    m->members[m->count++] = pid;
    walk->children_us += pid == m->root ? p.reaped_us : p.cpu_us;
    walk->fingerprint += (uint64_t)pid * (uint64_t)pid;
}

static struct walk walk_tree(struct tree_meter *m)
{
    struct walk walk = {.meter = m};
    m->count = 0;
    kproc_each(m->root, add_member, &walk);
    return walk;
}

/* The sum falls when a process leaves, but also when one is reaped during the walk. That one's time
 * returns with the next walk, and must not count again. */
static int64_t advance_children(struct tree_meter *m)
{
    struct walk walk = walk_tree(m);
    for (int i = 1; walk.children_us < m->children_us; i++) {
        if (i == WALKS_MAX)
            return 0;
        uint64_t before = walk.fingerprint;
        walk = walk_tree(m);
        if (walk.fingerprint == before)
            m->children_us = MIN(m->children_us, walk.children_us);
    }
    int64_t used_us = walk.children_us - m->children_us;
    m->children_us = walk.children_us;
    return used_us;
}

/* Bytes that the process has written to, without shared memory. */
static double read_anonymous(pid_t pid)
{
    autofree char *path = xasprintf("/proc/%d/statm", (int)pid);
    autobuf struct buf text = BUF_INIT(STATM_MAX);
    double pages[3]; /* mapped, resident, and resident from files */
    if (fs_read_path(path, text.max, &text, NULL) < 0 || !text.len)
        return 0;
    char *at = text.data;
    for (size_t i = 0; i < COUNTOF(pages); i++)
        pages[i] = (double)strtoull(at, &at, 10);
    return MAX(0, pages[1] - pages[2]) * (double)sysconf(_SC_PAGESIZE);
}

/* The resident sizes of forked workers would count their parent's pages once for each. */
static double measure_memory(struct tree_meter *m)
{
    if (m->count < 2)
        return (double)kproc_own_memory(m->root);
    int64_t now = sys.mono_us();
    double own = read_anonymous(m->root);
    if (now >= m->extra_due_us) {
        double exact = (double)kproc_memory(m->root, true);
        int64_t pause_us = (sys.mono_us() - now) * EXACT_BUDGET;
        m->extra_bytes = MAX(0, exact - own);
        m->extra_due_us = now + MAX(EXACT_EVERY_US, pause_us);
    }
    return own + m->extra_bytes;
}

int64_t tree_meter_survey(struct tree_meter *m)
{
    struct proc_stat p;
    bool is_first = !m->start;
    if (!proc_stat(m->root, 0, &p) || (!is_first && p.start + 1 != m->start)) {
        m->count = 0;
        m->gigabytes = 0;
        return -1;
    }
    m->start = p.start + 1; /* a sandbox may report 0 */
    int64_t used_us = advance_children(m);
    m->gigabytes = measure_memory(m) / 1e9;
    return is_first ? 0 : used_us;
}

bool tree_meter_has(const struct tree_meter *m, pid_t pid)
{
    for (size_t i = 0; i < m->count; i++)
        if (m->members[i] == pid)
            return true;
    return false;
}

void tree_meter_free(struct tree_meter *m)
{
    free(m->members);
    *m = (struct tree_meter){0};
}
