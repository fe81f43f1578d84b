#include "gpu/gpu_host.h"

#include <limits.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/config/installed.h"
#include "base/log.h"
#include "device/nvml.h"
#include "gate/defaults.h"
#include "gate/named_gpus.h"
#include "gate/visible.h"
#include "gpu/gpu_job.h"
#include "gpu/tenant_private.h"
#include "lease/allowance.h"
#include "lease/hotplug.h"
#include "lease/residency.h"

#define ASSUMED_COPY_US_PER_GIB 200000 /* to or from pageable memory */
#define NVML_CHECK_ENV "PYTORCH_NVML_BASED_CUDA_CHECK"
#define LOAD_FOREIGN (1U << 24)

static unsigned device_load(struct gpu_host *host, uint64_t device)
{
    unsigned load = residency_withheld_devices(host->lend) & device ? LOAD_FOREIGN : 0;
    list_foreach_entry(const struct gpu_tenant, t, &host->tenants, link) {
        load += residency_load(t->loan, gpu_tenant_home(t), device);
    }
    return load + residency_load_elsewhere(host->lend, device);
}

static uint64_t choose_except(struct gpu_host *host, uint32_t count, uint64_t excluded)
{
    uint64_t chosen = 0, candidates = residency_responding_devices(host->lend);
    candidates &= ~(hotplug_leaving_devices(host->lend) | excluded);
    for (; count; count--) {
        uint64_t best = 0;
        unsigned least = UINT_MAX;
        for (uint64_t rest = candidates & ~chosen; rest; rest &= rest - 1) {
            unsigned load = device_load(host, rest & -rest);
            if (load < least) {
                least = load;
                best = rest & -rest;
            }
        }
        chosen |= best;
    }
    return chosen;
}

uint64_t gpu_host_choose_devices(struct gpu_host *host, uint32_t count)
{
    return choose_except(host, count, 0);
}

uint64_t gpu_host_add_devices(struct gpu_host *host, uint64_t devices, uint32_t count)
{
    if ((uint32_t)__builtin_popcountll(devices) >= count)
        return devices;
    uint64_t more = gpu_host_choose_devices(host, count);
    for (; more && (uint32_t)__builtin_popcountll(devices) < count; more &= more - 1)
        devices |= more & -more;
    return devices;
}

void gpu_host_poll(struct gpu_host *host, int64_t now)
{
    if (now - host->polled_us < SCHED_SECOND)
        return;
    host->polled_us = now;
    lend_poll_devices(host->lend);
    if (!hotplug_pool_broker(host->lend)) /* a helper keeps all GPUs open */
        checkpointer_keep_helpers(host->checkpointer);
}

/* Returns the GPUs of a run that has stepped aside, or 0. The short cells are on these, so a choice
 * by load would bind it to the GPU of another long run. */
static uint64_t former_devices(const struct gpu_tenant *t)
{
    struct lend *lend = t->host->lend;
    if (!loan_status(t->loan)->returning)
        return 0;
    uint64_t unusable = residency_withheld_devices(lend) | hotplug_leaving_devices(lend);
    return t->last_devices & residency_responding_devices(lend) & ~unusable;
}

/* A new process joins its tenant on the GPUs that the tenant has leased or already sees. */
static uint64_t choose_home(struct gpu_host *host, const struct gpu_tenant *t, uint32_t count)
{
    uint64_t devices = loan_granted(t->loan) ? loan_devices(t->loan) : 0;
    if (!devices)
        devices = tenant_bound_devices(t);
    if (!devices)
        devices = former_devices(t);
    return gpu_host_add_devices(host, devices & ~residency_lost_devices(host->lend), count);
}

static uint32_t most_gpus(const struct gpu_tenant *t)
{
    struct lend *lend = t->host->lend;
    uint64_t devices = residency_responding_devices(lend) & ~hotplug_leaving_devices(lend);
    uint32_t limit = lend_gpu_limit(lend, t->loan->user ? t->loan->user : "");
    return MIN((uint32_t)__builtin_popcountll(devices), limit);
}

static bool has_requested_gpus(const struct gpu_tenant *t)
{
    return loan_granted(t->loan) && loan_devices(t->loan) && !t->loan->implicit && !t->elastic;
}

/* Processes that see one GPU each, and name different indexes, get different GPUs. Returns 0 if
 * the indexes count within a set of GPUs that the tenant has already. */
