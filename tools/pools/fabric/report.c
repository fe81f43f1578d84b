/* The pool's replies, as JSON. */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "pools/fabric/pool_own.h"

/* Messages may have been cut in the middle of a character. */
static json_t *safe_string(const char *text)
{
    char ascii[ERR_MSG_MAX];
    json_t *value = json_string(text);
    pool_copy_text(ascii, sizeof ascii, text);
    return value ? value : json_string(ascii);
}

static const char *explain_state(const struct pool *p, const struct pool_device *d)
{
    const struct block *b = &d->block;
    if (d->claim.phase == CLAIM_RELEASING)
        return *d->error ? d->error : d->unplugged ? "detaching" : "waiting until it is not in use";
    if (b->state == BLOCK_UNKNOWN)
        return "its rack does not report it";
    if (b->state == BLOCK_PARTIAL || b->state == BLOCK_UNAVAILABLE)
        return "the fabric reports a fault";
    if (pool_device_is_free(d) && pool_device_is_private(&p->table, d))
        return "not erased, so only for its last user";
    if (d->claim.phase || pool_device_is_free(d) || b->state == BLOCK_ELSEWHERE)
        return "";
    if (b->state != BLOCK_FREE)
        return b->state == BLOCK_ATTACHED ? "attached outside the broker" : "being changed";
    if (!b->reachable)
        return "not in a zone or group of this host";
    return "this host supports no more GPUs";
}

static json_t *describe_device(const struct pool *p, const struct pool_device *d)
{
    char expires[SYS_TIME_MAX];
    const struct claim *claim = &d->claim;
    bool is_attached = claim->phase == CLAIM_ATTACHED;
    autofree char *path = is_attached ? p->host->find_path(p->arg, d) : NULL;
    return json_pack("{s:s,s:s,s:s,s:i,s:s,s:s,s:s,s:s,s:s,s:s,s:s,s:s?,s:s?}", "id", d->id, "kind",
                     pool_kind_names[d->block.kind], "model", d->block.model, "rack",
                     (int)d->rack + 1, "zone", d->block.zone, "switch", d->block.pcie_switch,
                     "state", pool_device_state(d), "note", explain_state(p, d), "owner", d->owner,
                     "composition", claim->name, "user", claim->user, "expires",
                     is_attached && claim->expires_us ? sys_time_iso(claim->expires_us, expires)
                                                      : NULL,
                     "path", path);
}

static int compare_devices(const void *a, const void *b)
{
    const struct pool_device *const *x = a, *const *y = b;
    return strverscmp((*x)->id, (*y)->id);
}

/* By ID, because the table's order depends on the journal. The caller frees the array. */
static const struct pool_device **sort_devices(const struct pool_table *table)
{
    const struct pool_device **sorted = xcalloc(table->count + 1, sizeof *sorted);
    for (size_t i = 0; i < table->count; i++)
        sorted[i] = &table->devices[i];
    qsort(sorted, table->count, sizeof *sorted, compare_devices);
    return sorted;
}

static json_t *describe_ignored(const struct pool *p)
{
    json_t *all = json_array();
    for (size_t rack = 0; rack < p->table.racks; rack++)
        json_foreach_item(item, p->racks[rack].ignored) {
            json_t *entry = json_copy(item);
            json_set_int(entry, "rack", (json_int_t)rack + 1);
            json_array_append_new(all, entry);
        }
    return all;
}

json_t *pool_report(const struct pool *p)
{
    autofree const struct pool_device **sorted = sort_devices(&p->table);
    json_t *devices = json_array(), *faults = json_array();
    int queued = 0;
    for (size_t i = 0; i < p->table.count; i++)
        json_array_append_new(devices, describe_device(p, sorted[i]));
    for (size_t i = 0; i < p->table.racks; i++)
        if (p->racks[i].fault.code)
            json_array_append_new(faults, safe_string(p->racks[i].fault.msg));
    if (p->journal_fault.code)
        json_array_append_new(faults, safe_string(p->journal_fault.msg));
    list_foreach(it, &p->queue) queued++;
    return json_pack("{s:b,s:o,s:o,s:o,s:i}", "simulated", p->is_simulated, "devices", devices,
                     "ignored", describe_ignored(p), "faults", faults, "queued", queued);
}

