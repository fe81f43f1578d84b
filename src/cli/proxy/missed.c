#include "cli/proxy/missed.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "wire/nb.h"
#include "wire/nb_redirect.h"
#include "wire/notice.h"

struct missed {
    struct front *front;
    json_t *cells;
    struct jmsg *host;
    /* Of the last cell while it runs; otherwise NULL. */
    char *request_id;
    struct nb_cell *fold;
    json_t *widgets;       /* for nb_is_redirected() */
    struct jmsg *question; /* an input request that waits for a host */
};

struct missed *missed_new(struct front *front, json_t *cells)
{
    struct missed *s = xcalloc(1, sizeof *s);
    *s = (struct missed){.front = front, .cells = cells};
    if (!cells)
        s->cells = json_array();
    return s;
}

static json_t *last_cell(const struct missed *s)
{
    return json_array_get(s->cells, json_array_size(s->cells) - 1);
}

const json_t *missed_cells(struct missed *s)
{
    if (!s->fold)
        return s->cells;
    json_t *outputs = json_copy(nb_cell_outputs(s->fold));
    if (nb_cell_bytes(s->fold) >= MISSED_CELL_MAX)
        json_array_append_new(outputs,
                              json_pack("{s:s,s:s,s:s}", "output_type", "stream", "name", "stderr",
                                        "text", "REITOS kept only the first 64 MiB of output.\n"));
    json_object_set_new(last_cell(s), "outputs", outputs);
    json_set_int(last_cell(s), "execution_count", nb_cell_execution_count(s->fold));
    return s->cells;
}

static void end_cell(struct missed *s)
{
    missed_cells(s);
    s->fold = nb_cell_free(s->fold);
    json_decref(STEAL(s->widgets));
    s->question = jmsg_unref(s->question);
    free(STEAL(s->request_id));
}

void missed_free(struct missed *s)
{
    if (!s)
        return;
    end_cell(s);
    json_decref(s->cells);
    jmsg_unref(s->host);
    free(s);
}

/* ---- showing ---- */

/* A result or an error must not pass for the host's own. */
static void show_output(const struct missed *s, const char *type, const json_t *content)
{
    if (!strcmp(type, "error")) {
        const json_t *lines = json_object_get(content, "traceback");
        json_foreach_item(item, lines) {
            const char *line = json_string_value(item);
            autojson json_t *text = json_pack("{s:s,s:s+}", "name", "stderr", "text", line, "\n");
            front_send(s->front, s->host, JCHAN_IOPUB, "stream", text);
        }
    } else if (!strcmp(type, "execute_result")) {
        front_send(s->front, s->host, JCHAN_IOPUB, "display_data", content);
    } else if (!strcmp(type, "stream") || !strcmp(type, "clear_output") ||
               strstr(type, "display_data")) {
        front_send(s->front, s->host, JCHAN_IOPUB, type, content);
    }
}

static void show_notice(const struct missed *s, enum notice_level level, const json_t *cell,
                        const char *predicate)
{
    autofree char *text =
        xasprintf("Cell [%d] %s", (int)json_get_int(cell, "execution_count", 0), predicate);
    autojson json_t *content =
        notice_with_code(MSG_MISSED_OUTPUT, notice_content(level, text, NULL));
    show_output(s, "display_data", content);
}

static void show_running(const struct missed *s)
{
    show_notice(
        s, NOTICE_INFO, last_cell(s),
        "has kept running since its window was closed. This cell runs after it, in the same "
        "kernel; Interrupt or Restart stops it. Its output:");
}

static void show_end(const struct missed *s, const json_t *cell)
{
    const char *status = json_get_str(cell, "status", NULL);
    if (!status)
        show_notice(s, NOTICE_WARNING, cell, "was stopped before it finished.");
    else if (strcmp(status, "ok") != 0)
        show_notice(s, NOTICE_WARNING, cell, "failed.");
    else
        show_notice(s, NOTICE_INFO, cell,
                    "finished. Cells that waited in that window did not run.");
}

static void ask_question(struct missed *s)
{
    autojson json_t *content = NULL;
    if (!s->host || !s->question)
        return;
    if (jmsg_json(s->question, JPART_CONTENT, &content, NULL) >= 0)
        front_send(s->front, s->host, JCHAN_STDIN, "input_request", content);
    s->question = jmsg_unref(s->question);
}

void missed_show(struct missed *s, struct jmsg *host)
{
    assert(!s->host);
    s->host = jmsg_ref(host);
    const json_t *cells = missed_cells(s);
    if (json_array_size(cells))
        front_status(s->front, host, "busy");
    json_foreach_item(cell, cells) {
        bool is_running = s->fold && cell == last_cell(s);
        if (is_running)
            show_running(s);
        else
            show_notice(s, NOTICE_INFO, cell, "kept running after its window closed. Its output:");
        json_foreach_item(output, json_object_get(cell, "outputs")) {
            show_output(s, json_get_str(output, "output_type", ""), output);
        }
        if (!is_running)
            show_end(s, cell);
    }
    ask_question(s);
}

/* ---- collecting ---- */

void missed_begin(struct missed *s, struct jmsg *request)
{
    const struct jhead *h;
    autojson json_t *content = NULL, *metadata = NULL;
    if (jmsg_head(request, &h, NULL) < 0 || jmsg_json(request, JPART_CONTENT, &content, NULL) < 0 ||
        jmsg_json(request, JPART_METADATA, &metadata, NULL) < 0)
        return;
    if (s->request_id && !strcmp(s->request_id, h->msg_id))
        return; /* it continues in a new process */
    end_cell(s);
    s->request_id = xstrdup(h->msg_id);
    s->fold = nb_cell_new();
    json_array_append_new(s->cells,
                          json_pack("{s:s,s:O*}", "source", json_get_str(content, "code", ""), "id",
                                    json_object_get(metadata, "cellId")));
}

bool missed_feed(struct missed *s, struct jmsg *m)
{
    const struct jhead *h;
    autojson json_t *content = NULL;
    if (!s->request_id || jmsg_head(m, &h, NULL) < 0 || strcmp(h->parent_id, s->request_id) != 0 ||
        jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return false;
    json_t *cell = last_cell(s);
    if (!nb_is_redirected(&s->widgets, m) && nb_cell_bytes(s->fold) < MISSED_CELL_MAX)
        nb_cell_feed(s->fold, m);
    if (jmsg_is(m, "execute_reply")) {
        json_object_set(cell, "status", json_object_get(content, "status"));
    } else if (!strcmp(json_get_str(content, "execution_state", ""), "idle")) {
        json_set_bool(cell, "idle", true);
    } else if (jmsg_is(m, "input_request") && !s->question) {
        s->question = jmsg_ref(m);
        ask_question(s);
    } else if (s->host && jmsg_is(m, "execute_input")) {
        missed_cells(s);
        show_running(s);
    } else if (s->host) {
        show_output(s, h->msg_type, content);
    }
    /* The reply and the status use different sockets, so either may come last. */
    if (json_object_get(cell, "status") && json_object_get(cell, "idle")) {
        end_cell(s);
        if (s->host)
            show_end(s, cell);
    }
    return true;
}

bool missed_is_running(const struct missed *s)
{
    return s->fold != NULL;
}
