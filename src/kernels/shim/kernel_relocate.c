/* Lets a cell that has stepped aside (kernel_preempt.c) continue on another node of a cluster.
 *
 *     HERE --> SEEKING --> HANDED_OVER
 *
 * The kernel gets no new process until the daemon has either asked it to leave or found no free
 * node (clusters/cluster/room.c). A cell that then waits here for its lease can still leave, until
 * it has been sent to the new process. The target takes the cell from the journal, and those behind
 * it from the transfer record. All of them also stay in this queue, where nothing starts while the
 * kernel leaves.
 *
 * If no node takes the cell, it is PINNED until it has started here, so that a drain cannot keep it
 * from running. If a node may have taken it without saying so, it fails here instead, and its
 * savepoint is offered (kernel_new_epoch()). */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "shim/held.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"

#define SEEK_MS 3000                  /* until the daemon must have answered */
#define RETRY_US (600 * SCHED_SECOND) /* each failed attempt costs the cell a restart */
/* Queued cells arrive by two routes, and a shim recognizes only so many duplicates. */
#define QUEUED_MAX (DELIVERY_RECENT / 2)

enum relocation { HERE, SEEKING, HANDED_OVER, PINNED };

struct kernel_relocate {
    enum relocation state;
    struct loop_timer *deadline; /* while SEEKING */
    char *failure;               /* of the cell's last migration; or NULL */
    int64_t failed_us;           /* monotonic */
};

static void enter_state(struct kernel *k, enum relocation to)
{
    struct kernel_relocate *r = k->relocate;
    if (r->state == to)
        return;
    r->deadline = loop_timer_stop(r->deadline);
    r->state = to;
    k->host->changed(k->host->arg, k, 1);
}

bool kernel_relocate_has_cell(const struct kernel *k)
{
    return k->host->others && kernel_preempt_is_away(k) && !execq_running(k->queue);
}

/* Returns the ticket of a cell that waits to continue, or NULL. New reference. */
static json_t *waiting_ticket(const struct kernel *k)
{
    return kernel_relocate_has_cell(k) ? suspended_ticket(execq_next_cell(k->queue)) : NULL;
}

/* Returns the running cell's request, with the GPUs that it uses without one. New reference. */
static json_t *describe_need(const struct kernel *k)
{
    struct sched_need need = {0};
    char text[NEED_TEXT_MAX];
    if (kernel_lease_cell(k))
        need = k->loan.need;
    if (!need.devices)
        need.devices = (uint32_t)__builtin_popcountll(gpu_tenant_devices(&k->gpu, 0));
    need.share = SCHED_WHOLE; /* nodes report only whole free GPUs */
    return json_string(need_text(&need, text));
}

static const char *find_queue_obstacle(const struct kernel *k)
{
    return execq_waiting(k->queue) > QUEUED_MAX ? "too many cells are queued behind it" : NULL;
}

/* ---- while the cell runs ---- */

void kernel_relocate_begin(struct kernel *k, const struct jmsg *cell)
{
    assert(k->relocate->state != HANDED_OVER);
    enter_state(k, HERE);
    if (k->relocate->failure && !suspended_is_preempted(cell))
        kernel_relocate_allow_retry(k);
}

void kernel_relocate_allow_retry(struct kernel *k)
{
    free(STEAL(k->relocate->failure));
    if (k->relocate->state == PINNED)
        enter_state(k, HERE);
}

static const char *find_running_obstacle(struct kernel *k)
{
    const struct kernel_relocate *r = k->relocate;
    if (!kernel_keeps_state(k))
        return "its kernel does not save its state";
    if (r->failure && sys.mono_us() - r->failed_us < RETRY_US)
        return r->failure;
    const char *obstacle = find_queue_obstacle(k);
    return obstacle ? obstacle : kernel_preempt_obstacle(k);
}

int kernel_step_aside(struct kernel *k, bool now, json_t *result, struct err *e)
{
    if (!execq_running(k->queue))
        return err_set(e, ERR_NOT_FOUND, "no cell is running");
    const char *obstacle = find_running_obstacle(k);
    if (obstacle)
        return err_set(e, ERR_BUSY, "%s", obstacle);
    json_object_set_new(result, "need", describe_need(k));
    if (now)
        kernel_preempt_request(k);
    return 0;
}

void kernel_relocate_note_need(const struct kernel *k, json_t *ticket)
{
    if (k->host->others)
        json_object_set_new(ticket, "uses", describe_need(k));
}

/* ---- while it waits ---- */

