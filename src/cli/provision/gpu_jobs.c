#include "cli/provision/gpu_jobs.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/formats/utf8.h"
#include "base/log.h"
#include "base/sys.h"
#include "cli/core/api.h"
#include "cli/provision/cluster.h"
#include "cli/provision/slurm.h"

#define PAUSE_MIN_US 1000000
#define PAUSE_MAX_US 15000000  /* each query is a request to the site's controller */
#define UNSUITABLE_US 10000000 /* for a node that is up to report its devices */
#define JOIN_US 300000000      /* for a running job to connect */
#define SERVER_MIB 1024        /* for the job's daemon and shim */
#define REPORT_MAX 1900
#define CANCEL_HINT "Interrupt the kernel to cancel."

void gpu_jobs_init(struct gpu_jobs *g, const struct cli *c, const char *dir)
{
    *g = (struct gpu_jobs){.cli = c, .dir = dir, .jobs = json_object()};
}

void gpu_jobs_free(struct gpu_jobs *g)
{
    json_decref(g->jobs);
}

/* Slurm's messages can be in any encoding. */
static json_t *text_value(const char *text)
{
    autobuf struct buf valid = BUF_INIT(BUF_DEFAULT_MAX);
    int rc = utf8_repair(text, strnlen(text, REPORT_MAX / 3), &valid);
    return json_string(rc < 0 ? "Slurm's message is unreadable" : buf_str(&valid));
}

static void report(const struct gpu_jobs *g, const json_t *cell, const char *text, bool failed)
{
    struct err e = {0};
    autojson json_t *answer = NULL;
    autojson json_t *body = json_pack("{s:s,s:o,s:b}", "cell", json_get_str(cell, "cell", ""),
                                      "text", text_value(text), "failed", failed);
    autofree char *path =
        xasprintf("reitos/api/kernels/%s/demand", json_get_str(cell, "kernel", ""));
    if (api_call(g->cli, "POST", path, body, &answer, &e) < 0 && e.code != ERR_NOT_FOUND)
        log_warn("cannot update a waiting cell", "reason", e.msg, NULL);
}

/* ---- submitting ---- */

static bool covers(const json_t *job, const json_t *cell)
{
    static const char *const resources[] = {"devices", "cores", "memory"};
    for (size_t i = 0; i < COUNTOF(resources); i++)
        if (json_get_int(job, resources[i], 0) < json_get_int(cell, resources[i], 0))
            return false;
    return true;
}

static json_t *job_for(const struct gpu_jobs *g, const json_t *cell)
{
    const char *id;
    json_t *job;
    json_object_foreach(g->jobs, id, job)
    {
        if (covers(job, cell))
            return job;
    }
    return NULL;
}

/* Slurm rejects some pairs of options, so a kind that the user has given is left to them. */
static int write_script(const struct gpu_jobs *g, const json_t *cell, const char *path,
                        struct err *e)
{
    const struct cli *c = g->cli;
    long long cores = json_get_int(cell, "cores", 0), mib = json_get_int(cell, "memory", 0);
    autofree char *gres = xasprintf("--gres=gpu:%lld", (long long)json_get_int(cell, "devices", 1));
    autofree char *cpus = xasprintf("--cpus-per-task=%lld", cores);
    autofree char *memory = xasprintf("--mem=%lldM", mib + SERVER_MIB);
    const char *options[4] = {0}, **next = options;
    if (!slurm_has_option(c, "--gpus") && !slurm_has_option(c, "-G"))
        *next++ = gres;
    if (cores && !slurm_has_option(c, "--cpus-per-gpu"))
        *next++ = cpus;
    if (mib && !slurm_has_option(c, "--mem"))
        *next = memory;
    return slurm_write_script(c, g->dir, options, path, e);
}

static void submit(struct gpu_jobs *g, const json_t *cell)
{
    struct err e = {0};
    autofree char *id = NULL, *path = xasprintf("%s/on-demand.sh", g->dir);
    const char *need = json_get_str(cell, "need", "");
    autofree char *text = xasprintf("Submitting a Slurm job for %s. " CANCEL_HINT, need);
    report(g, cell, text, false);
    if (write_script(g, cell, path, &e) < 0 || slurm_submit(path, &id, &e) < 0) {
        autofree char *error = xasprintf("cannot submit a Slurm job for %s: %s", need, e.msg);
        report(g, cell, error, true);
        return;
    }
    log_info("submitted a GPU job", "job", id, "request", need, NULL);
    json_t *job = json_deep_copy(cell);
    json_object_set_new(job, "wanted", json_true());
    json_object_set_new(g->jobs, id, job);
    g->pause_us = PAUSE_MIN_US;
    g->query_us = sys.mono_us() + g->pause_us;
}

/* ---- progress ---- */

static bool is_one_of(const char *word, const char *const *words)
{
    while (*words && strcmp(*words, word) != 0)
        words++;
    return *words != NULL;
}

/* How long `key` has held for the job; the first call starts the clock. */
static int64_t elapsed_us(json_t *job, const char *key)
{
    if (!json_object_get(job, key))
        json_object_set_new(job, key, json_integer(sys.mono_us()));
    return sys.mono_us() - json_get_int(job, key, 0);
}

static void set_status(json_t *job, char *text, bool failed)
{
    json_object_set_new(job, "status", text_value(text));
    json_object_set_new(job, "failed", json_boolean(failed));
    free(text);
}

static char *describe_pending(const char *id, const json_t *job, const json_t *slurm)
{
    const char *start = json_get_str(slurm, "start", "N/A");
    return xasprintf("Waiting for Slurm job %s (%s; reason: %s; estimated start: %s). " CANCEL_HINT,
                     id, json_get_str(job, "need", ""), json_get_str(slurm, "reason", "None"),
                     strcmp(start, "N/A") == 0 ? "unknown" : start);
}

