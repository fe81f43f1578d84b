/* Serves a tab that is opened or reloaded in the middle of a cell.
 *
 * Input. A kernel sends an input_request only to the client that ran the cell. The unanswered one
 * is therefore part of the kernel's model, from which the JupyterLab extension shows its box.
 *
 * Widgets. A new tab opens a comm to ask for the state of all widgets, and its messages would wait
 * behind the cell. Such a comm ends here instead, and the question goes to the kernel's control
 * thread (python/reitos/kernel/widget_states.py). A tab that has no answer within four seconds
 * leaves the comm open and asks each widget by itself. Those questions take the same way. */
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/formats/utf8.h"
#include "base/log.h"
#include "shim/kernel_own.h"

#define PROMPT_MAX 4096 /* bytes from its end; the model is sent with every change */
#define ID_MAX 256
#define COMMS_MAX 16
#define COMM_CONTENT_MAX 512 /* larger messages belong to other comms, and are not parsed */

struct kernel_rejoin {
    json_t *input; /* {msg_id, session, cell_id, prompt, password}; or NULL */
    json_t *comms; /* array of the IDs of the comms that end here, oldest first */
};

/* ---- input ---- */

static json_t *shorten_prompt(const char *prompt)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    size_t length = strlen(prompt);
    if (length <= PROMPT_MAX)
        return json_string(prompt);
    IGNORE_RESULT(utf8_repair(prompt + length - PROMPT_MAX, PROMPT_MAX, &text)); /* it fits */
    return json_sprintf("...%s", buf_str(&text));
}

void kernel_rejoin_note_prompt(struct kernel *k, struct jmsg *request, const struct jhead *h)
{
    autojson json_t *content = NULL;
    autojson json_t *metadata = NULL;
    if (jmsg_json(request, JPART_CONTENT, &content, NULL) < 0 ||
        jmsg_json(execq_running(k->queue), JPART_METADATA, &metadata, NULL) < 0)
        return;
    const char *cell = json_get_str(metadata, "cellId", "");
    if (strlen(cell) > ID_MAX || strlen(h->msg_id) > ID_MAX || strlen(h->parent_session) > ID_MAX)
        return;
    json_decref(k->rejoin->input);
    k->rejoin->input =
        json_pack("{s:s,s:s,s:s,s:o,s:b}", "msg_id", h->msg_id, "session", h->parent_session,
                  "cell_id", cell, "prompt", shorten_prompt(json_get_str(content, "prompt", "")),
                  "password", json_get_bool(content, "password", 0));
    k->host->changed(k->host->arg, k, 1);
}

void kernel_rejoin_end_prompt(struct kernel *k)
{
    if (!k->rejoin->input)
        return;
    json_decref(STEAL(k->rejoin->input));
    k->host->changed(k->host->arg, k, 1);
}

bool kernel_rejoin_is_late_answer(const struct kernel *k, const struct jhead *reply)
{
    if (!k->rejoin->input || strcmp(reply->parent_type, "input_request") != 0)
        return false; /* many clients do not say what they answer */
    return strcmp(reply->parent_id, json_get_str(k->rejoin->input, "msg_id", "")) != 0;
}

/* ---- widgets ---- */

static bool needs_control_thread(const struct kernel *k)
{
    return k->state == KSTATE_READY && kernel_keeps_state(k) && !execq_idle(k->queue);
}

/* Returns whether a tab that has given up on its comm asks for the widgets one by one. */
static bool is_second_attempt(const struct kernel *k, const struct jhead *h, const json_t *content)
{
    if (!json_array_size(k->rejoin->comms) || !needs_control_thread(k))
        return false;
    if (!strcmp(h->msg_type, "comm_info_request"))
        return !strcmp(json_get_str(content, "target_name", ""), "jupyter.widget");
    return !strcmp(json_get_str(json_object_get(content, "data"), "method", ""), "request_state");
}

static bool open_comm(struct kernel *k, const json_t *content, json_t *id)
{
    if (!needs_control_thread(k))
        return false;
    if (strcmp(json_get_str(content, "target_name", ""), "jupyter.widget.control") != 0)
        return false;
    if (json_array_size(k->rejoin->comms) == COMMS_MAX) /* a tab that gives up does not close it */
        json_array_remove(k->rejoin->comms, 0);
    json_array_append(k->rejoin->comms, id);
    return true;
}

static void ask_for_states(struct kernel *k, const struct jmsg *m, json_t *question)
{
    autojson json_t *header = NULL;
    struct err e = {0};
    if (k->state != KSTATE_READY || !k->conn || jmsg_json(m, JPART_HEADER, &header, NULL) < 0)
        return;
    autojson json_t *content = json_pack("{s:O,s:O}", "question", question, "parent", header);
    if (kconn_request(k->conn, "reitos_widget_states_request", content, &e) < 0)
        log_warn("a new tab does not get its widgets", "kernel", k->id, "reason", e.msg, NULL);
}

bool kernel_rejoin_take_comm(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    autojson json_t *content = NULL;
    if (m->channel != JCHAN_SHELL || !text_starts_with(h->msg_type, "comm_") ||
        m->parts[JPART_CONTENT].len > COMM_CONTENT_MAX ||
        jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return false;
    if (is_second_attempt(k, h, content)) {
        ask_for_states(k, m, content);
        return true;
    }
    json_t *id = json_object_get(content, "comm_id");
    if (!json_is_string(id))
        return false;
    if (!strcmp(h->msg_type, "comm_open"))
        return open_comm(k, content, id);
    for (size_t i = 0; i < json_array_size(k->rejoin->comms); i++) {
        if (!json_equal(json_array_get(k->rejoin->comms, i), id))
            continue;
        if (!strcmp(h->msg_type, "comm_close"))
            json_array_remove(k->rejoin->comms, i);
        else
            ask_for_states(k, m, content); /* the comm's protocol has no other question */
        return true;
    }
    return false;
}

void kernel_rejoin_list_widgets(struct kernel *k, const struct jmsg *list)
{
    autojson json_t *header = NULL;
    json_t *content = NULL;
    if (jmsg_json(list, JPART_PARENT, &header, NULL) < 0 ||
        jmsg_json(list, JPART_CONTENT, &content, NULL) < 0)
        return;
    autojmsg struct jmsg *request = jmsg_from_json(JCHAN_SHELL, header, NULL, NULL, NULL);
    kernel_say(k, JCHAN_SHELL, "comm_info_reply", request, content);
}

/* ---- the part ---- */

void kernel_rejoin_describe(const struct kernel *k, json_t *model)
{
    json_object_set(model, "input", k->rejoin->input ? k->rejoin->input : json_null());
}

void kernel_rejoin_init(struct kernel *k)
{
    k->rejoin = xcalloc(1, sizeof *k->rejoin);
    k->rejoin->comms = json_array();
}

void kernel_rejoin_free(struct kernel *k)
{
    json_decref(k->rejoin->input);
    json_decref(k->rejoin->comms);
    free(k->rejoin);
}
