/* Decides what becomes of a cell whose process ends after a savepoint.
 *
 * The process's status file says whether it had one. Normally the cell fails with an error that
 * says how to continue, and the IDs of the cells behind it are stored for the next process to offer
 * (python/reitos/kernel/unfinished.py). With --auto-continue the request gets no reply. It returns
 * to the front of the queue with a ticket in its metadata, and reaches the next process as
 * `%reitos continue`, so clients see one long run. If that command fails, the cell fails.
 *
 * A kernel that kills itself for `%reitos drill` says so in its status file. Its cell continues
 * without the option too, and the ticket carries the drill (python/reitos/kernel/cell_drill.py).
 *
 * After a failover, the next node does the same with what kernel_continue_export() last returned. A
 * cell of a lost job becomes a suspended one instead, so it is not continued if the user cancelled
 * the job.
 *
 * base/retry_policy.h says when to give up.
 *
 * A cell that ends with an exception, an interrupt or a pause is never continued automatically. The
 * kernel marks its reply, and is told which cells were behind it. */
#include <math.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/config/auto_continue.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/retry_policy.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"

#define RETRIES 2       /* in a row without progress */
#define CRASHES_MAX 100 /* of one cell */
#define QUEUED_MAX 400  /* cell IDs; they must fit into the status file */
#define CELL_ID_MAX 64  /* as in nbformat */

#define UNFINISHED_MARK "reitos_unfinished" /* as in python/reitos/kernel/cell_outcome.py */

struct kernel_continue {
    bool overruled; /* the user has interrupted or paused the cell, or ended its kernel */
    bool is_marked; /* a reply had the mark, and the status has yet to name the cell */
    int crashes, stalls;
    int64_t from;       /* the version from which the last crashed run continued; or 0 */
    double lost_s;      /* between the last crash and the savepoint before it */
    bool is_current;    /* `savepoint` is from the process that has just ended */
    json_t *savepoint;  /* of the running cell, from the last process that had one; or NULL */
    int64_t unfinished; /* execution count of the cell that the kernel reports as such; or 0 */
};

/* A new reference, or NULL. */
static json_t *read_ticket(const struct jmsg *cell)
{
    autojson json_t *metadata = NULL;
    if (!cell || jmsg_json(cell, JPART_METADATA, &metadata, NULL) < 0)
        return NULL;
    return json_incref(json_object_get(metadata, AUTOMATIC_TICKET));
}

static bool has_ticket(const struct jmsg *cell)
{
    autojson json_t *ticket = read_ticket(cell);
    return ticket != NULL;
}

bool kernel_continue_begin(struct kernel *k, const struct jmsg *cell)
{
    struct kernel_continue *c = k->continuing;
    if (suspended_is_preempted(cell) || (c->crashes && has_ticket(cell)))
        return true;
    json_decref(c->savepoint);
    *c = (struct kernel_continue){.unfinished = c->unfinished, .is_marked = c->is_marked};
    return false;
}

bool kernel_continue_rewrite(json_t *content, const json_t *metadata)
{
    json_t *ticket = json_object_get(metadata, AUTOMATIC_TICKET);
    if (!ticket)
        ticket = json_object_get(metadata, SUSPENDED_TICKET);
    json_t *command = json_object_get(ticket, "command");
    return json_is_string(command) && json_object_set(content, "code", command) == 0;
}

void kernel_continue_overrule(struct kernel *k)
{
    k->continuing->overruled = true;
    if (!execq_running(k->queue) && has_ticket(execq_next_cell(k->queue)))
        execq_interrupt(k->queue);
}

static void add_id_from(json_t *ids, const json_t *metadata)
{
    json_t *id = json_object_get(metadata, "cellId");
    if (json_array_size(ids) >= QUEUED_MAX)
        return;
    if (json_is_string(id) && json_string_length(id) <= CELL_ID_MAX)
        json_array_append(ids, id);
}

static void add_cell_id(void *ids, const struct jmsg *cell)
{
    autojson json_t *metadata = NULL;
    if (jmsg_json(cell, JPART_METADATA, &metadata, NULL) == 0)
        add_id_from(ids, metadata);
}

static void store_queue(const struct kernel *k, json_t *ids)
{
    const char *execution = json_get_str(k->continuing->savepoint, "execution", "");
    if (!*execution || execution[strspn(execution, "0123456789abcdef")])
        return;
    autojson json_t *record = json_pack("{s:O}", "queued", ids);
    autofree char *folder = xasprintf("%s/unfinished", k->host->data);
    autofree char *path = xasprintf("%s/%s", folder, execution), *text = json_text(record);
    struct err e = {0};
    if (fs_mkdirs(folder, 0700, &e) < 0 || fs_write_path(path, text, strlen(text), 0600, &e) < 0)
        log_warn("queued cells will not be offered", "kernel", k->id, "reason", e.msg, NULL);
}

