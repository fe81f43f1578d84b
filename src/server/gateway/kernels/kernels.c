/* /api/kernels, and the link between shim events and the rest of the gateway. */
#include "gateway/kernels/kernels.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/process/stop_cause.h"
#include "gateway/core/events.h"
#include "gateway/kernels/cells.h"
#include "gateway/kernels/quotas.h"
#include "gateway/kernels/resume.h"
#include "gateway/kernels/session_root.h"
#include "gateway/notebooks/merge.h"
#include "history/last_run.h"
#include "history/lineage.h"
#include "shimc/kspec.h"

#define START_TIMEOUT_MS 90000
#define OP_TIMEOUT_MS 30000
#define RECONNECT_MS 1000
#define DEAD_KEPT_US ((int64_t)3600 * 1000000)

struct kernels {
    struct list all;
    struct host own;
    struct list hosts;    /* of other nodes; they stay as long as kernels may name them */
    struct list starting; /* calls to the shim */
    struct loop_timer *cull;
    struct loop_timer *reconnect;
};

struct list *kernels_list(const struct gw *gw)
{
    return &gw->kernels->all;
}

struct list *kernels_hosts(const struct gw *gw)
{
    return &gw->kernels->hosts;
}

struct kernel *kernels_find(const struct gw *gw, const char *id)
{
    if (!gw->kernels) /* the daemon ends */
        return NULL;
    list_foreach_entry(struct kernel, k, &gw->kernels->all, link)
        if (!strcmp(k->id, id))
            return k;
    return NULL;
}

int kernels_count(const struct gw *gw)
{
    int n = 0;
    list_foreach(it, &gw->kernels->all) n++;
    return n;
}

int kernels_connections(const struct gw *gw)
{
    size_t n = 0;
    list_foreach_entry(struct kernel, kernel, &gw->kernels->all, link)
        n += kernel->nclients;
    return (int)n;
}

const char *kernel_state(const struct kernel *k)
{
    const char *state = json_get_str(k->model, "state", "starting");
    return strcmp(state, "asleep") != 0 ? state : "idle"; /* Jupyter has no word for it */
}

json_t *kernel_sessions(const struct kernel *k)
{
    json_t *s = json_object_get(json_object_get(k->model, "annotation"), "sessions");
    return json_is_array(s) && json_array_size(s) ? s : NULL;
}

json_t *kernel_rest_model(const struct kernel *k)
{
    const char *reason = json_get_str(k->model, "reason", "");
    json_t *m = json_pack("{s:s,s:s,s:s,s:s,s:i}", "id", k->id, "name",
                          json_get_str(k->model, "name", ""), "last_activity", k->last_activity,
                          "execution_state", kernel_state(k), "connections", (int)k->nclients);
    if (*reason)
        json_set_str(m, "reason", reason);
    return m;
}

static void merge_outputs_into(const struct kernel *k, const char *path)
{
    struct merge_progress progress = {.acked = (uint64_t)json_get_int(k->model, "acked", 0),
                                      .head = k->head,
                                      .clients = k->nclients};
    merge_kernel_path(k->gw, k->id, path, progress);
}

static void touch(struct kernel *k)
{
    k->last_activity_us = sys.wall_us();
    sys_time_iso(k->last_activity_us, k->last_activity);
}

/* The notebook that outputs belong to: the first session of that type. */
static const char *notebook_path(json_t *sessions)
{
    json_foreach_item(s, sessions) {
        if (!strcmp(json_get_str(s, "type", ""), "notebook"))
            return json_get_str(s, "path", NULL);
    }
    return NULL;
}

const char *kernel_notebook(const struct kernel *k)
{
    return notebook_path(kernel_sessions(k));
}

/* The notebook that versions belong to; see gateway/kernels/vscode_session.h. */
static const char *history_path(const struct kernel *k)
{
    return json_get_str(json_array_get(kernel_sessions(k), 0), "file", kernel_notebook(k));
}

/* It runs a cell, or is about to: what was sent to a kernel that starts waits for it. */
static int is_at_work(const json_t *model)
{
    const char *state = json_get_str(model, "state", "");
    return !strcmp(state, "busy") || !strcmp(state, "starting") || !strcmp(state, "restarting");
}

