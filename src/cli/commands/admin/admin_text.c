/* The tables and sentences of `reitos admin`. */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "cli/commands/admin/admin.h"

#define UUID_LENGTH (SYS_UUID_MAX - 1)
#define PRINT_ROWS(c, rows, columns) cli_print_rows(c, rows, columns, COUNTOF(columns))

static double number(const json_t *row, const char *key)
{
    return json_number_value(json_object_get(row, key));
}

static void join_array(json_t *row, const char *key)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(row, key), i, item)
    {
        if (json_is_string(item))
            buf_add(&text, "%s%s", i ? "," : "", json_string_value(item));
        else
            buf_add(&text, "%s%lld", i ? "," : "", (long long)json_integer_value(item));
    }
    json_set_str(row, key, buf_str(&text));
}

static const char *sort_key; /* qsort() takes no argument */

static int compare_rows(const void *a, const void *b)
{
    const json_t *x = *(json_t *const *)a, *y = *(json_t *const *)b;
    int order = strcmp(json_get_str(x, sort_key, ""), json_get_str(y, sort_key, ""));
    return order ? order : strcmp(json_get_str(x, "host", ""), json_get_str(y, "host", ""));
}

static json_t *sorted_by(const json_t *rows, const char *key)
{
    size_t count = json_array_size(rows);
    autofree json_t **items = xcalloc(count + 1, sizeof(json_t *));
    json_t *sorted = json_array();
    for (size_t i = 0; i < count; i++)
        items[i] = json_array_get(rows, i);
    sort_key = key;
    qsort(items, count, sizeof(json_t *), compare_rows);
    for (size_t i = 0; i < count; i++)
        json_array_append(sorted, items[i]);
    return sorted;
}

static void print_workloads(const struct cli *c, json_t *result)
{
    static const struct cli_column columns[] = {
        {"user", "USER", 0},           {"id", "ID", 0},          {"kind", "KIND", 0},
        {"host", "HOST", 0},           {"state", "STATE", 0},    {"pid", "PID", 1},
        {"memory_mib", "MEM(MIB)", 1}, {"lease", "LEASE", 0},    {"request", "REQUEST", 0},
        {"gpus", "GPUS", 0},           {"seconds", "SECONDS", 1}};
    autojson json_t *rows = sorted_by(json_object_get(result, "kernels"), "user");
    for (size_t i = 0; !c->json && i < json_array_size(rows); i++) {
        json_t *row = json_array_get(rows, i);
        const char *id = json_get_str(row, "id", "");
        if (strlen(id) == UUID_LENGTH && !strcmp(json_get_str(row, "kind", ""), "kernel"))
            json_object_set_new(row, "id", json_stringn(id, 8));
        if (json_is_number(json_object_get(row, "seconds")))
            json_set_int(row, "seconds", (json_int_t)number(row, "seconds"));
        join_array(row, "gpus");
    }
    PRINT_ROWS(c, rows, columns);
}

static void print_hosts(const struct cli *c, json_t *result)
{
    static const struct cli_column columns[] = {{"host", "HOST", 0},       {"state", "STATE", 0},
                                                {"gpus", "GPUS", 1},       {"free", "FREE", 1},
                                                {"kernels", "KERNELS", 1}, {"users", "USERS", 0}};
    json_t *hosts = json_object_get(result, "hosts"), *host;
    size_t i;
    json_array_foreach(json_object_get(result, "omitted"), i, host)
    {
        json_array_append_new(hosts, json_pack("{s:s,s:s}", "host", json_get_str(host, "host", ""),
                                               "state", "unreachable"));
    }
    autojson json_t *rows = sorted_by(hosts, "host");
    for (i = 0; !c->json && i < json_array_size(rows); i++)
        join_array(json_array_get(rows, i), "users");
    PRINT_ROWS(c, rows, columns);
}

/* Each host lists the users that it has seen, and their groups with each of them. */
static void print_users(const struct cli *c, json_t *result)
{
    static const struct cli_column columns[] = {{"name", "NAME", 0},
                                                {"limit", "LIMIT", 0},
                                                {"gpu_hours_left", "GPU-H LEFT", 1},
                                                {"priority", "PRIORITY", 1}};
    autojson json_t *seen = json_object(), *all = json_array();
    size_t j;
    json_t *limit;
    json_foreach_item(user, json_object_get(result, "users")) {
        json_array_foreach(json_object_get(user, "limits"), j, limit)
        {
            if (json_object_get(seen, json_get_str(limit, "name", "")))
                continue;
            json_object_set(seen, json_get_str(limit, "name", ""), limit);
            if (j == 0)
                json_object_set(limit, "priority", json_object_get(user, "priority"));
            if (!c->json && json_object_get(limit, "gpu_hours_left"))
                json_object_set_new(limit, "gpu_hours_left",
                                    json_sprintf("%.2f", number(limit, "gpu_hours_left")));
            json_array_append(all, limit);
        }
    }
    autojson json_t *rows = sorted_by(all, "name");
    PRINT_ROWS(c, rows, columns);
}

