/* What the parts of a kernel share. Loop thread only.
 *
 * Each part keeps its state in a struct that only its file defines. A part calls only those that
 * are declared before it here, except that kernel_msg.c and kernel_life.c call each other: a
 * request wakes a process, and a process's end answers requests. kernel_admit.c also wakes one.
 * Arguments are borrowed unless noted. A `describe` function adds its part's fields to
 * kernel_model(). */
#ifndef REITOS_KERNEL_KERNEL_OWN_H
#define REITOS_KERNEL_KERNEL_OWN_H

#include "base/io/loop.h"
#include "base/sys.h"
#include "device/carbon.h"
#include "gpu/gpu_host.h"
#include "gpu/gpu_tenant.h"
#include "journal/journal.h"
#include "proc/kproc.h"
#include "shim/admission.h"
#include "shim/delivery.h"
#include "shim/execq.h"
#include "shim/kernel.h"
#include "shim/kfiles.h"
#include "wire/jsession.h"

/* How the next process gets its state. */
struct kernel_successor {
    int restore;       /* it continues from the last process */
    const char *cause; /* static; why it does. NULL: a crash, or sleep */
    int slept;         /* the last process exited with everything saved */
    int renewed;       /* ... in order to be replaced at once */
    bool requested;    /* ... by the user */
    enum { RESUME_NOT, RESUME_WANTED, RESUME_CRASHED } resume; /* until a process is ready */
};

struct kernel {
    struct kernel_link link;
    const struct kernel_host *host;
    char id[SYS_UUID_MAX];
    enum kstate state;
    json_t *spec; /* the start request */
    json_t *annotation;
    struct kfiles files;
    int keep;  /* see kernel_stop() */
    int saved; /* kernel_goes_on() as it was saved last */
    struct list waiters;

    /* the process */
    pid_t pid;
    struct kconn *conn;
    json_t *info; /* content of kernel_info_reply */
    int ready_once;
    char *reason;           /* why the last one ended */
    char *kill_reason;      /* why the shim is killing this one; or NULL */
    const char *kill_cause; /* static; for next.cause. NULL: it ran out of memory */
    struct kernel_successor next;

    /* activity */
    int busy;
    int64_t execution_count;
    int64_t started_us, active_us; /* wall clock */
    int64_t ready_us;              /* monotonic; 0: not ready */
    int64_t stir_us;               /* monotonic; the last activity */
    int64_t cell_us;        /* monotonic; the running cell started, or was woken for an interrupt */
    struct jmsg *last_cell; /* the last one that started; shows warnings while the kernel is idle */
    bool is_probed;         /* kernel_sleep_probe() has been answered since then */
    struct jmsg *taken;     /* the cell that ran when another node was lost; or NULL */

    /* modules that know nothing of kernels */
    struct execq *queue;
    struct admission *admission;
    struct journal *journal;
    struct jsession session; /* of what the shim tells clients */
    struct delivery delivery;
    struct loan loan;
    struct gpu_tenant gpu;

    /* the parts */
    struct kernel_record *record;
    struct kernel_outbox *outbox;
    struct kernel_loss *loss;
    struct kernel_crash *crash;
    struct kernel_rejoin *rejoin;
    struct kernel_footprint *footprint;
    struct kernel_memory *memory;   /* NULL unless the cell has a limit */
    struct kernel_pageout *pageout; /* NULL unless the cell is paused */
    struct kernel_preempt *preempt;
    struct kernel_lease *lease;
    struct kernel_need *need;
    struct kernel_interrupt *interrupt;
    struct kernel_relocate *relocate;
    struct kernel_suspend *suspend;
    struct kernel_continue *continuing;
    struct kernel_notify *notify;
    struct kernel_fence *fence;
    struct kernel_transfer *transfer;
    struct kernel_sleep *sleep;
    struct kernel_reclaim *reclaim;
    struct kernel_gpu *gpu_use;
    struct kernel_admit *admit;
    struct kernel_messages *messages;
    struct kernel_life *life;
};

