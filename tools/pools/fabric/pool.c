/* The pool's configuration, journal file and request queue. */
#include <errno.h>
#include <limits.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "pools/fabric/journal.h"
#include "pools/fabric/pool_own.h"

#define FILE_MAX ((size_t)1 << 20)
#define TICK_MS 200
#define QUEUE_MAX 256
#define QUEUE_PER_USER 16

/* ---- configuration ---- */

/* Sets *ret to a new array of the file's lines. Messages never quote them. */
static int read_credentials(const char *path, json_t **ret, struct err *e)
{
    autobuf struct buf raw = BUF_INIT(FILE_MAX), storage = BUF_INIT(FILE_MAX);
    autojson json_t *lines = json_array();
    struct slice text;
    struct stat st;
    if (stat(path, &st) < 0)
        return err_errno(e, errno, "%s", path);
    if (st.st_mode & (S_IRWXG | S_IRWXO))
        return err_set(e, ERR_CONFIG, "other users can access %s; run chmod 600 on it", path);
    int rc = fs_read_path(path, raw.max, &raw, e);
    if (rc < 0 || (rc = text_decode(buf_str(&raw), raw.len, &storage, &text, e)) < 0)
        return rc;
    for (const char *at = text.data, *end = at + text.len; at < end;) {
        struct slice line = text_trim(text_next_line(&at, end));
        if (!line.len || *(const char *)line.data == '#')
            continue;
        if (!memchr(line.data, ':', line.len) || memchr(line.data, '\0', line.len) ||
            json_array_append_new(lines, json_stringn(line.data, line.len)) < 0)
            return err_set(e, ERR_CONFIG, "%s: each line must be USER:PASSWORD, in UTF-8", path);
    }
    *ret = STEAL(lines);
    return 0;
}

static int split_urls(struct pool *p, const char *list, struct err *e)
{
    while (*(list += strspn(list, ", "))) {
        size_t length = strcspn(list, ", "), rack = p->table.racks;
        if (rack == POOL_RACKS_MAX)
            return err_set(e, ERR_CONFIG, "--pool takes at most %d URLs", POOL_RACKS_MAX);
        p->urls[p->table.racks++] = xstrndup(list, length);
        for (size_t i = 0; i < rack; i++)
            if (!strcmp(p->urls[i], p->urls[rack]))
                return err_set(e, ERR_CONFIG, "--pool names a rack twice");
        list += length;
    }
    return p->table.racks ? 0 : err_set(e, ERR_CONFIG, "--pool needs a URL, or " POOL_SIMULATED);
}

static int open_racks(struct pool *p, const struct pool_conf *conf, struct err *e)
{
    char host[HOST_NAME_MAX + 1] = "";
    autojson json_t *logins = NULL;
    if (p->is_simulated) {
        p->racks[0].fabric = simulated_fabric_open();
        return 0;
    }
    if (gethostname(host, sizeof host) < 0 || (conf->ca && access(conf->ca, R_OK) < 0))
        return err_errno(e, errno, "%s", *host ? conf->ca : "cannot read the host name");
    int rc = conf->credentials ? read_credentials(conf->credentials, &logins, e) : 0;
    size_t count = json_array_size(logins);
    if (logins && count != 1 && count != p->table.racks)
        return err_set(e, ERR_CONFIG, "%s must have one line, or one for each URL of --pool",
                       conf->credentials);
    for (size_t i = 0; rc == 0 && i < p->table.racks; i++) {
        const char *login = json_string_value(json_array_get(logins, count > 1 ? i : 0));
        autofree char *user = login ? xstrndup(login, strcspn(login, ":")) : NULL;
        struct fabric_conf rack = {.url = p->urls[i],
                                   .user = user,
                                   .password = login ? login + strlen(user) + 1 : NULL,
                                   .ca = conf->ca,
                                   .peer_to_peer = conf->peer_to_peer,
                                   .system = conf->system && *conf->system ? conf->system : host,
                                   .timeout_us = conf->timeout_us};
        rc = fabric_open(&rack, &p->racks[i].fabric, e);
    }
    return rc;
}

static int configure_hook(struct pool *p, const struct pool_conf *conf, struct err *e)
{
    p->hook.timeout_s = (conf->timeout_us + 999999) / 1000000;
    p->hook.drains_gpus = !conf->hook && conf->has_real_gpus;
    if (!conf->hook || !strcmp(conf->hook, POOL_NO_HOOK))
        return 0;
    if (*conf->hook != '/' || access(conf->hook, X_OK) < 0)
        return err_set(e, ERR_CONFIG, "--pool-hook needs the absolute path of a program, or none");
    p->hook.program = xstrdup(conf->hook);
    return 0;
}

/* ---- the journal ---- */

static int read_journal(struct pool *p, struct err *e)
{
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    struct err why = {0};
    int rc = fs_read_path(p->journal_path, text.max, &text, &why);
    if (rc == ERR_NOT_FOUND)
        return 0;
    if (rc == 0)
        rc = json_parse(buf_str(&text), text.len, &p->journal, &why);
    if (rc == 0)
        rc = pool_journal_decode(p->journal, (const char *const *)p->urls, &p->table, &why);
    if (rc < 0)
        return err_set(e, rc, "%s: %s; without this file, attached devices become unmanaged",
                       p->journal_path, why.msg);
    return 0;
}