/* It is idle, also between two cells. */
static int is_done(const json_t *model)
{
    return !is_at_work(model) && !json_get_int(model, "waiting", 0) &&
           !*json_get_str(model, "running", "");
}

/* A kernel that was there at once has one time of its start, whichever message is read first. */
static int has_just_started(const struct kernel *k)
{
    return !strcmp(json_get_str(k->model, "state", ""), "starting") &&
           sys.wall_us() - k->last_activity_us < 1000000;
}

/* A proxy's kernel has no session here, because another server writes its notebook. */
static void bind_proxy_notebook(const struct kernel *k, const json_t *model)
{
    const char *path = json_get_str(json_object_get(model, "annotation"), "notebook", "");
    const char *known = json_get_str(json_object_get(k->model, "annotation"), "notebook", "");
    if (*path && !k->host->name && strcmp(path, known) != 0)
        head_bind(k->gw->lineages, k->id, path);
}

/* Kernels that migrate or are stale do not end their notebook's run. */
static void follow_run(const struct kernel *k)
{
    const json_t *annotation = json_object_get(k->model, "annotation");
    const char *cause = json_get_str(k->model, "stop_cause", "");
    if (kernel_notebook(k) || json_get_bool(annotation, "interactive", 0))
        last_run_track(k->gw->lineages, k->id);
    /* A stopping node leaves its kernels to the others, but there may be none to take them. */
    bool stops_with_node = k->gw->ending && !k->host->name && !k->gw->conf->node_transient &&
                           !strcmp(cause, STOP_SERVER);
    if (*cause && (stops_with_node || !json_get_bool(k->model, "leaves", 0)))
        last_run_end(k->gw->lineages, k->id, cause, json_get_int(k->model, "stop_cell", 0),
                     json_get_int(k->model, "stop_last_cell", 0));
}

/* A report that the shim sent before it received our annotation must not undo a session change. */
static void keep_pending_annotation(struct kernel *k, json_t *model)
{
    json_t *pending = k->pending_annotation.value;
    if (!pending || model == k->model)
        return;
    if (json_equal(json_object_get(model, "annotation"), pending) ||
        sys.mono_us() > k->pending_annotation.deadline_us) {
        json_decref(pending);
        k->pending_annotation.value = NULL;
    } else {
        json_object_set(model, "annotation", pending);
    }
}

static void apply_model(struct kernel *k, json_t *model)
{
    keep_pending_annotation(k, model);
    session_root_rebase(k->gw, model);
    bind_proxy_notebook(k, model);
    int work_ended = is_at_work(k->model) && !is_at_work(model) && !has_just_started(k);
    json_decref(k->model);
    k->model = json_incref(model);
    kernel_set_epoch(k, json_get_int(model, "epoch", 0));
    uint64_t head = (uint64_t)json_get_int(model, "head", 0);
    if (head > k->head) { /* an answer may be ahead of `grown` */
        k->head = head;
        channels_grown(k);
    }
    const char *t = json_get_str(model, "last_activity", "");
    if (strcmp(t, k->last_activity) > 0 && strlen(t) < sizeof k->last_activity)
        memcpy(k->last_activity, t, strlen(t) + 1);
    if (work_ended)
        touch(k); /* the idle clock starts when the cell ends */
    if (*json_get_str(model, "lacks", "") || json_get_bool(model, "seeks_gpu", 0) ||
        json_object_get(model, "aside"))
        k->gw->cluster_ops->capacity_needed(k->gw);
    if (k->host->name) { /* its node looks after it */
        int lost = k->lost_us != 0;
        k->lost_us = 0;
        k->absent = 0;
        k->gw->cluster_ops->follow_journal(k);
        if (lost) /* what was on its way when the connection broke may not have arrived */
            kernel_found(k);
        else
            kernel_send_rest(k);
        return;
    }
    if (k->lost_us) /* with its shim; there is another one */
        kernel_found(k);
    else if (is_done(model) && !k->moves_to) /* else the next host gets them */
        kernel_forget_heard(k, json_get_str(model, "heard", ""));
    if (k->found)
        return;
    follow_run(k);
    merge_outputs_into(k, notebook_path(kernel_sessions(k)));
    cells_grown(k);
    k->gw->cluster_ops->journal_grown(k); /* `grown` may say nothing new after this */
}

