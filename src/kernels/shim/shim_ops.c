/* The operations of shim/shim.h, one function each. */
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "device/carbon.h"
#include "device/usage.h"
#include "lease/allowance.h"
#include "lease/suspension.h"
#include "shim/kenv.h"
#include "shim/shim_own.h"

#define NOTICE_MAX 4096
#define WAIT_S 3
#define WAIT_MAX_S 3600
#define SPARES_MAX 64

/* An answer that waits for a kernel. Its client may go before. */
struct answer {
    struct list link;
    struct client *client;
    json_int_t id;
    struct kernel *kernel;
    struct loop_timer *late;
};

static void reply(struct client *c, json_int_t id, json_t *result, const struct err *e)
{
    autojson json_t *head = result ? json_incref(result) : json_object();
    json_set_int(head, "re", id);
    if (e)
        json_object_set_new(head, "error",
                            json_pack("{s:s, s:s}", "code", err_name(e->code), "message", e->msg));
    client_send(c, head);
}

void shim_forget_answers(struct client *c)
{
    list_foreach(it, &c->answers)
    {
        container_of(it, struct answer, link)->client = NULL;
        list_remove(it);
    }
}

static void answer_now(struct answer *a, const struct err *e, int model)
{
    a->late = loop_timer_stop(a->late);
    if (!a->client)
        return;
    autojson json_t *result = !e && model ? kernel_model(a->kernel) : json_object();
    if (!result)
        result = json_object();
    reply(a->client, a->id, result, e);
    list_remove(&a->link);
    a->client = NULL;
}

static void on_kernel_ready(void *arg, struct kernel *k, const struct err *e)
{
    struct answer *a = arg;
    if (!e)
        kernel_shown(k);
    answer_now(a, e, 1);
    free(a);
}

static void on_kernel_gone(void *arg, struct kernel *k, const struct err *e)
{
    struct answer *a = arg;
    (void)k;
    answer_now(a, e, 0);
    free(a);
}

static void on_wait_over(void *arg)
{
    struct answer *a = arg;
    kernel_shown(a->kernel);
    answer_now(a, NULL, 1); /* freed when the kernel is ready or gone */
}

static struct answer *answer_later(struct client *c, json_int_t id, struct kernel *k)
{
    struct answer *a = xcalloc(1, sizeof *a);
    *a = (struct answer){.client = c, .id = id, .kernel = k};
    list_append(&c->answers, &a->link);
    return a;
}

static void answer_when_ready(struct client *c, const json_t *r, json_int_t id, struct kernel *k)
{
    struct answer *a = answer_later(c, id, k);
    double s = json_number_value(json_object_get(r, "wait_s"));
    if (!json_is_number(json_object_get(r, "wait_s")) || s < 0 || s > WAIT_MAX_S)
        s = WAIT_S;
    a->late = loop_timer_start(&c->shim->loop, (uint64_t)(s * 1000), 0, on_wait_over, a);
    kernel_wait(k, KERNEL_READY, on_kernel_ready, a);
}

/* ---- operations: 0 with an answer in *ret, 1 when it comes later, negative ---- */

struct op_call {
    struct client *client;
    struct shim *shim;
    json_t *r; /* the request */
    json_int_t id;
    struct kernel *kernel; /* named by "k"; NULL for operations without */
    json_t *result;        /* filled by the operation */
};

static json_t *models(struct shim *s)
{
    json_t *list = json_array();
    list_foreach(it, &s->kernels)
        json_array_append_new(list, kernel_model((struct kernel *)(void *)it));
    return list;
}