/* kernel.c */
void kernel_move(struct kernel *k, enum kstate to);
#define KERNEL_STATE_FEATURE "reitos state"     /* among the supported_features of kernel_info */
int kernel_keeps_state(const struct kernel *k); /* its process said so */
int kernel_goes_on(const struct kernel *k);     /* with the next shim, after this one has ended */
int64_t kernel_epoch(const struct kernel *k);
bool kernel_is_pod(const char *node); /* for an on-demand node; otherwise it is a batch job */
void kernel_save(struct kernel *k);
void kernel_tell(struct kernel *k, enum kernel_event what, const struct err *e);
void kernel_set_reason(struct kernel *k, const char *reason);
void kernel_retry_admission(struct kernel *k); /* what held the next cell may have ended */

/* kernel_footprint.c */
void kernel_footprint_init(struct kernel *k);
void kernel_footprint_free(struct kernel *k);
/* The running request, with this content and metadata, goes to the process now. */
void kernel_footprint_begin(struct kernel *k, const json_t *content, const json_t *metadata);
void kernel_footprint_count(struct kernel *k); /* the process has told its execution count */
void kernel_footprint_end(struct kernel *k);
void kernel_footprint_lease(struct kernel *k);             /* its lease may have changed */
void kernel_footprint_exit(struct kernel *k);              /* its process has ended */
const char *kernel_footprint_cell(const struct kernel *k); /* the last cell's ID; or NULL */

/* kernel_record.c */
void kernel_record_init(struct kernel *k);
void kernel_record_free(struct kernel *k);
void kernel_record_describe(const struct kernel *k, json_t *model);
void kernel_record(struct kernel *k, struct jmsg *m);
void kernel_record_reply_is_last(struct kernel *k, bool is_last); /* the cell's idle came first */
/* Journals a cell that has not started and its busy status, so that readers know whose output
 * follows. Until kernel_forget_announced(), the cell is not journalled again. */
void kernel_announce(struct kernel *k, struct jmsg *cell);
void kernel_forget_announced(struct kernel *k);
/* Journals a message in the kernel's name. `content` is taken. */
void kernel_say(struct kernel *k, enum jchan ch, const char *type, const struct jmsg *parent,
                json_t *content);
void kernel_say_status(struct kernel *k, const char *state, const struct jmsg *parent);
void kernel_status(struct kernel *k, const char *state); /* on iopub, without a parent */
/* Shows a notice in cell `m`. With `again`, it replaces the last one with the code `what`
 * (base/messages.h). */
void kernel_show(struct kernel *k, struct jmsg *m, const char *what, const char *text, int again);
/* The same for a notice whose code changes. It replaces the last one with this `place`. */
void kernel_show_in(struct kernel *k, struct jmsg *m, const char *place, const char *code,
                    const char *text, bool again);
/* Removes that notice from a cell that has waited to start. */
void kernel_unshow(struct kernel *k, struct jmsg *m, const char *what);

/* kernel_outbox.c */
void kernel_outbox_init(struct kernel *k);
void kernel_outbox_free(struct kernel *k);
void kernel_transmit(struct kernel *k, struct jmsg *m); /* held while no process can take it */
void kernel_outbox_flush(struct kernel *k);             /* transmits the held messages again */
void kernel_outbox_clear(struct kernel *k);
struct jmsg *kernel_outbox_take(struct kernel *k); /* the caller owns it; NULL: none is held */
size_t kernel_outbox_count(const struct kernel *k);
int64_t kernel_sent_us(const struct kernel *k); /* monotonic; the last kernel_transmit() */
int kernel_wanted(const struct kernel *k);      /* something waits for a process, or runs in it */

