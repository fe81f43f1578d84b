/* Kernels and the nodes that run them: what is on its way to one, and moving to another. */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "gateway/kernels/cells.h"
#include "gateway/kernels/kernels.h"
#include "gateway/notebooks/merge.h"
#include "history/lineage.h"

#define UNBEGUN_MAX 1000
#define STOP_MS 30000
#define CONFIRM_MS 10000
#define PROBE_MS 5000
#define STAY_MS 5000
#define EPOCH_UNKNOWN (-1)

struct sent {
    struct list link;
    struct jmsg *m;
    int sent;  /* to the host that it has now */
    int again; /* it was sent to one before */
    int returned;
    int64_t epoch; /* of the kernel when it was first sent */
};

char *kernel_journal_dir(const struct kernel *k)
{
    const char *name = k->host->name;
    return xasprintf("%s%s%s/kernels/%s/journal", k->gw->data, name ? "/nodes/" : "",
                     name ? name : "", k->id);
}

static void forget(struct kernel *k, struct sent *s)
{
    list_remove(&s->link);
    k->nunbegun--;
    jmsg_unref(s->m);
    free(s);
}

void kernel_drop_sent(struct kernel *k)
{
    k->unanswered = jmsg_unref(k->unanswered);
    while (!list_empty(&k->unbegun))
        forget(k, container_of(k->unbegun.next, struct sent, link));
}

static int is_cell(struct jmsg *m, const char *id)
{
    const struct jhead *h;
    return jmsg_head(m, &h, NULL) == 0 && !strcmp(h->msg_id, id);
}

/* What has been sent, up to `last`. */
static void forget_sent(struct kernel *k, const struct sent *last)
{
    list_foreach_entry(struct sent, s, &k->unbegun, link) {
        int ends = s == last;
        if (s->sent)
            forget(k, s);
        if (ends)
            return;
    }
}

void kernel_forget_heard(struct kernel *k, const char *heard)
{
    if (k->unanswered && is_cell(k->unanswered, heard))
        k->unanswered = jmsg_unref(k->unanswered);
    list_foreach_entry(const struct sent, s, &k->unbegun, link) {
        if (s->sent && is_cell(s->m, heard)) {
            forget_sent(k, s);
            return;
        }
    }
}

static void probe(struct host *h);

static void on_probe(void *arg, const struct err *e, json_t *reply)
{
    struct host *h = arg;
    (void)reply;
    h->probing = false;
    if (e && e->code == ERR_TIMEOUT)
        probe(h);
    if (e)
        return;
    list_foreach_entry(struct kernel, k, kernels_list(h->gw), link)
        if (k->host == h && !k->lost_us)
            kernel_send_rest(k);
}

/* A cell that was sent to a failed node cannot be run elsewhere. A round trip beforehand keeps
 * cells from being sent between a failure and its detection. */
static void probe(struct host *h)
{
    if (h->probing || !h->shim)
        return;
    h->probing = true;
    shimc_call(h->shim, json_pack("{s:s}", "op", "ping"), PROBE_MS, on_probe, h);
}

static bool must_follow_probe(const struct kernel *k, struct jmsg *m)
{
    bool behind_unsent = k->nunbegun && !container_of(k->unbegun.prev, struct sent, link)->sent;
    return k->host->name && (behind_unsent || jmsg_is(m, "execute_request"));
}

/* Cells are kept until they have begun, or here until the kernel is idle; all else while nobody
 * takes it. */
void kernel_send(struct kernel *k, struct jmsg *m)
{
    k->gw->cluster_ops->check_stall(k->gw); /* the kernel may be another node's by now */
    int away = k->leaving || (k->lost_us && !k->host->name); /* kernel_found() sends all in order */
    struct shimc *shim = away ? NULL : k->host->shim;
    if (shim && k->nunbegun >= UNBEGUN_MAX) {
        kernel_send_rest(k); /* there is no space to hold it, and it must not overtake */
    } else if (shim && must_follow_probe(k, m)) {
        probe(k->host);
        shim = NULL;
    }
    if (shim)
        shimc_send(shim, k->id, m);
    if (shim && !jmsg_is(m, "execute_request"))
        return;
    if (k->nunbegun >= UNBEGUN_MAX) {
        if (!shim)
            log_warn("dropping a message to an unreachable kernel: the queue is full", "kernel",
                     k->id, NULL);
        return;
    }
    struct sent *s = xcalloc(1, sizeof *s);
    *s = (struct sent){.m = jmsg_ref(m), .sent = shim != NULL, .epoch = k->epoch};
    list_append(&k->unbegun, &s->link);
    k->nunbegun++;
}