/* Of a hello. What is wrong with it costs no kernel its life. */
static void set_lend(struct shim *s, const json_t *r)
{
    struct err e = {0};
    int64_t simulated = json_get_int(r, "simulated", 0);
    struct lend_conf conf = {.data = s->host.data,
                             .policy = sched_policy(json_get_str(r, "policy", "on-demand")),
                             .half_life_us = json_get_int(r, "half_life_s", 86400) * SCHED_SECOND,
                             .long_us = json_get_int(r, "long_s", 600) * SCHED_SECOND,
                             .quantum_us = json_get_int(r, "preempt_s", 0) * SCHED_SECOND,
                             .savepoints = suspension_mode(json_get_str(r, "savepoints", "auto")),
                             .loss_percent =
                                 (uint8_t)json_get_int(r, "max_loss", SCHED_LOSS_PERCENT),
                             .idle_contexts = (uint32_t)json_get_int(r, "idle_contexts", 0),
                             .exclusive = json_get_bool(r, "exclusive", 0),
                             .hold_us = json_get_int(r, "hold_s", 0) * SCHED_SECOND,
                             .page_out = json_get_int(r, "page_out", 0),
                             .gpus = json_get_bool(r, "gpus", 0),
                             .groups = json_get_str(r, "group_limit", ""),
                             .ignore = json_get_str(r, "ignore_processes", ""),
                             .broker = json_get_str(r, "broker", ""),
                             .is_own = gpu_host_owns_pid,
                             .arg = s->host.gpus,
                             .simulated = (uint32_t)simulated};
    int rc = !conf.policy || simulated < 0 || simulated > SCHED_DEVICES
                 ? err_set(&e, ERR_INVALID, "no such policy, or more than %d simulated devices",
                           SCHED_DEVICES)
             : sched_limit_parse(json_get_str(r, "user_limit", ""), &conf.limit, &e) < 0
                 ? ERR_INVALID
                 : lend_set(s->host.lend, &conf, &e);
    if (rc == 0 && lend_gpus(s->host.lend))
        rc = gpu_host_enable(s->host.gpus, json_get_int(r, "checkpoint_timeout_s", 120), &e);
    s->host.others = json_get_bool(r, "others", 0);
    free(s->host.carbon);
    s->host.carbon = carbon_file(json_get_str(r, "carbon", ""), s->host.data);
    if (rc < 0)
        log_warn("cannot apply the scheduling options", "reason", e.msg, NULL);
}

/* What an earlier daemon had begun with other nodes: the new one knows nothing of it, and nobody
 * else would end it. */
static void settle(struct shim *s)
{
    list_foreach(it, &s->kernels)
    {
        struct kernel *k = (struct kernel *)(void *)it;
        if (s->frozen)
            kernel_freeze(k, 0);
        if (!kernel_left(k) || kernel_state(k) == KSTATE_STOPPING)
            continue;
        if (kernel_has_handed_over_cell(k))
            kernel_new_epoch(k, sys.wall_us());
        kernel_stay(k);
    }
    s->frozen = 0;
}

static void on_devices_model(void *arg, json_t *model)
{
    autofree struct answer *a = arg;
    if (a->client && model) {
        gpu_host_describe(a->client->shim->host.gpus, model);
        if (!json_object_get(model, "broker"))
            json_object_set_new(model, "allowance",
                                lend_allowance(a->client->shim->host.lend, usage_user()));
        reply(a->client, a->id, model, NULL);
    }
    list_remove(&a->link);
}

static int op_devices(struct op_call *o, struct err *e)
{
    (void)e;
    lend_query(o->shim->host.lend, json_get_bool(o->r, "history", 0), on_devices_model,
               answer_later(o->client, o->id, NULL));
    return 1;
}

static int op_job(struct op_call *o, struct err *e)
{
    return shim_job_request(o->client, o->r, o->result, e);
}

static int op_run(struct op_call *o, struct err *e)
{
    return shim_run_report(o->client, o->r, e);
}

static int op_elsewhere(struct op_call *o, struct err *e)
{
    (void)e;
    o->client->room = 1;
    o->client->room_known = ~0ULL;
    free(o->shim->host.free_gpu_node);
    o->shim->host.free_gpu_node = xstrdup(json_get_str(o->r, "free_gpu_node", NULL));
    lend_elsewhere(o->shim->host.lend, json_object_get(o->r, "users"));
    return 0;
}

/* A daemon's options overrule those of other clients. */
static void set_unattended(struct shim *s, const struct client *c, const json_t *options)
{
    if (c->daemon)
        standby_on_daemon(s->standby, json_object_get(options, "standby"));
    if (!options || (s->host.notify_command && !c->daemon))
        return;
    free(s->host.notify_command);
    s->host.notify_command = xstrdup(json_get_str(options, "notify_command", ""));
    s->host.notify_after_s = json_get_int(options, "notify_after_s", 0);
    s->host.auto_continue = json_get_bool(options, "auto_continue", 0);
    s->host.has_peers = json_get_bool(options, "peers", 0);
}