void kernels_keep(struct kernel *k)
{
    autojson json_t *model = json_incref(k->model);
    k->found = 0;
    apply_model(k, model);
}

static int is_starting(const struct gw *gw, const char *id);

static struct kernel *add_kernel(struct host *h, const char *id, json_t *model)
{
    struct gw *gw = h->gw;
    struct kernel *k = xcalloc(1, sizeof *k);
    k->gw = gw;
    k->host = h;
    k->id = xstrdup(id);
    list_init(&k->clients);
    list_init(&k->unbegun);
    list_append(&gw->kernels->all, &k->link);
    k->found = !h->name && gw->cluster && !is_starting(gw, id);
    touch(k);
    apply_model(k, model);
    /* A kernel of an earlier daemon that has saved nothing has no record of its notebook. */
    if (!gw->cluster && !is_starting(gw, id) && kernel_notebook(k))
        head_bind(gw->lineages, id, history_path(k));
    return k;
}

static void remove_kernel(struct kernel *k)
{
    channels_drop(k);
    k->gw->cluster_ops->kernel_leaving(k, NULL);
    kernel_drop_sent(k);
    if (!k->host->name) {
        merge_kernel_gone(k->gw, k->id);
        cells_gone(k);
        head_close(k->gw->lineages, k->id);
    }
    loop_timer_stop(k->confirm);
    replay_free(k->replay);
    list_remove(&k->link);
    for (size_t i = 0; i < COUNTOF(k->large); i++)
        ws_unshare(&k->large[i].frame);
    resume_close(k->resume);
    json_decref(k->model);
    json_decref(k->pending_annotation.value);
    json_decref(k->transfer);
    free(k->left_by);
    free(k->id);
    free(k);
}

/* ---- events of the shim ---- */

static void on_grown(void *arg, const char *kid, uint64_t head)
{
    const struct host *h = arg;
    struct kernel *k = kernels_find(h->gw, kid);
    if (!k || k->host != h || head <= k->head)
        return;
    k->head = head;
    /* The last status message of a kernel's start may follow the reply that announced it. */
    if (!list_empty(&k->clients) || json_get_int(k->model, "execution_count", 0))
        touch(k);
    gw_activity(h->gw);
    channels_grown(k);
    if (h->name || k->found)
        return;
    merge_kernel_grown(h->gw, kid, head);
    cells_grown(k);
    k->gw->cluster_ops->journal_grown(k);
}

static void emit_state(struct gw *gw, const struct kernel *k)
{
    const char *reason = json_get_str(k->model, "reason", "");
    if (!strcmp(kernel_state(k), "dead") && *reason) /* else it was told to end */
        log_warn("kernel died", "kernel", k->id, "reason", reason, NULL);
    events_emit(
        gw, "urn:reitos:kernel_state", "1",
        json_pack("{s:s,s:s,s:s}", "kernel_id", k->id, "state", kernel_state(k), "reason", reason));
}

static void on_changed(void *arg, const char *kid, json_t *model)
{
    struct host *h = arg;
    struct gw *gw = h->gw;
    struct kernel *k = kernels_find(gw, kid);
    if (!k) {
        k = add_kernel(h, kid, model);
        emit_state(gw, k);
        if (k->found)
            gw->cluster_ops->verify_owner(k);
        return;
    }
    if (k->host != h && !k->gw->cluster_ops->may_move(k, h))
        return;
    kernels_move(k, h);
    const char *new_state = json_get_str(model, "state", "");
    int died = !strcmp(new_state, "dead") && strcmp(kernel_state(k), "dead") != 0;
    apply_model(k, model);
    if (died)
        emit_state(gw, k);
}

static void on_gone(void *arg, const char *kid, int left)
{
    const struct host *h = arg;
    struct kernel *k = kernels_find(h->gw, kid);
    if (!k || k->host != h || kernels_gone_here(k))
        return;
    if (left && h->name) {
        kernels_left(k);
        return;
    }
    if (!left && !h->name) /* else one of ours was stopped before another node had it */
        head_end(h->gw->lineages, kid);
    remove_kernel(k);
}

static void shim_connect(void *arg);

void kernels_forget(struct kernel *k, const char *why)
{
    log_error("kernel lost", "kernel", k->id, "reason", why, NULL);
    channels_status(k, "dead");
    remove_kernel(k);
}