void kernel_continue_cut_short(struct kernel *k)
{
    struct kernel_continue *c = k->continuing;
    if (!execq_running(k->queue) || !kernel_keeps_state(k))
        return;
    autojson json_t *status = kfiles_status(&k->files);
    json_t *running = json_object_get(status, "running");
    json_t *savepoint = json_object_get(running, "savepoint");
    if (!running && json_object_get(json_object_get(status, "unfinished"), "cause")) {
        json_decref(STEAL(c->savepoint)); /* the cell had ended, and only its reply is missing */
        return;
    }
    if (json_get_bool(running, "pausing", 0))
        c->overruled = true;
    c->is_current = json_is_object(savepoint);
    if (c->is_current) {
        json_decref(c->savepoint);
        c->savepoint = json_incref(savepoint);
    }
    autojson json_t *ids = json_array();
    execq_each_cell(k->queue, add_cell_id, ids);
    store_queue(k, ids);
}

void kernel_continue_reply(struct kernel *k, const struct jmsg *reply)
{
    autojson json_t *metadata = NULL, *content = NULL;
    if (jmsg_json(reply, JPART_METADATA, &metadata, NULL) < 0)
        return;
    const char *execution = json_get_str(metadata, UNFINISHED_MARK, NULL);
    if (!execution)
        return;
    k->continuing->is_marked = true;
    if (!execq_waiting(k->queue) || !execq_stops_at(k->queue, reply))
        return;
    content = json_pack("{s:s,s:[]}", "execution", execution, "queued");
    execq_each_cell(k->queue, add_cell_id, json_object_get(content, "queued"));
    struct err e = {0};
    if (kconn_request(k->conn, "reitos_queued_request", content, &e) < 0)
        log_warn("queued cells will not be offered", "kernel", k->id, "reason", e.msg, NULL);
}

/* An older kernel reports no times, and any new savepoint counts. */
static double saved_seconds(const struct kernel_continue *c)
{
    json_t *worked = json_object_get(c->savepoint, "worked");
    return c->crashes && json_is_number(worked) ? json_number_value(worked) : INFINITY;
}

/* A savepoint that never became durable is no progress, which the next run's start reveals. */
static void count_crash(struct kernel_continue *c)
{
    int64_t from = json_get_int(c->savepoint, "continued_from", 0);
    bool is_new = json_get_bool(c->savepoint, "is_new", 0);
    bool has_saved = is_new && (!c->crashes || from != c->from);
    c->stalls = retry_count_crash(c->stalls, has_saved ? saved_seconds(c) : -1, c->lost_s);
    c->from = is_new ? from : -1;
    json_t *saved = json_object_get(c->savepoint, "monotonic");
    if (c->is_current && json_is_number(saved))
        c->lost_s = (double)sys.mono_us() / 1e6 - json_number_value(saved);
    c->crashes++;
}

static bool has_given_up(const struct kernel_continue *c)
{
    return !retry_is_allowed(c->stalls, RETRIES) || c->crashes >= CRASHES_MAX;
}

/* Returns the drill for which the process has just killed itself, or NULL. Borrowed. */
static json_t *find_drill(const struct kernel_continue *c)
{
    return c->is_current ? json_object_get(c->savepoint, "drill") : NULL;
}

static struct jmsg *automatic_request(const struct kernel_continue *c, const struct jmsg *cell,
                                      const char *reason)
{
    autojson json_t *ticket = json_pack(
        "{s:s,s:s,s:i,s:I,s:f}", "command", json_get_str(c->savepoint, "command", NULL), "reason",
        reason, "crashes", c->crashes, "time", (json_int_t)(sys.wall_us() / 1000000), "cost",
        json_number_value(json_object_get(c->savepoint, "cost")));
    if (ticket && find_drill(c))
        json_object_set(ticket, "drill", find_drill(c));
    return suspended_automatic_request(cell, ticket);
}

bool kernel_continue_requeue(struct kernel *k, const char *reason)
{
    struct kernel_continue *c = k->continuing;
    struct jmsg *cell = execq_running(k->queue);
    bool is_crash = !k->next.cause || !strcmp(k->next.cause, STOP_OUT_OF_MEMORY);
    if (!cell || !c->savepoint || c->overruled || !is_crash ||
        !json_get_bool(k->spec, "restart", 0))
        return false;
    if (!find_drill(c) && !auto_continue_is_on(k->host->auto_continue))
        return false;
    count_crash(c);
    if (has_given_up(c))
        return false;
    autojmsg struct jmsg *request = automatic_request(c, cell, reason);
    if (!request)
        return false;
    log_info("continuing a cell automatically", "kernel", k->id, NULL);
    execq_suspend(k->queue, request);
    return true;
}

bool kernel_continue_is_due(const struct kernel *k)
{
    const struct jmsg *next = execq_next_cell(k->queue);
    return has_ticket(next) || suspended_is_any(next);
}