static int op_hello(struct op_call *o, struct err *e)
{
    struct shim *s = o->shim;
    if (json_get_int(o->r, "version", 0) != SHIM_PROTOCOL)
        return err_set(e, ERR_UNSUPPORTED, "reitos-shim uses protocol %d; stop it, then try again",
                       SHIM_PROTOCOL);
    if (!o->client->hello) {
        o->client->hello = 1;
        o->client->guest = !strcmp(json_get_str(o->r, "role", ""), "guest");
        s->nhello += !o->client->guest;
        o->client->daemon = !strcmp(json_get_str(o->r, "role", ""), "daemon");
        if (o->client->daemon)
            settle(s);
    }
    int64_t grace = json_get_int(o->r, "grace_s", s->grace_s);
    s->grace_s = grace < 0 ? 0 : grace > 86400 ? 86400 : (int)grace;
    s->served = 1;
    int64_t sleep = json_get_int(o->r, "sleep_s", s->host.sleep_s);
    int64_t reclaim = json_get_int(o->r, "reclaim_s", s->host.reclaim_s);
    if (sleep != s->host.sleep_s || reclaim != s->host.reclaim_s) {
        s->host.sleep_s = sleep;
        s->host.reclaim_s = reclaim;
        list_foreach(it, &s->kernels) kernel_doze((struct kernel *)(void *)it);
    }
    const json_t *lend = json_object_get(o->r, "lend");
    if (lend &&
        (!strcmp(json_get_str(o->r, "role", "daemon"), "daemon") || !lend_is_set(s->host.lend)))
        set_lend(s, lend);
    set_unattended(s, o->client, json_object_get(o->r, "unattended"));
    shim_check_idle(s);
    json_set_int(o->result, "version", SHIM_PROTOCOL);
    json_set_int(o->result, "pid", getpid());
    json_object_set_new(o->result, "kernels", models(s));
    return 0;
}

static int op_start(struct op_call *o, struct err *e)
{
    struct kernel *k;
    const char *id = json_get_str(o->r, "k", "");
    if (o->shim->ending)
        return err_set(e, ERR_UNAVAILABLE, "reitos-shim is shutting down");
    if (shim_find(o->shim, id))
        return err_set(e, ERR_EXISTS, "kernel %s exists already", id);
    int rc = kernel_start(&o->shim->host, o->r, &k, e);
    if (rc < 0)
        return rc;
    shim_add(o->shim, k);
    if (json_get_bool(o->r, "own", 0))
        client_own(o->client, id);
    answer_when_ready(o->client, o->r, o->id, k);
    return 1;
}

static int op_stop(struct op_call *o, struct err *e)
{
    const char *cause = json_get_str(o->r, "cause", STOP_SHUT_DOWN);
    size_t length = strspn(cause, "abcdefghijklmnopqrstuvwxyz-");
    if (!length || cause[length] || length >= STOP_CAUSE_MAX)
        return err_set(e, ERR_INVALID, "stop: cause must be a word such as %s", STOP_SERVER);
    if (json_get_bool(o->r, "own", 0) && !json_object_get(o->client->owned, kernel_id(o->kernel)))
        return err_set(e, ERR_CONFLICT, "kernel %s has another owner", kernel_id(o->kernel));
    struct answer *a = answer_later(o->client, o->id, o->kernel);
    kernel_wait(o->kernel, KERNEL_GONE, on_kernel_gone, a);
    if (json_get_bool(o->r, "left", 0))
        kernel_abandon(o->kernel);
    kernel_stop(o->kernel, json_get_bool(o->r, "now", 0), 0, cause);
    return 1;
}

static void pass_waiting(void *arg, struct jmsg *m)
{
    const struct answer *a = arg;
    autojson json_t *head = json_pack("{s:s,s:s,s:s}", "op", "waits", "k", kernel_id(a->kernel),
                                      "ch", jchan_name(m->channel));
    if (a->client) /* a slow one may have been dropped at the previous message */
        client_send_with(a->client, head, m);
}