static void print_rules(const struct cli *c, json_t *result)
{
    static const struct cli_column columns[] = {
        {"id", "ID", 0},         {"kind", "KIND", 0},        {"subject", "FOR", 0},
        {"effect", "EFFECT", 0}, {"until_text", "UNTIL", 0}, {"by", "BY", 0}};
    PRINT_ROWS(c, json_object_get(result, "rules"), columns);
}

static void print_log(const struct cli *c, json_t *result)
{
    static const struct cli_column columns[] = {{"time", "TIME(UTC)", 0},
                                                {"by", "BY", 0},
                                                {"host", "HOST", 0},
                                                {"action", "ACTION", 0},
                                                {"detail", "DETAIL", 0}};
    autojson json_t *rows = sorted_by(json_object_get(result, "log"), "time");
    for (size_t i = 0; !c->json && i < json_array_size(rows); i++) {
        json_t *row = json_array_get(rows, i);
        json_object_set_new(row, "time", json_sprintf("%.19s", json_get_str(row, "time", "")));
    }
    PRINT_ROWS(c, rows, columns);
}

static const struct cli_column usage_columns[] = {{"user", "USER", 0},
                                                  {"cells", "CELLS", 1},
                                                  {"waited_seconds", "WAITED(S)", 1},
                                                  {"device_hours", "DEVICE-H", 1},
                                                  {"core_hours", "CORE-H", 1},
                                                  {"kwh", "KWH", 1}};

static void add_usage(json_t *sum, const json_t *row)
{
    for (size_t i = 1; i < COUNTOF(usage_columns); i++) {
        const char *key = usage_columns[i].key;
        json_object_set_new(sum, key, json_real(number(sum, key) + number(row, key)));
    }
    json_set_int(sum, "cells", (json_int_t)number(sum, "cells"));
}

static void round_usage(json_t *row)
{
    static const int decimals[] = {0, 0, 0, 2, 2, 3};
    for (size_t i = 1; i < COUNTOF(usage_columns); i++)
        json_object_set_new(row, usage_columns[i].key,
                            json_sprintf("%.*f", decimals[i], number(row, usage_columns[i].key)));
}

static void print_usage(const struct cli *c, json_t *result)
{
    autojson json_t *by_host = sorted_by(json_object_get(result, "usage"), "user");
    autojson json_t *rows = json_array(), *total = json_pack("{s:s}", "user", "(all)");
    json_t *sum = NULL;
    bool simulated = false;
    add_usage(total, NULL);
    json_foreach_item(row, by_host) {
        const char *user = json_get_str(row, "user", "");
        if (!sum || strcmp(json_get_str(sum, "user", ""), user) != 0)
            json_array_append_new(rows, sum = json_pack("{s:s}", "user", user));
        add_usage(sum, row);
        add_usage(total, row);
        simulated |= json_get_bool(row, "simulated", 0);
    }
    if (c->json) {
        autojson json_t *all =
            json_pack("{s:O,s:O,s:O,s:O}", "rows", rows, "total", total, "by_host", by_host,
                      "omitted", json_object_get(result, "omitted"));
        cli_print_json(all);
        return;
    }
    json_array_append(rows, total);
    json_foreach_item(row, rows)
        round_usage(row);
    PRINT_ROWS(c, rows, usage_columns);
    if (simulated)
        puts("\nThis includes SIMULATED devices.");
}

static void print_changes(const struct cli *c, json_t *result)
{
    const json_t *added = json_object_get(result, "added");
    const json_t *rules = added ? added : json_object_get(result, "cancelled");
    if (c->json)
        cli_print_json(rules);
    for (size_t i = 0; !c->json && i < json_array_size(rules); i++)
        printf("%s %s\n", added ? "Set" : "Cancelled",
               json_get_str(json_array_get(rules, i), "text", ""));
}

void admin_print(const struct cli *c, const char *verb, json_t *result)
{
    static const struct {
        const char *verb;
        void (*print)(const struct cli *c, json_t *result);
    } reports[] = {{"list", print_workloads}, {"hosts", print_hosts}, {"users", print_users},
                   {"rules", print_rules},    {"log", print_log},     {"usage", print_usage}};
    for (size_t i = 0; i < COUNTOF(reports); i++)
        if (!strcmp(reports[i].verb, verb)) {
            reports[i].print(c, result);
            return;
        }
    print_changes(c, result);
}

void admin_print_allowance(const json_t *allowance)
{
    json_foreach_item(limit, json_object_get(allowance, "limits")) {
        char resets[SYS_TIME_MAX];
        const char *name = json_get_str(limit, "name", "");
        if (!*json_get_str(limit, "limit", ""))
            continue;
        printf("Limit of %s: %s.", *name ? name : "this user", json_get_str(limit, "limit", ""));
        sys_time_iso(json_get_int(limit, "resets", 0) * 1000000, resets);
        if (json_object_get(limit, "gpu_hours"))
            printf(" %.2f of %g GPU-hours are left until %.10s %.5s UTC.",
                   number(limit, "gpu_hours_left"), number(limit, "gpu_hours"), resets,
                   resets + 11);
        putchar('\n');
    }
}