struct jmsg *kernel_continue_cell(const struct kernel *k)
{
    if (execq_running(k->queue))
        return execq_running(k->queue);
    struct jmsg *next = execq_next_cell(k->queue);
    return has_ticket(next) || suspended_is_preempted(next) ? next : NULL;
}

json_t *kernel_continue_export(const struct kernel *k, const json_t *status)
{
    const struct kernel_continue *c = k->continuing;
    json_t *running = json_object_get(status, "running");
    json_t *savepoint = json_object_get(running, "savepoint");
    if (!json_is_object(savepoint))
        savepoint = c->savepoint;
    if (!savepoint)
        return NULL;
    return json_pack("{s:O,s:b,s:i,s:i,s:I,s:f}", "savepoint", savepoint, "overruled",
                     c->overruled || json_get_bool(running, "pausing", 0), "crashes", c->crashes,
                     "stalls", c->stalls, "from", (json_int_t)c->from, "lost_s", c->lost_s);
}

void kernel_continue_import(struct kernel *k, const json_t *progress, double lost_s,
                            const json_t *queued)
{
    struct kernel_continue *c = k->continuing;
    json_decref(c->savepoint);
    *c = (struct kernel_continue){.overruled = json_get_bool(progress, "overruled", 0),
                                  .crashes = (int)json_get_int(progress, "crashes", 0),
                                  .stalls = (int)json_get_int(progress, "stalls", 0),
                                  .from = json_get_int(progress, "from", 0),
                                  .lost_s = json_number_value(json_object_get(progress, "lost_s")),
                                  .savepoint = json_incref(json_object_get(progress, "savepoint"))};
    count_crash(c);
    c->lost_s = lost_s;
    autojson json_t *ids = json_array();
    json_foreach_item(item, queued)
        add_id_from(ids, json_object_get(item, "metadata"));
    store_queue(k, ids);
}

/* The journal's copy may start after the request, and then has only its header. */
static struct jmsg *with_content(const struct jmsg *cell, const char *command)
{
    autojson json_t *content = NULL;
    if (jmsg_json(cell, JPART_CONTENT, &content, NULL) < 0)
        return NULL;
    json_object_update_missing_new(content, json_pack("{s:s,s:b}", "code", command, "silent", 0));
    return jmsg_with(cell, NULL, content);
}

static struct jmsg *request_for_next_job(const struct kernel_continue *c, const struct jmsg *cell)
{
    const char *command = json_get_str(c->savepoint, "command", "");
    if (json_get_bool(c->savepoint, "is_last_job", 0))
        return NULL;
    autojson json_t *ticket =
        json_pack("{s:I,s:s,s:o}", "job", (json_int_t)MAX(suspended_job(cell), 1) + 1, "code",
                  command, "offer",
                  json_sprintf("The cell is unfinished. To continue it from %s, run: %s",
                               json_get_str(c->savepoint, "time", ""), command));
    return suspended_request(cell, ticket);
}

struct jmsg *kernel_continue_after_failover(struct kernel *k, const struct jmsg *cell,
                                            const char *reason, bool was_job)
{
    const struct kernel_continue *c = k->continuing;
    const char *command = json_get_str(c->savepoint, "command", NULL);
    if (!command || c->overruled || has_given_up(c) || !auto_continue_is_on(k->host->auto_continue))
        return NULL;
    autojmsg struct jmsg *whole = with_content(cell, command);
    if (!whole)
        return NULL;
    return was_job ? request_for_next_job(c, whole) : automatic_request(c, whole, reason);
}

char *kernel_continue_advice(const struct kernel *k)
{
    const struct kernel_continue *c = k->continuing;
    if (!c->savepoint)
        return xstrdup("");
    return xasprintf(". " MSG_CELL_CAN_CONTINUE_TEXT "%s", json_get_str(c->savepoint, "time", ""),
                     json_get_str(c->savepoint, "command", ""),
                     has_given_up(c) ? "\n" MSG_CELL_KEEPS_CRASHING_TEXT : "");
}

void kernel_continue_refresh(struct kernel *k, bool is_new_process)
{
    struct kernel_continue *c = k->continuing;
    if (!is_new_process && !c->unfinished && !c->is_marked)
        return;
    autojson json_t *status = kfiles_status(&k->files);
    if (status || is_new_process)
        c->unfinished = json_get_int(json_object_get(status, "unfinished"), "count", 0);
    if (is_new_process || c->unfinished)
        c->is_marked = false;
    k->host->changed(k->host->arg, k, 0);
}

void kernel_continue_describe(const struct kernel *k, json_t *model)
{
    json_set_int(model, "unfinished", k->continuing->unfinished);
    json_set_bool(model, "can_continue", k->continuing->savepoint);
    json_set_bool(model, "auto_continued", k->continuing->crashes);
}

void kernel_continue_init(struct kernel *k)
{
    k->continuing = xcalloc(1, sizeof *k->continuing);
}

void kernel_continue_free(struct kernel *k)
{
    json_decref(k->continuing->savepoint);
    free(k->continuing);
}