int pool_record(struct pool *p, struct err *e)
{
    autojson json_t *journal = pool_journal_encode(&p->table, (const char *const *)p->urls);
    if (json_equal(journal, p->journal))
        return 0;
    autofree char *text = json_text(journal);
    json_decref(STEAL(p->journal)); /* a failed write may have replaced the file */
    if (fs_write_path(p->journal_path, text, strlen(text), 0600, e) < 0)
        return err_wrap(e, "cannot write the pool's journal");
    p->journal = STEAL(journal);
    return 0;
}

/* ---- requests ---- */

void pool_finish_job(struct job *job, json_t *reply)
{
    list_remove(&job->link);
    if (job->done)
        job->done(job->arg, reply);
    else
        json_decref(reply);
    json_decref(job->message);
    free(job);
}

static int check_queue(const struct pool *p, const char *user, struct err *e)
{
    int all = 0, own = 0;
    list_foreach_entry(struct job, job, &p->queue, link) {
        all++;
        own += !strcmp(job->request.caller.user, user);
    }
    if (all >= QUEUE_MAX || own >= QUEUE_PER_USER)
        return err_set(e, ERR_BUSY, "too many requests are waiting for the pool; try again later");
    return 0;
}

void pool_submit(struct pool *p, json_t *message, const struct pool_caller *caller,
                 pool_reply_fn done, void *arg)
{
    struct pool_request request;
    struct err e = {0};
    if (pool_request_parse(message, caller, &request, &e) < 0 ||
        check_queue(p, caller->user, &e) < 0) {
        done(arg, report_error(&e));
    } else if (request.verb == POOL_SNAPSHOT) {
        done(arg, json_pack("{s:o}", "result", report_snapshot(p, caller)));
    } else if (request.verb == POOL_LIST && p->job && p->job->request.verb != POOL_LIST) {
        done(arg, json_pack("{s:o}", "result", pool_report(p))); /* shows the change in progress */
    } else {
        struct job *job = xcalloc(1, sizeof *job);
        *job = (struct job){.message = json_incref(message),
                            .request = request,
                            .done = done,
                            .arg = arg,
                            .deadline_us = sys.mono_us() + POOL_QUEUE_TIMEOUT_S * 1000000LL};
        list_append(&p->queue, &job->link);
        executor_wake(p);
    }
}

void pool_cancel(struct pool *p, const void *arg)
{
    if (p->job && p->job->arg == arg)
        p->job->done = NULL;
    list_foreach_entry(struct job, job, &p->queue, link) {
        if (job->arg != arg)
            continue;
        job->done = NULL;
        if (job->request.verb != POOL_FREE) /* the user has given these devices up in any case */
            pool_finish_job(job, NULL);
    }
}

static void on_tick(void *arg)
{
    struct pool *p = arg;
    struct err e;
    list_foreach_entry(struct job, job, &p->queue, link) {
        if (sys.mono_us() < job->deadline_us)
            continue;
        err_set(&e, ERR_TIMEOUT, "earlier requests kept the pool busy for %d s; try again",
                POOL_QUEUE_TIMEOUT_S);
        pool_finish_job(job, report_error(&e));
    }
    executor_wake(p);
}

/* ---- life cycle ---- */

int pool_open(uv_loop_t *loop, const struct pool_conf *conf, const char *data, struct pool **ret,
              struct err *e)
{
    struct pool *p = xcalloc(1, sizeof *p);
    p->loop = loop;
    p->timeout_us = conf->timeout_us;
    p->table.shares_drives = conf->shares_drives;
    p->is_simulated = !strcmp(conf->urls, POOL_SIMULATED);
    p->journal_path = xasprintf("%s/pool%s.json", data, p->is_simulated ? "-simulated" : "");
    list_init(&p->queue);
    int rc = split_urls(p, conf->urls, e);
    if (rc == 0 && pool_quota_parse(conf->quota ? conf->quota : "", &p->quota, e) < 0)
        rc = err_wrap(e, "--pool-limit");
    if (rc == 0 && pool_owners_parse(conf->owners ? conf->owners : "", &p->owners, e) < 0)
        rc = err_wrap(e, "--pool-owners");
    if (rc == 0)
        rc = configure_hook(p, conf, e);
    if (rc == 0)
        rc = open_racks(p, conf, e);
    if (rc == 0)
        rc = read_journal(p, e);
    if (rc < 0) {
        pool_close(p);
        return rc;
    }
    *ret = p;
    return 0;
}

void pool_start(struct pool *p, const struct pool_host_ops *ops, void *arg)
{
    p->host = ops;
    p->arg = arg;
    executor_recover(p);
    p->ticker = loop_timer_start(p->loop, 0, TICK_MS, on_tick, p);
}

void pool_close(struct pool *p)
{
    if (!p)
        return;
    p->is_closing = true;
    loop_timer_stop(p->ticker);
    loop_timer_stop(p->waker);
    for (size_t i = 0; i < p->table.racks && p->racks[i].fabric; i++)
        p->racks[i].fabric->ops->interrupt(p->racks[i].fabric);
    while (p->is_calling)
        uv_run(p->loop, UV_RUN_ONCE);
    if (p->job)
        list_append(&p->queue, &p->job->link);
    list_foreach_entry(struct job, job, &p->queue, link) {
        job->done = NULL;
        pool_finish_job(job, NULL);
    }
    for (size_t i = 0; i < p->table.racks; i++) {
        if (p->racks[i].fabric)
            p->racks[i].fabric->ops->close(p->racks[i].fabric);
        json_decref(p->racks[i].ignored);
        free(p->urls[i]);
    }
    free(p->hook.program);
    json_decref(p->owners);
    json_decref(p->journal);
    free(p->journal_path);
    free(p);
}

const struct pool_table *pool_devices(const struct pool *p)
{
    return &p->table;
}
