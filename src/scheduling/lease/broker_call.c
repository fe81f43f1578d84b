#include "lease/broker_call.h"

#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "lease/broker_link.h"
#include "lease/broker_protocol.h"

#define TIMEOUT_MS 20000
#define FRAME_OVERHEAD 64

struct broker_call_kind {
    const char *op;
    const char *feature; /* a flag that the broker's inventory must have, or NULL */
    int timeout_ms;      /* if not 0, replaces TIMEOUT_MS once the request is sent */
    const char *options; /* with which to start the broker */
    const char *advice;  /* if it does not answer */
};

const struct broker_call_kind BROKER_CALL_ADMIN = {"admin", "has_admin", 0, "", ""};
/* The hour is a backstop; the broker has deadlines of its own. */
const struct broker_call_kind BROKER_CALL_POOL = {"pool", NULL, 3600 * 1000, " --pool URL",
                                                  "; see reitos pool list"};

struct call {
    const struct broker_call_kind *kind;
    uv_loop_t *loop;
    struct broker_link *link;
    struct loop_timer *timer;
    json_t *request; /* NULL once it is sent */
    json_t *result;
    struct err error;
    broker_call_fn done;
    void *arg;
};

static void finish(void *arg, const struct err *why)
{
    autofree struct call *call = arg;
    if (!call->result && !call->error.code)
        err_set(&call->error, ERR_UNAVAILABLE, "no answer from the broker: %s%s", why->msg,
                call->kind->advice);
    broker_link_close(call->link);
    loop_timer_stop(call->timer);
    call->done(call->arg, call->result, call->result ? NULL : &call->error);
    json_decref(call->request);
    json_decref(call->result);
}

static void on_timeout(void *arg)
{
    finish(arg, &(struct err){ERR_TIMEOUT, "timed out"});
}

static int find_error_code(const char *name)
{
    for (int code = -1; code >= -ERR_COUNT; code--)
        if (!strcmp(err_name(code), name))
            return code;
    return ERR_UNAVAILABLE;
}

/* Returning an error ends the call, also after its result. */
static int on_message(void *arg, json_t *message, struct err *e)
{
    struct call *call = arg;
    const char *op = json_get_str(message, "op", "");
    const struct broker_call_kind *kind = call->kind;
    if (!strcmp(op, "inventory") && call->request) {
        if (kind->feature && !json_get_bool(message, kind->feature, 0))
            return err_set(e, ERR_UNSUPPORTED, "it is too old for this; restart it");
        if (kind->timeout_ms) {
            loop_timer_stop(call->timer);
            call->timer = loop_timer_start(call->loop, kind->timeout_ms, 0, on_timeout, call);
        }
        broker_link_send(call->link, STEAL(call->request));
    }
    if (strcmp(op, kind->op) != 0 && strcmp(op, "error") != 0)
        return 0;
    call->result = json_incref(json_object_get(message, "result"));
    if (!call->result)
        err_set(&call->error, find_error_code(json_get_str(message, "error", "")), "%s",
                json_get_str(message, "text", ""));
    return err_set(e, ERR_GONE, "finished");
}

int broker_call(uv_loop_t *loop, const char *socket, const struct broker_call_kind *kind,
                json_t *request, broker_call_fn done, void *arg, struct err *e)
{
    static const struct broker_link_ops ops = {BROKER_REPLY_MAX, on_message, finish};
    struct err why = {0};
    if (!json_is_object(request))
        return err_set(e, ERR_INVALID, "the request must be a JSON object");
    autofree char *text = json_text(request);
    if (strlen(text) > BROKER_REQUEST_MAX - FRAME_OVERHEAD)
        return err_set(e, ERR_TOO_LARGE, "the request exceeds %d KiB", BROKER_REQUEST_MAX >> 10);
    if (!*socket)
        return err_set(e, ERR_UNAVAILABLE,
                       "no broker found; start reitos broker%s, or give --broker SOCKET",
                       kind->options);
    int fd = broker_link_dial(socket, &why);
    if (fd < 0)
        return err_set(e, fd, "no broker at %s (%s); start reitos broker%s", socket, why.msg,
                       kind->options);
    struct call *call = xcalloc(1, sizeof *call);
    *call = (struct call){
        .kind = kind, .loop = loop, .request = json_copy(request), .done = done, .arg = arg};
    json_set_str(call->request, "op", kind->op);
    call->link = broker_link_open(loop, fd, &ops, call);
    call->timer = loop_timer_start(loop, TIMEOUT_MS, 0, on_timeout, call);
    broker_link_send_hello(call->link);
    return 0;
}

struct outcome {
    json_t *result;
    struct err error;
};

static void on_answer(void *arg, json_t *result, const struct err *e)
{
    struct outcome *outcome = arg;
    outcome->result = json_incref(result);
    if (e)
        outcome->error = *e;
}

int broker_call_blocking(const char *socket, const struct broker_call_kind *kind, json_t *request,
                         json_t **ret, struct err *e)
{
    struct outcome outcome = {0};
    uv_loop_t loop;
    uv_loop_init(&loop);
    int rc = broker_call(&loop, socket, kind, request, on_answer, &outcome, e);
    uv_run(&loop, UV_RUN_DEFAULT);
    loop_fini(&loop);
    if (rc < 0)
        return rc;
    if (!outcome.result)
        return err_set(e, outcome.error.code, "%s", outcome.error.msg);
    *ret = outcome.result;
    return 0;
}
