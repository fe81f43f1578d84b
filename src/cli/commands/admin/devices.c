/* reitos devices: what this machine lends to cells, and who has it. */
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "broker/query.h"
#include "cli/core/ask.h"
#include "gate/protocol.h"
#include "shimc/shimc.h"

#define ASK_MS 5000

static char *joined(const json_t *list)
{
    struct buf b = BUF_INIT(1 << 16);
    json_foreach_item(v, list) {
        if (json_is_string(v))
            buf_add(&b, "%s%s", b.len ? " " : "", json_string_value(v));
        else
            buf_add(&b, "%s%lld", b.len ? " " : "", (long long)json_integer_value(v));
    }
    return b.data ? buf_steal(&b) : xstrdup("");
}

/* Returns the NOTEBOOK column for a kernel or job. Only a kernel's own server knows its notebook,
 * because the broker receives no names. The caller frees the result. */
static char *describe_owner(const json_t *kernels, const char *id)
{
    const json_t *kernel;
    if (!*id || text_starts_with(id, GATE_JOB_PREFIX))
        return xstrdup(id);
    if (ask_pick(kernels, id, &kernel, NULL) < 0)
        return xasprintf("%.8s (on another server)", id);
    const char *path = shimc_notebook(json_object_get(kernel, "annotation"));
    return *path ? xstrdup(path) : xasprintf("%.8s (no notebook)", id);
}

/* The answer has the queue's order and the preemption, which `interactive` sets together. */
static const char *describe_policy(const json_t *answer)
{
    const char *order = json_get_str(answer, "policy", "none");
    if (!strcmp(order, "fair-share") && json_get_int(answer, "preempt_s", 0) > 0)
        return "interactive (fair-share with preemption)";
    return order;
}

static void print_device(const json_t *v)
{
    long long foreign = json_get_int(v, "foreign", 0);
    printf("device   %s  %s  %lld of %lld MiB used%s", json_get_str(v, "id", ""),
           json_get_str(v, "name", ""), (long long)json_get_int(v, "used", 0) >> 20,
           (long long)json_get_int(v, "memory", 0) >> 20,
           json_get_bool(v, "lost", 0) ? "  NOT RESPONDING" : "");
    if (json_object_get(v, "busy"))
        printf("  %.0f %% busy", json_number_value(json_object_get(v, "busy")));
    if (json_get_int(v, "celsius", 0))
        printf("  %lld C", (long long)json_get_int(v, "celsius", 0));
    if (foreign)
        printf("  USED OUTSIDE THE QUEUE by %s",
               json_get_str(v, "foreign_names", "another process"));
    putchar('\n');
}

/* "idle, held until 14:03:20 UTC" */
static char *state_of(const json_t *loan)
{
    const char *state = json_get_str(loan, "state", ""), *until = json_get_str(loan, "until", "");
    const char *suspension = json_get_str(loan, "suspension", "");
    if (!strcmp(suspension, "saving"))
        return xstrdup("giving way");
    if (!strcmp(state, "waits"))
        return xasprintf("%s, position %lld",
                         !strcmp(suspension, "queued") ? "gave way" : "waiting",
                         (long long)json_get_int(loan, "before", 0) + 1);
    if (*json_get_str(loan, "reason", ""))
        return xasprintf("idle, cannot release: %s", json_get_str(loan, "reason", ""));
    long long mib = json_get_int(loan, "offloaded", 0) >> 20;
    if (mib)
        return xasprintf("idle, %lld MiB on the host", mib);
    if (!strcmp(state, "left")) /* its process is still there */
        return xstrdup("idle, on the GPU");
    if (!strcmp(state, "runs"))
        state = "running";
    return strlen(until) < 19 ? xstrdup(state)
                              : xasprintf("%s, held until %.8s UTC", state, until + 11);
}

