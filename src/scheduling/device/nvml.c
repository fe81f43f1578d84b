#include "device/nvml.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>
#include <uv.h>

#include "base/alloc.h"
#include "base/list.h"
#include "base/sys.h"

#define LIBRARY "libnvidia-ml.so.1"
#define PIDS_MAX 65536
#define SAMPLE_PERIOD_MAX_NS 1000000000 /* the driver's; it depends on the GPU */

/* Return codes and structures of the library, as far as they are used here. */
enum { NVML_OK = 0, NVML_UNSUPPORTED = 3, NVML_NO_PERMISSION = 4, NVML_TOO_SMALL = 7 };

typedef void *gpu_handle;
struct memory_info { /* version 2 */
    unsigned version;
    unsigned long long total, reserved, free, used;
};
#define MEMORY_VERSION (sizeof(struct memory_info) | 2U << 24)
struct memory_info_1 {
    unsigned long long total, free, used;
};
/* Of version 2 of the call. Version 3 had a longer one in some drivers of the line 535, and is only
 * asked where there is no other. */
struct process_info {
    unsigned pid;
    unsigned long long memory;
    unsigned gpu_instance, compute_instance;
};
struct process_sample {
    unsigned pid;
    unsigned long long stamp;
    unsigned compute, memory, encoder, decoder; /* per cent */
};
struct utilization {
    unsigned gpu, memory; /* per cent */
};

enum { P2P_NVLINK = 2, P2P_OK = 0, SAME_PROCESSOR = 40 }; /* the last: or even nearer */

/* field, symbol, another one of the same form, arguments. Only the first six must be there. */
#define CALLS(X)                                                                                  \
    X(init, "nvmlInit_v2", NULL, (void))                                                          \
    X(shutdown, "nvmlShutdown", NULL, (void))                                                     \
    X(count, "nvmlDeviceGetCount_v2", "nvmlDeviceGetCount", (unsigned *))                         \
    X(by_index, "nvmlDeviceGetHandleByIndex_v2", "nvmlDeviceGetHandleByIndex",                    \
      (unsigned, gpu_handle *))                                                                   \
    X(uuid, "nvmlDeviceGetUUID", NULL, (gpu_handle, char *, unsigned))                            \
    X(name, "nvmlDeviceGetName", NULL, (gpu_handle, char *, unsigned))                            \
    X(memory, "nvmlDeviceGetMemoryInfo_v2", NULL, (gpu_handle, struct memory_info *))             \
    X(memory_1, "nvmlDeviceGetMemoryInfo", NULL, (gpu_handle, struct memory_info_1 *))            \
    X(utilization, "nvmlDeviceGetUtilizationRates", NULL, (gpu_handle, struct utilization *))     \
    X(processes, "nvmlDeviceGetComputeRunningProcesses_v2",                                       \
      "nvmlDeviceGetComputeRunningProcesses_v3", (gpu_handle, unsigned *, struct process_info *)) \
    X(samples, "nvmlDeviceGetProcessUtilization", NULL,                                           \
      (gpu_handle, struct process_sample *, unsigned *, unsigned long long))                      \
    X(energy, "nvmlDeviceGetTotalEnergyConsumption", NULL, (gpu_handle, unsigned long long *))    \
    X(limit, "nvmlDeviceGetEnforcedPowerLimit", NULL, (gpu_handle, unsigned *))                   \
    X(temperature, "nvmlDeviceGetTemperature", NULL, (gpu_handle, int, unsigned *))               \
    X(mig_mode, "nvmlDeviceGetMigMode", NULL, (gpu_handle, unsigned *, unsigned *))               \
    X(mig_count, "nvmlDeviceGetMaxMigDeviceCount", NULL, (gpu_handle, unsigned *))                \
    X(mig_at, "nvmlDeviceGetMigDeviceHandleByIndex", NULL, (gpu_handle, unsigned, gpu_handle *))  \
    X(p2p, "nvmlDeviceGetP2PStatus", NULL, (gpu_handle, gpu_handle, int, int *))                  \
    X(ancestor, "nvmlDeviceGetTopologyCommonAncestor", NULL, (gpu_handle, gpu_handle, int *))
#define CALLS_NEEDED 6

struct calls {
#define X(field, symbol, other, args) int(*field) args;
    CALLS(X)
#undef X
};

