/* Worker pods behind provider.h. A JupyterHub service creates them (hub_client.h).
 *
 * This side chooses a worker's ID, so every request can be repeated. While the Hub is unavailable,
 * a submitted worker counts as pending and each poll sends its request again; maintain() repeats
 * deletions. It also deletes the workers that have left the cluster, because Kubernetes takes
 * minutes to give up a lost node's pods. If this process is killed, its workers exit when they
 * miss it, and the next server deletes those that were still pending. */
#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "cli/core/api.h"
#include "cli/provision/gpu_jobs.h"
#include "cli/provision/hub_client.h"

#define ID_BYTES 6
#define WORKERS_MAX 256
#define MAINTAIN_US 2000000
#define LOST_US 10000000 /* after its heartbeats have timed out */
#define STOP_POLL_MS 200

struct worker {
    struct job_id id; /* an empty name marks a free slot */
    struct job_size size;
    bool is_created; /* the service has confirmed that */
    bool has_joined;
    bool is_unwanted;
    int64_t down_us; /* monotonic: since when its node is not up; 0: it is */
};

struct provider_state {
    struct worker workers[WORKERS_MAX];
    bool has_swept;      /* the workers of earlier servers are deleted */
    int64_t maintain_us; /* monotonic: when that is next due */
};

static struct worker *find_worker(const struct provider *p, const char *name)
{
    for (size_t i = 0; i < WORKERS_MAX; i++)
        if (strcmp(p->state->workers[i].id.name, name) == 0)
            return &p->state->workers[i];
    return NULL;
}

static int check_options(const struct cli *c, struct err *e)
{
    static const char *const required[] = {"background", "service", "token-file", "address"};
    static const char *const foreign[] = {"idle", "time", "partition", "notice"};
    for (size_t i = 0; i < COUNTOF(required); i++)
        if (!cli_given(c, required[i]))
            return err_set(e, ERR_INVALID,
                           "--kubernetes needs --%s; use a kernel under REITOS, with the "
                           "REITOS_WORKERS that the chart sets",
                           required[i]);
    for (size_t i = 0; i < COUNTOF(foreign); i++)
        if (cli_given(c, foreign[i]))
            return err_set(e, ERR_INVALID, "omit --%s; the chart configures worker pods",
                           foreign[i]);
    if (c->noperands > 1)
        return err_set(e, ERR_INVALID, "--kubernetes takes no sbatch options");
    if (strchr(cli_value(c, "address"), ':'))
        return err_set(e, ERR_UNSUPPORTED, "worker pods need IPv4 addresses");
    return 0;
}

/* An earlier server in this pod had the same address and port. A new certificate authority keeps
 * its workers from joining this one with their outdated kernels. */
static int start(struct provider *p, struct err *e)
{
    int rc = check_options(p->cli, e);
    if (rc < 0)
        return rc;
    autofree char *key = xasprintf("%s/ca.key", p->dir);
    if (unlink(key) < 0 && errno != ENOENT)
        return err_errno(e, errno, "%s", key);
    p->state = xcalloc(1, sizeof *p->state);
    return 0;
}

static int sweep(const struct provider *p, struct err *e)
{
    int rc = p->state->has_swept ? 0 : hub_client_call(p->cli, "DELETE", "", NULL, NULL, e);
    p->state->has_swept = rc == 0;
    return rc;
}

static int create(const struct provider *p, struct worker *w, struct job_status *ret, struct err *e)
{
    assert(!w->is_created && !w->is_unwanted);
    autojson json_t *body =
        json_pack("{s:I,s:I,s:I,s:I}", "gpus", (json_int_t)w->size.gpus, "cores",
                  (json_int_t)w->size.cores, "memory_mib", (json_int_t)w->size.memory_mib,
                  "least_memory_mib", (json_int_t)w->size.least_mib);
    int rc = sweep(p, e);
    if (rc == 0)
        rc = hub_client_call(p->cli, "PUT", w->id.name, body, ret, e);
    w->is_created = rc == 0;
    return rc;
}

static int submit(const struct provider *p, struct job_size size, struct job_id *ret, struct err *e)
{
    struct worker *w = find_worker(p, "");
    if (!w)
        return err_set(e, ERR_LIMIT, "the Hub has not deleted earlier workers; try again later");
    *w = (struct worker){.size = size};
    sys_random_hex(w->id.name, ID_BYTES);
    int rc = create(p, w, NULL, e);
    if (rc < 0 && rc != ERR_UNAVAILABLE) {
        w->is_unwanted = true; /* the service may have created a part of it */
        return rc;
    }
    *ret = w->id;
    return 0;
}