json_t *report_snapshot(const struct pool *p, const struct pool_caller *caller)
{
    autofree const struct pool_device **sorted = sort_devices(&p->table);
    autojson json_t *by_name = json_object();
    json_t *compositions = json_array();
    for (size_t i = 0; i < p->table.count; i++) {
        const struct claim *claim = &sorted[i]->claim;
        if (claim->phase != CLAIM_ATTACHED || !strcmp(claim->name, POOL_AUTOMATIC) ||
            (!caller->is_admin && strcmp(claim->user, caller->user) != 0))
            continue;
        json_t *entry = json_object_get(by_name, claim->name);
        if (!entry) {
            int64_t seconds = (claim->expires_us - sys.wall_us()) / 1000000;
            entry =
                json_pack("{s:s,s:s,s:[]}", "name", claim->name, "user", claim->user, "devices");
            if (claim->expires_us)
                json_set_int(entry, "ttl", seconds > 0 ? seconds : 1);
            json_object_set(by_name, claim->name, entry);
            json_array_append_new(compositions, entry);
        }
        json_array_append_new(json_object_get(entry, "devices"), json_string(sorted[i]->id));
    }
    return json_pack("{s:i,s:o}", "version", POOL_SNAPSHOT_VERSION, "compositions", compositions);
}

json_t *report_error(const struct err *e)
{
    return json_pack("{s:s,s:o}", "error", err_name(e->code), "text", safe_string(e->msg));
}

static json_t *report_failure(const struct pool *p, const struct job *job)
{
    struct err e = job->error;
    /* A rack that cannot be read is the likely reason for missing devices. */
    for (size_t i = 0; i < p->table.racks && (e.code == ERR_LIMIT || e.code == ERR_NOT_FOUND); i++)
        if (p->racks[i].fault.code && job->request.verb != POOL_FREE &&
            job->request.verb != POOL_DETACH)
            err_set(&e, ERR_UNAVAILABLE, "cannot read a rack (%s), and %s", p->racks[i].fault.msg,
                    job->error.msg);
    json_t *reply = report_error(&e);
    const struct pool_selector *nearest = &p->plan.nearest;
    if (job->error.code == ERR_LIMIT && nearest->count[BLOCK_GPU] + nearest->count[BLOCK_NVME])
        json_object_set_new(reply, "nearest",
                            json_pack("{s:i,s:i,s:s*,s:s*}", "gpu", nearest->count[BLOCK_GPU],
                                      "nvme", nearest->count[BLOCK_NVME], "model",
                                      *nearest->model ? nearest->model : NULL, "same",
                                      nearest->same == SCOPE_ANY    ? NULL
                                      : nearest->same == SCOPE_ZONE ? "zone"
                                                                    : "switch"));
    return reply;
}

json_t *report_job(const struct pool *p, const struct job *job)
{
    static const char *const actions[] = {"", "attach", "move", "update", "detach"};
    if (job->error.code)
        return report_failure(p, job);
    if (job->request.verb == POOL_LIST)
        return json_pack("{s:o}", "result", pool_report(p));
    autofree const struct pool_device **sorted = sort_devices(&p->table);
    json_t *steps = json_array(), *devices = json_array();
    for (size_t i = 0; i < p->table.count; i++) {
        const struct pool_step *step = &p->plan.steps[sorted[i] - p->table.devices];
        if (!step->action)
            continue;
        json_array_append_new(steps,
                              json_pack("{s:s,s:s,s:s}", "action", actions[step->action], "device",
                                        sorted[i]->id, "composition", step->claim.name));
        json_array_append_new(devices, describe_device(p, sorted[i]));
    }
    return json_pack("{s:{s:b,s:b,s:o,s:o}}", "result", "simulated", p->is_simulated, "dry_run",
                     job->request.dry_run, "steps", steps, "devices", devices);
}
