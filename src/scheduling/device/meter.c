#include "device/meter.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/process/proc.h"
#include "base/sys.h"

#define TEXT_MAX ((size_t)1 << 20)
#define ZONES_MAX 64
/* No package draws more. A counter that may have turned over twice tells nothing. */
#define PACKAGE_MAX_W 1000

/* Counters are updated at least ten times a second, and even idle hardware draws power. */
#define STUCK_S 1
#define UNREADABLE UINT64_MAX

struct zone { /* of RAPL: a package, or its memory */
    char *path;
    uint64_t range; /* microjoules */
    struct meter_counter counter;
    bool is_memory; /* some processors have such a zone without the sensor, and it stays at 0 */
};

struct meter {
    struct devices *devices;
    char *root;
    int64_t last_us;
    struct zone zones[ZONES_MAX];
    size_t nzones;
    double busy_s;  /* processor time used by all, at the last tick */
    uint32_t cores; /* of the machine */
    struct meter_counter millijoules[DEVICE_MAX];
    struct meter_total total;
};

struct energy {
    double joules;
    bool measured;
};

/* ---- the machine's files ---- */

static bool read_text(const char *path, struct buf *b)
{
    buf_clear(b);
    return fs_read_path(path, b->max, b, NULL) >= 0;
}

static bool read_number(const char *dir, const char *file, uint64_t *ret)
{
    autofree char *path = xasprintf("%s/%s", dir, file);
    autobuf struct buf b = BUF_INIT(4096);
    if (!read_text(path, &b) || buf_str(&b)[0] < '0' || buf_str(&b)[0] > '9')
        return false;
    *ret = strtoull(buf_str(&b), NULL, 10);
    return true;
}

/* Whether the zone is there; it counts when it is a package or its memory, which is not part of it.
 * Others are parts of a package, or the whole computer. */
static bool add_zone(struct meter *m, const char *dir)
{
    autofree char *path = xasprintf("%s/name", dir);
    autobuf struct buf name = BUF_INIT(4096);
    struct zone z = {0};
    if (!read_text(path, &name))
        return false;
    z.is_memory = !strcmp(buf_str(&name), "dram\n");
    if (!text_starts_with(buf_str(&name), "package-") && !z.is_memory)
        return true;
    if (m->nzones < ZONES_MAX && read_number(dir, "max_energy_range_uj", &z.range) &&
        read_number(dir, "energy_uj", &z.counter.last)) {
        z.path = xstrdup(dir);
        m->zones[m->nzones++] = z;
    }
    return true;
}

static void find_zones(struct meter *m)
{
    for (int package = 0;; package++) {
        autofree char *dir = xasprintf("%s/sys/class/powercap/intel-rapl:%d", m->root, package);
        if (!add_zone(m, dir))
            return;
        for (int part = 0;; part++) {
            autofree char *sub = xasprintf("%s/intel-rapl:%d:%d", dir, package, part);
            if (!add_zone(m, sub))
                break;
        }
    }
}

/* Processor time used by everybody, and the number of cores. */
static void read_stat(const struct meter *m, double *ret_busy_s, uint32_t *ret_cores)
{
    autofree char *path = xasprintf("%s/proc/stat", m->root);
    autobuf struct buf b = BUF_INIT(TEXT_MAX);
    double ticks = 0;
    uint32_t cores = 0;
    if (!read_text(path, &b))
        return;
    const char *text = buf_str(&b);
    char *at = (char *)text + strcspn(text, " ");
    for (int field = 0; field < 7; field++) { /* user nice system idle iowait irq softirq */
        unsigned long long v = strtoull(at, &at, 10);
        ticks += field == 3 || field == 4 ? 0 : (double)v;
    }
    for (const char *line = strchr(text, '\n'); line && !strncmp(line, "\ncpu", 4);
         line = strchr(line + 1, '\n'))
        cores++;
    *ret_busy_s = ticks / (double)sysconf(_SC_CLK_TCK);
    *ret_cores = cores;
}

static void add_cpu_time(void *sum_us, pid_t pid, pid_t thread, int depth)
{
    struct proc_stat p;
    (void)depth;
    if (thread == pid && proc_stat(pid, 0, &p))
        *(int64_t *)sum_us += p.cpu_us;
}

int64_t meter_cpu_us(int64_t pid)
{
    int64_t sum_us = 0;
    proc_walk((pid_t)pid, true, add_cpu_time, &sum_us);
    return sum_us;
}

/* ---- what was drawn ---- */

/* Returns whether the difference from the previous reading is a measurement. */
static bool advance_counter(struct meter_counter *c, uint64_t now, double seconds, const char *name)
{
    /* A counter that was stuck may catch up on energy that has already been modelled. */
    bool was_working = c->last != UNREADABLE && c->still_s < STUCK_S;
    c->still_s = now == c->last ? c->still_s + seconds : 0;
    c->last = now;
    bool is_working = now != UNREADABLE && c->still_s < STUCK_S;
    if (was_working && !is_working && !c->has_warned) {
        log_warn(now == UNREADABLE
                     ? "cannot read an energy counter; energy is modelled until it recovers"
                     : "an energy counter is stuck; energy is modelled until it advances",
                 "counter", name, NULL);
        c->has_warned = true;
    }
    return was_working && is_working;
}

