/* Carries out plans as transactions, and detaches released devices.
 *
 * A transaction records its claims as attaching, attaches the devices, and commits with one write
 * of the journal. A failure or a restart turns attaching claims into releasing ones, so rollback,
 * recovery and an ordinary release are the same thing. Claims change only between calls to the
 * fabric, and during a transaction only through that transaction.
 */
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "pools/fabric/pool_own.h"

#define SECOND 1000000LL
#define DISCOVERY_INTERVAL_US (10 * SECOND)
#define LOGIN_RETRY_US (60 * SECOND) /* services lock an account after repeated failures */
#define SUSPECT_US (3600 * SECOND)
#define BACKOFF_FACTOR 5 /* a failing call takes at most a sixth of the executor's time */
#define CONFLICTS_MAX 3

enum operation { CALL_DISCOVER, CALL_ATTACH, CALL_DRAIN, CALL_REMOVE, CALL_DETACH };

/* A call to the fabric or the hook. The worker thread changes only this and the racks' fabrics. */
struct call {
    struct pool *pool;
    void (*finish)(struct call *call);
    struct pool_device *device; /* NULL: discovery */
    enum operation operation;
    bool has_changed_host; /* the fabric has attached the device, or the hook has removed it */
    char bus_address[FABRIC_TEXT_SIZE];
    const char *batch[FABRIC_BLOCKS_MAX]; /* URIs to detach together, including the device's */
    size_t batch_size;
    struct rack_call {
        bool wanted;
        int result;
        int64_t duration_us;
        struct err error;
        struct block *blocks;
        json_t *ignored;
    } racks[POOL_RACKS_MAX];
};

/* The journal may lag behind these changes, because a restart would repeat them. */
static void publish_changes(struct pool *p)
{
    struct err e = {0};
    if (pool_record(p, &e) < 0 && !p->journal_fault.code)
        log_error("the pool cannot be changed", "reason", e.msg, NULL);
    p->journal_fault = e;
    p->has_erased = false;
    p->host->changed(p->arg);
}

/* ---- calls to the fabric ---- */

static int run_hook(struct call *call, enum hook_event event, struct err *e)
{
    return hook_run(&call->pool->hook, event, call->device, call->bus_address, e);
}

static int run_operation(struct call *call, struct fabric *f, struct rack_call *c)
{
    const struct pool_device *d = call->device;
    int rc = 0;
    switch (call->operation) {
    case CALL_DISCOVER:
        c->blocks = xcalloc(FABRIC_BLOCKS_MAX, sizeof *c->blocks);
        c->ignored = json_array();
        return f->ops->discover(f, c->blocks, c->ignored, &c->error);
    case CALL_ATTACH:
        rc = f->ops->set_attached(f, d->block.uri, true, &c->error);
        call->has_changed_host = rc == 0;
        return rc < 0 ? rc : run_hook(call, HOOK_ATTACHED, &c->error);
    case CALL_DRAIN:
        return run_hook(call, HOOK_DRAIN, &c->error);
    case CALL_REMOVE:
        return run_hook(call, HOOK_REMOVE, &c->error);
    case CALL_DETACH:
        /* Each device's own call then confirms the change, or makes it and reports its failure. */
        if (call->batch_size > 1)
            IGNORE_RESULT(f->ops->detach_batch(f, call->batch, call->batch_size, NULL));
        if (d->drain == DRAIN_STARTED)
            rc = run_hook(call, HOOK_REMOVE, &c->error);
        call->has_changed_host = rc == 0;
        return rc < 0 ? rc : f->ops->set_attached(f, d->block.uri, false, &c->error);
    }
    return rc;
}

static void run_call(void *arg)
{
    struct call *call = arg;
    for (size_t i = 0; i < POOL_RACKS_MAX; i++) {
        struct rack_call *c = &call->racks[i];
        struct fabric *f = call->pool->racks[i].fabric;
        int64_t start_us = sys.mono_us();
        if (!c->wanted)
            continue;
        c->result = run_operation(call, f, c);
        c->duration_us = sys.mono_us() - start_us;
    }
}

static void finish_call(void *arg)
{
    autofree struct call *call = arg;
    call->pool->is_calling = false;
    if (!call->pool->is_closing)
        call->finish(call);
    for (size_t i = 0; i < POOL_RACKS_MAX; i++) {
        free(call->racks[i].blocks);
        json_decref(call->racks[i].ignored);
    }
    executor_wake(call->pool);
}