/* Returns the LOST column, such as "12 s (4%)", which the caller frees. */
static char *describe_loss(const json_t *loan)
{
    double lost = json_number_value(json_object_get(loan, "lost_seconds"));
    double seconds = json_number_value(json_object_get(loan, "total_seconds"));
    if (lost < 1 || lost > seconds) /* a restart before the request is no share of its time */
        return xstrdup("");
    return xasprintf("%.0f s (%.0f%%)", lost, 100 * lost / seconds);
}

static void print_site(const json_t *site)
{
    json_foreach_item(host, json_object_get(site, "others")) {
        printf("host     %s: ", json_get_str(host, "host", ""));
        if (json_get_bool(host, "up", 0))
            printf("%lld of %lld devices free\n", (long long)json_get_int(host, "free", 0),
                   (long long)json_get_int(host, "devices", 0));
        else
            puts("unreachable");
    }
    if (json_get_str(site, "reason", NULL))
        printf("site     usage of other hosts is out of date: %s\n",
               json_get_str(site, "reason", ""));
}

/* The caller frees the result. */
static char *describe_residency(const json_t *tenant)
{
    const char *state = json_get_str(tenant, "state", "");
    long long mib = json_get_int(tenant, "offloaded", 0) >> 20;
    if (mib)
        return xasprintf("%s%lld MiB on the host", strcmp(state, "paused") ? "" : "paused, ", mib);
    if (!strcmp(state, "resident"))
        state = json_get_bool(tenant, "running", 0) ? "resident, running" : "resident, idle";
    return xstrdup(strcmp(state, "swapped") == 0 ? "on the host" : state);
}

static void print_tenants(struct cli *c, const json_t *answer, const json_t *kernels)
{
    static const struct cli_column columns[] = {
        {"user", "USER", 0},   {"notebook", "NOTEBOOK", 0}, {"mib", "GPU MiB", 1},
        {"state", "STATE", 0}, {"devices", "DEVICES", 0},
    };
    autojson json_t *rows = json_array();
    size_t hidden = json_get_str(answer, "broker", NULL) ? 0 : 1;
    json_foreach_item(v, json_object_get(answer, "tenants")) {
        autofree char *owner = describe_owner(kernels, json_get_str(v, "kernel", ""));
        autofree char *devices = joined(json_object_get(v, "devices"));
        autofree char *residency = describe_residency(v);
        autofree char *state =
            xasprintf("%s%s", residency,
                      json_get_bool(v, "checkpointable", 1) ? "" : ", cannot be checkpointed");
        json_array_append_new(rows, json_pack("{s:s,s:s,s:I,s:s,s:s}", "user",
                                              json_get_str(v, "user", ""), "notebook", owner, "mib",
                                              (json_int_t)json_get_int(v, "memory", 0) >> 20,
                                              "state", state, "devices", devices));
    }
    if (!json_array_size(rows))
        return;
    putchar('\n');
    cli_print_rows(c, rows, columns + hidden, COUNTOF(columns) - hidden);
}