void kernels_lost(struct host *h)
{
    list_foreach_entry(struct kernel, k, &h->gw->kernels->all, link) {
        if (k->host == h && !k->lost_us) /* until `h` tells of it again, or another node */
            k->lost_us = sys.mono_us();
    }
    if (h->shim)
        shimc_close(h->shim);
    h->shim = NULL;
    h->asked = 0;
    h->probing = false;
}

/* Without the shim every kernel's process has ended, too. The next one tells which of them go on.
 */
static void on_down(void *arg, const struct err *why)
{
    struct host *h = arg;
    struct gw *gw = h->gw;
    if (gw->kernels && h->name) {
        kernels_lost(h);
        gw->cluster_ops->host_lost(gw);
        return;
    }
    if (!gw->kernels) /* the daemon is ending, and the shim was faster */
        return;
    if (gw->ending) {
        shimc_close(gw->shim);
        h->shim = gw->shim = NULL;
        uv_stop(gw->loop);
        return;
    }
    log_error("the shim exited; restarting it", "reason", why->msg, NULL);
    kernels_lost(h);
    gw->shim = NULL;
    gw->kernels->reconnect = loop_timer_stop(gw->kernels->reconnect);
    gw->kernels->reconnect = loop_timer_start(gw->loop, 0, RECONNECT_MS, shim_connect, gw);
}

static void on_waits(void *arg, const char *kid, struct jmsg *m)
{
    const struct host *h = arg;
    struct kernel *k = kernels_find(h->gw, kid);
    if (!k || k->host != h)
        return;
    kernel_send_later(k, m);
    kernel_send_rest(k); /* it may have been decided meanwhile that the kernel stays */
}

static void on_room(void *arg, json_t *room)
{
    const struct host *h = arg;
    h->gw->cluster_ops->capacity_changed(h->gw, room);
}

const struct shimc_ops kernels_shim_ops = {on_grown, on_changed, on_gone,
                                           on_down,  on_waits,   on_room};

static int open_shim(struct gw *gw, struct err *e)
{
    struct host *own = &gw->kernels->own;
    struct shimc_conf sc = {.data = gw->data,
                            .shim = gw->shim_program,
                            .role = "daemon",
                            .grace_s = (int)gw->conf->grace,
                            .sleep_s = (int)gw->conf->sleep_after,
                            .reclaim_s = gw->conf->reclaim_after,
                            .journal_limit_mib = (int)gw->conf->journal_limit,
                            .lend = gw->conf,
                            .start = 1};
    int rc = shimc_open(gw->loop, &sc, &kernels_shim_ops, own, &gw->shim, e);
    own->shim = gw->shim;
    return rc;
}

/* Kernels that the new shim does not know do not keep their state. */
static void forget_lost(struct gw *gw)
{
    list_foreach_entry(struct kernel, k, &gw->kernels->all, link)
        if (!k->host->name && k->lost_us)
            kernels_forget(k, "its shim exited");
}

static void shim_connect(void *arg)
{
    struct gw *gw = arg;
    struct err e = {0};
    int fresh = !gw->shim;
    if (fresh && open_shim(gw, &e) < 0) {
        log_error("cannot start the shim; retrying", "reason", e.msg, NULL);
        return;
    }
    if (fresh) {
        kernels_prepare(gw);
        gw->cluster_ops->shim_started(gw);
    }
    if (!shimc_ready(gw->shim))
        return;
    gw->kernels->reconnect = loop_timer_stop(gw->kernels->reconnect);
    forget_lost(gw);
}

/* ---- starting ---- */

static struct kspec_conf spec_conf(const struct gw *gw)
{
    return (struct kspec_conf){.prefix = gw->prefix,
                               .default_python = gw->python,
                               .python_is_named = *gw->conf->python,
                               .zygote = gw->conf->zygote,
                               .preload = gw->conf->preload};
}

