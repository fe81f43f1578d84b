/* The order of a kernel's jobs: hellos, probes, saves, questions and checkouts.
 *
 * Each connection runs one job at a time, in the order of arrival. A job waits for its upload, and
 * for the jobs that an earlier process of the same kernel has left. Whether it succeeds or fails,
 * it ends with statechan_end_job(). A closed connection is freed after its last job.
 */
#include <assert.h>
#include <string.h>

#include "base/io/loop.h"
#include "history/head_own.h"
#include "history/last_run.h"
#include "history/statechan_conn.h"

int statechan_is_same_kernel(const struct conn *a, const struct conn *b)
{
    return a->kernel && b->kernel && !strcmp(a->kernel, b->kernel);
}

void statechan_end_job(struct conn *c, struct statejob *j)
{
    struct statechan *sc = c->sc;
    assert(c->working && c->jobs.next == &j->link);
    list_remove(&j->link);
    statejob_free(j);
    c->njobs--;
    c->working = 0;
    statechan_write_witnesses(c);
    statechan_update_polling(c);
    sc->ending++;
    list_foreach_entry(struct conn, other, &sc->conns, link)
        if (statechan_is_same_kernel(other, c))
            statechan_next_job(other);
    if (--sc->ending)
        return;
    list_foreach_entry(struct conn, done, &sc->conns, link)
        if (done->fd < 0 && list_empty(&done->jobs))
            statechan_free_conn(done);
}

static void on_written(void *arg)
{
    struct statejob *j = arg;
    statechan_end_job(j->owner, j);
}

void statechan_check_out(struct statejob *j, uint64_t version, uint64_t seq)
{
    struct conn *c = j->owner;
    head_move(c->head, version);
    last_run_claim(c->head);
    head_checkout(c->head, version, seq, on_written, j);
}

static void on_probed(void *arg)
{
    struct statejob *j = arg;
    const char *reason = j->e.code < 0 ? j->e.msg : NULL;
    statechan_send(j->owner, json_pack("{s:s,s:s?}", "op", "probed", "reason", reason));
    statechan_end_job(j->owner, j);
}

/* Its hello was refused. */
static void without_head(struct conn *c, struct statejob *j)
{
    err_set(&j->e, ERR_UNAVAILABLE, "no state is kept for this kernel");
    if (j->kind == STATEJOB_SAVE)
        statechan_fail_save(j);
    else if (j->kind == STATEJOB_ASK)
        statechan_fail_ask(j);
    else
        statechan_end_job(c, j);
}

/* `h` is the connection's: it is opened once more since it may just be learning its notebook. */
static void start_job(void *arg, const struct err *e, struct head *h)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    if (e) {
        without_head(c, j);
        return;
    }
    if (j->kind == STATEJOB_SAVE) {
        statechan_start_save(c, j);
    } else if (j->kind == STATEJOB_COVERED) {
        head_covered(c->head, j->seq, on_written, j);
    } else if (j->kind == STATEJOB_ASK) {
        statechan_start_ask(c, j);
    } else {
        c->is_local = c->is_fetched = false;
        statechan_check_out(j, j->seq, (uint64_t)json_get_int(j->question, "seq", 0));
    }
    head_release(h);
}

/* Whether an earlier process of the kernel has left saves that are not published yet. */
static int must_wait(const struct conn *c)
{
    for (struct list *it = c->link.prev; it != &c->sc->conns; it = it->prev) {
        const struct conn *earlier = container_of(it, struct conn, link);
        if (statechan_is_same_kernel(earlier, c) && earlier->njobs)
            return 1;
    }
    return 0;
}

void statechan_next_job(struct conn *c)
{
    if (c->working || list_empty(&c->jobs) || must_wait(c))
        return;
    struct statejob *j = container_of(c->jobs.next, struct statejob, link);
    if (j->upload && !upload_has_ended(j->upload))
        return;
    c->working = 1;
    if (j->kind == STATEJOB_PROBE)
        loop_work(c->sc->conf.loop, statejob_probe, on_probed, j);
    else if (j->kind != STATEJOB_HELLO && !c->head)
        without_head(c, j);
    else
        head_open(c->sc->conf.lineages, c->kernel,
                  j->kind == STATEJOB_HELLO ? statechan_start_hello : start_job, j);
}

void statechan_push_job(struct conn *c, struct statejob *j)
{
    list_append(&c->jobs, &j->link);
    c->njobs++;
    statechan_update_polling(c);
    statechan_next_job(c);
}