/* `slurm` is NULL if Slurm has forgotten the job. */
static void update_status(const struct gpu_jobs *g, const char *id, json_t *job,
                          const json_t *slurm)
{
    static const char *const waiting[] = {"PENDING",       "CONFIGURING", "REQUEUED",
                                          "REQUEUE_HOLD",  "REQUEUE_FED", "SUSPENDED",
                                          "RESV_DEL_HOLD", NULL};
    const char *state = json_get_str(slurm, "state", "ended");
    const char *reason = json_get_str(slurm, "reason", "None");
    if (strcmp(state, "RUNNING") != 0)
        json_object_del(job, "running_us");
    if (is_one_of(state, waiting))
        set_status(job, describe_pending(id, job, slurm), false);
    else if (strcmp(state, "RUNNING") == 0 && elapsed_us(job, "running_us") > JOIN_US)
        set_status(
            job,
            xasprintf(
                "Slurm job %s runs, but has not connected to this server; see %s/slurm-%s.log", id,
                g->dir, id),
            true);
    else if (strcmp(state, "RUNNING") == 0 || strcmp(state, "COMPLETING") == 0)
        set_status(job,
                   xasprintf("Slurm job %s has started; waiting for its node. " CANCEL_HINT, id),
                   false);
    else if (strcmp(state, "CANCELLED") == 0)
        set_status(job,
                   xasprintf("Slurm job %s was cancelled (state CANCELLED). Run the cell again to "
                             "submit another.",
                             id),
                   true);
    else
        set_status(
            job,
            xasprintf(
                "Slurm job %s ended before the cell ran (state %s, reason %s); see %s/slurm-%s.log",
                id, state, reason, g->dir, id),
            true);
}

static void query_slurm(struct gpu_jobs *g)
{
    struct err e = {0};
    autojson json_t *states = NULL;
    const char *id;
    json_t *job;
    int rc = slurm_job_states(&states, &e);
    json_object_foreach(g->jobs, id, job)
    {
        if (rc < 0)
            set_status(job, xasprintf("Waiting for Slurm job %s (%s). " CANCEL_HINT, id, e.msg),
                       false);
        else
            update_status(g, id, job, json_object_get(states, id));
        json_object_set_new(job, "fresh", json_true());
    }
    g->pause_us = MIN(g->pause_us * 3 / 2, PAUSE_MAX_US);
    g->query_us = sys.mono_us() + g->pause_us;
}

static bool node_is_up(const json_t *nodes, const char *id)
{
    autofree char *name = xasprintf("slurm-%s", id);
    size_t i;
    json_t *node;
    json_array_foreach(nodes, i, node)
    {
        if (!strcmp(json_get_str(node, "name", ""), name))
            return json_get_bool(node, "up", 0);
    }
    return false;
}

/* A job whose node is up has no cells left to wait for it, unless it lacks what they request. */
static void check_nodes(struct gpu_jobs *g)
{
    autojson json_t *nodes = NULL;
    const char *id;
    json_t *job;
    if (api_call(g->cli, "GET", "reitos/api/nodes", NULL, &nodes, NULL) < 0)
        return; /* repeated at the next poll */
    json_object_foreach(g->jobs, id, job)
    {
        if (node_is_up(nodes, id) && elapsed_us(job, "up_us") > UNSUITABLE_US)
            set_status(job,
                       xasprintf("Slurm job %s does not have %s; check the sbatch options of "
                                 "`reitos cluster up`, and %s/slurm-%s.log",
                                 id, json_get_str(job, "need", ""), g->dir, id),
                       true);
    }
}

/* ---- cells ---- */

static void serve_cell(struct gpu_jobs *g, const json_t *cell)
{
    const char *node = json_get_str(cell, "node", NULL);
    if (!json_get_int(cell, "devices", 0))
        return;
    json_t *job = job_for(g, cell);
    if (node) {
        autofree char *text = xasprintf("Migrating the kernel to %s.", node);
        report(g, cell, text, false);
    } else if (!job) {
        submit(g, cell);
    } else {
        json_object_set_new(job, "wanted", json_true());
        const char *status = json_get_str(job, "status", NULL);
        bool failed = json_get_bool(job, "failed", 0);
        if (status && (failed || json_get_bool(job, "fresh", 0)))
            report(g, cell, status, failed);
    }
}

/* A node that is up may be in use, and ends itself when it is idle. */
static void drop_finished_jobs(struct gpu_jobs *g)
{
    const char *id;
    json_t *job;
    void *next;
    json_object_foreach_safe(g->jobs, next, id, job)
    {
        struct err e = {0};
        bool keep = json_get_bool(job, "wanted", 0) && !json_get_bool(job, "failed", 0);
        json_object_del(job, "wanted");
        json_object_del(job, "fresh");
        if (keep)
            continue;
        if (!json_object_get(job, "up_us") && slurm_cancel(id, &e) < 0)
            log_warn("cannot cancel a job that no cell waits for", "job", id, "reason", e.msg,
                     NULL);
        json_object_del(g->jobs, id);
    }
}

void gpu_jobs_poll(struct gpu_jobs *g)
{
    autojson json_t *cells = NULL;
    size_t i;
    json_t *cell;
    if (json_object_size(g->jobs) && sys.mono_us() >= g->query_us)
        query_slurm(g);
    if (api_call(g->cli, "GET", "reitos/api/demand", NULL, &cells, NULL) < 0)
        return; /* the daemon is starting */
    if (json_object_size(g->jobs))
        check_nodes(g); /* after the cells, so that a job that has taken one counts as up */
    json_array_foreach(cells, i, cell) serve_cell(g, cell);
    drop_finished_jobs(g);
}
