/* The files that keep rules, the log of changes and fair-share history across restarts. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/allowance.h"

#define FILE_MAX ((size_t)16 << 20)
#define LOG_TAIL_BYTES (256 << 10)

struct shares_job {
    struct broker *broker;
    char *text;
    struct err error;
};

/* Leaves *ret NULL if the file does not exist. */
static int read_json(const struct broker *b, const char *name, json_t **ret, struct err *e)
{
    autofree char *path = xasprintf("%s/%s", b->data, name);
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    int rc = fs_read_path(path, text.max, &text, e);
    if (rc < 0)
        return rc == ERR_NOT_FOUND ? 0 : rc;
    return json_parse(buf_str(&text), text.len, ret, e);
}

static int write_text(const struct broker *b, const char *name, const char *text, struct err *e)
{
    autofree char *path = xasprintf("%s/%s", b->data, name);
    return fs_write_path(path, text, strlen(text), 0600, e);
}

int admin_load_rules(struct broker *b, struct err *e)
{
    autojson json_t *rules = NULL;
    if (read_json(b, "rules.json", &rules, e) < 0 ||
        (rules && rulebook_merge(&b->admin.book, rules, sys.wall_us(), e) < 0))
        return err_wrap(e, "cannot read %s/rules.json; restore it, or remove it to drop all rules",
                        b->data);
    return 0;
}

int admin_save_rules(struct broker *b, const struct rulebook *book, struct err *e)
{
    autojson json_t *rules = rulebook_encode(book);
    autofree char *text = json_text(rules);
    return write_text(b, "rules.json", text, e);
}

/* ---- the log ---- */

/* The broker's own log has the entry too, so a full disk does not prevent stopping a job. */
void admin_log_change(struct broker *b, const char *by, const char *action, const char *detail)
{
    char now[SYS_TIME_MAX];
    autojson json_t *entry =
        json_pack("{s:s,s:s,s:s,s:s}", "time", sys_time_iso(sys.wall_us(), now), "by", by, "action",
                  action, "detail", detail);
    autofree char *text = json_text(entry), *path = xasprintf("%s/admin.log", b->data);
    autofd int fd = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    bool written = fd >= 0 && dprintf(fd, "%s\n", text) >= 0 && fdatasync(fd) == 0;
    if (!written)
        log_error("cannot write admin.log", "reason", strerror(errno), NULL);
    log_info("administrator's change", "by", by, "action", action, "detail", detail, NULL);
}

int admin_read_log(const char *data, const char *host, json_t **ret, struct err *e)
{
    autofree char *path = xasprintf("%s/admin.log", data), *tail = xcalloc(1, LOG_TAIL_BYTES + 1);
    autofd int fd = open(path, O_RDONLY | O_CLOEXEC);
    off_t size = fd < 0 ? 0 : lseek(fd, 0, SEEK_END);
    off_t start = size > LOG_TAIL_BYTES ? size - LOG_TAIL_BYTES : 0;
    if (fd < 0 ? errno != ENOENT : pread(fd, tail, LOG_TAIL_BYTES, start) < 0)
        return err_errno(e, errno, "%s", path);
    json_t *entries = json_array();
    for (char *rest = tail, *line; (line = strsep(&rest, "\n"));) {
        autojson json_t *entry = NULL;
        /* The tail may start within a line. */
        if (json_parse(line, strlen(line), &entry, NULL) == 0 &&
            json_set_str(entry, "host", host) == 0)
            json_array_append(entries, entry);
    }
    *ret = json_pack("{s:o}", "log", entries);
    return 0;
}

/* ---- fair share ---- */

void admin_load_shares(struct broker *b)
{
    struct err e = {0};
    autojson json_t *saved = NULL;
    if (read_json(b, "shares.json", &saved, &e) < 0)
        log_warn("cannot read shares.json; fair share starts again", "reason", e.msg, NULL);
    int64_t time_us = json_get_int(saved, "time_us", 0);
    if (time_us > 0)
        lend_restore_shares(b->lend, json_object_get(saved, "shares"), sys.wall_us() - time_us);
}

static void write_shares(void *arg)
{
    struct shares_job *job = arg;
    job->error.code = write_text(job->broker, "shares.json", job->text, &job->error);
}

static void finish_shares(void *arg)
{
    autofree struct shares_job *job = arg;
    struct admin *admin = &job->broker->admin;
    if (job->error.code < 0 && !admin->shares_failed)
        log_warn("cannot save fair-share history", "reason", job->error.msg, NULL);
    admin->shares_failed = job->error.code < 0;
    admin->saving_shares = false;
    free(job->text);
}

void admin_save_shares(struct broker *b)
{
    /* While nothing is leased, history only decays, which loading it accounts for. */
    bool is_unchanged = list_empty(&b->leases) && b->admin.saved_changes == lend_changes(b->lend);
    if (b->admin.saving_shares || (is_unchanged && !b->admin.shares_failed))
        return;
    autojson json_t *saved = json_pack("{s:I,s:o}", "time_us", (json_int_t)sys.wall_us(), "shares",
                                       lend_shares(b->lend));
    if (!json_object_size(json_object_get(saved, "shares")))
        return;
    struct shares_job *job = xcalloc(1, sizeof *job);
    *job = (struct shares_job){.broker = b, .text = json_text(saved)};
    b->admin.saving_shares = true;
    b->admin.saved_changes = lend_changes(b->lend);
    loop_work(b->loop, write_shares, finish_shares, job);
}
