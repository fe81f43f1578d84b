/* Holds the witnesses that a kernel sends, and decides when they are written (history/witnesses.h).
 *
 * Each write makes the mirror publish. A witness therefore waits in memory until its savepoint is
 * published, which a deferred one may never be. Its first text is then written at once. A later one
 * waits until the connection has written none for PAUSE_US, or has ended. If the daemon is killed
 * meanwhile, the earlier text stays, which covers fewer steps.
 */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "history/forget.h"
#include "history/head_own.h"
#include "history/statechan_conn.h"
#include "history/witnesses.h"
#include "store/remote.h"

#define PAUSE_US 60000000

static struct held_witness *find_held(struct conn *c, const char *log)
{
    for (size_t i = 0; i < COUNTOF(c->witnesses); i++)
        if (c->witnesses[i].log && !strcmp(c->witnesses[i].log, log))
            return &c->witnesses[i];
    return NULL;
}

static void clear_held(struct held_witness *w)
{
    free(w->log);
    free(w->text);
    *w = (struct held_witness){0};
}

/* The newest is the first, and the oldest makes way. */
static struct held_witness *add_held(struct conn *c, const char *log)
{
    size_t last = COUNTOF(c->witnesses) - 1;
    clear_held(&c->witnesses[last]);
    memmove(c->witnesses + 1, c->witnesses, last * sizeof *c->witnesses);
    c->witnesses[0] = (struct held_witness){.log = xstrdup(log)};
    return &c->witnesses[0];
}

int statechan_take_witness(struct conn *c, const json_t *m)
{
    const char *log = json_get_str(m, "name", ""), *text = json_get_str(m, "text", NULL);
    if (!c->kernel || !witness_is_valid_name(log) || !text || strlen(text) > WITNESS_TEXT_MAX)
        return -1;
    if (!remote_of(c->sc->conf.store))
        return 0;
    struct held_witness *w = find_held(c, log);
    if (!w)
        w = add_held(c, log);
    free(w->text);
    w->text = xstrdup(text);
    statechan_write_witnesses(c);
    return 0;
}

void statechan_write_witnesses(struct conn *c)
{
    if (!c->head || c->working || !forget_idle()) /* a save or an erasure may delete witnesses */
        return;
    bool may_replace = c->fd < 0 || sys.mono_us() - c->witnessed_us >= PAUSE_US;
    for (size_t i = 0; i < COUNTOF(c->witnesses); i++) {
        struct held_witness *w = &c->witnesses[i];
        if (!w->text || !witness_is_wanted(c->head->lineages.value, w->log))
            continue;
        if (w->is_written && !may_replace)
            continue;
        autofree char *text = STEAL(w->text);
        witness_put(c->sc->conf.lineages, head_lineage(c->head), w->log, text);
        w->is_written = true;
        c->witnessed_us = sys.mono_us();
    }
}

const char *statechan_find_witness(struct conn *c, const char *log)
{
    const struct held_witness *w = find_held(c, log);
    return w ? w->text : NULL;
}

void statechan_drop_witnesses(struct conn *c)
{
    for (size_t i = 0; i < COUNTOF(c->witnesses); i++)
        clear_held(&c->witnesses[i]);
}
