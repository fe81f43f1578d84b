#include "shimc/shimc.h"

#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/io/loop.h"
#include "base/io/outq.h"
#include "base/list.h"
#include "base/sys.h"
#include "proc/kproc.h"
#include "shimc/shimc_open.h"
#include "wire/frame.h"

#define QUEUE_MAX ((size_t)1 << 30) /* requests that the shim did not take yet */
#define PROTOCOL 1

struct call {
    struct list link;
    struct shimc *c;
    json_int_t id;
    shimc_cb cb;
    void *arg;
    struct loop_timer *deadline;
};

struct shimc {
    uv_loop_t *loop;
    uv_pipe_t pipe;
    const struct shimc_ops *ops;
    void *arg;
    char *data;
    json_int_t next_id;
    struct list calls;
    struct buf in;
    struct outq out;
    struct loop_timer *lost; /* tells the owner, from the loop */
    struct err why;
    int down, closed, ready;
};

static void on_closed(uv_handle_t *h)
{
    struct shimc *c = h->data;
    buf_free(&c->in);
    outq_free(&c->out);
    free(c->data);
    free(c);
}

static void finish_call(struct call *k, const struct err *e, json_t *reply)
{
    list_remove(&k->link);
    loop_timer_stop(k->deadline);
    if (k->cb)
        k->cb(k->arg, e, reply);
    free(k);
}

/* Runs on the loop: requests fail, then the owner hears of it. */
static void tell_lost(void *arg)
{
    struct shimc *c = arg;
    c->lost = loop_timer_stop(c->lost);
    while (!list_empty(&c->calls) && !c->closed)
        finish_call(container_of(c->calls.next, struct call, link), &c->why, NULL);
    if (!c->closed && c->down == 1) {
        c->down = 2;
        if (c->ops->down)
            c->ops->down(c->arg, &c->why);
    }
}

static void lose(struct shimc *c, const char *why)
{
    if (c->closed)
        return;
    if (!c->down) {
        c->down = 1;
        err_set(&c->why, ERR_UNAVAILABLE, "reitos-shim: %s", why);
        uv_read_stop((uv_stream_t *)&c->pipe);
    }
    if (!c->lost)
        c->lost = loop_timer_start(c->loop, 0, 0, tell_lost, c);
}

/* ---- writing ---- */

static void on_failed(void *arg, int status)
{
    lose(arg, uv_strerror(status));
}

static void put(struct shimc *c, const json_t *head, const struct jmsg *m)
{
    if (c->down || c->closed)
        return;
    int rc = frame_encode(&c->out.out, head, m);
    if (rc < 0)
        lose(c, err_text(rc));
    else
        outq_flush(&c->out);
}

/* ---- requests ---- */

static void on_deadline(void *arg)
{
    struct call *k = arg;
    struct err e = {0};
    err_set(&e, ERR_TIMEOUT, "reitos-shim did not answer in time");
    finish_call(k, &e, NULL);
}

void shimc_call(struct shimc *c, json_t *request, int timeout_ms, shimc_cb cb, void *arg)
{
    struct call *k = xcalloc(1, sizeof *k);
    *k = (struct call){.c = c, .id = ++c->next_id, .cb = cb, .arg = arg};
    json_set_int(request, "id", k->id);
    list_append(&c->calls, &k->link);
    k->deadline = loop_timer_start(c->loop, (uint64_t)timeout_ms, 0, on_deadline, k);
    if (c->down)
        lose(c, "gone");
    else
        put(c, request, NULL);
    json_decref(request);
}

void shimc_send(struct shimc *c, const char *kid, struct jmsg *m)
{
    autojson json_t *head =
        json_pack("{s:s, s:s, s:s}", "op", "msg", "k", kid, "ch", jchan_name(m->channel));
    if (head)
        put(c, head, m);
}

void shimc_send_again(struct shimc *c, const char *kid, struct jmsg *m, int64_t epoch)
{
    autojson json_t *head =
        json_pack("{s:s, s:s, s:s, s:b, s:I}", "op", "msg", "k", kid, "ch", jchan_name(m->channel),
                  "again", 1, "epoch", (json_int_t)epoch);
    put(c, head, m);
}

const char *shimc_notebook(const json_t *annotation)
{
    const json_t *session = json_array_get(json_object_get(annotation, "sessions"), 0);
    return json_get_str(annotation, "path", json_get_str(session, "path", ""));
}

char *shimc_journal_dir(const struct shimc *c, const char *kid)
{
    return xasprintf("%s/kernels/%s/journal", c->data, kid);
}

/* ---- reading ---- */