/* Keeps spares of the default kernel, where its environment allows forking. */
void kernels_prepare(struct gw *gw)
{
    struct kspec_conf sc = spec_conf(gw);
    autojson json_t *entry = NULL;
    autojson json_t *req = NULL;
    struct err e = {0};
    if (!gw->conf->zygote || gw->conf->background ||
        kspec_resolve(&sc, gw->conf->default_kernel, &entry, &e) < 0 ||
        kspec_start_request(&sc, entry, &req, &e) < 0) {
        if (e.code)
            log_warn("no default kernel", "name", gw->conf->default_kernel, "reason", e.msg, NULL);
        return;
    }
    json_t *zygote = json_object_get(req, "zygote");
    if (!json_is_object(zygote))
        return;
    shimc_call(gw->shim,
               json_pack("{s:s,s:O,s:I}", "op", "prepare", "zygote", zygote, "spares",
                         (json_int_t)gw->conf->spares),
               START_TIMEOUT_MS, NULL, NULL);
}

struct start_call {
    struct list link;
    struct gw *gw;
    char *id, *user;
    kernel_cb cb;
    void *arg;
};

static int is_starting(const struct gw *gw, const char *id)
{
    list_foreach_entry(struct start_call, call, &gw->kernels->starting, link)
        if (!strcmp(call->id, id))
            return 1;
    return 0;
}

static void started(void *arg, const struct err *e, json_t *reply)
{
    autofree struct start_call *c = arg;
    autofree char *id = c->id, *user = c->user;
    struct kernel *k = kernels_find(c->gw, id);
    list_remove(&c->link);
    if (e) {
        if (!k || k->host->name) /* it has versions elsewhere, or none */
            head_close(c->gw->lineages, id);
        c->cb(c->arg, e, NULL);
        return;
    }
    if (!k)
        k = add_kernel(&c->gw->kernels->own, id, reply);
    kernels_move(k, &c->gw->kernels->own);
    apply_model(k, reply);
    k->unused = !k->nclients;
    c->cb(c->arg, NULL, k);
}

static void count(json_t *owners, const char *user)
{
    json_set_int(owners, user, json_get_int(owners, user, 0) + 1);
}

/* How many kernels each user has, at all nodes, or is about to have. */
static json_t *owners_of(const struct gw *gw)
{
    json_t *owners = json_object();
    list_foreach_entry(const struct kernel, k, &gw->kernels->all, link)
        if (strcmp(kernel_state(k), "dead") != 0)
            count(owners, json_get_str(k->model, "user", ""));
    list_foreach_entry(const struct start_call, c, &gw->kernels->starting, link) {
        if (!kernels_find(gw, c->id)) /* else the shim has told of it, and answers in a moment */
            count(owners, c->user);
    }
    return owners;
}

static int may_start(const struct gw *gw, const struct kernel_start *s, struct err *e)
{
    if (s->after || !quotas_apply(gw->quotas, s->user))
        return 0;
    autojson json_t *owners = owners_of(gw);
    return quotas_check(gw->quotas, s->user, owners, e);
}

/* The nearest existing folder of a notebook path; the root when there is none. */
static char *start_cwd(const struct gw *gw, const char *path)
{
    autofree char *dir = xstrdup(path ? path : "");
    for (;;) {
        struct stat st;
        if (!*dir || fs_stat(&gw->root, dir, &st, NULL) < 0 || !S_ISDIR(st.st_mode)) {
            char *slash = strrchr(dir, '/');
            if (!*dir || !slash)
                return xstrdup(gw->root.path);
            *slash = '\0';
            continue;
        }
        return xasprintf("%s/%s", gw->root.path, dir);
    }
}

static json_t *start_env(const struct kernel_start *s)
{
    json_t *env = json_object();
    const char *key;
    json_t *value;
    json_object_foreach(s->env, key, value)
    {
        if (json_is_string(value))
            json_object_set(env, key, value);
    }
    if (s->path)
        json_set_str(env, "JPY_SESSION_NAME", s->path);
    return env;
}

/* JupyterLab creates a session as FOLDER/UUID with the file's name, and sets the path later. Heap;
 * NULL if the kernel has no notebook. */
static char *starting_notebook(const struct gw *gw, json_t *sessions)
{
    const char *path = notebook_path(sessions);
    const char *name = json_get_str(json_array_get(sessions, 0), "name", "");
    struct stat st;
    if (!path || fs_stat(&gw->root, path, &st, NULL) >= 0)
        return xstrdup(path);
    autofree char *named = xasprintf("%.*s%s", (int)(basename(path) - path), path, name);
    bool exists = fs_stat(&gw->root, named, &st, NULL) >= 0 && S_ISREG(st.st_mode);
    return exists ? STEAL(named) : xstrdup(path);
}

