/* Devices for the cells of one kernel: a cell that needs some waits in front of the queue until it
 * has them, says so in its output, and gives them back when it ends. kernel_need.c tells what it
 * needs.
 *
 * What a cell has left running in the background (`!python train.py &`) keeps its devices, as long
 * as it does something.
 *
 * The shim reports the progress of a resource request with `display_data` and `update_display_data`
 * (`display_id` `reitos-queue-MSG_ID`) and clears it when the cell starts. Pauses use
 * `reitos-pause-MSG_ID`.
 *
 * The dispatched request has `reitos: {devices: [id], cores: [number]}` in its metadata, plus
 * `until` (Unix time) during a hold. For a kernel without `reitos state`, the request line is
 * replaced by an empty line.
 */
#include <signal.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "lease/residency.h"
#include "shim/kernel_own.h"

#define TELL_MS 300 /* who waits for less is not told */
#define TELL_AGAIN_MS 1000
#define LOOK_MS 500 /* at what a cell has left running */

struct kernel_lease {
    struct jmsg *cell; /* that the loan is for; or NULL */
    int64_t hold_us;   /* how long that cell asks to keep it; or 0 */
    char *denial;      /* why the broker denied its request; or NULL */

    /* the cell's notice while it waits */
    uint32_t place; /* in the queue; 0: none is shown */
    char *place_text;
    struct loop_timer *place_timer;

    /* pauses */
    int halted;        /* the cell's processes are stopped, or those that it has left running */
    int64_t paused_us; /* their sum; during one, less the time when it started */
    int pauses;

    /* the process */
    pid_t pinned;  /* the one that is restricted to some cores; or 0 */
    pid_t bound;   /* the one that has used devices, and is restricted to them; or 0 */
    uint64_t sees; /* those devices */
    char *stays;   /* why it cannot be replaced; or NULL */
    int yields;    /* others wait for its devices */

    /* after the cell */
    struct loop_timer *background_timer; /* polls what it has left running */
    int64_t below_us;                    /* the CPU time of those processes */
    int64_t run_us;                      /* of the cell; the lease may last longer */
};

/* ---- what the cell's output says meanwhile ---- */

static void show(struct kernel *k, const char *what, const char *text, int again)
{
    kernel_show(k, k->lease->cell, what, text, again);
}

static void tell_place(void *arg);

static void tell_later(struct kernel *k, unsigned ms)
{
    loop_timer_stop(k->lease->place_timer);
    k->lease->place_timer = loop_timer_start(k->host->loop, ms, 0, tell_place, k);
}

/* While it is in the queue, its kernel counts as busy. */
static void set_place(struct kernel *k, uint32_t place)
{
    int changes = !k->lease->place != !place;
    k->lease->place = place;
    if (changes)
        k->host->changed(k->host->arg, k, 0);
}

static void tell_place(void *arg)
{
    struct kernel *k = arg;
    tell_later(k, TELL_AGAIN_MS);
    lend_look(k->host->lend);
    if (kernel_preempt_is_away(k))
        return; /* its own notice shows the wait */
    autofree char *text = residency_describe_wait(k->host->lend, &k->loan);
    if (!text || (k->lease->place && !strcmp(text, k->lease->place_text)))
        return;
    kernel_announce(k, k->lease->cell);
    show(k, MSG_QUEUE_WAIT, text, k->lease->place > 0);
    set_place(k, lend_place(k->host->lend, &k->loan) + 1);
    free(k->lease->place_text);
    k->lease->place_text = STEAL(text);
}

static void tell_no_more(struct kernel *k)
{
    k->lease->place_timer = loop_timer_stop(k->lease->place_timer);
    if (k->lease->place)
        kernel_unshow(k, k->lease->cell, MSG_QUEUE_WAIT);
    set_place(k, 0);
}

void kernel_lease_show_cancelled(struct kernel *k)
{
    char need[NEED_TEXT_MAX];
    autofree char *text =
        xasprintf("Not run: cancelled while waiting for %s.", need_text(&k->loan.need, need));
    if (k->lease->place)
        show(k, MSG_QUEUE_WAIT, text, 1);
    set_place(k, 0);
}

/* ---- the loan ---- */

/* Threads and children follow, and new ones have it from those that start them. */
static void pin(struct kernel *k)
{
    if (!k->pid || !loan_status(&k->loan)->ncores)
        return;
    k->lease->pinned = k->pid;
    kproc_pin(k->pid, k->lease->below_us > 0, loan_status(&k->loan)->cores,
              loan_status(&k->loan)->ncores);
}

static void unpin(struct kernel *k)
{
    if (k->lease->pinned && k->lease->pinned == k->pid) {
        struct proc_attributes usual;
        proc_attributes_from_json(json_object_get(k->spec, "attributes"), &usual);
        kproc_pin(k->pid, k->lease->below_us > 0, usual.cores, usual.ncores);
    }
    k->lease->pinned = 0;
}