/* Something that a thread does in the library. While `busy`, what it works on is the thread's. */
struct errand {
    struct nvml *lib;
    void (*run)(struct errand *);
    bool busy; /* under lib->lock */
    bool late; /* it was waited for in vain */
};

struct gpu {
    struct errand errand;
    gpu_handle handle, whole; /* a MIG instance and the GPU that it is part of; else the same */
    struct nvml_gpu fresh, shown;
    struct nvml_process *processes;
    uint32_t processes_max;
    struct nvml_sample *samples;
    uint64_t sample_stamp; /* of the newest, by the driver's clock */
    uint64_t sampled_ns;   /* when they were read; 0 before the first attempt */
};

struct nvml {
    void *dl;
    struct calls f;
    uv_mutex_t lock;
    uv_cond_t told;
    unsigned refs;         /* ours and those of threads, under lock */
    struct errand listing; /* finds the GPUs */
    struct gpu gpus[DEVICE_MAX];
    size_t found, n; /* the latter: once the listing has ended */
    char fault[128];
    bool samples_processes;
};

/* ---- threads ---- */

static void unref(struct nvml *n)
{
    uv_mutex_lock(&n->lock);
    bool last = --n->refs == 0;
    uv_mutex_unlock(&n->lock);
    if (!last)
        return;
    for (size_t i = 0; i < n->found; i++) {
        free(n->gpus[i].processes);
        free(n->gpus[i].samples);
    }
    uv_cond_destroy(&n->told);
    uv_mutex_destroy(&n->lock);
    free(n);
}

static void *errand_thread(void *arg)
{
    struct errand *a = arg;
    struct nvml *n = a->lib;
    a->run(a);
    uv_mutex_lock(&n->lock);
    a->busy = false;
    uv_cond_signal(&n->told);
    uv_mutex_unlock(&n->lock);
    unref(n);
    return NULL;
}

/* Starts it, unless it still runs since the last time. */
static void errand_start(struct nvml *n, struct errand *a, void (*run)(struct errand *))
{
    pthread_t thread;
    uv_mutex_lock(&n->lock);
    bool start = !a->busy;
    if (start) {
        *a = (struct errand){n, run, true, false};
        n->refs++;
    }
    uv_mutex_unlock(&n->lock);
    if (!start)
        return;
    if (pthread_create(&thread, NULL, errand_thread, a) == 0) {
        pthread_detach(thread);
        return;
    }
    uv_mutex_lock(&n->lock);
    a->late = true; /* no thread, no answer */
    a->busy = false;
    n->refs--;
    uv_mutex_unlock(&n->lock);
    snprintf(n->fault, sizeof n->fault, "cannot start a thread to query the NVIDIA driver");
}

static struct errand *errand_at(struct nvml *n, size_t i)
{
    return i < n->n ? &n->gpus[i].errand : i == n->n ? &n->listing : NULL;
}

static bool awaited(struct nvml *n)
{
    struct errand *a;
    for (size_t i = 0; (a = errand_at(n, i)); i++)
        if (a->busy && !a->late)
            return true;
    return false;
}

/* Until all have come back, or for DEVICE_WAIT_MS. */
static void errands_wait(struct nvml *n)
{
    struct errand *a;
    uint64_t now, end = uv_hrtime() + DEVICE_WAIT_MS * 1000000ULL;
    uv_mutex_lock(&n->lock);
    while (awaited(n) && (now = uv_hrtime()) < end)
        uv_cond_timedwait(&n->told, &n->lock, end - now);
    for (size_t i = 0; (a = errand_at(n, i)); i++)
        a->late |= a->busy;
    uv_mutex_unlock(&n->lock);
}

/* ---- the library: everything below until nvml_open() runs in those threads ---- */

/* The dynamic linker never returns to a folder of its path that was missing at its first search. */
static void *open_in_new_folder(void)
{
    autofree char *folders = xstrdup(sys.env("LD_LIBRARY_PATH"));
    for (char *rest = folders, *folder; (folder = strsep(&rest, ":"));) {
        autofree char *path = xasprintf("%s/" LIBRARY, folder);
        if (*folder == '/' && access(path, R_OK) == 0)
            return dlopen(path, RTLD_NOW | RTLD_LOCAL);
    }
    return NULL;
}