static void bind_history(struct gw *gw, const struct kernel_start *s, const char *id, json_t *req)
{
    autofree char *path = starting_notebook(gw, s->sessions);
    if (!path)
        return;
    head_bind(gw->lineages, id, path);
    last_run_track(gw->lineages, id);
    if (s->resume && gw->conf->resume_kernels && gw->statechan)
        json_set_bool(req, "resume", true);
}

void kernels_start(struct gw *gw, const struct kernel_start *s, kernel_cb cb, void *arg)
{
    struct err e = {0};
    struct kspec_conf sc = spec_conf(gw);
    autojson json_t *entry = NULL;
    autojson json_t *req = NULL;
    const char *name = s->name && *s->name ? s->name : gw->conf->default_kernel;
    if (!strcmp(name, "python")) /* the name of old notebooks for any Python */
        name = "python3";
    if (gw->ending) {
        err_set(&e, ERR_UNAVAILABLE, "this node is shutting down");
    } else if (!gw->shim) {
        err_set(&e, ERR_UNAVAILABLE, "the server is starting; try again");
    } else if (s->request) {
        req = json_incref(s->request);
    } else if (kspec_resolve(&sc, name, &entry, &e) < 0) {
        err_set(&e, ERR_UNSUPPORTED, "No such kernel: %s", name);
    } else if (may_start(gw, s, &e) == 0) {
        (void)!kspec_start_request(&sc, entry, &req, &e);
    }
    if (e.code) {
        cb(arg, &e, NULL);
        return;
    }
    char fresh[SYS_UUID_MAX];
    json_set_str(req, "op", "start");
    if (strcasecmp(name, json_get_str(req, "name", "")) != 0) /* a proxy's kernelspec */
        json_set_str(req, "name", name);
    const char *id = s->id ? s->id : sys_uuid(fresh);
    bind_history(gw, s, id, req);
    json_set_str(req, "k", id);
    json_set_str(req, "user", s->user);
    autofree char *cwd = start_cwd(gw, s->path);
    json_set_bool(req, "restart", true);
    autojson json_t *env = start_env(s);
    json_t *spec_env = json_object_get(req, "env");
    if (spec_env)
        json_object_update(spec_env, env);
    else
        json_object_set(req, "env", env);
    json_t *sessions = s->sessions ? json_incref(s->sessions) : json_array();
    json_object_update_missing_new(req,
                                   json_pack("{s:o*,s:o}", "cwd", json_string(cwd), "annotation",
                                             session_root_annotation(gw, sessions)));
    if (s->after) {
        json_object_set_new(req, "after",
                            json_pack("{s:s,s:b,s:b,s:b,s:s*,s:O*}", "node", s->after, "restore",
                                      s->restore, "left", s->left, "job", s->from_job, "need",
                                      s->need, "transfer", s->transfer));
        json_set_int(req, "epoch", s->epoch);
    }
    struct start_call *c = xcalloc(1, sizeof *c);
    *c = (struct start_call){
        .gw = gw, .id = xstrdup(id), .user = xstrdup(s->user), .cb = cb, .arg = arg};
    list_append(&gw->kernels->starting, &c->link);
    shimc_call(gw->shim, STEAL(req), START_TIMEOUT_MS, started, c);
}

void kernel_set_sessions(struct kernel *k, json_t *sessions)
{
    json_t *annotation = session_root_annotation(k->gw, sessions);
    json_object_set(k->model, "annotation", annotation);
    json_decref(k->pending_annotation.value);
    k->pending_annotation.value = json_incref(annotation);
    k->pending_annotation.deadline_us = sys.mono_us() + (int64_t)OP_TIMEOUT_MS * 1000;
    const char *path = notebook_path(sessions);
    if (!k->host->name) {
        merge_outputs_into(k, path);
        if (path)
            head_bind(k->gw->lineages, k->id, history_path(k));
    }
    json_t *call =
        json_pack("{s:s,s:s,s:o}", "op", "annotate", "k", k->id, "annotation", annotation);
    if (k->host->shim)
        shimc_call(k->host->shim, call, OP_TIMEOUT_MS, NULL, NULL);
    else
        json_decref(call);
}

/* ---- REST ---- */

static void no_kernel(struct http_req *r, const char *id)
{
    struct err e;
    err_set(&e, ERR_NOT_FOUND, "Kernel does not exist: %.64s", id);
    http_reply_err(r, &e);
}

