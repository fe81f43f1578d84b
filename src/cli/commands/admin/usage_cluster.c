#include "cli/commands/admin/usage_cluster.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "cli/core/api.h"
#include "cli/core/cluster_api.h"

#define DAY_US 86400000000LL

struct merge {
    const struct cli *cli;
    const struct usage_query *query;
    struct usage_source *source;
    json_t *logs;   /* {lease log: true} */
    json_t *nodes;  /* {name: whether its leases are wanted, besides its footprints} */
    json_t *months; /* {"2026-01": true} */
};

static int query_node(const struct merge *m, const char *node, const struct usage_query *range,
                      json_int_t skip, json_t **ret, struct err *e)
{
    autofree char *path = xasprintf("reitos/api/nodes/%s/usage", node);
    autojson json_t *body = json_pack(
        "{s:I,s:I,s:I,s:b,s:b,s:b}", "from", (json_int_t)range->from_us, "to",
        (json_int_t)range->to_us, "skip", skip, "running", m->query->running, "footprints",
        m->query->footprints != NULL, "leases", json_get_bool(m->nodes, node, 1));
    return api_call(m->cli, "POST", path, body, ret, e);
}

static void add_node(struct merge *m, const json_t *node)
{
    const char *name = json_get_str(node, "name", "");
    autojson json_t *index = NULL;
    struct err why = {.msg = "the node is down"};
    if (!json_get_bool(node, "up", 0) || query_node(m, name, m->query, -1, &index, &why) < 0) {
        fprintf(stderr, "reitos usage: usage on %s is omitted: %s\n", name, why.msg);
        return;
    }
    /* Nodes on one host serve the same log if they share a broker. */
    const char *address = json_get_str(node, "address", "");
    const char *port = strrchr(address, ':');
    const char *broker = json_get_str(index, "broker", "");
    autofree char *log = *broker && port
                             ? xasprintf("%.*s%s", (int)(port - address), address, broker)
                             : xstrdup(name);
    bool is_new = !json_object_get(m->logs, log);
    json_set_bool(m->logs, log, true);
    json_set_bool(m->nodes, name, is_new);
    if (is_new)
        m->source->unreadable += (uint64_t)json_get_int(index, "unreadable", 0);
    const json_t *days = json_object_get(index, "days");
    json_foreach_item(item, days) {
        const char *day = json_string_value(item);
        if (day && sys_time_parse(day) >= 0)
            json_object_setn_new(m->months, day, strlen("2026-01"), json_true());
    }
}

static int fetch_lines(const struct merge *m, const char *node, const struct usage_query *range,
                       json_t *lines, struct err *e)
{
    size_t start = json_array_size(lines);
    for (bool more = true; more;) {
        autojson json_t *page = NULL;
        if (query_node(m, node, range, (json_int_t)(json_array_size(lines) - start), &page, e) < 0)
            return err_wrap(e, "node %s", node);
        json_t *received = json_object_get(page, "lines");
        json_array_extend(lines, received);
        more = json_get_bool(page, "more", 0) && json_array_size(received);
    }
    return 0;
}

static int compare_lines(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Lines start with their time. Reports need a migrated kernel's entries in that order. */
static int write_sorted(const char *path, const json_t *lines, struct err *e)
{
    size_t count = json_array_size(lines);
    autofree const char **sorted = xcalloc(count + 1, sizeof *sorted);
    for (size_t i = 0; i < count; i++) {
        sorted[i] = json_string_value(json_array_get(lines, i));
        if (!sorted[i])
            return err_set(e, ERR_PROTOCOL, "a node sent a malformed usage log");
    }
    qsort(sorted, count, sizeof *sorted, compare_lines);
    FILE *file = fopen(path, "we");
    if (!file)
        return err_errno(e, errno, "%s", path);
    for (size_t i = 0; i < count; i++)
        fprintf(file, "%s\n", sorted[i]);
    bool failed = ferror(file);
    return fclose(file) != 0 || failed ? err_errno(e, errno, "%s", path) : 0;
}

static int64_t month_start_us(const char *date)
{
    autofree char *first_day = xasprintf("%.7s-01", date);
    return sys_time_parse(first_day);
}

static int merge_month(const struct merge *m, const char *month, struct err *e)
{
    char in_next_month[SYS_TIME_MAX];
    int64_t start_us = month_start_us(month);
    int64_t end_us = month_start_us(sys_time_iso(start_us + 31 * DAY_US, in_next_month));
    struct usage_query range = {.from_us = MAX(start_us, m->query->from_us),
                                .to_us = m->query->to_us ? MIN(end_us, m->query->to_us) : end_us};
    autojson json_t *lines = json_array();
    const char *node;
    json_t *unused;
    json_object_foreach(m->nodes, node, unused)
    {
        int rc = fetch_lines(m, node, &range, lines, e);
        if (rc < 0)
            return rc;
    }
    autofree char *path = xasprintf("%s/usage/%s.jsonl", m->source->folder, month);
    return write_sorted(path, lines, e);
}

static int create_folder(struct usage_source *source, struct err *e)
{
    autofree char *folder = xasprintf("%s/run/usage-XXXXXX", source->conf.data);
    if (!mkdtemp(folder))
        return err_errno(e, errno, "%s", folder);
    autofree char *logs = xasprintf("%s/usage", folder);
    source->conf.data = source->folder = STEAL(folder);
    source->conf.broker = "";
    return fs_mkdirs(logs, 0700, e);
}

int usage_source_open(const struct cli *c, const struct usage_query *q, struct usage_source *ret,
                      struct err *e)
{
    autofree char *local_node = cluster_local_node(c);
    autojson json_t *nodes = NULL;
    struct err why = {0};
    *ret = (struct usage_source){.conf = c->conf};
    if (!local_node || cli_given(c, "local") || cli_given(c, "broker"))
        return 0;
    if (api_call(c, "GET", "reitos/api/nodes", NULL, &nodes, &why) < 0) {
        fprintf(stderr, "reitos usage: usage on other nodes is omitted: %s\n", why.msg);
        return 0;
    }
    struct merge m = {c, q, ret, json_object(), json_object(), json_object()};
    json_foreach_item(node, nodes)
        add_node(&m, node);
    int rc = create_folder(ret, e);
    for (void *it = json_object_iter(m.months); it && rc == 0;
         it = json_object_iter_next(m.months, it))
        rc = merge_month(&m, json_object_iter_key(it), e);
    json_decref(m.logs);
    json_decref(m.nodes);
    json_decref(m.months);
    return rc;
}

void usage_source_close(struct usage_source *source)
{
    if (!source->folder)
        return;
    struct fs_root parent = {.fd = -1};
    struct err e = {0};
    char *slash = strrchr(source->folder, '/');
    *slash = '\0';
    if (fs_root_open(source->folder, &parent, &e) < 0 || fs_remove_tree(&parent, slash + 1, &e) < 0)
        fprintf(stderr, "reitos usage: cannot remove temporary files: %s\n", e.msg);
    fs_root_close(&parent);
    free(STEAL(source->folder));
}