/* kernel_loss.c: kernels that do not keep their state */
void kernel_loss_init(struct kernel *k);
void kernel_loss_free(struct kernel *k);
void kernel_loss_describe(const struct kernel *k, json_t *model);
void kernel_loss_ran(struct kernel *k, struct jmsg *m);     /* user code begins; m says so first */
void kernel_loss_note(struct kernel *k, const char *cause); /* the next cell reports it */
void kernel_loss_died(struct kernel *k);                    /* by itself */
void kernel_loss_reset(struct kernel *k);                   /* a restart was asked for */

/* kernel_crash.c: crashes in native code */
void kernel_crash_init(struct kernel *k);
void kernel_crash_free(struct kernel *k);
void kernel_crash_note_cell(struct kernel *k, struct jmsg *input); /* each execute_input */
void kernel_crash_note_exit(struct kernel *k, int status);         /* as from waitpid() */
void kernel_crash_read(struct kernel *k); /* after that, once the last output has arrived */
const char *kernel_crash_text(const struct kernel *k); /* for the cell's traceback; or NULL */
void kernel_crash_set_environment(const struct kernel *k, json_t *env);
void kernel_crash_forget(struct kernel *k); /* the next process is ready */

/* kernel_rejoin.c: tabs that open in the middle of a cell */
void kernel_rejoin_init(struct kernel *k);
void kernel_rejoin_free(struct kernel *k);
void kernel_rejoin_describe(const struct kernel *k, json_t *model);
/* Notes an input_request of the running cell, until kernel_rejoin_end_prompt(). */
void kernel_rejoin_note_prompt(struct kernel *k, struct jmsg *request, const struct jhead *h);
void kernel_rejoin_end_prompt(struct kernel *k);
/* Returns whether an input_reply is for an earlier prompt, which another tab has answered. */
bool kernel_rejoin_is_late_answer(const struct kernel *k, const struct jhead *reply);
/* Returns whether it has handled this message of a client, which then needs only its statuses. */
bool kernel_rejoin_take_comm(struct kernel *k, struct jmsg *m, const struct jhead *h);
/* Passes the kernel's reitos_widget_list on, as the reply to a comm_info_request. */
void kernel_rejoin_list_widgets(struct kernel *k, const struct jmsg *list);

/* kernel_memory.c: from a cell's start to its end */
void kernel_memory_watch(struct kernel *k);
void kernel_memory_end(struct kernel *k);

/* kernel_pageout.c: while a cell is paused */
void kernel_pageout_begin(struct kernel *k);
void kernel_pageout_end(struct kernel *k);

/* kernel_preempt.c */
void kernel_preempt_init(struct kernel *k);
void kernel_preempt_close(struct kernel *k); /* before the loan is closed */
void kernel_preempt_free(struct kernel *k);
void kernel_preempt_describe(const struct kernel *k, json_t *model);
/* Asks the running cell to step aside, whatever the scheduler wants. Repeat it while the cell runs.
 * Returns false if it has no offer. */
bool kernel_preempt_request(struct kernel *k);
/* Returns why the running cell has no offer, or NULL if it has one. The reason is the kernel's
 * answer to the previous call. */
const char *kernel_preempt_obstacle(struct kernel *k);
bool kernel_preempt_is_interrupted(const struct kernel *k); /* an interrupt awaits its return */
void kernel_preempt_review(struct kernel *k);               /* the loan has changed */
/* Takes a message of the kernel. Returns whether an interrupt that was held is due now. */
bool kernel_preempt_report(struct kernel *k, struct jmsg *message);
void kernel_preempt_commit(struct kernel *k, json_t *ticket); /* the process ends; adds fields */
void kernel_preempt_release(struct kernel *k);                /* before each lend_end() */
/* This preempted request is about to be queued, here or after a migration. */
void kernel_preempt_follow(struct kernel *k, struct jmsg *cell);
void kernel_preempt_announce(struct kernel *k);        /* after that, where its process has ended */
bool kernel_preempt_is_away(const struct kernel *k);   /* from then until its code runs again */
bool kernel_preempt_holds_interrupt(struct kernel *k); /* call it once for each interrupt */
void kernel_preempt_set_environment(const struct kernel *k, json_t *env); /* of a new process */
void kernel_preempt_before_reply(struct kernel *k, const struct jmsg *cell);
/* At the running cell's reply. Returns whether an interrupt is still held, and tells the user. */
bool kernel_preempt_missed_interrupt(struct kernel *k);
void kernel_preempt_cell_ended(struct kernel *k, const struct jmsg *cell);