static int load(struct nvml *n, const char *path, struct err *e)
{
    static const struct {
        const char *name, *other;
    } symbols[] = {
#define X(field, symbol, other, args) {symbol, other},
        CALLS(X)
#undef X
    };
    n->dl = dlopen(path ? path : LIBRARY, RTLD_NOW | RTLD_LOCAL);
    if (!n->dl && !path)
        n->dl = open_in_new_folder();
    if (!n->dl)
        return err_set(e, ERR_NOT_FOUND, "cannot load NVML: %s", dlerror());
    for (size_t i = 0; i < COUNTOF(symbols); i++) {
        void *f = dlsym(n->dl, symbols[i].name);
        if (!f && symbols[i].other)
            f = dlsym(n->dl, symbols[i].other);
        if (!f && i < CALLS_NEEDED)
            return err_set(e, ERR_UNSUPPORTED, "%s has no %s; update the NVIDIA driver",
                           path ? path : LIBRARY, symbols[i].name);
        memcpy((char *)&n->f + i * sizeof f, &f, sizeof f);
    }
    return 0;
}

static int memory_of(const struct calls *f, gpu_handle h, struct device *ret)
{
    struct memory_info m = {.version = MEMORY_VERSION};
    struct memory_info_1 old = {0};
    int r = f->memory ? f->memory(h, &m) : NVML_UNSUPPORTED;
    if (r != NVML_OK && f->memory_1) { /* the library can be newer than the driver */
        r = f->memory_1(h, &old);
        m = (struct memory_info){.total = old.total, .free = old.free};
    }
    if (r == NVML_OK) {
        ret->memory = m.total;
        ret->reserved = m.reserved;
        /* Whether `used` includes what the driver keeps for itself depends on its version. */
        ret->memory_used = m.total - m.free - m.reserved;
    }
    return r;
}

static void read_processes(const struct calls *f, struct gpu *g)
{
    int r = NVML_UNSUPPORTED;
    unsigned n = 0, room = 16;
    autofree struct process_info *list = NULL;
    while (f->processes && room <= PIDS_MAX) {
        list = xrealloc(list, room * sizeof *list);
        n = room;
        r = f->processes(g->handle, &n, list);
        if (r != NVML_TOO_SMALL)
            break;
        room = (n > room ? n : room) * 2; /* more may start meanwhile */
    }
    g->fresh.nprocesses = r == NVML_OK ? n : 0;
    if (g->fresh.nprocesses > g->processes_max) {
        g->processes_max = g->fresh.nprocesses;
        g->processes = xrealloc(g->processes, g->processes_max * sizeof *g->processes);
    }
    for (unsigned i = 0; i < g->fresh.nprocesses; i++)
        g->processes[i] = (struct nvml_process){list[i].pid, list[i].memory};
    g->fresh.processes = g->processes;
}

/* Returns how many samples in `ret` are newer than the last ones. The caller frees the list. */
static unsigned fetch_samples(const struct calls *f, const struct gpu *g,
                              struct process_sample **ret)
{
    unsigned room = 0;
    int r = f->samples ? f->samples(g->handle, NULL, &room, g->sample_stamp) : NVML_UNSUPPORTED;
    if (r != NVML_TOO_SMALL || room > PIDS_MAX)
        return 0;
    room += 16; /* more processes may start meanwhile */
    unsigned count = room;
    *ret = xcalloc(room, sizeof **ret);
    if (f->samples(g->handle, *ret, &count, g->sample_stamp) != NVML_OK)
        return 0;
    return MIN(count, room);
}

static void read_samples(const struct calls *f, struct gpu *g)
{
    autofree struct process_sample *list = NULL;
    unsigned count = fetch_samples(f, g, &list);
    bool is_first = !g->sampled_ns; /* that answer covers the time before the caller started */
    if (!count && uv_hrtime() - g->sampled_ns < SAMPLE_PERIOD_MAX_NS)
        return;
    g->sampled_ns = uv_hrtime();
    g->samples = xrealloc(g->samples, (count + 1) * sizeof *g->samples);
    g->fresh.samples = g->samples;
    g->fresh.nsamples = 0;
    for (unsigned i = 0; i < count; i++) {
        const struct process_sample *s = &list[i];
        unsigned percent = MAX(s->compute, MAX(s->encoder, s->decoder));
        if (!s->pid || percent > 100) /* some drivers count entries that they have not filled */
            continue;
        g->sample_stamp = MAX(g->sample_stamp, s->stamp);
        if (!is_first)
            g->samples[g->fresh.nsamples++] = (struct nvml_sample){s->pid, percent};
    }
}

