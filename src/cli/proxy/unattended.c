#include "cli/proxy/unattended.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/auto_continue.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "cli/core/ask.h"
#include "cli/proxy/interrupted_save.h"
#include "cli/proxy/missed.h"
#include "cli/proxy/missed_files.h"
#include "wire/vscode.h"

#define STORE_US ((int64_t)10 * 1000000)
#define STORE_PAUSE_FACTOR 20 /* at most a twentieth of the time is spent writing */

struct unattended {
    struct identity *identity;
    struct kern *kern;
    struct missed *missed; /* NULL while the server lives */
    uint64_t from, read;   /* journal positions: the first cell to store; the last message */
    uint64_t relayed;      /* the last message that the server got */
    size_t unanswered;     /* execute requests of this server */
    bool wants_input, unstored;
    int64_t store_us; /* monotonic; nothing is written before */
};

static bool is_adoptable(const json_t *model, const struct identity *identity,
                         const struct kern_conf *conf)
{
    const json_t *annotation = json_object_get(model, "annotation");
    autojson json_t *request = NULL;
    struct err e = {0}; /* the start of a new kernel reports it */
    return json_object_get(annotation, "unattended") && !*json_get_str(model, "stop_cause", "") &&
           json_equal(json_object_get(annotation, "notebook"),
                      json_object_get(identity->annotation, "notebook")) &&
           kern_make_request(identity->cli, conf, &request, &e) >= 0 &&
           json_equal(json_object_get(annotation, "launch"), json_object_get(request, "argv"));
}

bool unattended_find(struct identity *identity, const struct kern_conf *conf,
                     const char *connection_file, uint64_t *ret_from)
{
    autofree char *path = xasprintf("%s.adopted", connection_file);
    autojson json_t *kernels = NULL;
    struct err e = {0};
    if (unlink(path) == 0) /* the server's ID has no state, but the notebook has */
        identity->restore = false;
    if (!identity_is_interactive(identity) || identity->is_restart || identity->restore)
        return false;
    if (ask_kernels(identity->cli, &kernels, &e) < 0)
        log_warn("cannot check for a running kernel of this notebook", "reason", e.msg, NULL);
    json_foreach_item(model, kernels) {
        if (!is_adoptable(model, identity, conf))
            continue;
        long long from = json_get_int(json_object_get(model, "annotation"), "unattended", 1);
        snprintf(identity->id, sizeof identity->id, "%s", json_get_str(model, "id", ""));
        autofree char *text = xasprintf("%s %lld", identity->id, from);
        if (fs_write_path(path, text, strlen(text), 0600, &e) < 0)
            log_warn("the server will not show the running cell", "reason", e.msg, NULL);
        json_set_int(identity->annotation, "adopter", getpid());
        *ret_from = (uint64_t)from;
        return true;
    }
    return false;
}

struct unattended *unattended_new(struct identity *identity, struct kern *kern, uint64_t from)
{
    struct unattended *u = xcalloc(1, sizeof *u);
    *u = (struct unattended){.identity = identity, .kern = kern, .from = from};
    return u;
}

static bool has_work(const struct unattended *u)
{
    const json_t *model = kern_model(u->kern);
    return json_get_int(model, "running_seq", 0) || json_get_int(model, "waiting", 0);
}

void unattended_on_request(struct unattended *u, struct jmsg *request)
{
    if (request->channel == JCHAN_STDIN)
        u->wants_input = false;
    if (jmsg_is(request, "execute_request") && !u->unanswered++ && !has_work(u))
        u->from = u->read + 1;
}

bool unattended_on_output(struct unattended *u, struct jmsg *m)
{
    u->read = m->seq;
    if (jmsg_is(m, "execute_reply")) {
        u->unanswered -= u->unanswered > 0;
        u->wants_input = false;
    } else if (jmsg_is(m, "input_request") && m->seq > u->relayed) {
        u->wants_input = true;
    }
    if (!u->missed)
        return false;
    if (vscode_is_cell(m))
        missed_begin(u->missed, m);
    u->unstored |= missed_feed(u->missed, m);
    return true;
}

static void recover_notebook(const struct identity *identity)
{
    const char *notebook = json_get_str(identity->annotation, "notebook", NULL);
    struct err e = {0};
    if (notebook && interrupted_save_recover(notebook, &e) < 0)
        log_warn("cannot recover an interrupted save", "notebook", notebook, "reason", e.msg, NULL);
}

bool unattended_begin(struct unattended *u)
{
    const struct conf *conf = &u->identity->cli->conf;
    if (u->missed)
        return true;
    if (!identity_is_interactive(u->identity))
        return false;
    recover_notebook(u->identity);
    if (!u->from || !has_work(u) || u->wants_input || !auto_continue_is_on(conf->auto_continue))
        return false;
    client_end_leave(conf->data);
    struct err e = {0};
    json_object_update_new(
        u->identity->annotation,
        json_pack("{s:I,s:O}", "unattended", (json_int_t)u->from, "launch", kern_argv(u->kern)));
    if (identity_annotate(u->identity, &e) < 0) {
        log_warn("cannot keep the kernel without its server", "reason", e.msg, NULL);
        return false;
    }
    u->missed = missed_new(NULL, NULL);
    u->relayed = u->read;
    u->read = u->from - 1;
    kern_rewind(u->kern, u->from);
    return true;
}

static bool is_adopted(const struct unattended *u)
{
    const json_t *annotation = json_object_get(kern_model(u->kern), "annotation");
    return json_get_int(annotation, "adopter", getpid()) != getpid();
}

static void store_output(struct unattended *u)
{
    const char *notebook = json_get_str(u->identity->annotation, "notebook", "");
    struct err e = {0};
    int64_t start_us = sys.mono_us();
    if (!u->unstored || is_adopted(u))
        return;
    if (missed_files_write_notebook(notebook, missed_cells(u->missed), &e) < 0)
        log_warn("cannot store a cell's output", "notebook", notebook, "reason", e.msg, NULL);
    u->unstored = e.code != 0;
    u->store_us = start_us + STORE_US + STORE_PAUSE_FACTOR * (sys.mono_us() - start_us);
}

enum window_verdict unattended_poll(struct unattended *u)
{
    if (!u->missed)
        return WINDOW_CONTINUE;
    if (is_adopted(u))
        return WINDOW_TAKEN_OVER;
    if (u->read < u->relayed) /* the file may have more than has been read again */
        return WINDOW_CONTINUE;
    bool has_read_all = u->read >= (uint64_t)json_get_int(kern_model(u->kern), "head", 0);
    bool is_done =
        u->wants_input || (has_read_all && !has_work(u) && !missed_is_running(u->missed));
    if (is_done || sys.mono_us() >= u->store_us)
        store_output(u);
    return is_done ? WINDOW_STOP_KERNEL : WINDOW_CONTINUE;
}

void unattended_free(struct unattended *u)
{
    if (!u)
        return;
    store_output(u);
    missed_free(u->missed);
    free(u);
}