/* kernel_lease.c */
void kernel_lease_init(struct kernel *k);
void kernel_lease_free(struct kernel *k); /* also closes the loan's tenant */
/* Both return as admission_check(), or this if only a new process can use the granted devices. */
#define KERNEL_LEASE_NEW_PROCESS 2
int kernel_lease_request(struct kernel *k, struct jmsg *m, const struct cell_request *request,
                         struct err *e);
int kernel_lease_poll(struct kernel *k, struct err *e);
void kernel_lease_begin(struct kernel *k);          /* the admitted cell goes to the process now */
void kernel_lease_end(struct kernel *k);            /* the cell has ended, or has left the queue */
void kernel_lease_show_cancelled(struct kernel *k); /* before that, if it never started */
int kernel_lease_thaw(struct kernel *k);   /* resumes a paused cell for a signal; 0: none was */
void kernel_lease_yield(struct kernel *k); /* others wait for the devices that its process uses */
void kernel_lease_stays(struct kernel *k, const char *why); /* it cannot exit; NULL: need not */
void kernel_lease_left(struct kernel *k);                   /* its process has ended */
/* Replaces the loan with one that includes the GPUs of the kernel's processes. */
int kernel_lease_add_gpus(struct kernel *k, struct err *e);
void kernel_lease_release(struct kernel *k);
const struct jmsg *kernel_lease_cell(const struct kernel *k); /* that the loan is for; or NULL */
bool kernel_lease_shows_wait(const struct kernel *k);
bool kernel_lease_yields(const struct kernel *k);
bool kernel_lease_halted(const struct kernel *k); /* the cell is paused, or its background work */
int kernel_lease_paused(const struct kernel *k);  /* the cell is */
int kernel_lease_holds(const struct kernel *k);   /* it keeps what it has, also between cells */
/* {devices, cores, until}; `until` is a hold's end, in seconds since 1970. NULL: no lease. */
json_t *kernel_lease_model(const struct kernel *k);

/* kernel_need.c */
void kernel_need_init(struct kernel *k);
void kernel_need_free(struct kernel *k);
void kernel_need_describe(const struct kernel *k, json_t *model);
int kernel_need(struct kernel *k, struct jmsg *m, struct cell_request *ret, struct err *e);
void kernel_need_commit(struct kernel *k); /* that cell starts, so its `%reitos need` applies */
void kernel_need_inherit(struct kernel *k, const char *text); /* from another node; may be NULL */
char *kernel_need_strip(const char *code); /* without the line that is for us; NULL: it has none */
int kernel_only_asks(const char *code);    /* a `%reitos` command, which makes no version */
bool kernel_is_user_code(struct jmsg *m);  /* neither that nor a client's silent request */

/* kernel_interrupt.c */
void kernel_interrupt_init(struct kernel *k);
void kernel_interrupt_free(struct kernel *k);
/* A client's interrupt_request, to be sent in place of the next signal. NULL drops it. */
void kernel_interrupt_set_request(struct kernel *k, struct jmsg *m);
void kernel_interrupt_now(struct kernel *k);
void kernel_interrupt_when_settled(struct kernel *k);
void kernel_interrupt_when_started(struct kernel *k);
void kernel_interrupt_cell_ended(struct kernel *k);
void kernel_interrupt_reset(struct kernel *k);         /* its process has ended */
bool kernel_interrupt_pending(const struct kernel *k); /* until the cell has started */
bool kernel_interrupted(const struct kernel *k);       /* since kernel_interrupt_new_cell() */
void kernel_interrupt_new_cell(struct kernel *k);

