#include "cli/provision/gpu_jobs.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/formats/utf8.h"
#include "base/log.h"
#include "base/sys.h"
#include "cli/core/api.h"

#define PAUSE_MIN_US 1000000
#define PAUSE_MAX_US 15000000  /* each query is a request to the site's controller */
#define UNSUITABLE_US 10000000 /* for a node that is up to report its devices */
#define BROKER_US 180000000    /* ... if they come from a broker, which may start after it */
#define JOIN_US 300000000      /* for a running job to connect */
#define SERVER_MIB 1024        /* for the job's daemon and shim */
#define SMALL_KERNEL_MIB 256   /* any job is assumed to hold this */
#define KERNEL_FACTOR 2        /* a save or a trial restore can take as much memory again */
#define USED_MAX 256
#define LEAVING_US 10000000 /* for the batch system to show that a job is ending */
#define ENDING_US 120000000 /* ... and why */
#define ATTEMPTS_MAX 3
#define REPORT_MAX 1900
#define CANCEL_HINT "Interrupt the kernel to cancel."

void gpu_jobs_init(struct gpu_jobs *g, const struct provider *provider)
{
    *g = (struct gpu_jobs){.cli = provider->cli,
                           .provider = provider,
                           .jobs = json_object(),
                           .used = json_object(),
                           .attempts = json_object()};
}

void gpu_jobs_free(struct gpu_jobs *g)
{
    json_decref(g->jobs);
    json_decref(g->used);
    json_decref(g->attempts);
}

/* A provider's messages can be in any encoding. */
static json_t *text_value(const char *text)
{
    autobuf struct buf valid = BUF_INIT(BUF_DEFAULT_MAX);
    int rc = utf8_repair(text, strnlen(text, REPORT_MAX / 3), &valid);
    return json_string(rc < 0 ? "the message is unreadable" : buf_str(&valid));
}

static void report(const struct gpu_jobs *g, const json_t *cell, const char *text, bool failed)
{
    struct err e = {0};
    autojson json_t *answer = NULL;
    autojson json_t *body = json_pack("{s:s,s:o,s:b,s:b}", "cell", json_get_str(cell, "cell", ""),
                                      "text", text_value(text), "failed", failed, "continues",
                                      json_get_bool(cell, "continues", 0));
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
        if (covers(job, cell) && !json_get_bool(job, "evicted", 0))
            return job;
    }
    return NULL;
}

static struct job_id job_id_of(const char *name, const json_t *job)
{
    struct job_id id;
    snprintf(id.name, sizeof id.name, "%s", name);
    snprintf(id.scope, sizeof id.scope, "%s", json_get_str(job, "scope", ""));
    return id;
}

static void submit(struct gpu_jobs *g, const json_t *cell)
{
    const struct provider *p = g->provider;
    struct err e = {0};
    struct job_id id;
    struct job_size size = {json_get_int(cell, "devices", 1), json_get_int(cell, "cores", 0),
                            json_get_int(cell, "memory", 0), 0};
    int64_t kernel_mib = json_get_int(cell, "kernel_memory", 0);
    if (kernel_mib > SMALL_KERNEL_MIB)
        size.least_mib = KERNEL_FACTOR * kernel_mib + SERVER_MIB;
    if (size.memory_mib)
        size.memory_mib += SERVER_MIB;
    const char *need = json_get_str(cell, "need", "");
    autofree char *text = xasprintf("Submitting a %s for %s. " CANCEL_HINT, p->ops->noun, need);
    report(g, cell, text, false);
    if (p->ops->submit(p, size, &id, &e) < 0) {
        autofree char *error =
            xasprintf("cannot submit a %s for %s: %s", p->ops->noun, need, e.msg);
        report(g, cell, error, true);
        return;
    }
    log_info("submitted a GPU job", "job", id.name, "request", need, NULL);
    json_t *job = json_deep_copy(cell);
    json_set_str(job, "scope", id.scope);
    json_set_bool(job, "wanted", true);
    json_object_set_new(g->jobs, id.name, job);
    g->pause_us = PAUSE_MIN_US;
    g->query_us = sys.mono_us() + g->pause_us;
}

/* ---- progress ---- */

/* How long `key` has held for the job; the first call starts the clock. */
static int64_t elapsed_us(json_t *job, const char *key)
{
    if (!json_object_get(job, key))
        json_set_int(job, key, sys.mono_us());
    return sys.mono_us() - json_get_int(job, key, 0);
}