/* What a MIG instance draws is its part of the whole by memory. */
static uint64_t energy_of(const struct calls *f, const struct gpu *g)
{
    unsigned long long mj;
    struct device whole;
    if (!f->energy || f->energy(g->whole, &mj) != NVML_OK)
        return UINT64_MAX;
    if (g->whole == g->handle)
        return mj;
    if (memory_of(f, g->whole, &whole) != NVML_OK || !whole.memory)
        return UINT64_MAX;
    return (uint64_t)((double)mj * (double)g->fresh.device.memory / (double)whole.memory);
}

static void read_energy(struct errand *a)
{
    const struct calls *f = &a->lib->f;
    struct gpu *g = container_of(a, struct gpu, errand);
    struct utilization u;
    g->fresh.device.busy_permille =
        f->utilization && f->utilization(g->handle, &u) == NVML_OK ? u.gpu * 10 : UINT32_MAX;
    g->fresh.device.millijoules = energy_of(f, g);
}

static void read_gpu(struct errand *a)
{
    const struct calls *f = &a->lib->f;
    struct gpu *g = container_of(a, struct gpu, errand);
    struct device *d = &g->fresh.device;
    unsigned v;
    int r = memory_of(f, g->handle, d);
    d->lost = r != NVML_OK && r != NVML_UNSUPPORTED && r != NVML_NO_PERMISSION;
    if (d->lost)
        return;
    read_processes(f, g);
    struct device after;
    g->fresh.steady =
        memory_of(f, g->handle, &after) == NVML_OK && after.memory_used == d->memory_used;
    d->celsius = f->temperature && f->temperature(g->whole, 0, &v) == NVML_OK ? v : 0;
    d->max_watts = f->limit && f->limit(g->whole, &v) == NVML_OK ? v / 1000 : 0;
    if (a->lib->samples_processes)
        read_samples(f, g);
    read_energy(a);
}

/* ---- the list ---- */

static void failed(struct nvml *n, const char *what, int code)
{
    const char *(*text)(int);
    void *f = dlsym(n->dl, "nvmlErrorString");
    memcpy(&text, &f, sizeof text);
    snprintf(n->fault, sizeof n->fault, "%s: %s (%d)", what, f ? text(code) : "error", code);
}

static void add(struct nvml *n, gpu_handle handle, gpu_handle whole, uint32_t index)
{
    if (n->found == DEVICE_MAX)
        return;
    struct gpu *g = &n->gpus[n->found];
    struct device *d = &g->fresh.device;
    *g = (struct gpu){.handle = handle, .whole = whole, .fresh.index = index};
    d->mig = handle != whole;
    int r = n->f.uuid(handle, d->id, sizeof d->id);
    if (r != NVML_OK) {
        failed(n, "cannot read a GPU's UUID", r);
        return;
    }
    if (n->f.name(handle, d->name, sizeof d->name) != NVML_OK)
        snprintf(d->name, sizeof d->name, "GPU");
    n->found++;
}

/* A GPU that is split can only be used by its instances. */
static bool add_instances(struct nvml *n, gpu_handle whole, uint32_t index)
{
    const struct calls *f = &n->f;
    unsigned mode = 0, planned, slots = 0;
    if (!f->mig_mode || !f->mig_count || !f->mig_at ||
        f->mig_mode(whole, &mode, &planned) != NVML_OK || !mode)
        return false;
    if (f->mig_count(whole, &slots) != NVML_OK)
        slots = 0;
    for (unsigned i = 0; i < slots; i++) {
        gpu_handle h;
        if (f->mig_at(whole, i, &h) == NVML_OK) /* slots may be empty */
            add(n, h, whole, index);
    }
    return true;
}

static bool linked(const struct calls *f, const struct gpu *a, const struct gpu *b)
{
    int status;
    return a->whole == b->whole ||
           (f->p2p && f->p2p(a->whole, b->whole, P2P_NVLINK, &status) == NVML_OK &&
            status == P2P_OK);
}