static uint64_t choose_by_index(const struct gpu_tenant *t, unsigned index)
{
    uint64_t same = 0, others = 0;
    if (has_requested_gpus(t))
        return 0;
    foreach_process(p, t)
    {
        if (is_exiting(p))
            continue;
        if (p->devices & (p->devices - 1))
            return 0;
        if (p->naming.index == index)
            same = p->devices;
        else
            others |= p->devices;
    }
    if (!others)
        return 0;
    if (same || (uint32_t)__builtin_popcountll(others) >= most_gpus(t))
        return same;
    return choose_except(t->host, 1, others);
}

static uint64_t assign_devices(const struct gpu_tenant *t, struct gate_naming naming,
                               uint32_t count)
{
    uint32_t named = naming.count ? naming.count : t->named_gpus;
    if (named > count) {
        uint32_t most = most_gpus(t);
        count = MAX(count, MIN(named, most));
    }
    uint64_t device = count == 1 ? choose_by_index(t, naming.index) : 0;
    return device ? device : choose_home(t->host, t, count);
}

static struct gpu_tenant *find_existing_tenant(struct gpu_host *host, const char *name)
{
    list_foreach_entry(struct gpu_tenant, t, &host->tenants, link) {
        if (!strcmp(t->loan->kernel, name))
            return t;
    }
    return NULL;
}

static struct gpu_tenant *find_tenant(struct gpu_host *host, const char *name)
{
    struct gpu_tenant *t = find_existing_tenant(host, name);
    return t ? t : gpu_job_new(host, name);
}

static bool is_enabled(const struct gpu_host *host)
{
    return host->server && lend_gpus(host->lend) && !lend_simulates(host->lend);
}

uint32_t gpu_host_note_code(struct gpu_tenant *t, pid_t pid, const char *code)
{
    uint32_t named = is_enabled(t->host) ? named_gpus_in_code(code) : 0;
    if (named <= 1 || named > most_gpus(t))
        return 0;
    foreach_process(p, t)
    {
        if (p->pid != pid || is_exiting(p))
            continue;
        if (p->naming.count || (uint32_t)__builtin_popcountll(p->devices) >= named)
            return 0; /* a list in CUDA_VISIBLE_DEVICES would bind a new process too */
        t->named_gpus = named;
        return named;
    }
    t->named_gpus = MAX(t->named_gpus, named);
    return 0;
}

/* Kubernetes has allocated the pod its GPU, so a broker that cannot lease it must not hide it. */
static void admit_unmanaged(struct gpu_tenant *t, struct gate_process *p, const char *cause)
{
    autofree char *text = xasprintf(
        "This process uses the GPU outside the queue until it exits, because %s. Others cannot "
        "make memory available for it. Ask your administrator to check the REITOS broker.",
        cause);
    bool in_cell = t && t->ops->notify && t->ops->is_busy(t->loan->arg);
    log_warn("a process uses the GPU without a lease", "reason", cause, NULL);
    if (in_cell)
        t->ops->notify(t->loan->arg, 0, text);
    gate_process_send(p, GATE_UNMANAGED, in_cell ? "" : text);
    gate_process_free(p);
}

static void on_hello(void *arg, struct gate_process *p, const char *name, uint32_t gpus)
{
    struct gpu_host *host = arg;
    const char *unmanaged = residency_unmanaged(host->lend);
    if (unmanaged) {
        admit_unmanaged(find_existing_tenant(host, name), p, unmanaged);
        return;
    }
    bool known = residency_devices_known(host->lend);
    struct gpu_tenant *t = known && is_enabled(host) ? find_tenant(host, name) : NULL;
    if (!t) {
        gate_process_send(
            p, GATE_DENIED,
            known ? "this process belongs to no running kernel; start it with reitos exec"
                  : "the GPU broker has not been started; see reitos devices");
        gate_process_free(p);
        return;
    }
    if (gpu_job_welcome_run(t, p))
        return;
    gpu_tenant_adopt(t, p, assign_devices(t, p->naming, gpus));
    bool has_chosen = p->naming.count || has_requested_gpus(t);
    if (!has_chosen && !t->knows_hidden_gpus && residency_gpu_count(host->lend) > 1)
        t->obtainable_gpus = most_gpus(t);
    tenant_report_hidden_gpus(t);
    autofree char *ids = residency_device_list(host->lend, p->devices);
    gate_process_send(p, GATE_WELCOME, ids);
    checkpointer_prepare(host->checkpointer);
}

static void on_changed(struct gate_process *p)
{
    gpu_job_read_claims(p);
    gpu_tenant_wake(p->tenant);
}

