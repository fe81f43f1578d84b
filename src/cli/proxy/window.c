#include "cli/proxy/window.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/process/stop_cause.h"
#include "cli/core/ask.h"
#include "cli/proxy/missed.h"
#include "cli/proxy/missed_files.h"
#include "wire/notice.h"
#include "wire/vscode.h"

#define STOP_MS 45000
#define STORE_US ((int64_t)10 * 1000000)
#define STORE_PAUSE_FACTOR 20 /* at most a twentieth of the time is spent writing */

enum phase {
    PHASE_UNNAMED,
    PHASE_SERVED,   /* a server owns the kernel, and keeps it without a window */
    PHASE_GREETING, /* the kernel was taken over, and VS Code is sending its start-up code */
    PHASE_ATTACHED,
    PHASE_DETACHED,
    PHASE_ENDED,
};

struct window {
    struct identity *identity;
    struct kern *kern;
    struct front *front;
    const char *data;
    pid_t editor;
    enum phase phase;
    char *session, *notebook;
    struct jmsg *naming; /* the start-up code, until the kernel for it is chosen */
    struct jmsg *host;   /* the first cell, until it has shown what was missed */
    char *warning;       /* for the first cell */
    bool ran_cell, wants_input;
    struct missed *missed;
    bool unstored;
    int64_t store_us; /* monotonic; nothing is written before */
    /* Journal positions; 0: none. */
    uint64_t running;  /* the request of the running cell */
    uint64_t unshown;  /* the start of missed output that awaits this window's first cell */
    uint64_t read;     /* the last message */
    uint64_t replayed; /* the last one that is read for a second time */
};

struct window *window_new(struct identity *identity, struct kern *kern, struct front *front)
{
    struct window *w = xcalloc(1, sizeof *w);
    *w = (struct window){.identity = identity,
                         .kern = kern,
                         .front = front,
                         .data = identity->cli->conf.data,
                         .editor = getppid()};
    return w;
}

static void replace_missed(struct window *w, json_t *cells)
{
    missed_free(w->missed);
    w->missed = missed_new(w->front, cells);
}

static void warn(struct window *w, const char *what, const char *detail)
{
    log_warn(what, "detail", detail, NULL);
    free(w->warning);
    w->warning = xasprintf("%s: %s", what, detail);
}

/* ---- opening ---- */

/* Returns once it has exited. A kernel that is already stopping keeps its cause. */
static void stop_other(struct window *w, const char *id, const char *cause)
{
    struct err e = {0};
    autojson json_t *reply = NULL;
    json_t *stop = json_pack("{s:s,s:s,s:s}", "op", "stop", "k", id, "cause", cause);
    if (ask_shim(w->identity->cli, stop, STOP_MS, &reply, &e) < 0 && e.code != ERR_NOT_FOUND)
        warn(w, "The notebook's previous kernel has not stopped (see `reitos ps`)", e.msg);
}

/* Stops or awaits the notebook's kernels that are ending. Returns a new reference to the model of
 * one that this window can take over, or NULL. */
static json_t *settle_others(struct window *w)
{
    struct err e = {0};
    autojson json_t *kernels = NULL;
    json_t *found = NULL;
    if (ask_kernels(w->identity->cli, &kernels, &e) < 0)
        warn(w, "Cannot check for a running kernel of this notebook", e.msg);
    json_foreach_item(model, kernels) {
        const json_t *annotation = json_object_get(model, "annotation");
        const char *id = json_get_str(model, "id", "");
        bool is_ours = !strcmp(json_get_str(annotation, "notebook", ""), w->notebook);
        bool fits = !w->ran_cell && !w->identity->is_restart &&
                    json_equal(json_object_get(annotation, "launch"), kern_argv(w->kern));
        if (!strcmp(json_get_str(annotation, "window", ""), w->session))
            stop_other(w, id, STOP_RESTARTED);
        else if (is_ours && *json_get_str(model, "stop_cause", ""))
            stop_other(w, id, STOP_CLIENT);
        else if (!is_ours || !json_object_get(annotation, "detached"))
            continue;
        else if (fits)
            found = model;
        else
            warn(w, "A cell of this notebook still runs in another kernel; `reitos kill` stops it",
                 id);
    }
    return json_incref(found);
}

static void join_history(struct window *w)
{
    struct err e = {0};
    json_t *cells = NULL;
    if (identity_bind(w->identity, !w->ran_cell, &e) < 0)
        warn(w, "Cannot find the notebook's saved state", e.msg);
    if (!w->identity->is_restart && missed_files_read(w->data, w->notebook, &cells, &e) < 0 &&
        e.code != ERR_NOT_FOUND)
        warn(w, "Cannot read the output that the last window missed", e.msg);
    replace_missed(w, cells);
}