static struct call *prepare_call(struct pool *p, struct pool_device *d, enum operation operation,
                                 void (*finish)(struct call *))
{
    assert(!p->is_calling);
    struct call *call = xcalloc(1, sizeof *call);
    *call = (struct call){.pool = p, .finish = finish, .device = d, .operation = operation};
    if (d)
        memcpy(call->bus_address, d->bus_address, sizeof d->bus_address);
    for (size_t i = 0; i < p->table.racks; i++)
        call->racks[i].wanted = d ? i == d->rack : sys.mono_us() >= p->racks[i].retry_us;
    p->is_calling = true;
    return call;
}

static void start_call(struct call *call)
{
    loop_work(call->pool->loop, run_call, finish_call, call);
}

/* ---- discovery ---- */

static void erase_claim(struct pool_device *d)
{
    d->claim = (struct claim){0};
    d->unplugged = d->in_doubt = false;
    d->retry_us = 0;
    d->drain = DRAIN_NOT_STARTED;
    *d->error = *d->bus_address = '\0';
}

static void assign_slot(struct pool *p, struct pool_device *d)
{
    if (d->slot || d->block.kind != BLOCK_GPU || !d->block.reachable ||
        d->block.state == BLOCK_ATTACHED || !p->host->has_free_slot(p->arg))
        return;
    int last = 0;
    for (size_t i = 0; i < p->table.count; i++)
        last = p->table.devices[i].slot > last ? p->table.devices[i].slot : last;
    d->slot = last + 1;
    p->host->changed(p->arg);
}

/* Brings the claim in line with what the fabric reports. */
static void reconcile_device(struct pool_device *d)
{
    enum block_state state = d->block.state;
    bool is_linked = state == BLOCK_ATTACHED || state == BLOCK_PARTIAL;
    bool is_gone = !is_linked && state != BLOCK_UNKNOWN && state != BLOCK_CHANGING;
    if (d->claim.phase == CLAIM_ATTACHED && is_gone) {
        log_warn("a device was detached outside the broker", "device", d->id, "composition",
                 d->claim.name, NULL);
        erase_claim(d);
    } else if (!d->claim.phase && is_linked && d->suspect_until_us) {
        log_warn("the fabric attached a device after the rollback", "device", d->id, NULL);
        d->claim.phase = CLAIM_RELEASING;
        d->in_doubt = d->unplugged = true;
    } else if (is_gone && d->suspect_until_us < sys.wall_us()) {
        d->suspect_until_us = 0;
    }
}

static void merge_rack(struct pool *p, size_t rack, const struct rack_call *c)
{
    struct rack *r = &p->racks[rack];
    if (c->result < 0 && !r->fault.code)
        log_warn("cannot read a rack of the pool", "reason", c->error.msg, NULL);
    r->fault = c->result < 0 ? c->error : (struct err){0};
    json_decref(r->ignored);
    r->ignored = json_incref(c->ignored);
    r->retry_us = c->result < 0 ? sys.mono_us() + BACKOFF_FACTOR * c->duration_us : 0;
    r->retry_us += c->result == ERR_DENIED ? LOGIN_RETRY_US : 0;
    for (size_t i = 0; i < p->table.count; i++)
        if (p->table.devices[i].rack == rack)
            p->table.devices[i].block.state = BLOCK_UNKNOWN;
    for (int i = 0; i < c->result; i++) {
        struct pool_device *d = pool_table_add(&p->table, rack, c->blocks[i].uri);
        if (!d) {
            err_set(&r->fault, ERR_TOO_LARGE, "only %d devices are used", POOL_DEVICES_MAX);
            continue;
        }
        struct block known = d->block;
        d->block = c->blocks[i];
        if (d->claim.phase) { /* the host knows it by these until it is detached */
            d->block.kind = known.kind;
            memcpy(d->block.identity, known.identity, sizeof known.identity);
        }
        snprintf(d->owner, sizeof d->owner, "%s", json_get_str(p->owners, d->id, ""));
        reconcile_device(d);
        assign_slot(p, d);
    }
}

static void finish_discovery(struct call *call)
{
    struct pool *p = call->pool;
    for (size_t i = 0; i < p->table.racks; i++)
        if (call->racks[i].wanted)
            merge_rack(p, i, &call->racks[i]);
    p->discovery_us = sys.mono_us() + DISCOVERY_INTERVAL_US;
    publish_changes(p);
}

static void start_discovery(struct pool *p)
{
    start_call(prepare_call(p, NULL, CALL_DISCOVER, finish_discovery));
}