static void take_answer(struct shimc *c, json_t *head)
{
    json_int_t id = json_get_int(head, "re", 0);
    json_t *error = json_object_get(head, "error");
    struct err e = {0};
    if (error)
        err_set(&e, err_code_of(json_get_str(error, "code", "")), "%s",
                json_get_str(error, "message", "failed"));
    list_foreach_entry(struct call, k, &c->calls, link) {
        if (k->id == id) {
            finish_call(k, error ? &e : NULL, error ? NULL : head);
            return;
        }
    }
}

static void take_event(struct shimc *c, const char *op, json_t *head)
{
    const char *kid = json_get_str(head, "k", "");
    if (strcmp(op, "grown") == 0) {
        if (c->ops->grown)
            c->ops->grown(c->arg, kid, (uint64_t)json_get_int(head, "head", 0));
    } else if (strcmp(op, "changed") == 0) {
        json_t *model = json_object_get(head, "kernel");
        if (c->ops->changed)
            c->ops->changed(c->arg, json_get_str(model, "id", ""), model);
    } else if (strcmp(op, "room") == 0) {
        if (c->ops->room)
            c->ops->room(c->arg, head);
    } else if (strcmp(op, "gone") == 0) {
        if (c->ops->gone)
            c->ops->gone(c->arg, kid, json_get_bool(head, "left", 0));
    }
}

static void take_waiting(struct shimc *c, const struct frame *f)
{
    enum jchan ch;
    autojmsg struct jmsg *m = NULL;
    if (c->ops->waits && jchan_of(json_get_str(f->head, "ch", ""), &ch) == 0 &&
        jmsg_new(ch, f->parts, f->nparts, &m, NULL) == 0)
        c->ops->waits(c->arg, json_get_str(f->head, "k", ""), m);
}

static int on_frame(void *arg, const struct frame *f, struct err *e)
{
    struct shimc *c = arg;
    if (c->closed)
        return err_set(e, ERR_GONE, "closed");
    const char *op = json_get_str(f->head, "op", "");
    if (json_object_get(f->head, "re"))
        take_answer(c, f->head);
    else if (!strcmp(op, "waits"))
        take_waiting(c, f);
    else
        take_event(c, op, f->head);
    return c->closed ? err_set(e, ERR_GONE, "closed") : 0;
}

static void give_buffer(uv_handle_t *h, size_t suggested, uv_buf_t *b)
{
    static char space[65536]; /* used up before the next read */
    (void)h;
    (void)suggested;
    *b = uv_buf_init(space, sizeof space);
}

static void destroy(struct shimc *c)
{
    uv_close((uv_handle_t *)&c->pipe, on_closed);
}

static void on_read(uv_stream_t *st, ssize_t n, const uv_buf_t *b)
{
    struct shimc *c = st->data;
    struct err e = {0};
    if (n == 0 || c->closed)
        return;
    if (n < 0) {
        lose(c, n == UV_EOF ? "it ended" : uv_strerror((int)n));
        return;
    }
    int rc = buf_append(&c->in, b->base, (size_t)n);
    if (rc < 0)
        err_set(&e, rc, "answer too large");
    else
        rc = frame_decode(&c->in, on_frame, c, &e);
    if (rc < 0)
        lose(c, e.msg);
}

/* ---- open and close ---- */

static void on_hello(void *arg, const struct err *e, json_t *reply)
{
    struct shimc *c = arg;
    if (e) {
        if (e->code != ERR_UNAVAILABLE)
            lose(c, e->msg);
        return;
    }
    json_foreach_item(model, json_object_get(reply, "kernels")) {
        if (c->closed)
            return;
        if (c->ops->changed)
            c->ops->changed(c->arg, json_get_str(model, "id", ""), model);
    }
    c->ready = 1;
}

static json_t *lend_options(const struct conf *c)
{
    return json_pack(
        "{s:I,s:b,s:s,s:s,s:I,s:s,s:s,s:I,s:b,s:I,s:I,s:I,s:b,s:I,s:s,s:s,s:s,s:I,s:I}",
        "preempt_s", (json_int_t)conf_preempt_s(c), "exclusive", c->gpu_exclusive, "policy",
        conf_policy(c), "carbon", c->carbon, "half_life_s", (json_int_t)c->lend_half_life,
        "user_limit", c->user_limit, "group_limit", c->group_limit, "simulated",
        (json_int_t)c->simulated, "others", *c->nodes != '\0', "long_s", (json_int_t)c->lend_long,
        "hold_s", (json_int_t)c->lend_hold, "page_out", (json_int_t)c->lend_page_out, "gpus",
        c->lend_gpus, "checkpoint_timeout_s", (json_int_t)c->gpu_checkpoint_timeout,
        "ignore_processes", c->gpu_ignore_processes, "broker", c->broker, "savepoints",
        c->lend_savepoints, "max_loss", (json_int_t)c->lend_max_loss, "idle_contexts",
        (json_int_t)c->gpu_idle_contexts);
}

