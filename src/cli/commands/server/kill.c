/* reitos kill: stop kernels. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/commands/admin/admin.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/cluster_api.h"

#define STOP_MS 20000

static int stop_one(const struct cli *c, const json_t *model, struct err *e)
{
    const char *id = json_get_str(model, "id", "");
    autojson json_t *reply = NULL;
    int r =
        ask_shim_at(c, json_get_str(model, "runtime", NULL),
                    json_pack("{s:s,s:s,s:b}", "op", "stop", "k", id, "now", cli_given(c, "now")),
                    STOP_MS, &reply, e);
    if (r < 0)
        return err_wrap(e, "%s", id);
    printf("%s\n", id);
    return 0;
}

static int stop_remote(const struct cli *c, const char *id, struct err *e)
{
    autofree char *path = xasprintf("api/kernels/%s", id);
    autojson json_t *body = json_object(), *reply = NULL; /* a body selects the long timeout */
    if (api_call(c, "DELETE", path, body, &reply, e) < 0)
        return err_wrap(e, "%s", id);
    printf("%s\n", id);
    return 0;
}

static int stop_all(const struct cli *c, const json_t *kernels, struct err *e)
{
    autofree char *local = cluster_local_node(c);
    json_foreach_item(k, kernels) {
        const char *id = json_get_str(k, "id", ""), *node = json_get_str(k, "node", local);
        int r = local && strcmp(node, local) != 0 ? stop_remote(c, id, e) : stop_one(c, k, e);
        if (r < 0)
            return r;
    }
    return 0;
}

/* All names are looked up before the first kernel is stopped: a typing error stops none. */
static int pick_all(const struct cli *c, const json_t *kernels, json_t *chosen, json_t *foreign,
                    struct err *e)
{
    autojson json_t *others = NULL;
    for (int i = 0; i < c->noperands; i++) {
        const json_t *k;
        int r = ask_pick(kernels, c->operands[i], &k, e);
        if (r == ERR_NOT_FOUND && !others)
            others = admin_list_other_users(c);
        if (r == ERR_NOT_FOUND && json_array_size(others)) {
            json_t *row;
            if ((r = admin_pick(others, c->operands[i], NULL, &row, e)) < 0)
                return r;
            json_array_append(foreign, row);
            continue;
        }
        if (r < 0)
            return r;
        json_array_append(chosen, (json_t *)k);
    }
    return 0;
}

static int run_kill(struct cli *c, struct err *e)
{
    autojson json_t *kernels = NULL;
    autojson json_t *chosen = json_array(), *foreign = json_array();
    int all = cli_given(c, "all");
    if (all == (c->noperands > 0))
        return err_set(e, ERR_INVALID, "specify kernel IDs or --all; reitos ps lists kernels");
    int r = all ? ask_kernels(c, &kernels, e) : cluster_list_kernels(c, &kernels, e);
    if (r >= 0 && !all)
        r = pick_all(c, kernels, chosen, foreign, e);
    if (r >= 0)
        r = admin_stop(c, foreign, cli_given(c, "now"), e);
    return r < 0 ? r : stop_all(c, all ? kernels : chosen, e);
}

static const struct cli_option options[] = {
    {"all", 'a', NULL, "stop all kernels that use the data folder"},
    {"now", 0, NULL, "kill immediately, without a graceful shutdown (local node only)"},
    CLI_OPTIONS_END,
};

const struct cli_command cli_kill = {
    .name = "kill",
    .operands = "[KERNEL...]",
    .summary = "stop kernels",
    .description =
        "KERNEL is a kernel ID or a unique prefix. Prints the IDs of the stopped kernels. With a "
        "broker, root can name any user's kernel or job, as with reitos admin stop.",
    .examples = "reitos kill 3f2a\nreitos kill --all",
    .options = options,
    .max = -1,
    .run = run_kill,
};
