/* A kernel that another node, or a shim that was killed, has run until now: its journal is here,
 * its process is not. */
#include <signal.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "shim/kernel_own.h"

#define NUMBERS_MAX ((size_t)4096)
#define RECENT 1024 /* cells whose ids are known, once other nodes may send them twice */

static uint64_t hash_of(const char *id)
{
    uint64_t h = 14695981039346656037u; /* FNV-1a: ids are random */
    for (const char *c = id; *c; c++)
        h = (h ^ (unsigned char)*c) * 1099511628211u;
    return h;
}

static uint64_t *find_recent(struct kernel *k, uint64_t h)
{
    for (size_t i = 0; i < RECENT; i++)
        if (k->recent[i] == h)
            return &k->recent[i];
    return NULL;
}

/* Gateways send what has not begun once more when a kernel changes its node, and so does the node
 * that it has left. 1 for what was not seen before. */
static int is_new(struct kernel *k, const char *id)
{
    uint64_t h = hash_of(id);
    if (find_recent(k, h))
        return 0;
    k->recent[k->nrecent++ % RECENT] = h;
    return 1;
}

/* One that waited for devices there is in the journal, and has not begun. */
static void forget_recent(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    uint64_t *at = jmsg_head(m, &h, NULL) == 0 ? find_recent(k, hash_of(h->msg_id)) : NULL;
    if (at)
        *at = 0;
}

/* What the journal tells of the last cells. */
struct last {
    struct kernel *k;
    struct jmsg
        *request;       /* the last execute_request that nobody has answered; NULL: there is none */
    int64_t count;      /* of the last cell that has begun */
    int64_t changing;   /* of the last one that may have changed something; -1: there is none */
    struct buf numbers; /* of all that may have */
    char *source;       /* of that last one */
    int begun;          /* a cell has been seen */
};

/* `%reitos log` and the like, which no version is made for (ONLY in reitos/magics.py). */
static int only_asks(const char *code)
{
    code += strspn(code, " \t\n");
    return !strncmp(code, "%reitos ", 8) && !strchr(code, '\n');
}

static void take_input(struct last *l, const struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    const char *code = json_get_str(content, "code", "");
    l->count = json_get_int(content, "execution_count", l->count);
    if (only_asks(code))
        return;
    l->changing = l->count;
    if (l->numbers.len > NUMBERS_MAX)
        buf_clear(&l->numbers); /* so many are never unsaved */
    buf_add(&l->numbers, "%s%lld", l->numbers.len ? "," : "", (long long)l->count);
    free(l->source);
    l->source = xstrdup(code);
}

static int ends_cell(const struct jmsg *m, const struct jhead *h)
{
    autojson json_t *content = NULL;
    return !strcmp(h->msg_type, "execute_reply") ||
           (!strcmp(h->msg_type, "status") && jmsg_json(m, JPART_CONTENT, &content, NULL) == 0 &&
            !strcmp(json_get_str(content, "execution_state", ""), "idle"));
}

/* What is read may begin in the middle of a cell that has said much: its output names the request.
 */
static void take_first(struct last *l, const struct jmsg *m, const struct jhead *h)
{
    autojson json_t *request = NULL;
    int of_cell = !strcmp(h->parent_type, "execute_request");
    l->begun = of_cell || !strcmp(h->msg_type, "execute_request");
    if (of_cell && !ends_cell(m, h) && jmsg_json(m, JPART_PARENT, &request, NULL) == 0)
        l->request = jmsg_from_json(JCHAN_SHELL, request, NULL, NULL, NULL);
}

static void take_message(struct last *l, struct jmsg *m)
{
    const struct jhead *h, *asked;
    if (jmsg_head(m, &h, NULL) < 0)
        return;
    if (!l->begun)
        take_first(l, m, h);
    if (!strcmp(h->msg_type, "execute_reply"))
        is_new(l->k, h->parent_id); /* an aborted cell was never in the journal itself */
    if (!strcmp(h->msg_type, "execute_request")) {
        is_new(l->k, h->msg_id);
        jmsg_unref(l->request);
        l->request = jmsg_ref(m);
    } else if (!strcmp(h->msg_type, "execute_input")) {
        take_input(l, m);
    } else if (l->request && !strcmp(h->msg_type, "execute_reply") &&
               jmsg_head(l->request, &asked, NULL) == 0 && !strcmp(h->parent_id, asked->msg_id)) {
        l->request = jmsg_unref(l->request);
    }
}

