/* reitos pool: attaches and detaches the devices of a fabric, through the broker. */
#include "pools/fabric/pool.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "broker/broker.h"
#include "cli/commands/table.h"
#include "lease/broker_call.h"

#define SELECTION "gpu|nvme|model|device|dry-run"
#define SNAPSHOT_FILE_MAX ((size_t)1 << 20)

static const struct verb {
    const char *name, *operand; /* the latter NULL: it takes none */
    const char *options;
} verbs[] = {
    {"list", NULL, ""},
    {"compose", "NAME", SELECTION "|same|ttl"},
    {"attach", "NAME", SELECTION "|same|ttl"},
    {"detach", "NAME", SELECTION},
    {"free", "NAME", "dry-run"},
    {"snapshot", NULL, ""},
    {"apply", "FILE", "prune|dry-run"},
};

/* ---- the request ---- */

static int check_usage(const struct cli *c, struct err *e)
{
    const struct verb *verb = verbs;
    while (verb < verbs + COUNTOF(verbs) && strcmp(verb->name, c->operands[0]) != 0)
        verb++;
    if (verb == verbs + COUNTOF(verbs))
        return err_set(e, ERR_INVALID, "unknown action %.40s; see reitos help pool",
                       c->operands[0]);
    bool takes_devices = conf_word(verb->options, "device");
    if (c->noperands != (verb->operand ? 2 : 1) && !(takes_devices && c->noperands > 2))
        return err_set(e, ERR_INVALID, "%s takes %s; see reitos help pool", verb->name,
                       verb->operand ? verb->operand : "no operand");
    for (int i = 0; i < c->nvalues; i++) {
        const char *name = c->values[i].option->name;
        if (conf_word(SELECTION "|same|ttl|prune", name) && !conf_word(verb->options, name))
            return err_set(e, ERR_INVALID, "%s does not take --%s", verb->name, name);
    }
    return 0;
}

static int read_snapshot(const char *path, json_t **ret, struct err *e)
{
    autobuf struct buf raw = BUF_INIT(SNAPSHOT_FILE_MAX), storage = BUF_INIT(SNAPSHOT_FILE_MAX);
    struct slice text;
    int rc = strcmp(path, "-") ? fs_read_path(path, raw.max, &raw, e)
                               : fs_read_fd(STDIN_FILENO, raw.max, &raw, e);
    if (rc < 0)
        return rc;
    if (text_decode(buf_str(&raw), raw.len, &storage, &text, e) < 0 ||
        json_parse(text.data, text.len, ret, e) < 0)
        return err_wrap(e, "%s is not a JSON snapshot", path);
    return 0;
}

static void add_devices(json_t *devices, const char *list)
{
    while (*(list += strspn(list, ", "))) {
        json_array_append_new(devices, json_stringn_nocheck(list, strcspn(list, ", ")));
        list += strcspn(list, ", ");
    }
}

/* Returns NULL if none is named. */
static json_t *collect_devices(const struct cli *c)
{
    json_t *devices = cli_given(c, "device") || c->noperands > 2 ? json_array() : NULL;
    for (int i = 2; i < c->noperands; i++)
        add_devices(devices, c->operands[i]);
    for (int i = 0; cli_nth(c, "device", i); i++)
        add_devices(devices, cli_nth(c, "device", i));
    return devices;
}

static int build_request(const struct cli *c, json_t **ret, struct err *e)
{
    bool is_apply = !strcmp(c->operands[0], "apply");
    int64_t gpus = 0, drives = 0;
    json_t *snapshot = NULL, *devices = collect_devices(c);
    int rc = cli_number(c, "gpu", 0, &gpus, e);
    if (rc == 0)
        rc = cli_number(c, "nvme", 0, &drives, e);
    if (rc == 0 && is_apply)
        rc = read_snapshot(c->operands[1], &snapshot, e);
    autojson json_t *request = json_pack(
        "{s:s,s:s?,s:I,s:I,s:s?,s:s?,s:s?,s:b,s:b,s:o*,s:o*}", "verb", c->operands[0], "name",
        c->noperands > 1 && !is_apply ? c->operands[1] : NULL, "gpu", (json_int_t)gpus, "nvme",
        (json_int_t)drives, "model", cli_value(c, "model"), "same", cli_value(c, "same"), "ttl",
        cli_value(c, "ttl"), "dry_run", cli_given(c, "dry-run"), "prune", cli_given(c, "prune"),
        "devices", devices, "snapshot", snapshot);
    struct pool_request parsed;
    if (rc < 0)
        return rc;
    if (!request)
        return err_set(e, ERR_INVALID, "arguments must be valid UTF-8");
    if ((rc = pool_request_parse(request, &(struct pool_caller){0}, &parsed, e)) < 0)
        return rc;
    autofree char *text = json_text(request);
    if (strlen(text) > BROKER_LARGE_REQUEST_MAX - 64)
        return err_set(e, ERR_TOO_LARGE, "the request exceeds %d KiB",
                       BROKER_LARGE_REQUEST_MAX >> 10);
    *ret = STEAL(request);
    return 0;
}

