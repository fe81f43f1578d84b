/* reitos ps: the kernels of this data folder, or of its cluster. */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "cli/commands/admin/admin.h"
#include "cli/core/ask.h"
#include "cli/core/cluster_api.h"
#include "shimc/shimc.h"

/* For people: as much of the time stamp as is needed. Heap. */
static char *short_time(const char *iso)
{
    char *s = xstrndup(iso, 19);
    char *t = strchr(s, 'T');
    if (t)
        *t = ' ';
    return s;
}

static json_t *row_of(const json_t *model, const char *local_node, int json)
{
    const char *node = json_get_str(model, "node", local_node);
    int is_remote = local_node && strcmp(node, local_node) != 0;
    int64_t pid = json_get_int(model, "pid", 0), pss = is_remote ? -1 : ask_pss_kib(pid);
    const char *id = json_get_str(model, "id", ""), *started = json_get_str(model, "started", "");
    autofree char *brief = short_time(started);
    json_t *row = json_object();
    if (json)
        json_set_str(row, "id", id);
    else
        json_object_set_new(row, "id", json_stringn(id, strnlen(id, 8)));
    json_set_str(row, "name", json_get_str(model, "name", ""));
    json_set_str(row, "state", json_get_str(model, "state", ""));
    json_set_str(row, "reason", json_get_str(model, "reason", ""));
    json_set_str(row, "via", json_get_str(model, "via", ""));
    /* Scripts signal "pid", so it must never name a process of another host. */
    json_set_int(row, "pid", json && is_remote ? 0 : pid);
    if (is_remote)
        json_set_int(row, "remote_pid", pid);
    json_object_set_new(row, "memory_mib",
                        pss < 0 ? json_null() : json_real((double)(pss * 10 / 1024) / 10));
    json_set_int(row, "waiting", json_get_int(model, "waiting", 0));
    json_set_str(row, "started", json ? started : brief);
    json_set_str(row, "path", shimc_notebook(json_object_get(model, "annotation")));
    if (node)
        json_set_str(row, "node", node);
    return row;
}

/* With the fields of row_of(). Their processes may be on other hosts, so "pid" is 0. */
static void add_other_users(json_t *rows, const json_t *others)
{
    json_foreach_item(other, others) {
        char started[SYS_TIME_MAX] = "";
        if (json_get_int(other, "started", 0))
            sys_time_iso(json_get_int(other, "started", 0) * 1000000, started);
        json_t *row = row_of(NULL, NULL, 1);
        json_object_update(row, other);
        json_object_update_new(row, json_pack("{s:i,s:I,s:s}", "pid", 0, "remote_pid",
                                              (json_int_t)json_get_int(other, "pid", 0), "started",
                                              started));
        json_array_append_new(rows, row);
    }
}

static int run_ps(struct cli *c, struct err *e)
{
    static const struct cli_column columns[] = {
        {"id", "ID", 0},
        {"name", "NAME", 0},
        {"state", "STATE", 0},
        {"via", "VIA", 0},
        {"pid", "PID", 1},
        {"memory_mib", "MEM(MIB)", 1},
        {"started", "STARTED(UTC)", 0},
        {"path", "NOTEBOOK", 0},
        {"node", "NODE", 0},
    };
    autofree char *node = cluster_local_node(c);
    autojson json_t *kernels = NULL;
    int r = cluster_list_kernels(c, &kernels, e);
    if (r < 0)
        return r;
    autojson json_t *rows = json_array();
    json_foreach_item(model, kernels) {
        json_array_append_new(rows, row_of(model, node, c->json));
    }
    autojson json_t *others = admin_list_other_users(c);
    if (c->json)
        add_other_users(rows, others);
    if (json_array_size(rows) || !json_array_size(others))
        cli_print_rows(c, rows, columns, COUNTOF(columns) - (node ? 0 : 1));
    if (!c->json && json_array_size(others)) {
        autojson json_t *list = json_pack("{s:O}", "kernels", others);
        fputs(json_array_size(rows) ? "\n" : "", stdout);
        admin_print(c, "list", list);
    }
    return 0;
}

static const struct cli_option options[] = {CLI_OUTPUT, CLI_OPTIONS_END};

const struct cli_command cli_ps = {
    .name = "ps",
    .operands = "",
    .summary = "list kernels",
    .description = "Memory is the proportional set size (PSS) of the kernel process: pages shared "
                   "between processes are divided among them. In a cluster, all nodes are listed, "
                   "and memory is shown for the local one. With a broker, root also sees other "
                   "users' kernels and jobs, as with reitos admin list.",
    .examples = "reitos ps\nreitos ps -o json | jq '.[].id'",
    .options = options,
    .run = run_ps,
};