int kernel_lease_holds(const struct kernel *k)
{
    return loan_state(&k->loan) && k->pid && k->pid == loan_pid(&k->loan) &&
           sys.mono_us() < k->loan.hold_until_us;
}

void kernel_lease_begin(struct kernel *k)
{
    if (!k->lease->cell)
        return;
    if (loan_devices(&k->loan) && k->lease->bound != k->pid) {
        k->lease->bound = k->pid;
        k->lease->sees = loan_devices(&k->loan);
    }
    if (!k->pid)
        return; /* it has just died */
    lend_runs(k->host->lend, &k->loan, k->pid);
    if (k->lease->hold_us)
        k->loan.hold_until_us = sys.mono_us() + k->lease->hold_us;
    k->lease->hold_us = 0;
    k->lease->below_us = kproc_below(k->pid).used_us;
    pin(k);
    kernel_memory_watch(k);
}

/* Says in a cell that runs how long it has been paused. */
static void tell_pause(struct kernel *k, int begins)
{
    int64_t now = sys.mono_us();
    k->lease->paused_us += begins ? -now : now;
    autofree char *text =
        begins ? xstrdup("Paused so that other cells can run. It resumes automatically.")
               : xasprintf("Paused for a total of %.1f s so that other cells could run.",
                           (double)k->lease->paused_us / 1e6);
    show(k, MSG_CELL_PAUSED, text, k->lease->pauses++ > 0);
}

/* Stops the cell, or what it has left running: then the kernel itself still serves. */
static void halt(struct kernel *k, int stop)
{
    int sig = stop ? SIGSTOP : SIGCONT;
    if (k->lease->halted == stop)
        return;
    k->lease->halted = stop;
    if (k->pid && !k->lease->cell)
        kproc_signal_below(k->pid, sig);
    else if (k->pid)
        kproc_sweep(k->pid, k->id, sig);
    if (!stop)
        kernel_pageout_end(k);
    else if (k->lease->cell)
        kernel_pageout_begin(k);
    if (k->lease->cell)
        tell_pause(k, stop);
}

/* Over its GPU quota, a running cell continues with the rest of its request. */
static int request_without_gpus(struct kernel *k)
{
    k->loan.need.devices = 0;
    k->loan.need.share = SCHED_WHOLE;
    return lend_ask(k->host->lend, &k->loan, NULL);
}

static void handle_denial(struct kernel *k)
{
    if (admission_state(k->admission) == ADMISSION_LEASING) {
        free(k->lease->denial);
        k->lease->denial = xstrdup(loan_status(&k->loan)->denial->msg);
        tell_no_more(k);
        kernel_retry_admission(k);
    } else if (k->lease->cell && k->loan.need.devices && request_without_gpus(k) >= 0) {
        lend_runs(k->host->lend, &k->loan, k->pid);
        kernel_footprint_lease(k);
    } else {
        halt(k, 0);
    }
}

static void on_loan(void *arg, enum loan_event what)
{
    struct kernel *k = arg;
    gpu_tenant_notify(&k->gpu, what);
    kernel_preempt_review(k);
    kernel_footprint_lease(k);
    if (what == LOAN_WANTED || what == LOAN_REVOKED || k->loan.implicit)
        return;
    if (what == LOAN_DENIED) {
        handle_denial(k);
    } else if (admission_state(k->admission) == ADMISSION_LEASING) {
        /* its process may still be starting */
        tell_no_more(k);
        if (what == LOAN_PAUSED)
            tell_later(k, TELL_MS);
        else
            kernel_retry_admission(k);
    } else if (what == LOAN_PAUSED) {
        halt(k, 1);
    } else {
        pin(k);
        halt(k, 0);
    }
}

/* For `reitos usage`. */
static void note_use(struct kernel *k, struct loan_usage usage)
{
    int64_t cell = usage.granted_us ? k->execution_count : 0; /* an abandoned wait ran none */
    gpu_tenant_log_usage(&k->gpu, &usage, cell, usage.implicit ? usage.held_us : k->lease->run_us);
}

static void give_back(struct kernel *k)
{
    bool has_asked = loan_state(&k->loan) != LOAN_NONE;
    k->lease->background_timer = loop_timer_stop(k->lease->background_timer);
    unpin(k);
    halt(k, 0);
    gpu_tenant_revoke(&k->gpu);
    gpu_tenant_wake(&k->gpu);
    kernel_preempt_release(k);
    lend_end(k->host->lend, &k->loan);
    kernel_preempt_review(k);
    kernel_footprint_lease(k);
    if (k->pid != loan_pid(&k->loan)) /* a hold ends with its process */
        k->loan.hold_until_us = 0;
    if (has_asked)
        note_use(k, loan_usage(&k->loan));
}