/* ---- output ---- */

/* One line for each reason. */
static void print_ignored(const json_t *ignored)
{
    autojson json_t *by_reason = json_object();
    const char *reason;
    json_t *names;
    json_foreach_item(entry, ignored) {
        reason = json_get_str(entry, "reason", "");
        const char *before = json_get_str(by_reason, reason, "");
        json_object_set_new(
            by_reason, reason,
            json_sprintf("%s%s%s", before, *before ? ", " : "", json_get_str(entry, "id", "")));
    }
    json_object_foreach(by_reason, reason, names)
    {
        printf("Blocks ignored (%s): %s\n", reason, json_string_value(names));
    }
}

static void print_devices(const struct cli *c, const json_t *result)
{
    static const struct cli_column columns[] = {
        {"id", "DEVICE", 0},     {"kind", "KIND", 0},       {"model", "MODEL", 0},
        {"switch", "SWITCH", 0}, {"state", "STATE", 0},     {"composition", "COMPOSITION", 0},
        {"user", "USER", 0},     {"expires", "EXPIRES", 0}, {"owner", "OWNER", 0},
        {"note", "NOTE", 0}};
    const json_t *devices = json_object_get(result, "devices");
    const json_t *faults = json_object_get(result, "faults");
    json_foreach_item(device, devices) {
        const char *expires = json_get_str(device, "expires", "");
        json_object_set_new(device, "expires",
                            json_sprintf("%.19s%s", expires, *expires ? "Z" : ""));
    }
    cli_print_rows(c, devices, columns, COUNTOF(columns));
    print_ignored(json_object_get(result, "ignored"));
    json_foreach_item(fault, faults)
        fprintf(stderr, "reitos pool: %s\n", json_string_value(fault));
}

static void print_steps(const struct cli *c, const json_t *result)
{
    static const struct cli_column columns[] = {
        {"action", "ACTION", 0},           {"device", "DEVICE", 0}, {"model", "MODEL", 0},
        {"composition", "COMPOSITION", 0}, {"state", "STATE", 0},   {"note", "NOTE", 0}};
    const json_t *steps = json_object_get(result, "steps");
    for (size_t i = 0; i < json_array_size(steps); i++)
        json_object_update_missing(json_array_get(steps, i),
                                   json_array_get(json_object_get(result, "devices"), i));
    if (json_array_size(steps))
        cli_print_rows(c, steps, columns, COUNTOF(columns));
    if (!json_array_size(steps) || json_get_bool(result, "dry_run", 0))
        puts(json_array_size(steps) ? "Dry run: nothing was changed." : "Nothing to change.");
}

static int run_pool(struct cli *c, struct err *e)
{
    autojson json_t *request = NULL;
    autojson json_t *result = NULL;
    int rc = check_usage(c, e);
    if (rc < 0 || (rc = build_request(c, &request, e)) < 0)
        return rc;
    if ((rc = broker_call_blocking(c->conf.broker, &BROKER_CALL_POOL, request, &result, e)) < 0)
        return rc;
    if (c->json || !strcmp(c->operands[0], "snapshot"))
        cli_print_json(result);
    else if (!strcmp(c->operands[0], "list"))
        print_devices(c, result);
    else
        print_steps(c, result);
    /* Programs that ask for JSON find the faults there. */
    return !c->json && json_array_size(json_object_get(result, "faults")) ? 1 : 0;
}

static const struct cli_option options[] = {
    {"gpu", 0, "N", "number of GPUs"},
    {"nvme", 0, "N", "number of NVMe drives"},
    {"model", 0, "TEXT", "only GPUs whose model contains TEXT"},
    {"same", 0, "switch|zone", "what all devices of the composition must share"},
    {"device", 0, "ID,...", "these devices, instead of a number; also as operands after NAME"},
    {"ttl", 0, "DURATION", "free the composition after this time, such as 2h (default: never)"},
    {"prune", 0, NULL, "apply: also free the compositions that FILE does not list"},
    {"dry-run", 0, NULL, "print the plan and change nothing"},
    CLI_BROKER,
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_pool = {
    .name = "pool",
    .operands = "list|compose|attach|detach|free|snapshot|apply [NAME [DEVICE...]|FILE]",
    .summary = "attach GPUs and NVMe drives from a composable fabric to this host",
    .description =
        "compose creates a named set of devices, attach and detach change it, and free returns it. "
        "snapshot prints your compositions as JSON, and apply restores them from FILE (-: standard "
        "input). Needs a broker that was started with --pool.",
    .examples = "reitos pool compose train --gpu 2 --same switch --ttl 2h\n"
                "reitos pool snapshot > layout.json\nreitos pool free train",
    .options = options,
    .min = 1,
    .max = -1,
    .run = run_pool,
};
