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
#include "base/log.h"
#include "base/loop.h"
#include "base/sys.h"
#include "pool/pool_own.h"

#define SECOND 1000000LL
#define DISCOVERY_INTERVAL_US (10 * SECOND)
#define LOGIN_RETRY_US (60 * SECOND) /* services lock an account after repeated failures */
#define SUSPECT_US (3600 * SECOND)
#define BACKOFF_FACTOR 5 /* a failing call takes at most a sixth of the executor's time */
#define CONFLICTS_MAX 3

/* A call to the fabric. The worker thread uses only this and the racks' fabrics. */
struct call {
    struct pool *pool;
    void (*finish)(struct call *call);
    struct pool_device *device; /* NULL: discovery */
    bool attach;
    struct rack_call {
        bool wanted;
        int result;
        int64_t duration_us;
        struct err error;
        struct block *blocks;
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

static void run_call(void *arg)
{
    struct call *call = arg;
    for (size_t i = 0; i < POOL_RACKS_MAX; i++) {
        struct rack_call *c = &call->racks[i];
        struct fabric *f = call->pool->racks[i].fabric;
        int64_t start_us = sys.mono_us();
        if (!c->wanted)
            continue;
        c->blocks = call->device ? NULL : xcalloc(FABRIC_BLOCKS_MAX, sizeof *c->blocks);
        c->result = call->device
                        ? f->ops->set_attached(f, call->device->block.uri, call->attach, &c->error)
                        : f->ops->discover(f, c->blocks, &c->error);
        c->duration_us = sys.mono_us() - start_us;
    }
}

static void finish_call(void *arg)
{
    autofree struct call *call = arg;
    call->pool->is_calling = false;
    if (!call->pool->is_closing)
        call->finish(call);
    for (size_t i = 0; i < POOL_RACKS_MAX; i++)
        free(call->racks[i].blocks);
    executor_wake(call->pool);
}

static struct call *prepare_call(struct pool *p, struct pool_device *d, bool attach,
                                 void (*finish)(struct call *))
{
    assert(!p->is_calling);
    struct call *call = xcalloc(1, sizeof *call);
    *call = (struct call){.pool = p, .finish = finish, .device = d, .attach = attach};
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
    *d->error = '\0';
}

static void assign_slot(struct pool *p, struct pool_device *d)
{
    if (d->slot || d->block.kind != BLOCK_GPU || !d->block.reachable || !*d->block.identity ||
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
    start_call(prepare_call(p, NULL, false, finish_discovery));
}

/* ---- releases ---- */

static void finish_detach(struct call *call)
{
    struct pool_device *d = call->device;
    const struct rack_call *c = &call->racks[d->rack];
    if (c->result < 0) {
        if (!d->retry_us)
            log_warn("cannot detach a device; the broker keeps trying", "device", d->id, "reason",
                     c->error.msg, NULL);
        pool_copy_text(d->error, sizeof d->error, c->error.msg);
        d->retry_us = sys.mono_us() + SECOND + BACKOFF_FACTOR * c->duration_us;
        return;
    }
    log_info("detached a device", "device", d->id, "composition", d->claim.name, NULL);
    erase_claim(d);
    if (d->block.state != BLOCK_ELSEWHERE)
        d->block.state = BLOCK_FREE;
    call->pool->has_erased = true;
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
        start_call(prepare_call(p, d, false, finish_detach));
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
    struct pool_device *d = call->device;
    const struct rack_call *c = &call->racks[d->rack];
    if (c->result == 0) {
        d->block.state = BLOCK_ATTACHED;
        d->suspect_until_us = 0;
        return;
    }
    if (c->result == ERR_CONFLICT)
        d->block.state = BLOCK_ELSEWHERE;
    d->suspect_until_us = sys.wall_us() + SUSPECT_US;
    err_set(&call->pool->job->error, c->result, "cannot attach %s: %s", d->id, c->error.msg);
    roll_back(call->pool);
}

static void attach_next_device(struct pool *p)
{
    struct job *job = p->job;
    while (job->next < p->table.count) {
        struct pool_device *d = &p->table.devices[job->next++];
        if (d->claim.phase == CLAIM_ATTACHING) {
            start_call(prepare_call(p, d, true, finish_attach));
            return;
        }
    }
    job->stage = JOB_VERIFYING;
    job->deadline_us = sys.mono_us() + p->timeout_us;
    p->host->changed(p->arg);
}

/* Returns false while the host does not see all devices yet. */
static bool verify_on_host(struct pool *p)
{
    for (size_t i = 0; i < p->table.count; i++) {
        const struct pool_device *d = &p->table.devices[i];
        if (d->claim.phase != CLAIM_ATTACHING || p->host->is_visible(p->arg, d))
            continue;
        if (sys.mono_us() < p->job->deadline_us)
            return false;
        err_set(&p->job->error, ERR_TIMEOUT,
                "the fabric attached %s, but this host did not detect %s within %g s; check PCIe "
                "hot-plug",
                d->id, d->block.identity, (double)p->timeout_us / 1e6);
        roll_back(p);
        return true;
    }
    commit(p);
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
    struct call *call = prepare_call(p, NULL, false, finish_discovery);
    run_call(call); /* at once, so that the first inventory is labelled as simulated */
    finish_call(call);
}