void kernel_send_later(struct kernel *k, struct jmsg *m)
{
    struct list *at = k->unbegun.next;
    while (at != &k->unbegun && container_of(at, struct sent, link)->returned)
        at = at->next;
    struct sent *s = xcalloc(1, sizeof *s);
    *s = (struct sent){.m = jmsg_ref(m), .returned = 1, .epoch = k->epoch};
    list_append(at, &s->link); /* before it */
    k->nunbegun++;
}

void kernel_begun(struct kernel *k, struct jmsg *m)
{
    const struct jhead *said;
    if ((list_empty(&k->unbegun) && !k->unanswered) || jmsg_head(m, &said, NULL) < 0)
        return;
    int answers = !strcmp(said->msg_type, "execute_reply"); /* all that is said of an aborted one */
    const char *id = answers ? said->parent_id : said->msg_id;
    if (!answers && strcmp(said->msg_type, "execute_request") != 0)
        return;
    if (answers && k->unanswered && is_cell(k->unanswered, id))
        k->unanswered = jmsg_unref(k->unanswered);
    list_foreach_entry(struct sent, s, &k->unbegun, link) {
        int waited = s->returned && !s->sent; /* for devices: that is in the journal, too */
        if (waited || !is_cell(s->m, id))
            continue;
        if (!answers && !k->host->name && !*said->subshell_id) {
            jmsg_unref(k->unanswered);
            k->unanswered = jmsg_ref(s->m);
        }
        forget(k, s);
    }
}

void kernel_send_rest(struct kernel *k)
{
    if (!k->host->shim || k->leaving)
        return;
    list_foreach_entry(struct sent, s, &k->unbegun, link) {
        if (!s->sent && s->again) {
            shimc_send_again(k->host->shim, k->id, s->m, s->epoch);
        } else if (!s->sent) {
            s->epoch = k->epoch;
            shimc_send(k->host->shim, k->id, s->m);
        }
        s->sent = 1;
        if (!jmsg_is(s->m, "execute_request"))
            forget(k, s);
    }
}

void kernel_set_epoch(struct kernel *k, int64_t epoch)
{
    if (k->epoch == EPOCH_UNKNOWN) {
        list_foreach_entry(struct sent, s, &k->unbegun, link)
            if (s->sent && !s->again)
                s->epoch = epoch;
    }
    k->epoch = epoch;
}

void kernel_cancel_move(struct kernel *k, bool contested, const char *cell_stays)
{
    json_t *stay = json_pack("{s:s,s:s,s:s*}", "op", "stay", "k", k->id, "cell_stays", cell_stays);
    k->leaving = 0;
    if (contested) {
        k->epoch = sys.wall_us();
        json_set_int(stay, "epoch", k->epoch);
        list_foreach_entry(struct sent, s, &k->unbegun, link) {
            s->again |= s->returned; /* other gateways resend these to the target */
        }
    }
    if (k->gw->shim)
        shimc_call(k->gw->shim, stay, STAY_MS, NULL, NULL);
    else
        json_decref(stay);
    kernel_send_rest(k);
}

/* To be sent to whoever has the kernel now. */
static void send_anew(struct kernel *k)
{
    list_foreach_entry(struct sent, s, &k->unbegun, link) {
        s->again |= s->sent;
        s->sent = 0;
    }
    kernel_send_rest(k);
}

void kernel_found(struct kernel *k)
{
    k->lost_us = 0;
    send_anew(k);
}

/* A cell that began here after the failover is unknown to the new node, and the stopped process
 * does not answer it. Resent without an epoch, it gets an error and never runs. */
static void resend_unanswered(struct kernel *k)
{
    struct sent *s = xcalloc(1, sizeof *s);
    *s = (struct sent){.m = jmsg_ref(k->unanswered), .again = 1, .epoch = EPOCH_UNKNOWN};
    list_append(k->unbegun.next, &s->link); /* first */
    k->nunbegun++;
}

