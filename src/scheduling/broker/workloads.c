/* What runs on this host, as the shims report it and as the leases show it. The broker learns a
 * kernel's ID, state, process, start time and memory, and nothing about its notebook. */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/allowance.h"

#define KERNELS_PER_CLIENT 2048
#define MEMORY_MAX_MIB ((int64_t)1 << 32)
#define STOP_GRACE_US (30 * SCHED_SECOND) /* longer than the shim takes to save and escalate */
#define STOP_NOW_US (2 * SCHED_SECOND)
#define UNLEASED_PREFIX "pid-"

/* Returns the broker's PID for the client's. Most reports repeat the last one, which is checked
 * first. */
static pid_t translate_pid(struct broker_client *client, const char *id, pid_t pid)
{
    pid_t last = (pid_t)json_get_int(json_object_get(client->kernels, id), "pid", 0);
    struct process found;
    if (!pid || client->depth == 0)
        return pid;
    if (container_inner_pid(last, client->depth) == pid)
        return last;
    peer_find_processes(client, &pid, 1, &found);
    return found.pid;
}

int workloads_receive(struct broker_client *client, const json_t *message, struct err *e)
{
    const char *id = json_get_str(message, "kernel", "");
    const char *state = json_get_str(message, "state", "");
    int64_t pid = json_get_int(message, "pid", 0), mib = json_get_int(message, "memory_mib", 0);
    int64_t started = json_get_int(message, "started", 0);
    if (!lease_name_valid(id) || !lease_name_valid(state) || pid < 0 || pid > INT32_MAX ||
        mib < 0 || mib > MEMORY_MAX_MIB || started < 0)
        return err_set(e, ERR_PROTOCOL, "invalid description of a kernel");
    pid = translate_pid(client, id, (pid_t)pid);
    client->memory_mib -= json_get_int(json_object_get(client->kernels, id), "memory_mib", 0);
    json_object_del(client->kernels, id);
    if (!strcmp(state, "gone") || json_object_size(client->kernels) >= KERNELS_PER_CLIENT)
        return 0;
    client->memory_mib += mib;
    json_object_set_new(client->kernels, id,
                        json_pack("{s:s,s:I,s:I,s:I}", "state", state, "pid", (json_int_t)pid,
                                  "memory_mib", (json_int_t)mib, "started", (json_int_t)started));
    return 0;
}

/* ---- listing ---- */

/* `rows` is keyed by user and ID, because users choose their jobs' names. */
static json_t *find_or_add_row(struct broker *b, json_t *rows, const char *user, const char *id,
                               const char *kind)
{
    autofree char *key = xasprintf("%s %s", id, user);
    if (!json_object_get(rows, key))
        json_object_set_new(rows, key,
                            json_pack("{s:s,s:s,s:s,s:s,s:s,s:i,s:n,s:n,s:s,s:s,s:[],s:n}", "id",
                                      id, "user", user, "host", b->admin.host, "kind", kind,
                                      "state", "running", "pid", 0, "memory_mib", "started",
                                      "lease", "", "request", "", "gpus", "seconds"));
    return json_object_get(rows, key);
}

static void add_lease(json_t *row, const struct lease *lease)
{
    static const char *const states[] = {"resident", "waiting", "running", "paused"};
    const struct loan *loan = &lease->loan;
    const struct loan_status *s = loan_status(loan);
    char need[NEED_TEXT_MAX];
    int64_t since_us = s->granted_us ? s->granted_us : s->asked_us;
    bool is_held = s->state == LOAN_HAS && loan->rests;
    json_object_update_new(
        row, json_pack("{s:s,s:s,s:f}", "lease", is_held ? "held" : states[s->state], "request",
                       s->state ? need_text(&loan->need, need) : "", "seconds",
                       (double)(sys.mono_us() - (s->state ? since_us : s->left_us)) / 1e6));
    for (uint64_t rest = lease_occupied(lease); rest; rest &= rest - 1)
        json_array_append_new(json_object_get(row, "gpus"), json_integer(__builtin_ctzll(rest)));
}

static void add_leases(struct broker *b, json_t *rows)
{
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        bool is_active = loan_state(&lease->loan) || lease_occupied(lease);
        if (!is_active && !lease->processes[0].pid)
            continue;
        json_t *row = find_or_add_row(b, rows, lease->account->name, lease->report.kernel, "job");
        if (!json_get_int(row, "pid", 0))
            json_set_int(row, "pid", lease->processes[0].pid);
        if (is_active)
            add_lease(row, lease);
    }
}

