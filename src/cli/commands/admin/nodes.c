/* reitos nodes, move, drain: a cluster that runs. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/process/daemon_lock.h"
#include "base/sys.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/cli.h"

#define POLL_US 500000
#define STARTUP_WAIT_US 30000000
#define NOWHERE \
    "no other node accepts kernels (`reitos drain --off NODE` re-enables a drained node)"

static char *free_text(const json_t *load)
{
    const json_t *f = json_object_get(load, "free");
    return json_object_get(f, "cores")
               ? xasprintf("%lld cores, %lld devices", (long long)json_get_int(f, "cores", 0),
                           (long long)json_get_int(f, "devices", 0))
               : xstrdup("");
}

static json_t *row_of(const json_t *n)
{
    int up = json_get_bool(n, "up", 0);
    /* The last report of a node that is down counts kernels that have failed over since. */
    const json_t *load = up ? json_object_get(n, "load") : NULL;
    autofree char *room = free_text(load);
    return json_pack("{s:s,s:s,s:s,s:O*,s:O*,s:s,s:s,s:s,s:s}", "name", json_get_str(n, "name", ""),
                     "state",
                     !up                                  ? "down"
                     : json_get_bool(load, "draining", 0) ? "draining"
                                                          : "up",
                     "address", json_get_str(n, "address", ""), "kernels",
                     json_object_get(load, "kernels"), "busy", json_object_get(load, "busy"),
                     "free", room, "version", json_get_str(n, "version", ""), "zone",
                     json_get_str(n, "zone", ""), "reason", json_get_str(n, "reason", ""));
}

static bool daemon_is_starting(const char *data)
{
    autofree char *run = xasprintf("%s/run", data);
    autofd int fd = access(run, F_OK) == 0 ? daemon_lock_open(data, NULL) : -1;
    return fd >= 0 && daemon_lock_holder(fd, ROLE_FOREGROUND) &&
           !daemon_lock_holder(fd, ROLE_READY);
}

/* Without a quorum in etcd, a daemon takes several seconds to start serving. */
static int wait_for_startup(const char *data, struct err *e)
{
    int64_t deadline = sys.mono_us() + STARTUP_WAIT_US;
    while (daemon_is_starting(data)) {
        if (sys.mono_us() > deadline)
            return err_set(e, ERR_TIMEOUT,
                           "the daemon for %s is still starting; see its log, and check that etcd "
                           "has a quorum",
                           data);
        usleep(POLL_US / 5);
    }
    return 0;
}

static int ask_nodes(const struct cli *c, json_t **ret, struct err *e)
{
    int rc = wait_for_startup(c->conf.data, e);
    if (rc == 0)
        rc = api_call(c, "GET", "reitos/api/nodes", NULL, ret, e);
    return rc == 0 && !json_array_size(*ret)
               ? err_set(e, ERR_UNAVAILABLE,
                         "this daemon is not part of a cluster; see `reitos help cluster`")
               : rc;
}

static int run_nodes(struct cli *c, struct err *e)
{
    static const struct cli_column columns[] = {
        {"name", "NODE", 0},       {"state", "STATE", 0},     {"address", "ADDRESS", 0},
        {"kernels", "KERNELS", 1}, {"busy", "BUSY", 1},       {"free", "FREE", 0},
        {"zone", "ZONE", 0},       {"version", "VERSION", 0}, {"reason", "", 0}};
    autojson json_t *nodes = NULL;
    int rc = ask_nodes(c, &nodes, e);
    if (rc < 0)
        return rc;
    if (c->json) {
        cli_print_json(nodes);
        return 0;
    }
    autojson json_t *rows = json_array();
    json_foreach_item(n, nodes)
        json_array_append_new(rows, row_of(n));
    cli_print_rows(c, rows, columns, COUNTOF(columns));
    return 0;
}

static int run_move(struct cli *c, struct err *e)
{
    int64_t deadline;
    autojson json_t *answer = NULL;
    autojson json_t *all = NULL;
    const json_t *k;
    int rc = cli_number(c, "deadline", 60, &deadline, e);
    if (rc >= 0)
        rc = api_call(c, "GET", "reitos/api/kernels", NULL, &all, e);
    if (rc >= 0)
        rc = ask_pick(json_object_get(all, "kernels"), c->operands[0], &k, e);
    if (rc < 0)
        return rc;
    autojson json_t *body = json_pack("{s:I,s:s*}", "deadline", (json_int_t)deadline, "node",
                                      c->noperands > 1 ? c->operands[1] : NULL);
    autofree char *path = xasprintf("reitos/api/kernels/%s/move", json_get_str(k, "id", ""));
    rc = api_call(c, "POST", path, body, &answer, e);
    if (rc >= 0 && c->json)
        cli_print_json(answer);
    else if (rc >= 0)
        printf("kernel %.8s runs on %s\n", json_get_str(k, "id", ""),
               json_get_str(answer, "node", "this node"));
    return rc < 0 ? rc : 0;
}

/* *ret_open: whether another node takes kernels. */
static int kernels_at(const struct cli *c, const char *node, int64_t *ret, int *ret_open,
                      struct err *e)
{
    autojson json_t *nodes = NULL;
    int rc = ask_nodes(c, &nodes, e);
    *ret = *ret_open = 0;
    json_foreach_item(n, nodes) {
        const json_t *load = json_object_get(n, "load");
        if (!strcmp(json_get_str(n, "name", ""), node))
            *ret = json_get_int(load, "kernels", 0);
        else if (json_get_bool(n, "up", 0) && !json_get_bool(load, "draining", 0))
            *ret_open = 1;
    }
    return rc;
}