void kernel_lease_release(struct kernel *k)
{
    give_back(k);
}

/* Cores and memory are requested again with the GPUs: holding them meanwhile could deadlock. */
int kernel_lease_add_gpus(struct kernel *k, struct err *e)
{
    struct loan *loan = &k->loan;
    give_back(k);
    loan->implicit = !k->lease->cell;
    loan->rests = false;
    loan->user = json_get_str(k->spec, "user", "");
    if (loan->implicit) {
        loan->need = (struct sched_need){0};
        loan->hold_until_us = 0;
    }
    gpu_tenant_constrain(&k->gpu);
    int rc = lend_ask(k->host->lend, loan, e);
    if (loan->implicit)
        return rc;
    if (rc < 0 && request_without_gpus(k) < 0)
        return rc;
    if (k->lease->cell == execq_running(k->queue))
        lend_runs(k->host->lend, loan, k->pid);
    if (loan_granted(loan))
        on_loan(k, LOAN_GRANTED);
    return rc;
}

/* What was held, or had left something running, is given back when that is over. */
static void look_below(void *arg)
{
    struct kernel *k = arg;
    if (k->lease->halted || kernel_lease_holds(k))
        return;
    struct kproc_below now = k->pid ? kproc_below(k->pid) : (struct kproc_below){0};
    int64_t used = now.used_us - k->lease->below_us;
    k->lease->below_us = now.used_us;
    k->loan.rests = false;
    if (!now.works && used * 10 < LOOK_MS * 1000)
        give_back(k);
}

/* A process keeps to the devices that it has used first, and counts them from 0. */
static int sees_others(const struct kernel *k)
{
    uint64_t lent = loan_devices(&k->loan);
    if (lend_gpus(k->host->lend) && !lend_simulates(k->host->lend)) {
        uint64_t visible = k->pid ? gpu_tenant_devices(&k->gpu, k->pid) : 0;
        bool can_move = k->loan.need.devices == 1 && gpu_tenant_can_use(&k->gpu, lent);
        return visible ? (lent & ~visible) != 0 && !can_move
                       : lent && gpu_tenant_missed_pool(&k->gpu, k->pid);
    }
    return lent && k->lease->bound && k->lease->bound == k->pid &&
           (k->lease->sees & ~0ULL >> __builtin_clzll(lent)) != lent;
}

/* For devices that its process does not see there has to be a new one. */
static int has_process(struct kernel *k, struct err *e)
{
    if (!sees_others(k))
        return 1;
    if (!k->lease->stays)
        return KERNEL_LEASE_NEW_PROCESS;
    autofree char *why = STEAL(k->lease->stays);
    give_back(k);
    k->lease->cell = jmsg_unref(k->lease->cell);
    return err_set(e, ERR_CONFLICT,
                   "using different devices requires a new kernel process, and this one cannot be "
                   "replaced: %s",
                   why);
}

void kernel_lease_yield(struct kernel *k)
{
    k->lease->yields = 1;
}

bool kernel_lease_yields(const struct kernel *k)
{
    return k->lease->yields;
}

void kernel_lease_stays(struct kernel *k, const char *why)
{
    free(k->lease->stays);
    k->lease->stays = why ? xstrdup(why) : NULL;
    if (k->lease->yields) {
        if (why)
            gpu_tenant_refuse(&k->gpu, why);
        lend_stays(k->host->lend, &k->loan);
    }
    k->lease->yields = 0;
    kernel_retry_admission(k);
}

void kernel_lease_left(struct kernel *k)
{
    k->gpu.exit = SCHED_EXIT_SLOW;
    k->lease->yields = 0;
    if (!loan_status(&k->loan)
             ->resident) /* otherwise the tenant reports when its processes are gone */
        lend_left(k->host->lend, &k->loan);
    gpu_tenant_wake(&k->gpu);
}

/* Goes on with what the kernel holds, if that is enough. */
static int go_on(struct kernel *k, const struct sched_need *need)
{
    if (!kernel_lease_holds(k) || !loan_granted(&k->loan) || !need_within(need, &k->loan.need))
        return 0;
    if (need->devices && k->loan.need.devices && k->gpu.elastic)
        return 0; /* what it holds is shared, and a request is not */
    k->lease->background_timer = loop_timer_stop(k->lease->background_timer);
    note_use(k, lend_again(k->host->lend, &k->loan));
    return 1;
}

static void prepare_request(struct kernel *k, const struct sched_need *need)
{
    give_back(k);
    k->loan.need = *need;
    k->loan.implicit = false;
    k->loan.required = 0;
    k->loan.share = 0;
    if (need->devices)
        gpu_tenant_constrain(&k->gpu);
}

