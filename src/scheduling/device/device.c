#include "device/device.h"

#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/process/proc.h"
#include "device/foreign.h"
#include "device/nvml.h"

#define LEVELS_MAX 1000 /* of processes below each other */
#define SIMULATED_MEMORY ((uint64_t)16 << 30)

struct devices {
    bool (*ours)(void *arg, int64_t pid);
    bool (*is_own)(void *arg, int64_t pid);
    const struct device_audit *audit;
    void *arg;
    struct nvml *nvml;
    char *visible, *ignore, *fault;
    char *library, *hotplug;
    char *expected_from; /* while a GPU is being attached: the IDs that NVML listed before */
    size_t listed;       /* by NVML */
    bool gpus_known;     /* they are in the list */
    bool rescan;         /* NVML must be reloaded */
    bool renumber;       /* `gpu` is out of date */
    size_t n;
    struct device list[DEVICE_MAX];
    int gpu[DEVICE_MAX]; /* its number among nvml's; -1: simulated, or not listed by it */
};

/* ---- what CUDA_VISIBLE_DEVICES leaves ---- */

/* The GPU that a word of the list means, or -1. */
static int meant(const struct nvml *nvml, size_t n, const char *word, size_t len)
{
    int found = -1;
    uint32_t number = 0;
    bool is_number = len && len < 4 && strspn(word, "0123456789") >= len;
    for (size_t i = 0; is_number && i < len; i++)
        number = number * 10 + (uint32_t)(word[i] - '0');
    for (size_t i = 0; i < n; i++) {
        const struct nvml_gpu *g = nvml_at(nvml, i);
        if (is_number && g->index == number)
            return (int)i; /* of a GPU that is split, its first instance, as with CUDA */
        if (is_number || !len || strncmp(g->device.id, word, len) != 0)
            continue;
        if (found >= 0)
            return -1;
        found = (int)i;
    }
    return found;
}

static size_t find_listed(const struct devices *d, const char *id)
{
    size_t i = 0;
    while (i < d->n && strcmp(d->list[i].id, id) != 0)
        i++;
    return i;
}

static void add_gpu(struct devices *d, int gpu)
{
    const char *id = nvml_at(d->nvml, (size_t)gpu)->device.id;
    if (d->n == DEVICE_MAX || (d->hotplug && (strstr(d->hotplug, id) || find_listed(d, id) < d->n)))
        return;
    d->gpu[d->n] = gpu;
    d->list[d->n++] = nvml_at(d->nvml, (size_t)gpu)->device;
}

static void add_gpus(struct devices *d, size_t n)
{
    uint64_t seen = 0;
    const char *word = d->visible;
    for (size_t i = 0; !word && i < n; i++)
        add_gpu(d, (int)i);
    while (word) {
        word += strspn(word, " \t");
        size_t len = strcspn(word, ", \t");
        int gpu = meant(d->nvml, n, word, len);
        if (gpu < 0 || seen >> gpu & 1)
            break;
        seen |= (uint64_t)1 << gpu;
        add_gpu(d, gpu);
        const char *comma = strchr(word, ',');
        word = comma ? comma + 1 : NULL;
    }
    d->gpus_known = true;
}

/* ---- the list ---- */

static void add_simulated(struct devices *d, uint32_t number)
{
    struct device *s = &d->list[d->n];
    *s = (struct device){.kind = DEVICE_SIM, .memory = SIMULATED_MEMORY};
    snprintf(s->id, sizeof s->id, "sim:%u", number);
    snprintf(s->name, sizeof s->name, "SIMULATED");
    d->gpu[d->n++] = -1;
}

/* In a container, drivers may tell numbers of the host's processes, which say nothing here. */
static bool exists(uint32_t pid)
{
    return kill((pid_t)pid, 0) == 0 || errno == EPERM;
}

/* Kernels and what they start stay below the process that keeps them. */
static bool descends(void *arg, int64_t pid)
{
    (void)arg;
    for (int level = 0; pid > 1 && level < LEVELS_MAX; level++) {
        struct proc_stat p;
        if (pid == getpid())
            return true;
        pid = proc_stat((pid_t)pid, 0, &p) ? p.parent : 0;
    }
    return false;
}