static int start_server(struct gpu_host *host, struct err *e)
{
    static const struct gate_server_ops ops = {on_hello, on_changed};
    autofree char *library = NULL;
    autofree char *helper = NULL;
    autofree char *path = xasprintf("%s/run/gate.sock", host->runtime);
    autofree char *log = xasprintf("%s/run/gpu-helper.log", host->runtime);
    if (installed_find(GATE_LIBRARY, &library, e) < 0 ||
        installed_find(CHECKPOINT_HELPER, &helper, e) < 0)
        return e->code;
    if (strpbrk(library, " :"))
        return err_set(e, ERR_INVALID,
                       "%s cannot be preloaded; install REITOS in a path without spaces or colons",
                       library);
    int rc = gate_server_open(host->loop, path, &ops, host, &host->server, e);
    if (rc < 0)
        return rc;
    host->socket_path = STEAL(path);
    host->library_path = STEAL(library);
    host->checkpointer = checkpointer_new(host->loop, helper, log, host->data);
    return 0;
}

int gpu_host_enable(struct gpu_host *host, int64_t checkpoint_timeout_s, struct err *e)
{
    int rc = host->server ? 0 : start_server(host, e);
    free(host->fault);
    host->fault = rc < 0 ? xstrdup(e->msg) : NULL;
    if (rc == 0)
        checkpointer_set_timeout(host->checkpointer, checkpoint_timeout_s);
    return rc;
}

void gpu_host_describe(const struct gpu_host *host, json_t *model)
{
    if (host->fault)
        json_set_str(model, "fault", host->fault);
    if (is_enabled(host))
        json_object_set_new(model, "gate",
                            json_pack("{s:s,s:s,s:s?}", "socket", host->socket_path, "library",
                                      host->library_path, "checkpoint_fault",
                                      checkpointer_unavailable(host->checkpointer)));
}

void gpu_host_set_environment(const struct gpu_host *host, json_t *env, const char *tenant,
                              uint32_t gpus)
{
    char visible[GATE_TEXT_MAX] = "";
    if (hotplug_pool_broker(host->lend)) /* for reitos.compose() */
        json_set_str(env, "REITOS_BROKER", hotplug_pool_broker(host->lend));
    if (!lend_gpus(host->lend))
        return;
    if (is_enabled(host)) {
        const char *others = json_get_str(env, "LD_PRELOAD", "");
        json_object_set_new(env, "LD_PRELOAD",
                            json_sprintf("%s%s%s", host->library_path, *others ? ":" : "", others));
        json_set_str(env, GATE_ENV_SOCKET, host->socket_path);
        json_set_str(env, GATE_ENV_TENANT, tenant ? tenant : "");
        json_object_set_new(env, GATE_ENV_HOST_GPUS,
                            json_sprintf("%u", residency_gpu_count(host->lend)));
        /* Once CUDA is initialized, a process cannot see a GPU that is attached later. */
        if (hotplug_pool_broker(host->lend) && !json_object_get(env, NVML_CHECK_ENV))
            json_set_str(env, NVML_CHECK_ENV, "1");
        visible_placeholder(gpus ? gpus : 1, visible);
        for (size_t i = 0; i < COUNTOF(gate_defaults); i++)
            if (!json_object_get(env, gate_defaults[i].name))
                json_set_str(env, gate_defaults[i].name, gate_defaults[i].value);
    }
    json_set_str(env, VISIBLE_ENV, visible);
}

bool gpu_host_owns_pid(void *host, int64_t pid)
{
    struct gate_server *server = ((struct gpu_host *)host)->server;
    return server && gate_server_has_pid(server, pid);
}

struct gpu_host *gpu_host_new(uv_loop_t *loop, struct lend *lend, const char *data,
                              const char *runtime)
{
    struct gpu_host *host = xcalloc(1, sizeof *host);
    *host = (struct gpu_host){.loop = loop, .lend = lend, .data = data, .runtime = runtime};
    host->offload_cost.per_gib_us = host->reload_cost.per_gib_us = ASSUMED_COPY_US_PER_GIB;
    list_init(&host->tenants);
    return host;
}

void gpu_host_free(struct gpu_host *host)
{
    list_foreach(it, &host->tenants)
    {
        gpu_job_free(container_of(it, struct gpu_tenant, link));
    }
    if (host->server) {
        gate_server_close(host->server);
        checkpointer_free(host->checkpointer);
        IGNORE_RESULT(unlink(host->socket_path)); /* the next shim replaces a stale one */
    }
    nvml_close(host->nvml);
    free(host->socket_path);
    free(host->library_path);
    free(host->fault);
    free(host);
}