/* The one that is named, or that of the daemon that is asked. Heap. */
static int node_meant(const struct cli *c, char **ret, struct err *e)
{
    autojson json_t *nodes = NULL;
    int rc = c->noperands ? 0 : ask_nodes(c, &nodes, e);
    if (rc == 0)
        *ret = xstrdup(c->noperands ? c->operands[0]
                                    : json_get_str(json_array_get(nodes, 0), "name", ""));
    return rc;
}

/* Prints why each kernel is still on the node, unless `reported` has the same reason for it. */
static void report_blocked_kernels(const struct cli *c, const char *path, json_t *reported)
{
    autojson json_t *status = NULL;
    struct err why = {0};
    if (api_call(c, "GET", path, NULL, &status, &why) < 0)
        return; /* the reasons only add to the count */
    json_foreach_item(k, json_object_get(status, "kernels")) {
        const char *id = json_get_str(k, "id", ""), *notebook = json_get_str(k, "path", "");
        if (!json_equal(json_object_get(reported, id), k))
            fprintf(stderr, "  kernel %.8s (%s): %s\n", id, *notebook ? notebook : "no notebook",
                    json_get_str(k, "reason", ""));
        json_object_set(reported, id, k);
    }
}

static int run_drain(struct cli *c, struct err *e)
{
    int64_t deadline, left = 0, shown = -1, until;
    int open = 1, said = 0;
    autofree char *node = NULL;
    autojson json_t *answer = NULL;
    autojson json_t *body = json_pack("{s:b,s:b}", "on", !cli_given(c, "off"), "persistent",
                                      !cli_given(c, "temporary"));
    int rc = cli_number(c, "deadline", 600, &deadline, e);
    if (rc >= 0)
        rc = node_meant(c, &node, e);
    autofree char *path = xasprintf("reitos/api/nodes/%s/drain", node ? node : "");
    if (rc >= 0)
        rc = api_call(c, "POST", path, body, &answer, e);
    if (rc < 0 || cli_given(c, "off"))
        return rc < 0 ? rc : 0;
    autojson json_t *reported = json_object();
    until = sys.mono_us() + deadline * 1000000;
    while ((rc = kernels_at(c, node, &left, &open, e)) == 0 && left && sys.mono_us() < until) {
        if (left != shown)
            fprintf(stderr, "Kernels remaining on the node: %lld\n", (long long)left);
        if (!open && !said++)
            fprintf(stderr, NOWHERE "; waiting for one\n");
        report_blocked_kernels(c, path, reported);
        shown = left;
        usleep(POLL_US);
    }
    if (rc < 0)
        return rc;
    report_blocked_kernels(c, path, reported);
    if (left && !open)
        return err_set(e, ERR_TIMEOUT, "timed out (kernels remaining: %lld): " NOWHERE,
                       (long long)left);
    if (left)
        return err_set(e, ERR_TIMEOUT,
                       "timed out (kernels remaining: %lld); resolve the causes above, or stop the "
                       "kernels with `reitos kill`",
                       (long long)left);
    printf("%s is drained and accepts no kernels until `reitos drain --off %s`%s\n", node, node,
           cli_given(c, "temporary") ? " or a restart" : "");
    return 0;
}

static const struct cli_option output_option[] = {CLI_OUTPUT, CLI_OPTIONS_END};
static const struct cli_option move_options[] = {
    {"deadline", 0, "SECONDS", "maximum time to wait for a busy kernel (default: 60)"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};
static const struct cli_option drain_options[] = {
    {"deadline", 0, "SECONDS",
     "maximum time to wait (default: 600); the node still accepts no kernels afterwards"},
    {"temporary", 0, NULL,
     "end the drain when the daemon restarts, and run cells here while no other node is up"},
    {"off", 0, NULL, "let the node accept kernels again"},
    CLI_OPTIONS_END};

const struct cli_command cli_nodes = {
    .name = "nodes",
    .operands = "",
    .summary = "list the nodes of a cluster",
    .examples = "reitos nodes\nreitos nodes -o json | jq '.[] | select(.up | not)'",
    .options = output_option,
    .run = run_nodes,
};
const struct cli_command cli_move = {
    .name = "move",
    .operands = "KERNEL [NODE]",
    .summary = "migrate a kernel to another node",
    .description = "The kernel keeps its state and clients stay connected. Requests are queued "
                   "during the migration. NODE defaults to the node with the fewest kernels.",
    .examples = "reitos move 3f2a h2",
    .options = move_options,
    .min = 1,
    .max = 2,
    .run = run_move,
};
const struct cli_command cli_drain = {
    .name = "drain",
    .operands = "[NODE]",
    .summary = "migrate all kernels off a node",
    .description =
        "Prepares a node for maintenance without interrupting users. A running cell "
        "takes a savepoint and continues on a node with free capacity. If it cannot, the reason is "
        "printed, and its kernel migrates when it finishes. The next cells wait for another node. "
        "The drain "
        "lasts until --off. NODE defaults to the local node.",
    .examples = "reitos drain h2\nreitos drain --off h2",
    .options = drain_options,
    .max = 1,
    .run = run_drain,
};