/* kernel_continue.c */
void kernel_continue_init(struct kernel *k);
void kernel_continue_free(struct kernel *k);
void kernel_continue_describe(const struct kernel *k, json_t *model);
/* `cell` goes to the process. Returns whether it continues automatically. */
bool kernel_continue_begin(struct kernel *k, const struct jmsg *cell);
/* Puts the command in place of the code of such a request; false for any other. */
bool kernel_continue_rewrite(json_t *content, const json_t *metadata);
void kernel_continue_overrule(struct kernel *k);  /* the user interrupts, restarts or shuts down */
void kernel_continue_cut_short(struct kernel *k); /* the process ends without the user's request */
/* The running cell's, before the queue acts on it. */
void kernel_continue_reply(struct kernel *k, const struct jmsg *reply);
/* After kernel_continue_cut_short(), for a crash.
 * Returns whether the cell waits for the next process. */
bool kernel_continue_requeue(struct kernel *k, const char *reason);
char *kernel_continue_advice(const struct kernel *k); /* ends the cell's error. Heap. */
void kernel_continue_refresh(struct kernel *k, bool is_new_process); /* the model's `unfinished` */
bool kernel_continue_is_due(const struct kernel *k); /* the next cell continues a lost one */
/* The running cell, or one that waits to continue automatically; or NULL. */
struct jmsg *kernel_continue_cell(const struct kernel *k);
/* That cell's savepoint and crashes; NULL without a savepoint. `status`: of its process, or NULL.
 * New reference. */
json_t *kernel_continue_export(const struct kernel *k, const json_t *status);
/* On the next node, `lost_s` after that savepoint. `queued`: the requests behind the cell. */
void kernel_continue_import(struct kernel *k, const json_t *progress, double lost_s,
                            const json_t *queued);
/* After that: the request that continues `cell`, in a new job if `was_job`. NULL: it must fail. */
struct jmsg *kernel_continue_after_failover(struct kernel *k, const struct jmsg *cell,
                                            const char *reason, bool was_job);

/* kernel_notify.c */
void kernel_notify_init(struct kernel *k);
void kernel_notify_free(struct kernel *k);
void kernel_notify_begin(struct kernel *k);                       /* a cell starts */
int64_t kernel_notify_started_us(const struct kernel *k);         /* wall clock */
void kernel_notify_inherit(struct kernel *k, int64_t started_us); /* a cell of another node */
void kernel_notify(const struct kernel *k, const char *event, const char *error);
/* Notifies if `m` is the notice about the changes that automatic continuing has left out. */
void kernel_notify_output(const struct kernel *k, struct jmsg *m);
void kernel_notify_reply(const struct kernel *k, const struct jmsg *reply);

/* kernel_relocate.c, which also wakes a process and takes requests from kernel_msg.c */
void kernel_relocate_init(struct kernel *k);
void kernel_relocate_free(struct kernel *k);
void kernel_relocate_describe(const struct kernel *k, json_t *model);
void kernel_relocate_begin(struct kernel *k, const struct jmsg *cell); /* it goes to the process */
void kernel_relocate_note_need(const struct kernel *k,
                               json_t *ticket); /* before the process ends */
void kernel_relocate_inherit_need(struct kernel *k, const json_t *ticket); /* on the next node */
void kernel_relocate_seek(struct kernel *k);           /* a suspended cell has just been queued */
bool kernel_relocate_seeks(const struct kernel *k);    /* until then, it needs no process */
bool kernel_relocate_has_cell(const struct kernel *k); /* one that has stepped aside is next */
const char *kernel_relocate_refusal(const struct kernel *k); /* why that must stay; or NULL */
void kernel_relocate_stay(struct kernel *k);
void kernel_relocate_allow_retry(struct kernel *k); /* forgets a failed migration */