static bool same_processor(const struct calls *f, const struct gpu *a, const struct gpu *b)
{
    int level;
    return a->whole == b->whole || !f->ancestor ||
           f->ancestor(a->whole, b->whole, &level) != NVML_OK || level <= SAME_PROCESSOR;
}

/* Each GPU joins the first one that it is near to. Returns whether there are two such GPUs. */
static bool find_islands(struct nvml *n,
                         bool (*near)(const struct calls *, const struct gpu *, const struct gpu *))
{
    uint8_t islands = 0;
    bool found = false;
    for (size_t i = 0; i < n->found; i++) {
        struct gpu *g = &n->gpus[i];
        size_t k = 0;
        while (k < i && !near(&n->f, g, &n->gpus[k]))
            k++;
        g->fresh.device.island = k < i ? n->gpus[k].fresh.device.island : islands++;
        found |= k < i && n->gpus[k].whole != g->whole;
    }
    return found;
}

static void list_gpus(struct errand *a)
{
    struct nvml *n = a->lib;
    unsigned count = 0;
    int r = n->f.init();
    if (r != NVML_OK) {
        failed(n, "cannot initialise NVML", r);
        return;
    }
    r = n->f.count(&count);
    if (r != NVML_OK)
        failed(n, "cannot count GPUs", r);
    for (unsigned i = 0; i < count; i++) {
        gpu_handle h;
        r = n->f.by_index(i, &h);
        if (r != NVML_OK)
            failed(n, "cannot open a GPU", r);
        else if (!add_instances(n, h, i))
            add(n, h, h, i);
    }
    if (!find_islands(n, linked)) /* there is no NVLink */
        find_islands(n, same_processor);
}

static void unload(struct errand *a)
{
    a->lib->f.shutdown();
    dlclose(a->lib->dl);
}

/* ---- what the rest calls ---- */

int nvml_open(const char *path, struct nvml **ret, struct err *e)
{
    struct nvml *n = xcalloc(1, sizeof *n);
    int r = load(n, path, e);
    if (r < 0) {
        if (n->dl)
            dlclose(n->dl);
        free(n);
        return r;
    }
    uv_mutex_init(&n->lock);
    uv_cond_init(&n->told);
    n->refs = 1;
    errand_start(n, &n->listing, list_gpus);
    *ret = n;
    return 0;
}

static bool busy(struct nvml *n, const struct errand *a)
{
    uv_mutex_lock(&n->lock);
    bool is = a->busy;
    uv_mutex_unlock(&n->lock);
    return is;
}

void nvml_close(struct nvml *n)
{
    if (!n)
        return;
    bool stuck = busy(n, &n->listing);
    for (size_t i = 0; i < n->n; i++)
        stuck |= busy(n, &n->gpus[i].errand);
    if (!stuck) { /* else a thread is in the library, which has to stay */
        errand_start(n, &n->listing, unload);
        errands_wait(n);
    }
    unref(n);
}

void nvml_sample_processes(struct nvml *n)
{
    n->samples_processes = true;
}

size_t nvml_refresh(struct nvml *n, bool all)
{
    if (!n->n) {
        errands_wait(n);
        if (busy(n, &n->listing))
            return 0;
        n->listing.late = false;
        n->n = n->found;
        for (size_t i = 0; i < n->n; i++)
            n->gpus[i].shown = n->gpus[i].fresh;
    }
    for (size_t i = 0; i < n->n; i++)
        errand_start(n, &n->gpus[i].errand, all ? read_gpu : read_energy);
    errands_wait(n);
    for (size_t i = 0; i < n->n; i++) {
        struct gpu *g = &n->gpus[i];
        if (busy(n, &g->errand) || g->errand.late)
            g->shown.device.lost = true;
        else
            g->shown = g->fresh;
    }
    return n->n;
}

const struct nvml_gpu *nvml_at(const struct nvml *n, size_t i)
{
    return &n->gpus[i].shown;
}

bool nvml_is_starting(const struct nvml *n)
{
    return n->listing.late;
}

const char *nvml_fault(const struct nvml *n)
{
    return n->listing.late ? "the NVIDIA driver is not responding" : n->fault;
}
