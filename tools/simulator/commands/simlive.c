#include "simulator/commands/simlive.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "cli/core/ask.h"
#include "cli/core/kern.h"
#include "sched/need.h"

#define ASK_MS 5000
#define SOON_US SCHED_SECOND /* from the last kernel that is there to the first cell */

struct live;

struct session {
    struct live *live;
    struct kern *kern;
    struct jmsg *request;
    struct loop_timer *timer;
    uint32_t cell, ran; /* the next one of the trace, or the one that runs; how many have ended */
    int replied, idle, kept;
    bool ready; /* its kernel has answered */
};

struct live {
    uv_loop_t loop;
    const struct trace *trace;
    struct sim_result *result;
    struct session *sessions;
    uint32_t nready, nover, nended;
    int64_t began_us; /* wall clock */
    void (*progress)(void *arg, uint32_t ended);
    void *arg;
    struct err why;
    int failed;
};

/* ---- the daemon ---- */

int simlive_daemon(const struct cli *c, struct sched_conf *ret, struct sched_size *ret_size,
                   struct err *e)
{
    autojson json_t *answer = NULL;
    int rc = ask_shim(c, json_pack("{s:s}", "op", "devices"), ASK_MS, &answer, e);
    if (rc < 0)
        return rc == ERR_UNAVAILABLE
                   ? err_set(e, rc,
                             "--live: no daemon is running; start reitosd --simulated-devices 4")
                   : rc;
    const json_t *devices = json_object_get(answer, "devices");
    const struct sched_policy *policy = sched_policy(json_get_str(answer, "policy", ""));
    json_foreach_item(device, devices) {
        if (!text_starts_with(json_get_str(device, "id", ""), "sim:"))
            return err_set(e, ERR_INVALID,
                           "--live: the daemon manages real GPUs; use --simulated-devices");
    }
    if (!json_array_size(devices) || !policy)
        return err_set(e, ERR_INVALID,
                       "--live: the daemon has no devices; start it with --simulated-devices 4");
    *ret = sched_machine(policy, json_get_int(answer, "long_s", 0) * SCHED_SECOND);
    ret->quantum_us = json_get_int(answer, "preempt_s", 0) * SCHED_SECOND;
    ret->loss_percent = (uint8_t)json_get_int(answer, "max_loss", 0);
    ret->half_life_us = json_get_int(answer, "half_life_s", 0) * SCHED_SECOND;
    rc = sched_limit_parse(json_get_str(answer, "user_limit", ""), &ret->limit, e);
    if (rc < 0)
        return rc;
    *ret_size = (struct sched_size){.devices = (uint32_t)json_array_size(devices)};
    return 0;
}

int simlive_prepare(struct trace *t, int64_t speed, struct err *e)
{
    if (t->sessions > SIMLIVE_KERNELS)
        return err_set(e, ERR_INVALID, "--live: the trace has %u sessions; the limit is %d",
                       t->sessions, SIMLIVE_KERNELS);
    for (uint32_t i = 0; i < t->n; i++) {
        struct trace_cell *c = &t->cells[i];
        c->start /= speed;
        c->length /= speed;
        c->need.cores = c->need.memory = 0;
    }
    return 0;
}

/* ---- cells ---- */

static void fail(struct live *l, const struct err *why)
{
    if (!l->failed)
        l->why = *why;
    l->failed = 1;
    uv_stop(&l->loop);
}

/* Each tells how many have run before it in its kernel: so state that is lost is seen. */
static char *code_of(const struct trace_cell *c)
{
    char need[NEED_TEXT_MAX];
    return xasprintf("%s%s\nimport time\nran = globals().get('ran', 0) + 1\ntime.sleep(%.6f)\nran",
                     need_none(&c->need) ? "" : "%%reitos ", need_text(&c->need, need),
                     (double)c->length / 1e6);
}

static void send_code(struct session *s, const char *code)
{
    autojson json_t *content =
        json_pack("{s:s,s:b,s:b,s:{},s:b,s:b}", "code", code, "silent", 0, "store_history", 1,
                  "user_expressions", "allow_stdin", 0, "stop_on_error", 1);
    jmsg_unref(s->request);
    s->request = jmsg_make(JCHAN_SHELL, "execute_request", "", NULL, content);
    s->replied = s->idle = s->kept = 0;
    kern_send(s->kern, s->request);
}

static void send_cell(void *arg)
{
    struct session *s = arg;
    struct live *l = s->live;
    autofree char *code = code_of(&l->trace->cells[s->cell]);
    s->timer = loop_timer_stop(s->timer);
    l->result->cells[s->cell] =
        (struct sim_cell){.submitted = sys.wall_us() - l->began_us, .began = -1, .ended = -1};
    send_code(s, code);
}

static void plan(struct session *s)
{
    struct live *l = s->live;
    int64_t left = l->trace->cells[s->cell].start - (sys.wall_us() - l->began_us);
    s->timer = loop_timer_start(&l->loop, left > 0 ? (uint64_t)left / 1000 : 0, 0, send_cell, s);
}

/* The first cells come when all kernels are there. */
static void kernel_ready(struct session *s)
{
    struct live *l = s->live;
    s->ready = true;
    s->request = jmsg_unref(s->request);
    if (++l->nready < l->trace->sessions)
        return;
    l->began_us = sys.wall_us() + SOON_US;
    for (uint32_t i = 0; i < l->trace->sessions; i++)
        plan(&l->sessions[i]);
}