static void print_text(struct cli *c, const json_t *answer, const json_t *kernels)
{
    static const struct cli_column columns[] = {
        {"user", "USER", 0},       {"notebook", "NOTEBOOK", 0}, {"state", "STATE", 0},
        {"need", "REQUEST", 0},    {"devices", "DEVICES", 0},   {"cores", "CORES", 0},
        {"seconds", "SECONDS", 1}, {"lost", "LOST", 1},
    };
    const json_t *devices = json_object_get(answer, "devices");
    const char *fault = json_get_str(answer, "fault", "");
    autofree char *cores = joined(json_object_get(answer, "cores"));
    const char *broker = json_get_str(answer, "broker", NULL);
    if (broker)
        printf("broker   %s\n", broker);
    printf("policy   %s\ncores    %s\nmemory   %lld MiB\n", describe_policy(answer), cores,
           (long long)(json_get_int(answer, "memory", 0) >> 20));
    long long preempt_s = json_get_int(answer, "preempt_s", 0);
    if (preempt_s > 0)
        printf("preempt  long runs give way to others after %lld s\n", preempt_s);
    if (*json_get_str(answer, "user_limit", ""))
        printf("limit    %s for each user\n", json_get_str(answer, "user_limit", ""));
    if (*json_get_str(answer, "group_limit", ""))
        printf("groups   %s\n", json_get_str(answer, "group_limit", ""));
    json_foreach_item(v, devices)
        print_device(v);
    print_site(json_object_get(answer, "site"));
    json_foreach_item(v, json_object_get(answer, "unleased")) {
        printf("unleased %s, pid %lld, on GPU %lld for %.0f s\n", json_get_str(v, "user", ""),
               (long long)json_get_int(v, "pid", 0), (long long)json_get_int(v, "device", 0),
               json_number_value(json_object_get(v, "seconds")));
    }
    if (*fault)
        printf("GPUs     %s\n", fault);
    autojson json_t *rows = json_array();
    json_foreach_item(v, json_object_get(answer, "loans")) {
        autofree char *owner = describe_owner(kernels, json_get_str(v, "kernel", ""));
        autofree char *has = joined(json_object_get(v, "devices"));
        autofree char *on = joined(json_object_get(v, "cores"));
        autofree char *state = state_of(v);
        autofree char *lost = describe_loss(v);
        json_array_append_new(
            rows, json_pack("{s:s,s:s,s:s,s:s,s:s,s:s,s:s,s:I}", "user",
                            json_get_str(v, "user", ""), "notebook", owner, "state", state, "need",
                            json_get_str(v, "request", json_get_str(v, "need", "")), "devices", has,
                            "cores", on, "lost", lost, "seconds",
                            (json_int_t)json_number_value(json_object_get(v, "seconds"))));
    }
    if (json_array_size(rows))
        cli_print_rows(c, rows, columns + !broker, COUNTOF(columns) - !broker);
    print_tenants(c, answer, kernels);
}

static int run_devices(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    autojson json_t *kernels = NULL;
    int rc = ask_shim(c, json_pack("{s:s}", "op", "devices"), ASK_MS, &answer, e);
    if (*c->conf.broker && strcmp(json_get_str(answer, "broker", ""), c->conf.broker) != 0) {
        log_setup(LOG_ERROR, 0, "reitos");
        json_decref(answer);
        answer = broker_query(c->conf.broker);
        rc = 0;
    }
    if (json_get_bool(answer, "unavailable", 0))
        return err_set(e, ERR_UNAVAILABLE, "%s: %s", json_get_str(answer, "broker", ""),
                       json_get_str(answer, "fault", ""));
    if (rc == 0)
        rc = ask_kernels(c, &kernels, e);
    if (rc < 0)
        return rc;
    json_object_del(answer, "re");
    if (c->json)
        cli_print_json(answer);
    else
        print_text(c, answer, kernels);
    if (json_get_bool(answer, "unready", 0))
        return err_set(e, ERR_UNAVAILABLE,
                       "the broker finds no GPU; give its container NVIDIA's driver and devices");
    return 0;
}

static const struct cli_option options[] = {CLI_BROKER, CLI_OUTPUT, CLI_OPTIONS_END};

const struct cli_command cli_devices = {
    .name = "devices",
    .operands = "",
    .summary = "show devices and cores, their leases, the queue and who has GPU memory",
    .description =
        "A cell gets a lease by a resource request, such as %%reitos gpu=1 cpu=4 mem=8G, or by "
        "using CUDA under --lend-gpus. With a broker, lists all users. Exit code 3 when the broker "
        "is unavailable, or serves pods and finds no GPU, or, without one, no kernel has been "
        "started yet.",
    .examples =
        "reitos devices\nreitos devices -o json | jq '.loans[] | select(.state == \"waits\")'",
    .options = options,
    .run = run_devices,
};
