#include "cli/core/ask.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/private_shim.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "cli/core/kern.h"

#define LIST_MS 5000

struct question {
    uv_loop_t loop;
    json_t *reply;
    struct err why;
    int answered;
};

static void on_answer(void *arg, const struct err *e, json_t *reply)
{
    struct question *q = arg;
    q->answered = 1;
    if (e)
        q->why = *e;
    else
        q->reply = json_incref(reply);
    uv_stop(&q->loop);
}

static void on_grown(void *arg, const char *kid, uint64_t head)
{
    (void)arg;
    (void)kid;
    (void)head;
}

static void on_changed(void *arg, const char *kid, json_t *model)
{
    (void)arg;
    (void)kid;
    (void)model;
}

static void on_gone(void *arg, const char *kid, int left)
{
    (void)left;
    (void)arg;
    (void)kid;
}

static void on_down(void *arg, const struct err *why)
{
    struct question *q = arg;
    if (q->answered)
        return;
    q->answered = 1;
    q->why = *why;
    uv_stop(&q->loop);
}

int ask_shim(const struct cli *c, json_t *request, int timeout_ms, json_t **ret, struct err *e)
{
    return ask_shim_at(c, NULL, request, timeout_ms, ret, e);
}

int ask_shim_at(const struct cli *c, const char *runtime, json_t *request, int timeout_ms,
                json_t **ret, struct err *e)
{
    static const struct shimc_ops ops = {on_grown, on_changed, on_gone, on_down, NULL, NULL};
    struct question q = {0};
    struct shimc *shim = NULL;
    uv_loop_init(&q.loop);
    int r = kern_connect_at(&q.loop, c, runtime, 0, &ops, &q, &shim, e);
    if (r < 0) {
        json_decref(request);
    } else {
        shimc_call(shim, request, timeout_ms, on_answer, &q);
        uv_run(&q.loop, UV_RUN_DEFAULT);
        shimc_close(shim);
        r = q.reply ? 0 : err_set(e, q.why.code ? q.why.code : ERR_UNAVAILABLE, "%s", q.why.msg);
    }
    loop_fini(&q.loop);
    if (r == 0)
        *ret = q.reply;
    return r;
}

static int add_kernels(const struct cli *c, const char *runtime, json_t *kernels, struct err *e)
{
    autojson json_t *reply = NULL;
    int r = ask_shim_at(c, runtime, json_pack("{s:s}", "op", "list"), LIST_MS, &reply, e);
    if (r == ERR_UNAVAILABLE || r == ERR_NOT_FOUND)
        return 0;
    json_foreach_item(model, json_object_get(reply, "kernels")) {
        if (runtime)
            json_set_str(model, "runtime", runtime);
        json_array_append(kernels, model);
    }
    return r;
}

int ask_kernels(const struct cli *c, json_t **ret, struct err *e)
{
    autojson json_t *kernels = json_array(), *private = private_shim_list(c->conf.data);
    int r = add_kernels(c, NULL, kernels, e);
    for (size_t i = 0; i < json_array_size(private) && r >= 0; i++) {
        const char *runtime = json_string_value(json_array_get(private, i));
        struct err why = {0};
        if (add_kernels(c, runtime, kernels, &why) <
            0) /* a suspended job must not hide the others */
            fprintf(stderr, "Warning: the run in %s is not listed: %s\n", runtime, why.msg);
    }
    if (r >= 0)
        *ret = STEAL(kernels);
    return r;
}

int ask_pick(const json_t *kernels, const char *prefix, const json_t **ret, struct err *e)
{
    const json_t *found = NULL;
    size_t n = strlen(prefix);
    json_foreach_item(k, kernels) {
        if (!n || strncmp(json_get_str(k, "id", ""), prefix, n) != 0)
            continue;
        if (found)
            return err_set(e, ERR_INVALID,
                           "%s: more than one kernel ID has this prefix; use a longer one", prefix);
        found = k;
    }
    if (!found)
        return err_set(e, ERR_NOT_FOUND, "%s: no such kernel; reitos ps lists kernels", prefix);
    *ret = found;
    return 0;
}

int64_t ask_pss_kib(int64_t pid)
{
    autofree char *path = xasprintf("/proc/%lld/smaps_rollup", (long long)pid);
    autobuf struct buf text = BUF_INIT(1 << 16);
    if (pid <= 0 || fs_read_path(path, 1 << 16, &text, NULL) < 0)
        return -1;
    const char *pss = strstr(buf_str(&text), "\nPss:");
    return pss ? strtoll(pss + 5, NULL, 10) : -1;
}