static void cell_ended(struct session *s)
{
    struct live *l = s->live;
    const struct trace_cell *c = &l->trace->cells[s->cell];
    const struct sim_cell *r = &l->result->cells[s->cell];
    l->result->totals.used +=
        (double)(r->ended - r->began) * c->need.devices * c->need.share / SCHED_WHOLE;
    l->result->totals.losses += !s->kept;
    l->result->ended = r->ended > l->result->ended ? r->ended : l->result->ended;
    if (l->progress)
        l->progress(l->arg, ++l->nended);
    s->request = jmsg_unref(s->request);
    s->cell = c->next;
    if (s->cell != SCHED_NONE)
        plan(s);
    else if (++l->nover == l->trace->sessions)
        uv_stop(&l->loop);
}

/* ---- messages ---- */

/* When a message was made, by the clock of the machine. */
static int64_t time_of(const struct live *l, const struct jmsg *m)
{
    autojson json_t *header = NULL;
    int64_t at = jmsg_json(m, JPART_HEADER, &header, NULL) < 0
                     ? -1
                     : sys_time_parse(json_get_str(header, "date", ""));
    return (at < 0 ? sys.wall_us() : at) - l->began_us;
}

static void take_reply(struct session *s, const struct jmsg *m, const json_t *content)
{
    struct live *l = s->live;
    l->result->cells[s->cell].ended = time_of(l, m);
    s->replied = 1;
    if (strcmp(json_get_str(content, "status", ""), "ok") == 0)
        return;
    struct err why = {0};
    err_set(&why, ERR_KERNEL, "a cell failed: %s: %s", json_get_str(content, "ename", ""),
            json_get_str(content, "evalue", ""));
    fail(l, &why);
}

static void take_result(struct session *s, const json_t *content)
{
    const char *text = json_get_str(json_object_get(content, "data"), "text/plain", "");
    autofree char *expected = xasprintf("%u", ++s->ran);
    s->kept = !strcmp(text, expected);
    if (!s->kept)
        s->ran = (uint32_t)strtoul(text, NULL, 10);
}

static void on_message(void *arg, struct jmsg *m)
{
    struct session *s = arg;
    const struct jhead *h, *request;
    autojson json_t *content = NULL;
    if (!s->request || jmsg_head(m, &h, NULL) < 0 || jmsg_head(s->request, &request, NULL) < 0 ||
        strcmp(h->parent_id, request->msg_id) != 0 ||
        jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    if (jmsg_is(m, "execute_input") && s->ready)
        s->live->result->cells[s->cell].began = time_of(s->live, m);
    else if (jmsg_is(m, "execute_result") && s->ready)
        take_result(s, content);
    else if (jmsg_is(m, "execute_reply"))
        take_reply(s, m, content);
    else if (jmsg_is(m, "status") && !strcmp(json_get_str(content, "execution_state", ""), "idle"))
        s->idle = 1;
    if (s->replied && s->idle && s->ready)
        cell_ended(s);
    else if (s->replied && s->idle)
        kernel_ready(s);
}

/* ---- kernels ---- */

static void on_ended(void *arg, const struct err *why)
{
    struct session *s = arg;
    fail(s->live, why);
}

static void on_up(void *arg, json_t *model)
{
    (void)model;
    send_code(arg, "0"); /* it may still be starting */
}

static int start_kernels(struct live *l, const struct cli *c, struct err *e)
{
    static const struct kern_ops ops = {on_up, on_message, on_ended, NULL};
    autojson json_t *annotation = json_pack("{s:s}", "owner", "reitos sim");
    autojson json_t *env = kern_environ();
    struct kern_conf conf = {.cwd = "/", .annotation = annotation, .env = env, .needs_python = 1};
    for (uint32_t i = 0; i < l->trace->sessions; i++) {
        struct session *s = &l->sessions[i];
        autofree char *user = xasprintf("user %u", l->trace->cells[s->cell].user);
        conf.user = user;
        int rc = kern_open(&l->loop, c, &conf, &ops, s, &s->kern, e);
        if (rc < 0)
            return rc;
    }
    return 0;
}

static void begin(struct live *l)
{
    for (uint32_t i = 0; i < l->trace->sessions; i++)
        l->sessions[i] = (struct session){.live = l, .cell = SCHED_NONE};
    for (uint32_t i = l->trace->n; i-- > 0;) /* the first of each stays */
        l->sessions[l->trace->cells[i].session].cell = i;
}

int simlive_run(const struct cli *c, const struct trace *t,
                void (*progress)(void *arg, uint32_t ended), void *arg, struct sim_result *ret,
                struct err *e)
{
    *ret = (struct sim_result){.cells = xcalloc(t->n + 1, sizeof *ret->cells)};
    struct live l = {.trace = t, .result = ret, .progress = progress, .arg = arg};
    l.sessions = xcalloc(t->sessions + 1, sizeof *l.sessions);
    uv_loop_init(&l.loop);
    begin(&l);
    int rc = start_kernels(&l, c, e);
    if (rc >= 0)
        uv_run(&l.loop, UV_RUN_DEFAULT);
    for (uint32_t i = 0; i < t->sessions; i++) {
        loop_timer_stop(l.sessions[i].timer);
        jmsg_unref(l.sessions[i].request);
        kern_close(l.sessions[i].kern); /* its kernel ends with the connection */
    }
    loop_fini(&l.loop);
    free(l.sessions);
    if (rc >= 0 && l.failed)
        rc = err_set(e, l.why.code, "--live: %s", l.why.msg);
    if (rc < 0)
        sim_result_free(ret);
    return rc;
}