void kernel_relocate_inherit_need(struct kernel *k, const json_t *ticket)
{
    struct sched_need need = {0};
    const char *text = json_get_str(ticket, "uses", "");
    assert(!loan_state(&k->loan));
    if (need_parse(text, strlen(text), &need, NULL) == 0)
        k->loan.need = need; /* the new process must see as many GPUs as the last one */
}

static void on_deadline(void *arg)
{
    enter_state(arg, HERE);
    kernel_wake(arg);
}

void kernel_relocate_seek(struct kernel *k)
{
    if (!kernel_relocate_has_cell(k))
        return;
    assert(k->relocate->state == HERE);
    enter_state(k, SEEKING);
    k->relocate->deadline = loop_timer_start(k->host->loop, SEEK_MS, 0, on_deadline, k);
}

bool kernel_relocate_seeks(const struct kernel *k)
{
    return k->relocate->state == SEEKING;
}

const char *kernel_relocate_refusal(const struct kernel *k)
{
    autojson json_t *ticket = waiting_ticket(k);
    if (!ticket)
        return NULL;
    if (k->relocate->state == PINNED)
        return k->relocate->failure;
    if (json_get_bool(ticket, "reads_natively", 0))
        return MSG_STAY_FOR_NATIVE_READS_TEXT;
    if (!json_is_array(json_object_get(ticket, "paths")))
        return "its files could not be listed";
    return find_queue_obstacle(k);
}

/* Passes on all that waits, except for the first cell. The cells return to the queue. */
static void share_queue(struct kernel *k, kernel_pass_fn *pass, void *arg)
{
    struct held cells;
    struct jmsg *m;
    held_init(&cells, k->id);
    for (; (m = execq_take(k->queue)); jmsg_unref(m)) {
        bool is_cell = jmsg_is(m, "execute_request");
        if (!is_cell || cells.count)
            pass(arg, m);
        if (is_cell)
            held_push(&cells, m);
    }
    for (; (m = kernel_hand_over(k)); jmsg_unref(m))
        pass(arg, m);
    for (; (m = held_take(&cells)); jmsg_unref(m))
        IGNORE_RESULT(execq_push(k->queue, m, NULL)); /* it has just fitted */
}

int kernel_hand_over_cell(struct kernel *k, kernel_pass_fn *pass, void *arg, json_t *result,
                          struct err *e)
{
    assert(k->state == KSTATE_ASLEEP);
    autojson json_t *ticket = waiting_ticket(k);
    if (!ticket)
        return 0;
    const char *refusal = kernel_relocate_refusal(k);
    if (refusal) {
        err_set(e, ERR_BUSY, "%s", refusal);
        kernel_pin_cell(k, e->msg);
        return e->code;
    }
    if (k->relocate->state != HANDED_OVER) { /* requests to leave that timed out are answered too */
        enter_state(k, HANDED_OVER);
        share_queue(k, pass, arg);
    }
    json_object_set_new(result, "cell",
                        json_pack("{s:s,s:O,s:I}", "need", json_get_str(ticket, "uses", ""),
                                  "paths", json_object_get(ticket, "paths"), "head",
                                  (json_int_t)journal_head(k->journal)));
    return 1;
}

bool kernel_has_handed_over_cell(const struct kernel *k)
{
    return k->relocate->state == HANDED_OVER;
}

void kernel_pin_cell(struct kernel *k, const char *why)
{
    if (!kernel_relocate_has_cell(k))
        return;
    free(k->relocate->failure);
    k->relocate->failure = xstrdup(why);
    k->relocate->failed_us = sys.mono_us();
    enter_state(k, PINNED);
}

void kernel_relocate_stay(struct kernel *k)
{
    if (k->relocate->state != PINNED)
        enter_state(k, HERE);
}

void kernel_relocate_describe(const struct kernel *k, json_t *model)
{
    autojson json_t *ticket = waiting_ticket(k);
    if (!ticket)
        return;
    bool is_queued = loan_state(&k->loan) == LOAN_WAITS && !lend_limited(k->host->lend, &k->loan);
    json_object_set_new(
        model, "aside",
        json_pack("{s:s,s:b,s:b,s:s*,s:b}", "need", json_get_str(ticket, "uses", ""), "seeks",
                  kernel_relocate_seeks(k), "queued", is_queued, "stays",
                  kernel_relocate_refusal(k), "interrupted", kernel_preempt_is_interrupted(k)));
}

void kernel_relocate_init(struct kernel *k)
{
    k->relocate = xcalloc(1, sizeof *k->relocate);
}

void kernel_relocate_free(struct kernel *k)
{
    loop_timer_stop(k->relocate->deadline);
    free(k->relocate->failure);
    free(k->relocate);
}