int devices_open(const struct devices_conf *conf, struct devices **ret, struct err *e)
{
    struct err why = {0};
    int r = 0;
    if (conf->simulated > DEVICE_MAX)
        return err_set(e, ERR_CONFIG, "%u simulated devices requested; the maximum is %d",
                       conf->simulated, DEVICE_MAX);
    struct devices *d = xcalloc(1, sizeof *d);
    d->ours = conf->ours ? conf->ours : descends;
    d->is_own = conf->is_own;
    d->audit = conf->audit;
    d->arg = conf->arg;
    d->ignore = xstrdup(conf->ignore);
    d->visible = xstrdup(conf->visible);
    d->library = xstrdup(conf->nvml);
    d->hotplug = xstrdup(conf->hotplug);
    if (!conf->nvml || *conf->nvml)
        r = nvml_open(conf->nvml, &d->nvml, &why);
    if (r < 0 && conf->nvml) {
        devices_close(d);
        return err_set(e, ERR_CONFIG, "%s", why.msg);
    }
    if (r < 0 && r != ERR_NOT_FOUND) /* else it is a machine without GPUs */
        d->fault = xstrdup(why.msg);
    devices_refresh(d);
    for (uint32_t i = 0; i < conf->simulated && d->n < DEVICE_MAX; i++)
        add_simulated(d, i);
    *ret = d;
    return 0;
}

void devices_close(struct devices *d)
{
    if (!d)
        return;
    nvml_close(d->nvml);
    free(d->visible);
    free(d->ignore);
    free(d->fault);
    free(d->library);
    free(d->hotplug);
    free(d->expected_from);
    free(d);
}

static void audit_process(const struct devices *d, struct device *at, uint32_t pid)
{
    size_t index = (size_t)(at - d->list);
    uint32_t before = at->foreign;
    if (d->audit->is_leased(d->arg, index, pid))
        at->own++;
    else if (exists(pid))
        foreign_add_process(at, pid, d->ignore);
    if (at->foreign > before)
        d->audit->found_foreign(d->arg, index, pid);
}

static void count_process(const struct devices *d, struct device *at, uint32_t pid)
{
    if (d->audit)
        audit_process(d, at, pid);
    else if (d->ours(d->arg, pid) || (d->is_own && d->is_own(d->arg, pid)))
        at->own++;
    else if (exists(pid))
        foreign_add_process(at, pid, d->ignore);
}

static bool may_be_tenant(const struct devices *d, uint32_t pid)
{
    return !d->audit || d->audit->is_tenant(d->arg, pid) || !exists(pid);
}

/* Graphics programs are not listed, so outside use is what remains after the kernels'. A process
 * that has just exited, or is in another PID namespace, may be a kernel. */
static void count_processes(const struct devices *d, const struct nvml_gpu *g, struct device *at)
{
    bool measured = g->steady;
    at->own = at->foreign = at->ignored = at->outside_programs = 0;
    at->foreign_names[0] = at->outside_names[0] = '\0';
    at->outside = at->memory_used;
    at->lists_processes = g->nprocesses > 0;
    at->unmetered = false;
    for (uint32_t i = 0; i < g->nprocesses; i++) {
        const struct nvml_process *p = &g->processes[i];
        uint32_t foreign = at->foreign, ignored = at->ignored;
        count_process(d, at, p->pid);
        if (at->foreign > foreign) {
            at->unmetered |= p->bytes == UINT64_MAX;
        } else if (at->ignored == ignored && may_be_tenant(d, p->pid)) {
            measured &= p->bytes <= at->outside;
            at->outside -= p->bytes;
        } else if (at->ignored == ignored) {
            foreign_add_covered_process(at, p->pid, d->ignore);
        }
    }
    if (!measured)
        at->outside = UINT64_MAX;
}

static void reload_driver(struct devices *d)
{
    struct err why = {0};
    nvml_close(STEAL(d->nvml));
    free(STEAL(d->fault));
    if (nvml_open(d->library, &d->nvml, &why) < 0)
        d->fault = xstrdup(why.msg);
    d->rescan = false;
    d->renumber = true;
}

/* Until a reloaded driver has answered, the GPUs keep their last figures. */
static void renumber_gpus(struct devices *d, size_t found)
{
    for (size_t i = 0; i < d->n; i++) {
        struct device *at = &d->list[i];
        d->gpu[i] = -1;
        for (size_t k = 0; k < found && !at->detached; k++)
            if (!strcmp(nvml_at(d->nvml, k)->device.id, at->id))
                d->gpu[i] = (int)k;
        at->lost |= found && at->kind == DEVICE_GPU && d->gpu[i] < 0;
    }
    d->renumber = !found;
}