int kernel_lease_poll(struct kernel *k, struct err *e)
{
    autofree char *denial = STEAL(k->lease->denial);
    if (!denial)
        return loan_granted(&k->loan) ? has_process(k, e) : 0;
    give_back(k);
    k->lease->cell = jmsg_unref(k->lease->cell);
    return err_set(e, ERR_LIMIT, "%s", denial);
}

int kernel_lease_request(struct kernel *k, struct jmsg *m, const struct cell_request *request,
                         struct err *e)
{
    if (request->hold_us == HOLD_OFF)
        k->loan.hold_until_us = 0;
    if (need_none(&request->need))
        return 1; /* what runs in the background keeps what it has */
    int has = go_on(k, &request->need);
    if (!has)
        prepare_request(k, &request->need);
    k->loan.rests = false;
    k->lease->hold_us = request->hold_us;
    k->lease->cell = jmsg_ref(m);
    k->lease->pauses = 0;
    k->lease->paused_us = k->lease->run_us = 0;
    free(STEAL(k->lease->stays));
    free(STEAL(k->lease->denial));
    k->loan.user = json_get_str(k->spec, "user", "");
    int rc = has ? 1 : lend_ask(k->host->lend, &k->loan, e);
    if (rc < 0)
        k->lease->cell = jmsg_unref(k->lease->cell);
    else if (rc == 0)
        tell_later(k, TELL_MS);
    return rc <= 0 ? rc : has_process(k, e);
}

void kernel_lease_end(struct kernel *k)
{
    gpu_tenant_end_interrupt(&k->gpu);
    if (loan_state(&k->loan) && k->loan.implicit && !gpu_tenant_waits(&k->gpu))
        give_back(k);
    if (!k->lease->cell)
        return;
    tell_no_more(k);
    kernel_memory_end(k);
    halt(k, 0);
    k->lease->cell = jmsg_unref(k->lease->cell);
    k->lease->run_us = loan_pid(&k->loan) ? loan_held(&k->loan) : 0;
    int64_t before = k->lease->below_us;
    int ran = k->pid && k->pid == loan_pid(&k->loan);
    k->lease->below_us = ran ? kproc_below(k->pid).used_us : 0;
    k->loan.rests = kernel_lease_holds(k);
    if (k->loan.rests ||
        k->lease->below_us > before) /* else it was there, and has slept through the cell */
        k->lease->background_timer =
            loop_timer_start(k->host->loop, LOOK_MS, LOOK_MS, look_below, k);
    else
        give_back(k);
}

const struct jmsg *kernel_lease_cell(const struct kernel *k)
{
    return k->lease->cell;
}

bool kernel_lease_shows_wait(const struct kernel *k)
{
    return k->lease->place > 0;
}

bool kernel_lease_halted(const struct kernel *k)
{
    return k->lease->halted;
}

int kernel_lease_paused(const struct kernel *k)
{
    return k->lease->halted && k->lease->cell;
}

int kernel_lease_thaw(struct kernel *k)
{
    int paused = kernel_lease_paused(k);
    if (paused) { /* others have its cores: it hears the signal on any */
        unpin(k);
        halt(k, 0);
    }
    return paused;
}

json_t *kernel_lease_model(const struct kernel *k)
{
    if (!k->lease->cell || !loan_granted(&k->loan))
        return NULL;
    json_t *cores = json_array();
    for (uint32_t i = 0; i < loan_status(&k->loan)->ncores; i++)
        json_array_append_new(cores, json_integer(loan_status(&k->loan)->cores[i]));
    json_t *model =
        json_pack("{s:o,s:o}", "devices", lend_devices(k->host->lend, &k->loan), "cores", cores);
    int64_t left = k->loan.hold_until_us - sys.mono_us();
    if (left > 0)
        json_object_set_new(model, "until", json_real((double)(sys.wall_us() + left) / 1e6));
    return model;
}

void kernel_lease_init(struct kernel *k)
{
    k->lease = xcalloc(1, sizeof *k->lease);
    k->loan = (struct loan){.kernel = k->id, .tell = on_loan, .arg = k};
}

void kernel_lease_free(struct kernel *k)
{
    kernel_memory_end(k);
    kernel_pageout_end(k);
    free(k->lease->denial);
    k->lease->place_timer = loop_timer_stop(k->lease->place_timer);
    k->lease->cell = jmsg_unref(k->lease->cell);
    give_back(k);
    free(k->lease->stays);
    free(k->lease->place_text);
    kernel_preempt_close(k);
    gpu_tenant_close(&k->gpu);
    lend_close(k->host->lend, &k->loan);
    free(k->lease);
}
