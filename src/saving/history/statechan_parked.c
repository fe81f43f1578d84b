/* Holds back a save whose buffers are in memory that the kernel shares (upload.h).
 *
 * A connection has at most one parked save. It is settled when its stream's socket becomes
 * readable, because the kernel has withdrawn it, wants it written or has died. It is also settled
 * before a later save or checkout, and when the connection closes. Unless it was withdrawn, it then
 * joins the queue, and succeeds or fails like any other. If the daemon is killed, it is lost.
 */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "history/budget_watch.h"
#include "history/head_own.h"
#include "history/statechan_conn.h"

static void free_poll(uv_handle_t *poll)
{
    free(poll);
}

void statechan_settle_parked(struct conn *c)
{
    struct statejob *j = STEAL(c->parked);
    if (!j)
        return;
    if (c->parked_poll)
        uv_close((uv_handle_t *)STEAL(c->parked_poll), free_poll);
    if (!upload_claim(j->upload)) {
        statejob_free(j);
        return;
    }
    budget_watch_measure(c->sc->budget);
    budget_watch_note_stream(c->sc->budget);
    upload_start(j->upload, c->was_full);
    j->due_us = sys.mono_us();
    statechan_push_job(c, j);
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    (void)status, (void)events;
    statechan_settle_parked(poll->data);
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
    list_foreach(it, &c->sc->conns)
    {
        const struct conn *other = container_of(it, struct conn, link);
        if (other == c || !other->head || !has_orphaned_save(other))
            continue;
        if (!strcmp(head_lineage(other->head), head_lineage(c->head)))
            return true;
    }
    return false;
}