/* ---- releases ---- */

static void postpone_detach(struct pool_device *d, const struct rack_call *c)
{
    if (!d->retry_us)
        log_warn("cannot detach a device; the broker keeps trying", "device", d->id, "reason",
                 c->error.msg, NULL);
    pool_copy_text(d->error, sizeof d->error, c->error.msg);
    d->retry_us = sys.mono_us() + SECOND + BACKOFF_FACTOR * c->duration_us;
}

static void finish_drain(struct call *call)
{
    struct pool_device *d = call->device;
    if (call->racks[d->rack].result < 0) {
        postpone_detach(d, &call->racks[d->rack]);
        return;
    }
    d->drain = DRAIN_STARTED;
    memcpy(d->bus_address, call->bus_address, sizeof d->bus_address);
    call->pool->host->close_device(call->pool->arg, d);
}

/* A device whose attach has failed, or that has left by itself, has nothing to drain. */
static bool needs_drain(const struct pool *p, const struct pool_device *d)
{
    return d->drain == DRAIN_NOT_STARTED && hook_applies(&p->hook, d) &&
           d->block.state != BLOCK_FREE && d->block.state != BLOCK_ELSEWHERE &&
           d->block.state != BLOCK_UNAVAILABLE;
}

static void finish_detach(struct call *call)
{
    struct pool_device *d = call->device;
    if (call->racks[d->rack].result < 0) {
        d->drain = call->has_changed_host ? DRAIN_FINISHED : DRAIN_NOT_STARTED;
        postpone_detach(d, &call->racks[d->rack]);
        return;
    }
    log_info("detached a device", "device", d->id, "composition", d->claim.name, NULL);
    erase_claim(d);
    if (d->block.state != BLOCK_ELSEWHERE)
        d->block.state = BLOCK_FREE;
    call->pool->has_erased = true;
}

static void finish_removal(struct call *call)
{
    struct pool_device *d = call->device;
    d->drain = DRAIN_FINISHED;
    if (call->racks[d->rack].result < 0) {
        d->drain = DRAIN_NOT_STARTED;
        postpone_detach(d, &call->racks[d->rack]);
    }
}

/* Takes the rack's released devices from the host, one call at a time, and then detaches them
 * together. A device that has failed is retried alone, so that it holds up no other. */
static void advance_batch(struct pool *p, struct pool_device *first)
{
    const char *batch[FABRIC_BLOCKS_MAX];
    size_t size = 0;
    for (struct pool_device *d = first;
         d < p->table.devices + p->table.count && size < COUNTOF(batch); d++) {
        if (d->rack != first->rack || d->claim.phase != CLAIM_RELEASING || d->retry_us ||
            (d != first && p->host->is_in_use(p->arg, d)))
            continue;
        d->unplugged = d->in_doubt = true;
        p->host->changed(p->arg);
        if (needs_drain(p, d)) {
            start_call(prepare_call(p, d, CALL_DRAIN, finish_drain));
            return;
        }
        if (d->drain == DRAIN_STARTED) {
            start_call(prepare_call(p, d, CALL_REMOVE, finish_removal));
            return;
        }
        batch[size++] = d->block.uri;
    }
    struct call *call = prepare_call(p, first, CALL_DETACH, finish_detach);
    memcpy(call->batch, batch, size * sizeof *batch);
    call->batch_size = size;
    start_call(call);
}

/* Returns whether it has started a call. */
static bool start_detach(struct pool *p, bool retries)
{
    for (size_t i = 0; i < p->table.count; i++) {
        struct pool_device *d = &p->table.devices[i];
        bool is_due = !d->retry_us || (retries && d->retry_us <= sys.mono_us());
        if (d->claim.phase != CLAIM_RELEASING || !is_due || p->host->is_in_use(p->arg, d))
            continue;
        d->unplugged = d->in_doubt = true;
        p->host->changed(p->arg);
        if (p->racks[d->rack].fabric->ops->detach_batch && !d->retry_us)
            advance_batch(p, d);
        else if (needs_drain(p, d))
            start_call(prepare_call(p, d, CALL_DRAIN, finish_drain));
        else
            start_call(prepare_call(p, d, CALL_DETACH, finish_detach));
        return true;
    }
    if (p->has_erased) /* one write for a whole series of detaches */
        publish_changes(p);
    return false;
}

