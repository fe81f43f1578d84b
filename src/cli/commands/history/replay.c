/* reitos replay: the cells of a branch once more, in a kernel that does not keep its state. */
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/served.h"

#define POLL_MS 100

static int find_kernel(const struct cli *c, const char *name, char **ret, struct err *e)
{
    autojson json_t *info = NULL;
    autojson json_t *kernels = NULL;
    const json_t *k = NULL;
    struct served at;
    int rc = api_daemon(c, &info, e);
    if (rc >= 0)
        rc = ask_kernels(c, &kernels, e);
    if (rc < 0)
        return rc;
    served_find(c, name, &at);
    *ret = xstrdup(served_kernel(kernels, at.path));
    served_free(&at);
    if (*ret)
        return 0;
    size_t n = strlen(name);
    if (n > 6 && !strcmp(name + n - 6, ".ipynb"))
        return err_set(e, ERR_NOT_FOUND, "%s: no kernel is running; open the notebook first", name);
    rc = ask_pick(kernels, name, &k, e);
    if (rc >= 0)
        *ret = xstrdup(json_get_str(k, "id", ""));
    return rc;
}

static int failed(const json_t *p, struct err *e)
{
    const char *source = json_get_str(p, "source", "");
    return err_set(e, ERR_KERNEL,
                   "cell %lld of %lld failed and the remaining cells were skipped: %.200s%s%.300s",
                   (long long)json_get_int(p, "done", 0) + 1,
                   (long long)json_get_int(p, "cells", 0), json_get_str(p, "error", ""),
                   *source ? "\n" : "", source);
}

static int watch(const struct cli *c, const char *path, json_t **progress, struct err *e)
{
    long long shown = -1, of = json_get_int(*progress, "cells", 0);
    for (;;) {
        long long done = json_get_int(*progress, "done", 0);
        const char *state = json_get_str(*progress, "state", "");
        if (done != shown && !c->json)
            fprintf(stderr, "%lld of %lld cells\n", done, of);
        shown = done;
        if (!strcmp(state, "failed"))
            return failed(*progress, e);
        if (strcmp(state, "running") != 0)
            return 0;
        poll(NULL, 0, POLL_MS);
        json_t *next = NULL;
        int rc = api_call(c, "GET", path, NULL, &next, e);
        if (rc < 0)
            return rc;
        json_decref(*progress);
        *progress = next;
    }
}

static int run_replay(struct cli *c, struct err *e)
{
    autofree char *kid = NULL;
    autojson json_t *progress = NULL;
    int rc = find_kernel(c, c->operands[0], &kid, e);
    if (rc < 0)
        return rc;
    autofree char *path = xasprintf("reitos/api/kernels/%s/replay", kid);
    autojson json_t *body = json_object();
    if (c->noperands > 1)
        json_set_str(body, "version", c->operands[1]);
    rc = api_call(c, "POST", path, body, &progress, e);
    if (rc < 0)
        return rc;
    if (!c->json)
        fprintf(stderr, "Replaying cells that originally took %.1f s\n",
                json_number_value(json_object_get(progress, "seconds")));
    rc = watch(c, path, &progress, e);
    if (rc >= 0 && c->json)
        cli_print_json(progress);
    return rc;
}

static const struct cli_option options[] = {CLI_OUTPUT, CLI_OPTIONS_END};

const struct cli_command cli_replay = {
    .name = "replay",
    .operands = "NOTEBOOK|KERNEL [VERSION]",
    .summary = "make a kernel's variables again by rerunning its cells",
    .description =
        "For kernels whose variables are not saved, such as non-Python kernels. Runs the cells "
        "that led to VERSION (default: the kernel's current version, or the newest) in order, "
        "without restarting the kernel. Output is not written to the notebook. Interrupted cells "
        "are skipped. Replay stops at the first failure of a cell that originally succeeded.\n"
        "Side effects, such as writing files, are repeated.",
    .examples = "reitos replay report.ipynb\nreitos replay report.ipynb 12",
    .options = options,
    .min = 1,
    .max = 2,
    .run = run_replay,
};
