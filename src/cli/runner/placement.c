#include "cli/runner/placement.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <sys/resource.h>

#include "base/alloc.h"
#include "base/config/private_shim.h"
#include "cli/core/ask.h"
#include "cli/runner/nbresume.h"
#include "sched/request.h"

#define ASK_MS 5000

static bool requests_resources(const json_t *notebook, const json_t *start_request)
{
    if (*json_get_str(start_request, "need", ""))
        return true;
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        autofree char *source = NULL;
        struct request_line line;
        if (!nbresume_cell(cell, &source))
            continue;
        const json_t *ours = json_object_get(json_object_get(cell, "metadata"), "reitos");
        if (json_object_get(ours, "need"))
            return true;
        /* Any shim rejects an invalid request. */
        if (request_find(source, &line, NULL) == 0 && line.kind != REQUEST_NONE)
            return true;
    }
    return false;
}

int placement_choose(const struct cli *c, const json_t *notebook, const struct kern_conf *kernel,
                     struct placement *ret, struct err *e)
{
    autojson json_t *request = NULL, *shared = NULL;
    *ret = (struct placement){0};
    if (cli_given(c, "shared-shim"))
        return 0;
    int rc = kern_make_request(c, kernel, &request, e);
    if (rc < 0)
        return rc;

    /* The options of a shim that is running take precedence over the run's. */
    struct err absent = {0};
    bool is_running =
        ask_shim(c, json_pack("{s:s}", "op", "devices"), ASK_MS, &shared, &absent) == 0;
    const char *broker = is_running ? json_get_str(shared, "broker", "") : c->conf.broker;
    bool shares_gpus = c->conf.lend_gpus || json_object_get(shared, "gate");
    if (!*broker && (shares_gpus || requests_resources(notebook, request)))
        return 0;

    rc = private_shim_create(c->conf.data, &ret->runtime, e);
    if (rc == ERR_TOO_LARGE) { /* the shared shim's sockets have shorter paths */
        fprintf(stderr, "Warning: %s, so this run shares reitos-shim with others.\n", e->msg);
        *e = (struct err){0};
        return 0;
    }
    if (rc == 0)
        ret->broker = xstrdup(broker);
    return rc;
}

void placement_free(struct placement *p)
{
    free(p->runtime);
    free(p->broker);
    *p = (struct placement){0};
}

void placement_check_priority(const json_t *model)
{
    int64_t pid = json_get_int(model, "pid", 0);
    int own = getpriority(PRIO_PROCESS, 0);
    errno = 0;
    int kernel = pid > 0 ? getpriority(PRIO_PROCESS, (id_t)pid) : own;
    if (errno == 0 && kernel > own)
        fprintf(stderr,
                "Warning: the kernel runs with nice value %d, like the program that started the "
                "resource queue.\n",
                kernel);
}