static void set_status(json_t *job, char *text, bool failed)
{
    json_object_set_new(job, "status", text_value(text));
    json_set_bool(job, "failed", failed);
    free(text);
}

/* The end of a message. Heap. */
static char *log_hint(const struct provider *p, const char *name)
{
    if (!p->ops->has_logs)
        return xstrdup("");
    return xasprintf("; see %s/%s-%s.log", p->dir, p->ops->node_prefix, name);
}

static void update_status(const struct provider *p, const char *name, json_t *job)
{
    struct err e = {0};
    struct job_id id = job_id_of(name, job);
    struct job_status s;
    autofree char *title = xasprintf("%s %s", p->ops->noun, name), *log = log_hint(p, name);
    if (p->ops->poll(p, &id, &s, &e) < 0) {
        set_status(job, xasprintf("Waiting for %s (%s). " CANCEL_HINT, title, e.msg), false);
        return;
    }
    if (s.phase == JOB_EVICTED) {
        json_set_bool(job, "evicted", true);
        return;
    }
    if (s.phase != JOB_RUNNING)
        json_object_del(job, "running_us");
    bool is_overdue = s.phase == JOB_RUNNING && elapsed_us(job, "running_us") > JOIN_US;
    char *text;
    if (is_overdue)
        text = xasprintf("%s runs, but has not connected to this server%s", title, log);
    else if (s.phase == JOB_PENDING)
        text = xasprintf("Waiting for %s (%s; %s). " CANCEL_HINT, title,
                         json_get_str(job, "need", ""), s.detail);
    else if (s.phase == JOB_CANCELLED)
        text = xasprintf("%s was cancelled (%s). Run the cell again to submit another.", title,
                         s.detail);
    else if (s.phase == JOB_ENDED)
        text = xasprintf("%s ended before the cell ran (%s)%s", title, s.detail, log);
    else
        text = xasprintf("Waiting for %s, which has started, to connect. " CANCEL_HINT, title);
    set_status(job, text, is_overdue || s.phase == JOB_CANCELLED || s.phase == JOB_ENDED);
}

static void query_jobs(struct gpu_jobs *g)
{
    const char *id;
    json_t *job;
    json_object_foreach(g->jobs, id, job)
    {
        update_status(g->provider, id, job);
        json_set_bool(job, "fresh", true);
    }
    g->pause_us = MIN(g->pause_us * 3 / 2, PAUSE_MAX_US);
    g->query_us = sys.mono_us() + g->pause_us;
}

const json_t *gpu_jobs_find_node(const struct provider *p, const json_t *nodes, const char *job)
{
    autofree char *name = xasprintf("%s-%s", p->ops->node_prefix, job);
    json_foreach_item(node, nodes) {
        if (!strcmp(json_get_str(node, "name", ""), name) && json_get_bool(node, "up", 0))
            return node;
    }
    return NULL;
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
        const struct provider *p = g->provider;
        const json_t *node = gpu_jobs_find_node(p, nodes, id);
        const json_t *has = json_object_get(json_object_get(node, "load"), "has");
        autofree char *log = log_hint(p, id);
        if (node &&
            elapsed_us(job, "up_us") > (json_object_size(has) ? UNSUITABLE_US : BROKER_US) &&
            !covers(has, job))
            set_status(job,
                       xasprintf("%s %s does not have %s; %s%s", p->ops->noun, id,
                                 json_get_str(job, "need", ""), p->ops->if_unsuitable, log),
                       true);
    }
}

/* ---- cells ---- */

/* Jobs that end while their kernel is being restored would otherwise follow each other for ever. */
static bool count_attempt(struct gpu_jobs *g, const json_t *cell)
{
    const char *kernel = json_get_str(cell, "kernel", "");
    const json_t *last = json_object_get(g->attempts, kernel);
    json_int_t count = 1;
    json_t *run = json_pack("[s,I]", json_get_str(cell, "cell", ""),
                            (json_int_t)json_get_int(cell, "job_of_cell", 0));
    if (json_equal(json_object_get(last, "run"), run))
        count += json_get_int(last, "count", 0);
    json_object_set_new(g->attempts, kernel, json_pack("{s:o,s:I}", "run", run, "count", count));
    return count <= ATTEMPTS_MAX;
}