/* How the shim starts a background daemon in place of this one (shim/standby.h). */
static json_t *describe_standby(const struct shimc_conf *shim)
{
    struct conf c = *shim->lend;
    autofree char *listen = xasprintf("unix:%s/run/api.sock", shim->data);
    autofree char *program = installed_program("reitosd"), *cwd = getcwd(NULL, 0);
    c.background = 1;
    c.data = shim->data;
    c.listen = listen;
    c.base_url = "/";
    c.tls_cert = c.tls_key = c.token = "";
    c.mirror = *c.mirror ? c.mirror : "none";
    c.broker = *c.broker ? c.broker : "none";
    return json_pack("{s:s,s:s*,s:o}", "program", program, "cwd", cwd, "env",
                     conf_to_environment(&c));
}

static json_t *unattended_options(const struct shimc_conf *shim)
{
    const struct conf *c = shim->lend;
    bool is_daemon = !shim->role || !strcmp(shim->role, "daemon");
    return json_pack("{s:b,s:b,s:s,s:I,s:o*}", "auto_continue", c->auto_continue, "peers",
                     !strncmp(c->meta, "etcd:", 5), "notify_command", c->notify_command,
                     "notify_after_s", (json_int_t)c->notify_after, "standby",
                     is_daemon && shimc_has_standby(c) ? describe_standby(shim) : NULL);
}

bool shimc_has_standby(const struct conf *c)
{
    return !c->background && !*c->nodes && !sys.env("JUPYTERHUB_API_TOKEN");
}

int shimc_open(uv_loop_t *loop, const struct shimc_conf *conf, const struct shimc_ops *ops,
               void *arg, struct shimc **ret, struct err *e)
{
    int fd = shimc_connect(conf, e);
    if (fd < 0)
        return fd;
    struct shimc *c = xcalloc(1, sizeof *c);
    c->loop = loop;
    c->ops = ops;
    c->arg = arg;
    c->data = xstrdup(conf->runtime ? conf->runtime : conf->data);
    list_init(&c->calls);
    buf_init(&c->in, FRAME_MAX + 65540);
    outq_init(&c->out, (uv_stream_t *)&c->pipe, QUEUE_MAX, on_failed, c);
    uv_pipe_init(loop, &c->pipe, 0);
    c->pipe.data = c;
    int rc = uv_pipe_open(&c->pipe, fd);
    if (rc == 0)
        rc = uv_read_start((uv_stream_t *)&c->pipe, give_buffer, on_read);
    if (rc < 0) {
        destroy(c);
        return err_set(e, ERR_IO, "reitos-shim: %s", uv_strerror(rc));
    }
    json_t *hello = json_pack("{s:s, s:i, s:s}", "op", "hello", "version", PROTOCOL, "role",
                              conf->role ? conf->role : "daemon");
    if (!conf->role || strcmp(conf->role, "guest") != 0)
        json_set_int(hello, "grace_s", conf->grace_s);
    if (!conf->role || !strcmp(conf->role, "daemon")) {
        json_set_int(hello, "sleep_s", conf->sleep_s);
        json_set_int(hello, "reclaim_s", conf->reclaim_s);
    }
    if (conf->lend) {
        json_object_set_new(hello, "lend", lend_options(conf->lend));
        json_object_set_new(hello, "unattended", unattended_options(conf));
    }
    shimc_call(c, hello, 5000, on_hello, c);
    *ret = c;
    return 0;
}

int shimc_ready(const struct shimc *c)
{
    return c->ready;
}

void shimc_close(struct shimc *c)
{
    c->closed = 1;
    c->lost = loop_timer_stop(c->lost);
    while (!list_empty(&c->calls)) {
        struct call *k = container_of(c->calls.next, struct call, link);
        k->cb = NULL; /* its owner is going away */
        finish_call(k, NULL, NULL);
    }
    destroy(c);
}

int shimc_kill(struct shimc *c, int ms)
{
    struct ucred who; /* as it began to listen */
    socklen_t len = sizeof who;
    int fd;
    if (uv_fileno((uv_handle_t *)&c->pipe, &fd) < 0 ||
        getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &who, &len) < 0 || who.pid <= 1 ||
        who.pid == getpid()) /* a door to another node */
        return 0;
    return kproc_raze(who.pid, ms);
}
