/* GET /reitos/api/kernels/ID/outputs, with which Jupyter Server keeps output that no tab saw. */
#include "gateway/kernels/outputs.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "gateway/kernels/kernels.h"
#include "gateway/notebooks/merge_collect.h"
#include "journal/journal.h"

struct outputs_call {
    struct http_req *request;
    char *dir;
    uint64_t from; /* 0: the journal's tail, or the running request if that is older */
    uint64_t running;
    int64_t since_us;
    bool idle;
    json_t *reply;
    struct err err;
};

/* Runs in the thread pool. */
static void collect(void *arg)
{
    struct outputs_call *call = arg;
    if (!call->from) {
        call->from = journal_tail(call->dir);
        if (call->running && call->running < call->from)
            call->from = call->running;
    }
    if (merge_collect(call->dir, call->from, call->since_us, &call->reply, &call->err) < 0)
        call->reply = NULL;
}

static void on_collected(void *arg)
{
    struct outputs_call *call = arg;
    if (call->reply) {
        json_set_bool(call->reply, "idle", call->idle);
        http_reply_json(call->request, 200, call->reply);
    } else {
        http_reply_err(call->request, &call->err);
    }
    free(call->dir);
    free(call);
}

/* An absent parameter reads as 0. */
static bool read_parameter(const struct http_req *r, const char *key, int64_t *ret)
{
    const char *text = http_query(r, key);
    *ret = 0;
    if (!text)
        return true;
    size_t digits = strspn(text, "0123456789");
    if (!digits || digits > 18 || text[digits])
        return false;
    *ret = strtoll(text, NULL, 10);
    return true;
}

void outputs_get(struct gw *gw, struct http_req *r, const char *const *p)
{
    const struct kernel *k = kernels_find(gw, p[0]);
    int64_t from, since_us, head;
    if (!k || k->host->name) {
        http_reply_status(r, 404, "no such kernel runs on this node");
        return;
    }
    if (!read_parameter(r, "from", &from) || !read_parameter(r, "since_us", &since_us) ||
        !read_parameter(r, "head", &head)) {
        http_reply_status(r, 400, "from, since_us and head must be whole numbers");
        return;
    }
    uint64_t running = (uint64_t)json_get_int(k->model, "running_seq", 0);
    bool idle = !running && !json_get_int(k->model, "waiting", 0);
    if (from && (uint64_t)head == k->head) {
        http_reply_json(r, 200,
                        json_pack("{s:[],s:I,s:I,s:b,s:b}", "cells", "next", (json_int_t)from,
                                  "head", (json_int_t)head, "truncated", 0, "idle", idle));
        return;
    }
    struct outputs_call *call = xcalloc(1, sizeof *call);
    *call = (struct outputs_call){
        .request = r,
        .dir = kernel_journal_dir(k),
        /* A restarted proxy has the same ID and a new journal. */
        .from = (uint64_t)from > k->head + 1 ? 0 : (uint64_t)from,
        .running = running,
        .since_us = since_us,
        .idle = idle,
    };
    loop_work(gw->loop, collect, on_collected, call);
}