static struct last read_last(struct kernel *k)
{
    const char *dir = k->files.journal;
    struct last l = {.k = k, .changing = -1, .numbers = BUF_INIT(2 * NUMBERS_MAX)};
    struct jreader *r;
    struct jmsg *m = NULL;
    if (jreader_open(dir, journal_tail(dir), &r, NULL) < 0)
        return l;
    while (jreader_next(r, &m, NULL, NULL) > 0) {
        take_message(&l, m);
        m = jmsg_unref(m);
    }
    jreader_close(r);
    return l;
}

static void last_free(struct last *l)
{
    jmsg_unref(l->request);
    buf_free(&l->numbers);
    free(l->source);
}

/* The cell that ran. */
static void fail(struct kernel *k, struct last *l, const char *cause)
{
    kernel_say_failed(k, l->request, cause);
    k->taken = STEAL(l->request);
}

/* A node that has only just returned may have no copy of the journal, or one from before an earlier
 * failover. Clients would then wait forever for positions beyond theirs, so the wall clock, in
 * microseconds, is a lower bound that grows from one failover to the next. */
static void skip_lost_positions(struct journal *journal)
{
    uint64_t head = journal_head(journal), lowest = (uint64_t)sys.wall_us();
    if (head < lowest)
        journal_skip(journal, lowest - head);
}

void kernel_take(struct kernel *k, const json_t *after)
{
    autofree char *cause = xasprintf("its node %s is gone", json_get_str(after, "node", ""));
    int left = json_get_bool(after, "left", 0); /* then nothing ran, and all is saved */
    k->recent = xcalloc(RECENT, sizeof *k->recent);
    struct last l = read_last(k);
    journal_skip(k->journal, KERNEL_TAKE_GAP);
    if (!left && json_object_get(after, "node"))
        skip_lost_positions(k->journal);
    k->ready_once = k->shown = 1;
    k->restore = json_get_bool(after, "restore", 0);
    k->slept = k->renewed = left;
    if (json_object_get(after, "node"))
        k->restore_cause = left ? STOP_MIGRATED : STOP_HOST_LOST;
    k->execution_count = l.count;
    if (!k->restore)
        k->lost = xstrdup(cause);
    else if (!left) /* as its process there has noted it, to be compared with what was saved */
        kfiles_mark_cells(&k->files, l.count, l.numbers.len ? l.numbers.data : "0", l.changing,
                          l.source ? l.source : "");
    if (l.request && left)
        forget_recent(k, l.request);
    else if (l.request)
        fail(k, &l, cause);
    last_free(&l);
}

void kernel_take_up(struct kernel *k)
{
    k->recent = xcalloc(RECENT, sizeof *k->recent);
    struct last l = read_last(k);
    journal_skip(k->journal, KERNEL_TAKE_GAP); /* its end may not have reached the disk */
    k->restore = 1;
    if (json_get_bool(k->spec, "resume", 0)) /* its notebook may have run elsewhere meanwhile */
        k->resume = RESUME_WANTED;
    k->execution_count = l.count;
    if (l.request)
        fail(k, &l, k->reason);
    last_free(&l);
}

int kernel_had(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    if (!k->recent && k->host->others)
        k->recent = xcalloc(RECENT, sizeof *k->recent);
    return k->recent && jmsg_head(m, &h, NULL) == 0 && !strcmp(h->msg_type, "execute_request") &&
           !is_new(k, h->msg_id);
}

void kernel_had_not(struct kernel *k, struct jmsg *m)
{
    if (k->recent)
        forget_recent(k, m);
}

static int stops_others(const struct jmsg *cell)
{
    autojson json_t *content = NULL;
    return jmsg_json(cell, JPART_CONTENT, &content, NULL) < 0 ||
           json_get_bool(content, "stop_on_error", 1);
}

int kernel_send_again(struct kernel *k, struct jmsg *m, struct err *e)
{
    if (!k->taken || !jmsg_is(m, "execute_request") || !stops_others(k->taken))
        return kernel_send(k, m, e);
    if (!kernel_had(k, m))
        kernel_say_aborted(k, m);
    return 0;
}

void kernel_freeze(struct kernel *k, int on)
{
    k->frozen = on;
    if (k->pid && !k->halted)
        kproc_sweep(k->pid, k->id, on ? SIGSTOP : SIGCONT);
    if (!on)
        execq_ready(k->queue, k->state == KSTATE_READY);
}