/* What waits for it goes to whoever makes it leave, before the answer. */
static void on_left(void *arg, struct kernel *k, const struct err *e)
{
    struct answer *a = arg;
    if (e || !a->client) {
        on_kernel_gone(a, k, e);
        return;
    }
    struct err refusal = {0};
    autojson json_t *result = json_object();
    int rc = kernel_hand_over_cell(k, pass_waiting, a, result, &refusal);
    for (struct jmsg *m; rc == 0 && a->client && (m = kernel_hand_over(k)); jmsg_unref(m))
        pass_waiting(a, m);
    if (a->client) {
        list_remove(&a->link);
        reply(a->client, a->id, result, rc < 0 ? &refusal : NULL);
    }
    free(a);
}

static int op_step_aside(struct op_call *o, struct err *e)
{
    return kernel_step_aside(o->kernel, json_get_bool(o->r, "now", 0), o->result, e);
}

static int op_leave(struct op_call *o, struct err *e)
{
    (void)e;
    struct answer *a = answer_later(o->client, o->id, o->kernel);
    kernel_wait(o->kernel, KERNEL_LEFT, on_left, a);
    kernel_leave(o->kernel);
    return 1;
}

static int op_stay(struct op_call *o, struct err *e)
{
    (void)e;
    if (json_object_get(o->r, "epoch"))
        kernel_new_epoch(o->kernel, json_get_int(o->r, "epoch", 0));
    const char *why = json_get_str(o->r, "cell_stays", NULL);
    if (why)
        kernel_pin_cell(o->kernel, why);
    kernel_stay(o->kernel);
    return 0;
}

static int op_ping(struct op_call *o, struct err *e)
{
    (void)o, (void)e;
    return 0;
}

static int op_restart(struct op_call *o, struct err *e)
{
    if (kernel_state(o->kernel) == KSTATE_STOPPING)
        return err_set(e, ERR_GONE, "kernel %s is being stopped", kernel_id(o->kernel));
    if (kernel_has_handed_over_cell(o->kernel))
        return err_set(e, ERR_BUSY, "kernel %s is migrating; try again", kernel_id(o->kernel));
    kernel_update_environment(o->kernel, json_object_get(o->r, "env"));
    kernel_restart(o->kernel, json_get_str(o->r, "cwd", NULL), json_get_bool(o->r, "resume", 0));
    answer_when_ready(o->client, o->r, o->id, o->kernel);
    return 1;
}

static int op_interrupt(struct op_call *o, struct err *e)
{
    (void)e;
    kernel_interrupt(o->kernel);
    return 0;
}

static int op_annotate(struct op_call *o, struct err *e)
{
    json_t *a = json_object_get(o->r, "annotation");
    if (!json_is_object(a))
        return err_set(e, ERR_INVALID, "annotate: annotation must be an object");
    kernel_annotate(o->kernel, a);
    return 0;
}

static int op_own(struct op_call *o, struct err *e)
{
    if (kernel_state(o->kernel) == KSTATE_STOPPING)
        return err_set(e, ERR_GONE, "kernel %s is being stopped", kernel_id(o->kernel));
    int rc = op_annotate(o, e);
    if (rc < 0)
        return rc;
    client_own(o->client, kernel_id(o->kernel));
    autojson json_t *model = kernel_model(o->kernel);
    json_object_update(o->result, model);
    return 0;
}

static int op_notice(struct op_call *o, struct err *e)
{
    const char *text = json_get_str(o->r, "text", NULL);
    if (text && strlen(text) > NOTICE_MAX)
        return err_set(e, ERR_TOO_LARGE, "notice: text has more than %d bytes", NOTICE_MAX);
    kernel_notice(o->kernel, text);
    return 0;
}

static int op_lack(struct op_call *o, struct err *e)
{
    const char *text = json_get_str(o->r, "text", "");
    if (strlen(text) > NOTICE_MAX)
        return err_set(e, ERR_TOO_LARGE, "lack: text has more than %d bytes", NOTICE_MAX);
    kernel_lack_report(o->kernel, json_get_str(o->r, "cell", ""), text,
                       json_get_bool(o->r, "failed", 0));
    if (json_get_bool(o->r, "check", 0))
        kernel_check_movable(o->kernel);
    return 0;
}

