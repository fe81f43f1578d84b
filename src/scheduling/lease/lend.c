/* What both back ends have in common, and the calls into them. */
#include "lease/lend.h"

#include <assert.h>

#include "base/alloc.h"
#include "lease/backend.h"
#include "lease/local.h"
#include "lease/remote.h"
#include "proc/kproc.h"

struct lend *lend_new(uv_loop_t *loop)
{
    struct lend *l = xcalloc(1, sizeof *l);
    l->loop = loop;
    l->timeline = json_array();
    local_install(l);
    return l;
}

void lend_replace_backend(struct lend *l, const struct lend_ops *ops, void *backend)
{
    l->is_set = false;
    if (l->ops)
        l->ops->destroy(l);
    l->leaving = 0;
    l->suspends = false;
    l->ops = ops;
    l->backend = backend;
}

int lend_set(struct lend *l, const struct lend_conf *conf, struct err *e)
{
    l->conf.page_out = conf->page_out;
    if (l->ops->reconfigure(l, conf))
        return 0;
    if (l->nopen)
        return err_set(
            e, ERR_BUSY,
            "the previous settings apply until all kernels that have held a lease are stopped");
    if (conf->broker && *conf->broker) {
        remote_start(l, conf->broker);
        return 0;
    }
    return local_start(l, conf, e);
}

bool lend_is_set(const struct lend *l)
{
    return l->is_set;
}

void lend_free(struct lend *l)
{
    if (!l)
        return;
    lend_replace_backend(l, NULL, NULL);
    json_decref(l->timeline);
    free(l);
}

/* ---- loans ---- */

int lend_check(const struct lend *l, const struct sched_need *need, struct err *e)
{
    return l->ops->check(l, need, e);
}

int lend_ask(struct lend *l, struct loan *loan, struct err *e)
{
    return l->ops->ask(l, loan, e);
}

void lend_runs(struct lend *l, struct loan *loan, int64_t pid)
{
    loan_set_pid(loan, pid);
    l->ops->runs(l, loan);
}

struct loan_usage lend_again(struct lend *l, struct loan *loan)
{
    return l->ops->again(l, loan);
}

/* The process that is on the granted devices without using the gate; 0: none. A cell that has not
 * started may have inherited it from the one before. */
static int64_t ungated_occupant(const struct lend *l, const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    if (!l->conf.gpus || s->gated || loan->proxy || loan->implicit)
        return 0;
    int64_t pid = !s->pid && s->again ? s->left_pid : s->pid;
    return pid && kproc_on_gpu((pid_t)pid) ? pid : 0;
}

void lend_end(struct lend *l, struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    if (s->state == LOAN_NONE)
        return;
    bool has_devices = s->state == LOAN_HAS && s->devices;
    int64_t pid = has_devices ? ungated_occupant(l, loan) : 0;
    l->ops->end(l, loan, has_devices && (pid || s->resident), pid);
}

void lend_close(struct lend *l, struct loan *loan)
{
    lend_end(l, loan);
    if (loan->record)
        l->ops->close(l, loan);
    assert(!loan->record && !loan_occupied(loan));
}

void lend_left(struct lend *l, struct loan *loan)
{
    if (!loan_idle_devices(loan))
        return;
    l->changes++;
    loan_vacate(loan);
    l->ops->left(l, loan);
}

void lend_stays(struct lend *l, struct loan *loan)
{
    loan_refuse_release(loan);
    l->ops->stays(l, loan);
}

void lend_note_cell(struct lend *l, struct loan *loan, int64_t cell, int64_t run_us)
{
    if (l->ops->note_cell)
        l->ops->note_cell(l, loan, cell, run_us);
}

uint32_t lend_place(const struct lend *l, const struct loan *loan)
{
    return l->ops->place(l, loan);
}

enum sched_whose lend_limited(const struct lend *l, const struct loan *loan)
{
    return l->ops->limited(l, loan);
}

json_t *lend_devices(const struct lend *l, const struct loan *loan)
{
    return lend_device_ids(l, loan_devices(loan));
}

/* ---- the host ---- */

json_t *lend_device_ids(const struct lend *l, uint64_t devices)
{
    json_t *ids = json_array();
    for (; devices; devices &= devices - 1)
        json_array_append_new(ids,
                              json_string(l->ops->device_id(l, (size_t)__builtin_ctzll(devices))));
    return ids;
}

void lend_look(struct lend *l)
{
    if (l->ops->look)
        l->ops->look(l);
}

void lend_poll_devices(struct lend *l)
{
    if (l->ops->poll_devices)
        l->ops->poll_devices(l);
}

void lend_charge(struct lend *l, const char *user, uint32_t devices, int64_t us)
{
    if (l->ops->charge)
        l->ops->charge(l, user, devices, us);
}

int64_t lend_hold_most(const struct lend *l)
{
    return l->conf.hold_us;
}

int64_t lend_page_out(const struct lend *l)
{
    return l->conf.page_out;
}

bool lend_has_broker(const struct lend *l)
{
    return l->ops->send != NULL;
}

bool lend_gpus(const struct lend *l)
{
    return l->conf.gpus && l->is_set;
}

bool lend_simulates(const struct lend *l)
{
    return l->ops->simulates(l);
}

void lend_query(struct lend *l, bool history, lend_model_fn done, void *arg)
{
    l->ops->query(l, history, done, arg);
}

json_t *lend_room(struct lend *l)
{
    return l->ops->room(l);
}

uint64_t lend_changes(const struct lend *l)
{
    return l->changes;
}

void lend_elsewhere(struct lend *l, const json_t *users)
{
    if (l->ops->elsewhere)
        l->ops->elsewhere(l, users);
}