static struct energy cores_drew(struct meter *m, double seconds, double busy_s)
{
    struct energy e = {0, m->nzones > 0};
    for (size_t i = 0; i < m->nzones; i++) {
        struct zone *z = &m->zones[i];
        uint64_t before = z->counter.last, now;
        if (!read_number(z->path, "energy_uj", &now))
            now = UNREADABLE;
        e.measured &= advance_counter(&z->counter, now, z->is_memory ? 0 : seconds, z->path);
        e.measured &= (double)z->range / 1e6 > seconds * PACKAGE_MAX_W;
        double joules = (double)(now < before ? now + z->range - before : now - before) / 1e6;
        /* A counter that was reset, as by a suspend, would otherwise count as a whole turn. */
        e.measured &= joules <= (seconds + STUCK_S) * PACKAGE_MAX_W;
        e.joules += joules;
    }
    if (!e.measured)
        e.joules = m->cores * METER_CORE_IDLE_W * seconds +
                   (METER_CORE_BUSY_W - METER_CORE_IDLE_W) * busy_s;
    return e;
}

static struct energy device_drew(struct meter_counter *c, const struct device *d, double seconds)
{
    uint64_t before = c->last;
    double busy = d->busy_permille > 1000 ? 1 : d->busy_permille / 1000.0;
    double most = d->max_watts ? d->max_watts : METER_DEVICE_BUSY_W;
    if (d->kind == DEVICE_SIM || d->detached) {
        *c = (struct meter_counter){.last = UNREADABLE};
        return (struct energy){0, false};
    }
    if (advance_counter(c, d->millijoules, seconds, d->id) && d->millijoules >= before)
        return (struct energy){(double)(d->millijoules - before) / 1000, true};
    return (struct energy){seconds * most * (METER_DEVICE_IDLE + (1 - METER_DEVICE_IDLE) * busy),
                           false};
}

double meter_device(struct meter_counter *c, const struct device *d, double seconds,
                    bool *ret_measured)
{
    struct energy e = device_drew(c, d, seconds);
    *ret_measured = e.measured;
    return e.joules;
}

/* ---- whose it was ---- */

/* Returns what it gave. */
static double give(struct meter_user *u, struct energy e, double part)
{
    double joules = e.joules * part;
    u->joules += joules;
    u->measured += e.measured ? joules : 0;
    return joules;
}

static void note(struct meter *m, struct energy e, double given)
{
    m->total.joules += e.joules;
    m->total.measured += e.measured ? e.joules : 0;
    m->total.unowned += e.joules - given;
}

static double larger(double a, double b)
{
    return a > b ? a : b;
}

static void split_cores(struct meter *m, struct energy e, double seconds, double busy_s,
                        struct meter_user *const *users, size_t n)
{
    double held = 0, used = 0, given = 0, idle = m->cores * METER_CORE_IDLE_W * seconds;
    struct energy standing = {idle < e.joules ? idle : e.joules, e.measured};
    struct energy moving = {e.joules - standing.joules, e.measured};
    for (size_t i = 0; i < n; i++) {
        held += users[i]->cores;
        used += larger(0, (double)(users[i]->cpu_us - users[i]->cpu_before) / 1e6);
    }
    held = larger(held, m->cores); /* more may be lent than there are */
    used = larger(used, busy_s);   /* clocks are coarse */
    for (size_t i = 0; i < n; i++) {
        struct meter_user *u = users[i];
        double own = larger(0, (double)(u->cpu_us - u->cpu_before) / 1e6);
        given += held > 0 ? give(u, standing, u->cores / held) : 0;
        given += used > 0 ? give(u, moving, own / used) : 0;
        u->cpu_before = u->cpu_us;
    }
    note(m, e, given);
}

static void split_device(struct meter *m, struct energy e, size_t i,
                         struct meter_user *const *users, size_t n)
{
    double held = 0, given = 0;
    for (size_t k = 0; k < n; k++)
        held += users[k]->devices >> i & 1 ? users[k]->share : 0;
    held = larger(held, 1000);
    for (size_t k = 0; k < n; k++)
        if (users[k]->devices >> i & 1)
            given += give(users[k], e, users[k]->share / held);
    note(m, e, given);
}

/* ---- */

struct meter *meter_open(struct devices *d, const char *root)
{
    struct meter *m = xcalloc(1, sizeof *m);
    m->devices = d;
    m->root = xstrdup(root);
    m->last_us = sys.mono_us();
    find_zones(m);
    read_stat(m, &m->busy_s, &m->cores);
    for (size_t i = 0; i < DEVICE_MAX; i++)
        m->millijoules[i].last = i < devices_count(d) ? devices_at(d, i)->millijoules : UNREADABLE;
    return m;
}

void meter_close(struct meter *m)
{
    if (!m)
        return;
    for (size_t i = 0; i < m->nzones; i++)
        free(m->zones[i].path);
    free(m->root);
    free(m);
}

void meter_tick(struct meter *m, struct meter_user *const *users, size_t n)
{
    int64_t now = sys.mono_us();
    double seconds = (double)(now - m->last_us) / 1e6, busy_s = m->busy_s;
    if (now == m->last_us)
        return; /* nothing was drawn meanwhile */
    m->last_us = now;
    devices_refresh_energy(m->devices);
    read_stat(m, &m->busy_s, &m->cores);
    busy_s = larger(0, m->busy_s - busy_s);
    split_cores(m, cores_drew(m, seconds, busy_s), seconds, busy_s, users, n);
    for (size_t i = 0; i < devices_count(m->devices); i++)
        split_device(m, device_drew(&m->millijoules[i], devices_at(m->devices, i), seconds), i,
                     users, n);
}

struct meter_total meter_total(const struct meter *m)
{
    return m->total;
}