/* kernel_suspend.c */
void kernel_suspend_init(struct kernel *k);
void kernel_suspend_free(struct kernel *k);
void kernel_suspend_ask(struct kernel *k); /* the running cell, if any; repeat it while that runs */
void kernel_suspend_begin(struct kernel *k, struct jmsg *message); /* the kernel's ticket */
void kernel_suspend_note_interrupt(struct kernel *k);
/* Its process has ended. Returns whether that was for a suspension; the kernel is then drowsy. */
bool kernel_suspend_finish(struct kernel *k);
void kernel_suspend_show_offer(struct kernel *k, const struct jmsg *cell); /* it will not run */

/* kernel_fence.c */
void kernel_fence_init(struct kernel *k);
void kernel_fence_free(struct kernel *k);
void kernel_fence_describe(const struct kernel *k, json_t *model);
void kernel_fence_set_environment(const struct kernel *k, json_t *env);
void kernel_fence_require_lease(struct kernel *k, bool is_required);
/* After a failover: no cell starts until the previous node must have frozen its copy. */
void kernel_fence_hold(struct kernel *k, const char *cause);
void kernel_fence_on_ready(struct kernel *k);
bool kernel_fence_holds(const struct kernel *k);
bool kernel_fence_admits(const struct kernel *k); /* it is neither held nor frozen */

/* kernel_transfer.c */
void kernel_transfer_init(struct kernel *k);
void kernel_transfer_free(struct kernel *k);
void kernel_transfer_describe(const struct kernel *k, json_t *model);
void kernel_transfer_cell_ended(struct kernel *k);
void kernel_transfer_queue_grew(struct kernel *k);
/* On the next node. `record` may be NULL. */
int kernel_transfer_import_secrets(struct kernel *k, const json_t *record,
                                   struct err *e) WARN_UNUSED;
/* Its field `cell` if that is about `request`, or NULL. */
const json_t *kernel_transfer_cell(const json_t *record, struct jmsg *request);
void kernel_transfer_import_queue(struct kernel *k, const json_t *record);

/* kernel_sleep.c */
void kernel_sleep_init(struct kernel *k);
void kernel_sleep_free(struct kernel *k);
void kernel_sleep_describe(const struct kernel *k, json_t *model);
void kernel_sleep_watch(struct kernel *k); /* for a new process, or a new host->sleep_s */
void kernel_sleep_set_shortage(struct kernel *k, bool is_short); /* of memory: it sleeps early */
void kernel_sleep_answer(struct kernel *k, struct jmsg *m);
bool kernel_fall_asleep(struct kernel *k); /* its process has ended; false: for another reason */
void kernel_renew(struct kernel *k); /* another process, with the same state, serves what waits */
void kernel_sleep_note_reply(struct kernel *k, const struct jmsg *reply); /* %reitos restart */
bool kernel_renews(const struct kernel *k);
/* Asks whether it could exit, and with `runs_trial` to try its restore. The answer sets gpu.exit.
 */
void kernel_sleep_probe(struct kernel *k, bool runs_trial);
/* Does nothing if it is too late, or if a migration or the user needs the new process too. */
void kernel_withdraw_eviction(struct kernel *k);
void kernel_cancel_leaving(struct kernel *k);
const char *kernel_migration_refusal(const struct kernel *k); /* why the last one failed; or NULL */

/* kernel_reclaim.c */
void kernel_reclaim_init(struct kernel *k);
void kernel_reclaim_free(struct kernel *k);
void kernel_reclaim_watch(struct kernel *k); /* for a new process, or a new host->reclaim_s */
void kernel_reclaim_answer(struct kernel *k, struct jmsg *m);

/* kernel_gpu_move.c */
bool kernel_gpu_move_helps(struct kernel *k, struct jmsg *m); /* if cell `m` will use a GPU */
/* The notice `text` of a running cell that waits, with a remedy; NULL if there is none. Heap. */
char *kernel_gpu_move_advise(struct kernel *k, const char *text);