static void keep_own_kernel(struct window *w)
{
    autojmsg struct jmsg *naming = STEAL(w->naming);
    join_history(w);
    kern_send(w->kern, naming);
}

/* Agents start a kernel first, and then create the notebook's session for it. */
static void check_for_session(struct window *w)
{
    assert(w->phase == PHASE_UNNAMED && !w->ran_cell);
    if (!identity_name_from_server(w->identity))
        return;
    w->notebook = xstrdup(json_get_str(w->identity->annotation, "notebook", ""));
    w->phase = PHASE_SERVED;
    join_history(w);
}

/* The kernel ran the start-up code for its first window, and could not answer before it is idle. */
static void skip_request(const struct window *w, struct jmsg *request)
{
    front_status(w->front, request, "busy");
    front_reply(w->front, request, "execute_reply",
                json_pack("{s:i,s:{},s:[]}", "execution_count", 0, "user_expressions", "payload"));
    front_status(w->front, request, "idle");
}

static void on_taken_over(void *arg, const struct err *e, json_t *model)
{
    struct window *w = arg;
    assert(w->naming);
    if (e) {
        if (e->code != ERR_NOT_FOUND && e->code != ERR_GONE) /* unless it has just finished */
            warn(w, "Cannot attach to the notebook's running kernel (see `reitos ps`)", e->msg);
        json_decref(settle_others(w));
        w->unshown = 0;
        keep_own_kernel(w);
        return;
    }
    autojmsg struct jmsg *naming = STEAL(w->naming);
    snprintf(w->identity->id, sizeof w->identity->id, "%s", json_get_str(model, "id", ""));
    w->phase = PHASE_GREETING;
    w->replayed = (uint64_t)json_get_int(model, "head", 0);
    w->read = w->unshown - 1;
    replace_missed(w, NULL);
    skip_request(w, naming);
    kern_rewind(w->kern, w->unshown);
}

static bool open_notebook(struct window *w, struct jmsg *request)
{
    const struct jhead *h;
    autofree char *path = vscode_notebook(request);
    json_t *annotation = w->identity->annotation;
    if (!path || jmsg_head(request, &h, NULL) < 0 || !*h->session ||
        !identity_name(w->identity, path, h->session))
        return false;
    w->session = xstrdup(h->session);
    w->notebook = xstrdup(json_get_str(annotation, "notebook", ""));
    w->naming = jmsg_ref(request);
    w->phase = PHASE_SERVED;
    autojson json_t *other = NULL;
    if (!sys.env("JPY_PARENT_PID")) {
        w->phase = PHASE_ATTACHED;
        json_set_str(annotation, "window", w->session);
        json_object_set(annotation, "launch", kern_argv(w->kern));
        other = settle_others(w);
    }
    if (other) {
        w->unshown = (uint64_t)json_get_int(json_object_get(other, "annotation"), "detached", 1);
        kern_take_over(w->kern, json_get_str(other, "id", ""), annotation, on_taken_over, w);
    } else {
        keep_own_kernel(w);
    }
    return true;
}

/* ---- relaying ---- */

static void show_missed(struct window *w)
{
    autojmsg struct jmsg *request = STEAL(w->host);
    if (w->warning) {
        autojson json_t *content = notice_with_code(
            MSG_WINDOW_NOT_ATTACHED, notice_content(NOTICE_WARNING, w->warning, NULL));
        front_send(w->front, request, JCHAN_IOPUB, "display_data", content);
    }
    missed_show(w->missed, request);
    missed_files_remove(w->data, w->notebook);
    w->unshown = 0;
}

/* VS Code can drop output that arrives just before a cell's execute_input. Only a kernel that was
 * taken over does not wait for that message, which may be hours away. */
static void on_first_cell(struct window *w, struct jmsg *request)
{
    w->ran_cell = true;
    if (!w->missed || w->naming)
        return;
    w->host = jmsg_ref(request);
    if (w->unshown)
        show_missed(w);
}

bool window_on_request(struct window *w, struct jmsg *request)
{
    if (request->channel == JCHAN_STDIN)
        w->wants_input = false;
    if (w->phase == PHASE_UNNAMED && !w->ran_cell && jmsg_is(request, "execute_request"))
        check_for_session(w);
    if (!w->ran_cell && vscode_is_cell(request))
        on_first_cell(w, request);
    if (w->phase == PHASE_UNNAMED)
        return open_notebook(w, request);
    if (w->phase != PHASE_GREETING)
        return false;
    if (w->ran_cell || jmsg_is(request, "kernel_info_request")) {
        w->phase = PHASE_ATTACHED;
    } else if (jmsg_is(request, "execute_request")) {
        skip_request(w, request);
        return true;
    }
    return false;
}