static void refresh(struct devices *d, bool all)
{
    if (d->rescan && all)
        reload_driver(d);
    size_t found = d->nvml ? nvml_refresh(d->nvml, all) : 0;
    if (d->renumber)
        renumber_gpus(d, found);
    d->listed = found;
    if (found && !d->gpus_known && !d->expected_from)
        add_gpus(d, found);
    for (size_t i = 0; i < d->n; i++) {
        if (d->gpu[i] < 0)
            continue;
        const struct nvml_gpu *g = nvml_at(d->nvml, (size_t)d->gpu[i]);
        struct device *at = &d->list[i], before = *at;
        *at = g->device;
        at->own = before.own;
        at->foreign = before.foreign;
        at->ignored = before.ignored;
        at->outside = before.outside;
        at->lists_processes = before.lists_processes;
        at->unmetered = before.unmetered;
        memcpy(at->foreign_names, before.foreign_names, sizeof at->foreign_names);
        at->outside_programs = before.outside_programs;
        memcpy(at->outside_names, before.outside_names, sizeof at->outside_names);
        if (all && !at->lost)
            count_processes(d, g, at);
    }
}

void devices_refresh(struct devices *d)
{
    refresh(d, true);
}

void devices_refresh_energy(struct devices *d)
{
    refresh(d, false);
}

int devices_add_slot(struct devices *d, const char *id, enum device_kind kind)
{
    size_t i = find_listed(d, id);
    if (i == DEVICE_MAX)
        return ERR_LIMIT;
    d->n += i == d->n;
    d->gpu[i] = -1;
    d->list[i] = (struct device){.kind = kind, .detached = true, .lost = true};
    snprintf(d->list[i].id, sizeof d->list[i].id, "%s", id);
    return (int)i;
}

bool devices_set_slot(struct devices *d, size_t i, const char *id, const char *name, bool attached)
{
    assert(i < d->n);
    struct device *at = &d->list[i];
    if (at->detached != attached && !strcmp(at->id, id))
        return false;
    bool simulated = at->kind == DEVICE_SIM;
    *at = (struct device){.kind = at->kind,
                          .memory = simulated ? SIMULATED_MEMORY : 0,
                          .detached = !attached,
                          .lost = !attached || !simulated,
                          .busy_permille = simulated ? 0 : UINT32_MAX,
                          .millijoules = UINT64_MAX};
    snprintf(at->id, sizeof at->id, "%s", id);
    snprintf(at->name, sizeof at->name, "%s", simulated ? "SIMULATED" : name);
    d->gpu[i] = -1;
    d->renumber = true;
    return true;
}

void devices_request_rescan(struct devices *d)
{
    d->rescan = !d->library || *d->library;
}

void devices_retry_driver(struct devices *d)
{
    if (!d->gpus_known && !(d->nvml && nvml_is_starting(d->nvml)))
        devices_request_rescan(d);
}

void devices_expect_gpu(struct devices *d, bool expect)
{
    autobuf struct buf ids = BUF_INIT(BUF_DEFAULT_MAX);
    free(STEAL(d->expected_from));
    if (!expect)
        return;
    for (size_t i = 0; i < d->listed; i++)
        buf_add(&ids, "%s,", nvml_at(d->nvml, i)->device.id);
    d->expected_from = xstrdup(buf_str(&ids));
}

static bool is_taken(const struct devices *d, const char *id)
{
    for (size_t i = 0; i < d->n; i++)
        if (!d->list[i].detached && !strcmp(d->list[i].id, id))
            return true;
    return false;
}

const char *devices_find_new_gpu(const struct devices *d)
{
    const char *found = NULL;
    for (size_t i = 0; d->expected_from && i < d->listed; i++) {
        const char *id = nvml_at(d->nvml, i)->device.id;
        if (strstr(d->expected_from, id) || is_taken(d, id))
            continue;
        if (found)
            return NULL;
        found = id;
    }
    return found;
}

size_t devices_count(const struct devices *d)
{
    return d->n;
}

const struct device *devices_at(const struct devices *d, size_t i)
{
    return &d->list[i];
}

const char *devices_fault(const struct devices *d)
{
    return d->fault ? d->fault : d->nvml ? nvml_fault(d->nvml) : "";
}