/* A cancelled job suspends its cell as a preempted one does, and the batch system tells them apart
 * only once it has ended. Returns whether the cell waits for that, or has failed. */
static bool is_held_by_last_job(struct gpu_jobs *g, const json_t *cell)
{
    const struct provider *p = g->provider;
    json_t *job = json_object_get(g->used, json_get_str(cell, "last_node", ""));
    if (!job || !p->ops->users_can_cancel || json_get_int(cell, "job_of_cell", 0) < 2)
        return false;
    int64_t waited_us = elapsed_us(job, "left_us");
    if (waited_us < json_get_int(job, "next_us", 0))
        return true;
    struct err e = {0};
    struct job_id id = job_id_of(json_get_str(job, "name", ""), job);
    struct job_status s = {.phase = JOB_ENDING};
    if (p->ops->poll(p, &id, &s, &e) < 0)
        log_warn("cannot query a job", "job", id.name, "reason", e.msg, NULL);
    if (s.phase == JOB_CANCELLED) {
        autofree char *error = xasprintf("%s %s was cancelled", p->ops->noun, id.name);
        report(g, cell, error, true);
        return true;
    }
    if (s.phase == JOB_ENDED || waited_us > (s.phase == JOB_ENDING ? ENDING_US : LEAVING_US)) {
        json_object_del(g->used, json_get_str(cell, "last_node", ""));
        return false;
    }
    json_set_int(job, "next_us", waited_us * 5 / 4);
    autofree char *text =
        xasprintf("Waiting for %s %s to end. " CANCEL_HINT, p->ops->noun, id.name);
    report(g, cell, text, false);
    return true;
}

static void serve_cell(struct gpu_jobs *g, json_t *cell)
{
    const char *node = json_get_str(cell, "node", NULL);
    if (!json_get_int(cell, "devices", 0) || is_held_by_last_job(g, cell))
        return;
    json_set_bool(cell, "continues", true); /* for report() */
    json_t *job = job_for(g, cell);
    if (node) {
        autofree char *text = xasprintf("Migrating the kernel to %s.", node);
        report(g, cell, text, false);
    } else if (!job && !json_get_bool(cell, "movable", 0)) {
        report(g, cell, "Checking that the kernel can migrate. " CANCEL_HINT, false);
    } else if (!job && !count_attempt(g, cell)) {
        autofree char *error =
            xasprintf("several jobs have ended before the kernel was restored in them; %s",
                      g->provider->ops->if_short_lived);
        report(g, cell, error, true);
    } else if (!job) {
        submit(g, cell);
    } else {
        json_set_bool(job, "wanted", true);
        const char *status = json_get_str(job, "status", NULL);
        bool failed = json_get_bool(job, "failed", 0);
        if (status && (failed || json_get_bool(job, "fresh", 0)))
            report(g, cell, status, failed);
    }
}

static void remember_used(struct gpu_jobs *g, const struct job_id *id)
{
    autofree char *node = xasprintf("%s-%s", g->provider->ops->node_prefix, id->name);
    if (json_object_size(g->used) >= USED_MAX)
        json_object_del(g->used, json_object_iter_key(json_object_iter(g->used)));
    json_object_set_new(g->used, node,
                        json_pack("{s:s,s:s}", "name", id->name, "scope", id->scope));
    if (g->provider->ops->note_joined)
        g->provider->ops->note_joined(g->provider, id);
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
        struct job_id unwanted = job_id_of(id, job);
        if (json_object_get(job, "up_us"))
            remember_used(g, &unwanted);
        else if (g->provider->ops->cancel(g->provider, &unwanted, &e) < 0)
            log_warn("cannot cancel a job that no cell waits for", "job", id, "reason", e.msg,
                     NULL);
        json_object_del(g->jobs, id);
    }
}

void gpu_jobs_poll(struct gpu_jobs *g)
{
    autojson json_t *cells = NULL;
    if (json_object_size(g->jobs) && sys.mono_us() >= g->query_us)
        query_jobs(g);
    if (api_call(g->cli, "GET", "reitos/api/demand", NULL, &cells, NULL) < 0)
        return; /* the daemon is starting */
    if (json_object_size(g->jobs))
        check_nodes(g); /* after the cells, so that a job that has taken one counts as up */
    json_foreach_item(cell, cells)
        serve_cell(g, cell);
    drop_finished_jobs(g);
    if (g->provider->ops->maintain)
        g->provider->ops->maintain(g->provider);
}