bool window_on_output(struct window *w, struct jmsg *m)
{
    const struct jhead *h;
    if (!w->missed || jmsg_head(m, &h, NULL) < 0)
        return false;
    bool is_past = m->seq <= w->replayed, is_detached = w->phase == PHASE_DETACHED;
    w->read = m->seq;
    if (vscode_is_cell(m)) {
        w->running = m->seq;
        if (is_detached || (w->replayed && strcmp(h->session, w->session) != 0))
            missed_begin(w->missed, m);
    } else if (w->host && w->running && jmsg_is(m, "execute_input")) {
        front_deliver(w->front, m);
        show_missed(w);
        return true;
    } else if (jmsg_is(m, "execute_reply")) {
        w->running = 0;
        w->wants_input = false;
    } else if (jmsg_is(m, "input_request")) {
        if (is_past)
            return true; /* it was answered, or the kernel would have been stopped */
        w->wants_input = true;
    }
    bool is_missed = missed_feed(w->missed, m);
    w->unstored |= is_missed;
    return is_missed || is_past || is_detached;
}

/* ---- without a window ---- */

/* Nobody would answer a cell that asks for input. */
static bool has_work(const struct window *w)
{
    return !w->wants_input && (w->running || json_get_int(kern_model(w->kern), "waiting", 0));
}

bool window_detach(struct window *w)
{
    if (w->phase != PHASE_ATTACHED && w->phase != PHASE_GREETING)
        return w->phase == PHASE_DETACHED;
    if (w->naming || !w->identity->cli->conf.keep_busy_kernels || !(has_work(w) || w->unshown))
        return false;
    uint64_t from = w->read + 1;
    if (w->unshown)
        from = w->unshown;
    else if (w->running)
        from = w->running;
    client_end_leave(w->data);
    struct err e = {0};
    json_set_int(w->identity->annotation, "detached", (json_int_t)from);
    if (identity_annotate(w->identity, &e) < 0) {
        log_warn("cannot keep the kernel without its window", "reason", e.msg, NULL);
        return false;
    }
    w->phase = PHASE_DETACHED;
    w->host = jmsg_unref(w->host);
    w->store_us = sys.mono_us() + STORE_US; /* a restart comes sooner, and leaves the file alone */
    if (w->replayed < w->read)
        w->replayed = w->read;
    w->read = from - 1;
    replace_missed(w, NULL);
    kern_rewind(w->kern, from);
    return true;
}

static bool is_taken_over(const struct window *w)
{
    const json_t *annotation = json_object_get(kern_model(w->kern), "annotation");
    return strcmp(json_get_str(annotation, "window", w->session), w->session) != 0;
}

static void store_output(struct window *w)
{
    assert(w->phase == PHASE_DETACHED);
    struct err e = {0};
    int64_t start_us = sys.mono_us();
    if (!w->unstored || is_taken_over(w) ||
        !strcmp(json_get_str(kern_model(w->kern), "stop_cause", ""), STOP_RESTARTED))
        return;
    if (missed_files_write(w->data, w->notebook, missed_cells(w->missed), &e) < 0)
        log_warn("cannot store a cell's output", "notebook", w->notebook, "reason", e.msg, NULL);
    w->unstored = e.code == ERR_CONFLICT;
    w->store_us = start_us + STORE_US + STORE_PAUSE_FACTOR * (sys.mono_us() - start_us);
}

enum window_verdict window_poll(struct window *w)
{
    bool is_attached = w->phase == PHASE_ATTACHED || w->phase == PHASE_GREETING;
    if (is_attached && getppid() != w->editor && !window_detach(w)) /* it crashed */
        return WINDOW_STOP_KERNEL;
    if (w->phase != PHASE_DETACHED)
        return WINDOW_CONTINUE;
    if (is_taken_over(w))
        return WINDOW_TAKEN_OVER;
    const json_t *model = kern_model(w->kern);
    bool is_busy =
        has_work(w) || missed_is_running(w->missed) || *json_get_str(model, "running", "");
    bool is_done = w->read >= w->replayed && (w->wants_input || !is_busy);
    if (is_done || sys.mono_us() >= w->store_us)
        store_output(w);
    if (!is_done)
        return WINDOW_CONTINUE;
    w->phase = PHASE_ENDED;
    return WINDOW_STOP_KERNEL;
}

void window_free(struct window *w)
{
    if (!w)
        return;
    if (w->phase == PHASE_DETACHED) /* someone else has stopped the kernel */
        store_output(w);
    missed_free(w->missed);
    jmsg_unref(w->naming);
    jmsg_unref(w->host);
    free(w->session);
    free(w->notebook);
    free(w->warning);
    free(w);
}
