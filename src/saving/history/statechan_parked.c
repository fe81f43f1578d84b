/* Holds back a save whose buffers are in memory that the kernel shares (upload.h).
 *
 * A connection has at most one parked save. It is settled when its stream's socket becomes
 * readable, because the kernel has withdrawn it, wants it written or has died. It is also settled
 * before a later save or checkout, and when the connection closes. Unless it was withdrawn, it then
 * joins the queue, and succeeds or fails like any other. If the daemon is killed, it is lost.
 *
 * A *successor* waits beside the parked save. It is parked in turn if that one is withdrawn, and
 * dropped if that one is written. The kernel therefore has a whole save here at every moment.
 *
 * No disk space is reserved. All parked saves are written once the free space is less than
 * SPACE_FACTOR times their size: they then still fit, or else their kernels learn that they do not.
 */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/space.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "history/budget_watch.h"
#include "history/head_own.h"
#include "history/statechan_conn.h"
#include "store/ceiling.h"

#define SPACE_POLL_MS 1000
#define SPACE_FACTOR 2 /* as in autosave/saving/timing/durability.py */

static void free_poll(uv_handle_t *poll)
{
    free(poll);
}

static void settle_one(struct conn *c)
{
    struct statejob *j = STEAL(c->parked), *successor = STEAL(c->successor);
    if (c->parked_poll)
        uv_close((uv_handle_t *)STEAL(c->parked_poll), free_poll);
    if (!upload_claim(j->upload)) {
        c->withdrawn_seq = j->seq;
        statejob_free(j);
        if (successor)
            statechan_park(c, successor);
        return;
    }
    c->withdrawn_seq = 0;
    if (successor)
        statejob_free(successor);
    budget_watch_measure(c->sc->budget);
    budget_watch_note_stream(c->sc->budget);
    upload_start(j->upload, c->was_full);
    j->due_us = sys.mono_us();
    statechan_push_job(c, j);
}

void statechan_settle_parked(struct conn *c)
{
    while (c->parked)
        settle_one(c);
}

void statechan_settle_decided(struct conn *c)
{
    while (c->parked && upload_is_decided(c->parked->upload))
        settle_one(c);
}

uint64_t statechan_free_space(const struct statechan *sc)
{
    /* The store counts the user's disk quota only after a write has failed. */
    return space_min(store_room(sc->conf.store), space_measure(sc->conf.data, 0).free);
}

static uint64_t parked_bytes(const struct statechan *sc)
{
    uint64_t total = 0;
    list_foreach_entry(const struct conn, c, &sc->conns, link) {
        if (!c->parked)
            continue;
        uint64_t size = (uint64_t)json_get_int(c->parked->question, "size", 0);
        total = space_min(total + space_min(size, SPACE_UNLIMITED), SPACE_UNLIMITED);
    }
    return total;
}

static void check_space(void *arg)
{
    struct statechan *sc = arg;
    uint64_t bytes = parked_bytes(sc);
    if (!bytes) {
        sc->space_poll = loop_timer_stop(sc->space_poll);
        return;
    }
    if (SPACE_FACTOR * bytes <= statechan_free_space(sc))
        return;
    list_foreach_entry(struct conn, conn, &sc->conns, link)
        statechan_settle_parked(conn);
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    (void)status, (void)events;
    settle_one(poll->data);
}

void statechan_park(struct conn *c, struct statejob *j)
{
    assert(!c->parked && upload_is_shared(j->upload));
    autofree uv_poll_t *poll = xcalloc(1, sizeof *poll);
    c->parked = j;
    if (uv_poll_init(c->sc->conf.loop, poll, upload_socket(j->upload)) < 0) {
        statechan_settle_parked(c);
        return;
    }
    poll->data = c;
    uv_poll_start(poll, UV_READABLE, on_readable);
    c->parked_poll = STEAL(poll);
    if (!c->sc->space_poll)
        c->sc->space_poll =
            loop_timer_start(c->sc->conf.loop, 0, SPACE_POLL_MS, check_space, c->sc);
}

void statechan_offer_successor(struct conn *c, struct statejob *j)
{
    statechan_settle_decided(c);
    uint64_t replaced = c->parked ? c->parked->seq : c->withdrawn_seq;
    if (!upload_is_shared(j->upload) || c->successor || j->seq != replaced)
        statejob_free(j);
    else if (c->parked)
        c->successor = j;
    else
        statechan_park(c, j);
}

static bool has_orphaned_save(const struct conn *c)
{
    if (c->parked && upload_is_orphaned(c->parked->upload))
        return true;
    for (struct list *it = c->jobs.next; it != &c->jobs; it = it->next) {
        const struct statejob *j = container_of(it, struct statejob, link);
        if (upload_is_shared(j->upload) && (c->fd < 0 || upload_is_orphaned(j->upload)))
            return true;
    }
    return false;
}

bool statechan_has_orphaned_save(const struct statechan *sc)
{
    if (!sc)
        return false;
    for (struct list *it = sc->conns.next; it != &sc->conns; it = it->next)
        if (has_orphaned_save(container_of(it, struct conn, link)))
            return true;
    return false;
}

bool statechan_awaits_orphaned_save(const struct conn *c)
{
    list_foreach_entry(const struct conn, other, &c->sc->conns, link) {
        if (other == c || !other->head || !has_orphaned_save(other))
            continue;
        if (!strcmp(head_lineage(other->head), head_lineage(c->head)))
            return true;
    }
    return false;
}