static int op_keeps_job(struct op_call *o, struct err *e)
{
    (void)e;
    kernel_warn_keeps_job(o->kernel, json_get_str(o->r, "node", ""));
    return 0;
}

static int op_drain(struct op_call *o, struct err *e)
{
    (void)e;
    o->shim->host.drained = json_get_bool(o->r, "on", 0);
    list_foreach(it, &o->shim->kernels) kernel_drain_changed((struct kernel *)(void *)it);
    return 0;
}

static int op_expiring(struct op_call *o, struct err *e)
{
    (void)e;
    o->shim->host.expiring = true;
    return 0;
}

static int op_list(struct op_call *o, struct err *e)
{
    (void)e;
    json_object_set_new(o->result, "kernels", models(o->shim));
    return 0;
}

static int op_ack(struct op_call *o, struct err *e)
{
    (void)e;
    int64_t seq = json_get_int(o->r, "seq", 0);
    if (seq > 0)
        kernel_ack(o->kernel, (uint64_t)seq);
    return 0;
}

static int op_prepare(struct op_call *o, struct err *e)
{
    struct shim *s = o->shim;
    int64_t n = json_get_int(o->r, "spares", 0);
    if (n < 0 || n > SPARES_MAX)
        return err_set(e, ERR_INVALID, "prepare: spares must be 0 to %d", SPARES_MAX);
    autojson json_t *env = kenv_make(json_object_get(o->r, "env"), s->host.hash_seed, NULL);
    gpu_host_set_environment(s->host.gpus, env, NULL, 1);
    return zygotes_prepare(s->host.zygotes, json_object_get(o->r, "zygote"), env, (int)n, e);
}

static int64_t own_rss(void)
{
    autobuf struct buf b = BUF_INIT(256);
    if (fs_read_path("/proc/self/statm", b.max, &b, NULL) < 0)
        return 0;
    const char *second = strchr(buf_str(&b), ' ');
    return second ? strtoll(second, NULL, 10) * sysconf(_SC_PAGESIZE) : 0;
}

static int op_stats(struct op_call *o, struct err *e)
{
    struct shim *s = o->shim;
    json_int_t kernels = 0, asleep = 0, bytes = 0;
    (void)e;
    list_foreach(it, &s->kernels)
    {
        kernels++;
        asleep += kernel_state((struct kernel *)(void *)it) == KSTATE_ASLEEP;
        bytes += (json_int_t)kernel_journal_bytes((struct kernel *)(void *)it);
    }
    autojson json_t *v =
        json_pack("{s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I}", "kernels", kernels, "asleep", asleep,
                  "spares", (json_int_t)zygotes_spares(s->host.zygotes), "zygotes",
                  (json_int_t)zygotes_count(s->host.zygotes), "messages", (json_int_t)s->messages,
                  "journal_bytes", bytes, "rss_bytes", (json_int_t)own_rss(), "clients",
                  (json_int_t)s->nclients);
    json_object_update(o->result, v);
    return 0;
}

static int op_freeze(struct op_call *o, struct err *e)
{
    (void)e;
    int on = json_get_bool(o->r, "on", 0);
    o->shim->frozen = on;
    list_foreach(it, &o->shim->kernels) kernel_freeze((struct kernel *)(void *)it, on);
    return 0;
}

static int op_owned(struct op_call *o, struct err *e)
{
    (void)e;
    kernel_fence_renew(o->kernel, json_get_int(o->r, "until_us", 0));
    return 0;
}

static int op_saved(struct op_call *o, struct err *e)
{
    (void)e;
    kernel_transfer_refresh(o->kernel);
    return 0;
}

static int op_transfer(struct op_call *o, struct err *e)
{
    return kernel_transfer_export(o->kernel, o->result, e);
}