static void list_kernels(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    json_t *a = json_array();
    list_foreach_entry(struct kernel, kernel, &gw->kernels->all, link)
        json_array_append_new(a, kernel_rest_model(kernel));
    http_reply_json(r, 200, a);
}

static void get_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    const struct kernel *k = kernels_find(gw, p[0]);
    if (k)
        http_reply_json(r, 200, kernel_rest_model(k));
    else
        no_kernel(r, p[0]);
}

struct post_call {
    struct gw *gw;
    struct http_req *r;
};

static void posted(void *arg, const struct err *e, struct kernel *k)
{
    autofree struct post_call *c = arg;
    if (e) {
        http_reply_err(c->r, e);
        return;
    }
    http_set_header(c->r, "Location", "%sapi/kernels/%s", c->gw->base_url, k->id);
    http_reply_json(c->r, 201, kernel_rest_model(k));
}

/* Names that a gateway client passes on are of the notebook's author: only text, bounded. */
static int check_env(const json_t *env, struct err *e)
{
    const char *key;
    json_t *v;
    json_object_foreach((json_t *)env, key, v)
    {
        if (!json_is_string(v) || json_string_length(v) > 65536 ||
            strlen(json_string_value(v)) != json_string_length(v) || strchr(key, '=') || !*key)
            return err_set(e, ERR_INVALID, "env: %.64s is not a plain text variable", key);
    }
    return 0;
}

static int valid_id(const char *id)
{
    size_t n = strspn(id, "0123456789abcdefABCDEF-");
    return n == strlen(id) && n >= 8 && n <= 64;
}

static void post_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    struct err e = {0};
    autojson json_t *body = NULL;
    if (http_body_json(r, &body, &e) < 0 || check_env(json_object_get(body, "env"), &e) < 0) {
        http_reply_err(r, &e);
        return;
    }
    struct kernel_start s = {.user = http_principal(r)->user,
                             .name = json_get_str(body, "name", NULL),
                             .id = json_get_str(body, "kernel_id", NULL),
                             .path = json_get_str(body, "path", NULL),
                             .env = json_object_get(body, "env")};
    if (s.id && !valid_id(s.id))
        err_set(&e, ERR_INVALID, "kernel_id must be 8 to 64 hexadecimal digits and dashes");
    else if (s.id && kernels_find(gw, s.id))
        err_set(&e, ERR_CONFLICT, "Kernel already exists: %s", s.id);
    if (e.code) {
        http_reply_err(r, &e);
        return;
    }
    struct post_call *c = xcalloc(1, sizeof *c);
    *c = (struct post_call){gw, r};
    kernels_start(gw, &s, posted, c);
}

struct op_call {
    struct gw *gw;
    struct http_req *r;
    char *kid;
    int status;
};

static void op_done(void *arg, const struct err *e, json_t *reply)
{
    struct op_call *c = arg;
    (void)reply;
    if (e) {
        http_reply_err(c->r, e);
    } else if (c->status == 204) {
        http_reply_json(c->r, 204, NULL);
    } else {
        struct kernel *k = kernels_find(c->gw, c->kid);
        if (k)
            http_reply_json(c->r, c->status, kernel_rest_model(k));
        else
            no_kernel(c->r, c->kid);
    }
    free(c->kid);
    free(c);
}

void kernels_op(struct gw *gw, struct http_req *r, const char *op, const char *kid, int status)
{
    struct kernel *k = kernels_find(gw, kid);
    if (!k) {
        no_kernel(r, kid);
        return;
    }
    if (k->host->name) { /* else the request would not be here */
        http_reply_status(r, 503, "the kernel has just migrated to another node; try again");
        return;
    }
    if (!gw->shim) {
        http_reply_status(r, 503, "the server is starting; try again");
        return;
    }
    struct op_call *c = xcalloc(1, sizeof *c);
    *c = (struct op_call){gw, r, xstrdup(kid), status};
    if (!strcmp(op, "stop")) {
        merge_kernel_stops(gw, kid);
        cells_stops(k);
    }
    json_t *call = json_pack("{s:s,s:s}", "op", op, "k", kid);
    const char *path = notebook_path(kernel_sessions(k));
    if (!strcmp(op, "restart") && path) { /* the notebook may have been moved */
        autofree char *cwd = start_cwd(gw, path);
        json_set_str(call, "cwd", cwd);
        json_object_set_new(call, "env", json_pack("{s:s}", "JPY_SESSION_NAME", path));
    }
    shimc_call(gw->shim, call, START_TIMEOUT_MS, op_done, c);
}