static void expire_claims(struct pool *p)
{
    int64_t now_us = sys.wall_us();
    bool changed = p->journal_fault.code != 0;
    for (size_t i = 0; i < p->table.count; i++) {
        struct claim *claim = &p->table.devices[i].claim;
        bool has_expired = claim->expires_us && claim->expires_us <= now_us;
        if (claim->phase != CLAIM_ATTACHED ||
            (!has_expired && (!*claim->holder || p->host->is_running(p->arg, claim->holder))))
            continue;
        log_info("releasing a device", "device", p->table.devices[i].id, "composition", claim->name,
                 "reason", has_expired ? "its ttl has expired" : "its process has exited", NULL);
        claim->phase = CLAIM_RELEASING;
        changed = true;
    }
    if (changed)
        publish_changes(p);
}

/* ---- transactions ---- */

static void roll_back_device(struct pool_device *d)
{
    d->claim.phase = CLAIM_RELEASING;
    d->in_doubt = d->unplugged = true; /* no kernel has had it */
}

static void roll_back(struct pool *p)
{
    struct job *job = p->job;
    assert(job->error.code);
    for (size_t i = 0; i < p->table.count; i++) {
        struct pool_device *d = &p->table.devices[i];
        if (d->claim.phase == CLAIM_ATTACHING && i < job->next)
            roll_back_device(d);
        else if (d->claim.phase == CLAIM_ATTACHING)
            erase_claim(d);
    }
    job->stage = JOB_DETACHING;
    publish_changes(p);
}

static void swap_claims(struct pool *p)
{
    for (size_t i = 0; i < p->table.count; i++) {
        struct claim before = p->table.devices[i].claim;
        if (!p->plan.steps[i].action)
            continue;
        p->table.devices[i].claim = p->plan.steps[i].claim;
        p->plan.steps[i].claim = before;
        pool_device_note_user(&p->table.devices[i]);
    }
}

static void commit(struct pool *p)
{
    swap_claims(p);
    if (pool_record(p, &p->job->error) < 0) {
        swap_claims(p);
        roll_back(p);
        return;
    }
    for (size_t i = 0; i < p->table.count; i++) {
        const struct pool_device *d = &p->table.devices[i];
        if (p->plan.steps[i].action == POOL_STEP_ATTACH)
            log_info("attached a device", "device", d->id, "composition", d->claim.name, "user",
                     d->claim.user, NULL);
        if (p->plan.steps[i].action)
            p->plan.steps[i].claim = d->claim;
    }
    p->job->stage = JOB_DETACHING;
    p->host->changed(p->arg);
}

static void finish_attach(struct call *call)
{
    struct pool *p = call->pool;
    struct pool_device *d = call->device;
    const struct rack_call *c = &call->racks[d->rack];
    if (call->has_changed_host)
        d->block.state = BLOCK_ATTACHED;
    if (c->result == 0) {
        d->suspect_until_us = 0;
        p->job->stage = JOB_VERIFYING;
        p->job->deadline_us = sys.mono_us() + p->timeout_us;
        p->host->changed(p->arg);
        return;
    }
    if (c->result == ERR_CONFLICT)
        d->block.state = BLOCK_ELSEWHERE;
    d->suspect_until_us = sys.wall_us() + SUSPECT_US;
    err_set(&p->job->error, c->result, "cannot attach %s: %s", d->id, c->error.msg);
    roll_back(p);
}

static void attach_next_device(struct pool *p)
{
    struct job *job = p->job;
    while (job->next < p->table.count) {
        struct pool_device *d = &p->table.devices[job->next++];
        if (d->claim.phase == CLAIM_ATTACHING) {
            p->host->expect_arrival(p->arg, d);
            start_call(prepare_call(p, d, CALL_ATTACH, finish_attach));
            return;
        }
    }
    commit(p);
}

/* A fabric need not know a device by the name that the host's driver does. Devices are attached
 * one at a time, so the one that has appeared is the one that was attached. */
static bool identify_arrival(struct pool *p, struct pool_device *d)
{
    autofree char *identity = p->host->find_arrival(p->arg, d);
    if (!identity)
        return false;
    pool_copy_text(d->block.identity, sizeof d->block.identity, identity);
    publish_changes(p);
    return p->host->is_visible(p->arg, d);
}

/* Returns false while the host does not see the device that was attached last. */
static bool verify_on_host(struct pool *p)
{
    struct pool_device *d = &p->table.devices[p->job->next - 1];
    assert(d->claim.phase == CLAIM_ATTACHING);
    if (p->host->is_visible(p->arg, d) || identify_arrival(p, d)) {
        p->job->stage = JOB_ATTACHING;
        return true;
    }
    if (sys.mono_us() < p->job->deadline_us)
        return false;
    err_set(&p->job->error, ERR_TIMEOUT,
            "the fabric attached %s, but this host did not detect it within %g s; check PCIe "
            "hot-plug",
            d->id, (double)p->timeout_us / 1e6);
    roll_back(p);
    return true;
}