static void add_unleased(struct broker *b, json_t *rows)
{
    autojson json_t *unleased = unleased_model(b);
    json_foreach_item(use, unleased) {
        autofree char *id = xasprintf(UNLEASED_PREFIX "%d", (int)json_get_int(use, "pid", 0));
        json_t *row = find_or_add_row(b, rows, json_get_str(use, "user", ""), id, "process");
        json_object_update_new(row, json_pack("{s:s,s:O,s:O}", "lease", "unleased", "pid",
                                              json_object_get(use, "pid"), "seconds",
                                              json_object_get(use, "seconds")));
        json_array_append(json_object_get(row, "gpus"), json_object_get(use, "device"));
    }
}

static json_t *list_workloads(struct broker *b)
{
    autojson json_t *rows = json_object();
    json_t *list = json_array(), *value;
    const char *key;
    list_foreach_entry(const struct broker_client, client, &b->clients, link) {
        json_object_foreach(client->kernels, key, value)
        {
            json_object_update(find_or_add_row(b, rows, client->account->name, key, "kernel"),
                               value);
        }
    }
    add_leases(b, rows);
    add_unleased(b, rows);
    json_object_foreach(rows, key, value) json_array_append(list, value);
    return list;
}

static json_t *describe_host(struct broker *b, const json_t *workloads)
{
    autojson json_t *room = lend_room(b->lend);
    json_t *users = json_array();
    list_foreach_entry(const struct account, account, &b->accounts, link) {
        bool has_shim = false;
        list_foreach(link, &b->clients)
        {
            const struct broker_client *client = container_of(link, struct broker_client, link);
            has_shim |= client->account == account && client->is_shim;
        }
        if (has_shim)
            json_array_append_new(users, json_string(account->name));
    }
    return json_pack("{s:s,s:s,s:i,s:I,s:I,s:o}", "host", b->admin.host, "state",
                     b->admin.draining ? "drained" : "up", "gpus",
                     __builtin_popcountll(b->devices & ~b->detached), "free",
                     (json_int_t)json_get_int(room, "devices", 0), "kernels",
                     (json_int_t)json_array_size(workloads), "users", users);
}

json_t *workloads_model(struct broker *b)
{
    json_t *workloads = list_workloads(b), *users = json_array();
    list_foreach(it, &b->accounts) json_array_append_new(
        users, lend_allowance(b->lend, container_of(it, struct account, link)->name));
    return json_pack("{s:o,s:[o],s:o}", "kernels", workloads, "hosts", describe_host(b, workloads),
                     "users", users);
}

/* ---- stopping ---- */

/* Shims report PIDs, so only those of the workload's own user are believed. */
static void kill_later(struct broker *b, const json_t *row, int64_t delay_us)
{
    struct process process = process_identify((pid_t)json_get_int(row, "pid", 0));
    if (process.pid &&
        !strcmp(account_get(b, peer_owner(b, &process))->name, json_get_str(row, "user", "")))
        enforcement_kill_later(b, &process, delay_us);
}

static void stop_workload(struct broker *b, const json_t *row, const json_t *request)
{
    const char *id = json_get_str(row, "id", ""), *user = json_get_str(row, "user", "");
    bool now = json_get_bool(request, "now", 0);
    int64_t delay_us = now ? STOP_NOW_US : STOP_GRACE_US;
    if (!strcmp(json_get_str(row, "kind", ""), "process"))
        delay_us = 0;
    list_foreach_entry(struct broker_client, client, &b->clients, link) {
        if (client->is_shim && !strcmp(client->account->name, user))
            broker_link_send(client->connection,
                             json_pack("{s:s,s:s,s:s,s:b}", "op", "stop", "kernel", id, "by",
                                       json_get_str(request, "by", ""), "now", now));
    }
    list_foreach_entry(struct lease, lease, &b->leases, link) {
        if (strcmp(lease->report.kernel, id) != 0 || strcmp(lease->account->name, user) != 0)
            continue;
        for (size_t i = 0; i < COUNTOF(lease->processes); i++)
            enforcement_kill_later(b, &lease->processes[i], delay_us);
    }
    kill_later(b, row, delay_us);
}

int workloads_stop(struct broker *b, const json_t *request, json_t **ret, struct err *e)
{
    autojson json_t *workloads = list_workloads(b);
    const char *id = json_get_str(request, "subject", ""),
               *user = json_get_str(request, "user", "");
    json_foreach_item(row, workloads) {
        if (strcmp(json_get_str(row, "id", ""), id) != 0 ||
            strcmp(json_get_str(row, "user", ""), user) != 0)
            continue;
        autofree char *detail = xasprintf("%s %s of %s", json_get_str(row, "kind", ""), id, user);
        admin_log_change(b, json_get_str(request, "by", ""), "stop", detail);
        stop_workload(b, row, request);
        *ret = json_pack("{s:[O]}", "stopped", row);
        return 0;
    }
    return err_set(e, ERR_NOT_FOUND,
                   "that user has no such kernel or job on %s; see reitos admin list",
                   b->admin.host);
}