static int op_shutdown(struct op_call *o, struct err *e)
{
    (void)e;
    reply(o->client, o->id, NULL, NULL);
    if (json_get_bool(o->r, "left", 0))
        list_foreach(it, &o->shim->kernels) kernel_abandon((struct kernel *)(void *)it);
    stop_deadline_set(json_get_int(o->r, "timeout_ms", stop_deadline_left_ms()));
    shim_end(o->shim, json_get_bool(o->r, "now", 0), 0);
    return 1;
}

static const struct op {
    const char *name;
    int (*run)(struct op_call *o, struct err *e);
    int needs_kernel;
} ops[] = {
    {"hello", op_hello, 0},
    {"start", op_start, 0},
    {"stop", op_stop, 1},
    {"restart", op_restart, 1},
    {"interrupt", op_interrupt, 1},
    {"annotate", op_annotate, 1},
    {"list", op_list, 0},
    {"ack", op_ack, 1},
    {"prepare", op_prepare, 0},
    {"stats", op_stats, 0},
    {"shutdown", op_shutdown, 0},
    {"notice", op_notice, 1},
    {"devices", op_devices, 0},
    {"elsewhere", op_elsewhere, 0},
    {"job", op_job, 0},
    {"run", op_run, 0},
    {"freeze", op_freeze, 0},
    {"leave", op_leave, 1},
    {"stay", op_stay, 1},
    {"ping", op_ping, 0},
    {"lack", op_lack, 1},
    {"drain", op_drain, 0},
    {"keeps_job", op_keeps_job, 1},
    {"own", op_own, 1},
    {"expiring", op_expiring, 0},
    {"owned", op_owned, 1},
    {"saved", op_saved, 1},
    {"transfer", op_transfer, 1},
    {"step_aside", op_step_aside, 1},
};

static int run_op(struct op_call *o, const char *name, struct err *e)
{
    for (size_t i = 0; i < COUNTOF(ops); i++) {
        if (strcmp(ops[i].name, name) != 0)
            continue;
        if (ops[i].needs_kernel && !o->kernel)
            return err_set(e, ERR_NOT_FOUND, "no kernel %.64s", json_get_str(o->r, "k", ""));
        return ops[i].run(o, e);
    }
    return err_set(e, ERR_UNSUPPORTED, "unknown operation %.64s", name);
}

/* A client's message to a kernel. What is wrong with it is the client's affair: it is logged. */
static void take_message(const struct client *c, const struct frame *f)
{
    struct err e = {0};
    enum jchan ch;
    autojmsg struct jmsg *m = NULL;
    struct kernel *k = shim_find(c->shim, json_get_str(f->head, "k", ""));
    int rc = k ? 0 : err_set(&e, ERR_NOT_FOUND, "no such kernel");
    if (rc == 0)
        rc = jchan_of(json_get_str(f->head, "ch", ""), &ch);
    if (rc == 0)
        rc = jmsg_new(ch, f->parts, f->nparts, &m, &e);
    if (rc == 0 && c->daemon)
        kernel_heard(k, m);
    if (rc == 0)
        rc = json_get_bool(f->head, "again", 0)
                 ? kernel_send_again(k, m, json_get_int(f->head, "epoch", 0), &e)
                 : kernel_send(k, m, &e);
    if (rc < 0)
        log_warn("message dropped", "kernel", json_get_str(f->head, "k", ""), "reason",
                 e.code ? e.msg : err_text(rc), NULL);
}

int shim_dispatch(struct client *c, const struct frame *f, struct err *e)
{
    const char *name = json_get_str(f->head, "op", "");
    if (strcmp(name, "msg") == 0) {
        take_message(c, f);
        return 0;
    }
    if (!*name)
        return err_set(e, ERR_PROTOCOL, "frame without op");
    struct err oe = {0};
    autojson json_t *result = json_object();
    struct op_call o = {.client = c, .shim = c->shim, .r = f->head, .result = result};
    o.id = json_get_int(f->head, "id", 0);
    o.kernel = shim_find(c->shim, json_get_str(f->head, "k", ""));
    int rc = run_op(&o, name, &oe);
    if (rc == 1 || (rc == 0 && strcmp(name, "ack") == 0))
        return 0;
    reply(c, o.id, result, rc < 0 ? &oe : NULL);
    return 0;
}