static void begin_transaction(struct pool *p)
{
    struct job *job = p->job;
    const struct pool_request *r = &job->request;
    job->stage = JOB_DETACHING;
    if (r->verb == POOL_LIST ||
        pool_plan(&p->table, &p->quota, r, sys.wall_us(), &p->plan, &job->error) < 0 || r->dry_run)
        return;
    for (size_t i = 0; i < p->table.count; i++)
        if (p->plan.steps[i].action == POOL_STEP_ATTACH) {
            p->table.devices[i].claim = p->plan.steps[i].claim;
            p->table.devices[i].claim.phase = CLAIM_ATTACHING;
        }
    job->stage = JOB_ATTACHING;
    job->next = 0;
    if (pool_record(p, &job->error) < 0)
        roll_back(p);
}

/* A release is planned without the fabric, so that it is accepted while the fabric is down. */
static void start_job(struct pool *p)
{
    enum pool_verb verb = p->job->request.verb;
    p->job->stage = JOB_DISCOVERING;
    if (verb != POOL_FREE && verb != POOL_DETACH)
        start_discovery(p);
}

static void end_job(struct pool *p)
{
    struct job *job = p->job;
    if (job->error.code == ERR_CONFLICT && job->done && ++job->conflicts < CONFLICTS_MAX) {
        job->error = (struct err){0};
        job->stage = JOB_QUEUED;
        return;
    }
    p->job = NULL;
    pool_finish_job(job, report_job(p, job));
}

/* Returns false if the job must wait for the next tick. */
static bool advance_job(struct pool *p)
{
    struct job *job = p->job;
    if (!job->done && job->request.verb != POOL_FREE &&
        (job->stage == JOB_ATTACHING || job->stage == JOB_VERIFYING)) {
        err_set(&job->error, ERR_GONE, "the client has disconnected");
        roll_back(p);
    }
    switch (job->stage) {
    case JOB_QUEUED:
        start_job(p);
        break;
    case JOB_DISCOVERING:
        begin_transaction(p);
        break;
    case JOB_ATTACHING:
        attach_next_device(p);
        break;
    case JOB_VERIFYING:
        return verify_on_host(p);
    case JOB_DETACHING:
        if (!start_detach(p, false))
            end_job(p);
        break;
    }
    return true;
}

/* Returns false if there is nothing to do. Retries yield to requests, so that they starve none. */
static bool start_next_task(struct pool *p)
{
    expire_claims(p);
    if (start_detach(p, list_empty(&p->queue)))
        return true;
    if (!list_empty(&p->queue)) {
        p->job = container_of(p->queue.next, struct job, link);
        list_remove(&p->job->link);
        return true;
    }
    if (sys.mono_us() >= p->discovery_us)
        start_discovery(p);
    return false;
}

static void on_wake(void *arg)
{
    struct pool *p = arg;
    p->waker = loop_timer_stop(p->waker);
    while (!p->is_calling && (p->job ? advance_job(p) : start_next_task(p)))
        ;
}

void executor_wake(struct pool *p)
{
    if (!p->waker && !p->is_closing)
        p->waker = loop_timer_start(p->loop, 0, 0, on_wake, p);
}

void executor_recover(struct pool *p)
{
    struct fabric *simulated = p->is_simulated ? p->racks[0].fabric : NULL;
    for (size_t i = 0; i < p->table.count; i++) {
        struct pool_device *d = &p->table.devices[i];
        d->in_doubt = d->claim.phase == CLAIM_RELEASING;
        if (d->claim.phase == CLAIM_ATTACHING) {
            log_warn("rolling back an interrupted attach", "device", d->id, NULL);
            d->suspect_until_us = sys.wall_us() + SUSPECT_US;
            roll_back_device(d);
        }
        if (simulated && d->claim.phase) /* discovery drops a claim that it does not know */
            IGNORE_RESULT(simulated->ops->set_attached(simulated, d->block.uri, true, NULL));
    }
    publish_changes(p);
    if (!simulated)
        return;
    struct call *call = prepare_call(p, NULL, CALL_DISCOVER, finish_discovery);
    run_call(call); /* at once, so that the first inventory is labelled as simulated */
    finish_call(call);
}