static void leave_here(struct kernel *k)
{
    if (k->moves_to && k->unanswered)
        resend_unanswered(k);
    k->unanswered = jmsg_unref(k->unanswered);
    if (!k->moves_to) /* else it was ended here, and has given nothing back */
        forget_sent(k, NULL);
    merge_kernel_gone(k->gw, k->id);
    cells_gone(k);
    head_close(k->gw->lineages, k->id);
}

static void stop_here(struct kernel *k)
{
    shimc_call(k->host->shim,
               json_pack("{s:s,s:s,s:b,s:b}", "op", "stop", "k", k->id, "now", 1, "left", 1),
               STOP_MS, NULL, NULL);
}

/* Its new host tells which kernels it has. Two nodes may each have left one to the other. */
static void on_list(void *arg, const struct err *e, json_t *reply)
{
    struct host *h = arg;
    h->asked = 0;
    if (e || !h->gw->cluster)
        return;
    json_foreach_item(model, json_object_get(reply, "kernels"))
        kernels_shim_ops.changed(h, json_get_str(model, "id", ""), model);
    list_foreach_entry(struct kernel, k, kernels_list(h->gw), link) {
        int listed = 0;
        json_foreach_item(model, json_object_get(reply, "kernels"))
            listed |= !strcmp(json_get_str(model, "id", ""), k->id);
        if (k->host != h || k->confirm || k->lost_us || listed)
            continue;
        log_warn("kernel not found on its assigned node", "kernel", k->id, "node", h->name, NULL);
        k->absent = 1;
        k->lost_us = sys.mono_us();
        h->gw->cluster_ops->check_failover(h->gw);
    }
}

void kernels_ask(struct host *h)
{
    if (!h->name || !h->shim || h->asked)
        return;
    h->asked = 1;
    shimc_call(h->shim, json_pack("{s:s}", "op", "list"), STOP_MS, on_list, h);
}

static void confirm(void *arg)
{
    struct kernel *k = arg;
    k->confirm = loop_timer_stop(k->confirm);
    kernels_ask(k->host);
}

/* The shim here has held the interrupt back until the cell continues, which it now does there. */
static void pass_on_interrupt(const struct kernel *k, const struct host *to)
{
    bool is_held = json_get_bool(json_object_get(k->model, "aside"), "interrupted", 0);
    if (is_held && to->shim && !k->moves_to)
        shimc_call(to->shim, json_pack("{s:s,s:s}", "op", "interrupt", "k", k->id), STOP_MS, NULL,
                   NULL);
}

static void arrive(struct kernel *k, struct host *to)
{
    if (!k->host->name) {
        pass_on_interrupt(k, to);
        leave_here(k);
    }
    k->gw->cluster_ops->kernel_leaving(k, to);
    k->host = to;
    k->epoch = EPOCH_UNKNOWN;
    k->taken = k->leaving = k->left = k->found = 0;
    k->lost_us = to->name && !to->shim ? sys.mono_us() : 0;
    k->moves_to = NULL;
    k->absent = k->under_replicated = 0;
    loop_timer_stop(k->confirm);
    k->confirm = to->name ? loop_timer_start(k->gw->loop, CONFIRM_MS, 0, confirm, k) : NULL;
    channels_moved(k);
    k->gw->cluster_ops->follow_journal(k);
    send_anew(k);
}

void kernels_move(struct kernel *k, struct host *to)
{
    struct host *from = k->host;
    if (from == to || k->moves_to)
        return;
    if (from->name || !from->shim || k->leaving) {
        if (!from->name && from->shim)
            stop_here(k); /* its process has gone already */
        arrive(k, to);
        return;
    }
    /* Taken over while this node was not to be reached. What was asked here since then is answered
     * by its end here, and then the pages follow. */
    log_warn("kernel failed over to another node; stopping the local process", "kernel", k->id,
             NULL);
    k->leaving = 1;
    k->moves_to = to;
    stop_here(k);
}

void kernels_left(struct kernel *k)
{
    if (k->claimed) {
        arrive(k, k->claimed);
        return;
    }
    k->left = 1;
    k->lost_us = sys.mono_us(); /* nobody waits forever for the other one */
    k->gw->cluster_ops->check_failover(k->gw);
}

int kernels_gone_here(struct kernel *k)
{
    if (!k->moves_to)
        return 0;
    arrive(k, k->moves_to);
    kernels_ask(k->host);
    return 1;
}