static void delete_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    kernels_op(gw, r, "stop", p[0], 204);
}

static void interrupt_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    kernels_op(gw, r, "interrupt", p[0], 204);
}

static void restart_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    kernels_op(gw, r, "restart", p[0], 200);
}

const struct route kernels_routes[] = {
    {METHOD(GET), "api/kernels", list_kernels, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "api/kernels", post_kernel, NULL, 0},
    {METHOD(GET), "api/kernels/{}", get_kernel, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(DELETE), "api/kernels/{}", delete_kernel, NULL, 0},
    {METHOD(POST), "api/kernels/{}/interrupt", interrupt_kernel, NULL, 0},
    {METHOD(POST), "api/kernels/{}/restart", restart_kernel, NULL, 0},
    {0},
};

/* ---- culling ---- */

void kernels_stop(struct kernel *k, const char *why, const char *cause)
{
    log_info(why, "kernel", k->id, "last_activity", k->last_activity, NULL);
    if (!k->found) {
        merge_kernel_stops(k->gw, k->id);
        cells_stops(k);
    }
    shimc_call(k->gw->shim, json_pack("{s:s,s:s,s:s}", "op", "stop", "k", k->id, "cause", cause),
               OP_TIMEOUT_MS, NULL, NULL);
}

/* A dead kernel can be restarted and its output read; nobody has done so for long. */
static int is_forgotten(const struct kernel *k, int64_t idle_us)
{
    return !strcmp(kernel_state(k), "dead") && !k->nclients && idle_us > DEAD_KEPT_US;
}

static int is_idle(const struct kernel *k, int64_t idle_us)
{
    const struct conf *c = k->gw->conf;
    return c->cull_idle > 0 && idle_us >= c->cull_idle * 1000000 &&
           (c->cull_busy || !is_at_work(k->model)) && (c->cull_connected || !k->nclients);
}

static void cull(void *arg)
{
    struct gw *gw = arg;
    list_foreach_entry(struct kernel, k, &gw->kernels->all, link) {
        int64_t idle_us = sys.wall_us() - k->last_activity_us;
        if (!gw->shim)
            return;
        if (k->host->name)
            continue;
        if (is_forgotten(k, idle_us))
            kernels_stop(k, "removing a dead kernel", STOP_CRASH);
        else if (is_idle(k, idle_us))
            kernels_stop(k, "stopping an idle kernel", STOP_IDLE);
    }
}

static bool has_busy_kernel(const struct gw *gw)
{
    list_foreach_entry(struct kernel, kernel, &gw->kernels->all, link) {
        if (is_at_work(kernel->model)) /* also while queued */
            return true;
    }
    return false;
}

struct kernels *kernels_new(struct gw *gw, struct err *e)
{
    gw->has_busy_kernel = has_busy_kernel;
    gw->cluster_ops = &single_host_ops;
    struct kernels *ks = xcalloc(1, sizeof *ks);
    list_init(&ks->all);
    list_init(&ks->hosts);
    list_init(&ks->starting);
    ks->own.gw = gw;
    gw->kernels = ks;
    if (open_shim(gw, e) < 0) {
        gw->kernels = NULL;
        free(ks);
        return NULL;
    }
    uint64_t interval = (uint64_t)(gw->conf->cull_interval > 0 ? gw->conf->cull_interval : 300);
    ks->cull = loop_timer_start(gw->loop, interval * 1000, interval * 1000, cull, gw);
    kernels_prepare(gw);
    return ks;
}

void kernels_free(struct kernels *ks)
{
    if (!ks)
        return;
    loop_timer_stop(ks->cull);
    loop_timer_stop(ks->reconnect);
    list_foreach(it, &ks->starting) list_remove(it);
    list_foreach_entry(struct kernel, kernel, &ks->all, link)
        remove_kernel(kernel);
    list_foreach_entry(struct host, h, &ks->hosts, link) {
        free(h->name);
        free(h);
    }
    free(ks);
}