/* kernel_gpu.c */
void kernel_gpu_init(struct kernel *k);
void kernel_gpu_free(struct kernel *k);
bool kernel_gpu_was_requested(const struct kernel *k); /* through the gate, at any time */
/* Whether the next cell must wait for the release of the GPU; kernel_retry_admission() follows. */
bool kernel_gpu_holds_cell(struct kernel *k, bool requests_gpu);
void kernel_gpu_cell_started(struct kernel *k);
void kernel_gpu_cell_ended(struct kernel *k);

/* kernel_defer.c */
struct deferral {
    struct carbon_plan plan;
    int64_t asked_us; /* wall clock */
};
/* Returns whether the cell should wait. It shows the plan, or why there is none. */
bool kernel_defer(struct kernel *k, struct jmsg *m, int64_t within_us, struct deferral *ret);
void kernel_defer_show_end(struct kernel *k, struct jmsg *m, const struct deferral *d);

/* kernel_admit.c */
void kernel_admit_init(struct kernel *k);
void kernel_admit_free(struct kernel *k);
void kernel_admit_describe(const struct kernel *k, json_t *model);
int kernel_admit(struct kernel *k, struct jmsg *m, struct err *e); /* as admission_check() */
void kernel_cell_ended(struct kernel *k, const struct jmsg *m);    /* the admitted one */
/* Requests the lease of a preempted cell while its process still restores. With a lease of its own
 * for the restore, the process could be evicted before the cell starts. kernel_gpu.c calls this.
 * Returns whether it has requested GPUs. */
bool kernel_admit_early(struct kernel *k);
/* Whether the next cell is suspended and waits for another node, so that it needs no process. */
bool kernel_waits_asleep(struct kernel *k);
/* Must follow whenever a message is taken off the queue without being admitted or refused. */
void kernel_withdraw(struct kernel *k, const struct jmsg *m);

/* kernel_msg.c */
void kernel_messages_init(struct kernel *k);
void kernel_messages_free(struct kernel *k);
void kernel_messages_describe(const struct kernel *k, json_t *model);
extern const struct kconn_ops kernel_conn_ops;
void kernel_say_aborted(struct kernel *k, struct jmsg *request);
void kernel_say_failed(struct kernel *k, struct jmsg *request, const char *cause);
void kernel_serve(struct kernel *k); /* ready: queued requests go out */
void kernel_push_later(struct kernel *k);
void kernel_stop_awaiting_reply(struct kernel *k);
/* Answers what ran and waited. `quiet`: the end was requested, so no cell shows an error. */
void kernel_died(struct kernel *k, const char *cause, bool quiet);
void kernel_send_held(struct kernel *k);
void kernel_had_not(struct kernel *k, struct jmsg *m); /* it has not run, and may be sent again */

/* kernel_life.c */
struct kernel *kernel_new(const struct kernel_host *host, const char *id);
void kernel_free(struct kernel *k);
void kernel_life_describe(const struct kernel *k, json_t *model);
void kernel_launch(struct kernel *k);
void kernel_on_ready(struct kernel *k);
void kernel_wake(struct kernel *k); /* when it is asleep and something waits for it */
void kernel_forget_crashes(struct kernel *k);
void kernel_note_shutdown(struct kernel *k, const struct jmsg *m); /* a client's request */
bool kernel_restart_pending(const struct kernel *k); /* requests are for the next process */
/* 1: a request on control that wakes no process was answered. */
int kernel_sleep_control(struct kernel *k, struct jmsg *m, const struct jhead *h);

/* kernel_take.c. `after`: {node, restore, left, job, transfer} of the start request; left: nothing
 * was lost; job: the node was an on-demand job. */
void kernel_take(struct kernel *k, const json_t *after);
void kernel_take_up(struct kernel *k); /* the journal of an earlier shim, which has been killed */

#endif