static int poll_worker(const struct provider *p, const struct job_id *job, struct job_status *ret,
                       struct err *e)
{
    struct worker *w = find_worker(p, job->name);
    if (!w || w->is_unwanted) {
        *ret = (struct job_status){.phase = JOB_EVICTED};
        return 0;
    }
    int rc = w->is_created ? hub_client_call(p->cli, "GET", job->name, NULL, ret, e)
                           : create(p, w, ret, e);
    if (rc == 0 || rc == ERR_UNAVAILABLE)
        return rc;
    ret->phase = rc == ERR_NOT_FOUND && w->is_created ? JOB_EVICTED : JOB_ENDED;
    snprintf(ret->detail, sizeof ret->detail, "%.*s", (int)sizeof ret->detail - 1, e->msg);
    return 0;
}

static int cancel(const struct provider *p, const struct job_id *job, struct err *e)
{
    (void)e;
    struct worker *w = find_worker(p, job->name);
    if (w)
        w->is_unwanted = true;
    p->state->maintain_us = 0;
    return 0;
}

/* check_nodes() misses a worker that joins and is lost between two of its calls. */
static void note_joined(const struct provider *p, const struct job_id *job)
{
    struct worker *w = find_worker(p, job->name);
    if (w)
        w->has_joined = true;
}

/* Returns how many workers are up; 0 if the daemon does not answer. */
static size_t check_nodes(const struct provider *p)
{
    autojson json_t *nodes = NULL;
    size_t up = 0;
    for (struct worker *w = p->state->workers; w < p->state->workers + WORKERS_MAX; w++) {
        if (!*w->id.name)
            continue;
        if (!nodes && api_call(p->cli, "GET", "reitos/api/nodes", NULL, &nodes, NULL) < 0)
            return 0;
        if (gpu_jobs_find_node(p, nodes, w->id.name)) {
            w->has_joined = true;
            w->down_us = 0;
            up++;
        } else if (!w->down_us) {
            w->down_us = sys.mono_us();
        } else if (w->has_joined && sys.mono_us() - w->down_us > LOST_US) {
            w->is_unwanted = true;
        }
    }
    return up;
}

static void delete_unwanted(const struct provider *p)
{
    for (struct worker *w = p->state->workers; w < p->state->workers + WORKERS_MAX; w++) {
        struct err e = {0};
        if (!w->is_unwanted)
            continue;
        assert(*w->id.name); /* an empty ID would delete all */
        int rc = hub_client_call(p->cli, "DELETE", w->id.name, NULL, NULL, &e);
        if (rc == ERR_UNAVAILABLE)
            return;
        if (rc < 0)
            log_warn("cannot delete a worker pod", "worker", w->id.name, "reason", e.msg, NULL);
        *w = (struct worker){0};
    }
}

static void maintain(const struct provider *p)
{
    if (sys.mono_us() < p->state->maintain_us)
        return;
    check_nodes(p);
    if (sweep(p, NULL) != ERR_UNAVAILABLE) /* the next GPU cell shows a failure */
        delete_unwanted(p);
    p->state->maintain_us = sys.mono_us() + MAINTAIN_US;
}

/* The other half of the time is for the daemon and its mirror. */
static int stop(const struct provider *p, struct err *e)
{
    int64_t deadline = sys.mono_us() + (int64_t)stop_deadline_left_ms() * 1000 / 2;
    int rc = hub_client_call(p->cli, "DELETE", "", NULL, NULL, e);
    while (rc == 0 && check_nodes(p)) {
        if (sys.mono_us() > deadline)
            return err_set(e, ERR_TIMEOUT, "a worker pod is still running");
        poll(NULL, 0, STOP_POLL_MS);
    }
    return rc;
}

const struct provider_ops kubernetes_provider = {
    .noun = "worker pod",
    .node_prefix = "pod",
    .if_unsuitable = "ask an administrator to check its node's GPU broker",
    .if_short_lived = "run the cell again when the cluster is less busy",
    .start = start,
    .submit = submit,
    .poll = poll_worker,
    .cancel = cancel,
    .note_joined = note_joined,
    .maintain = maintain,
    .stop = stop,
};
