/* reitos cluster up, down --slurm: nodes of a cluster as jobs of Slurm, each a batch script that
 * runs `reitos cluster node` (noderun.c). */
#include "cli/provision/slurm.h"

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/files/fs.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "base/formats/timestamp.h"
#include "base/log.h"
#include "base/sys.h"
#include "cli/provision/cluster.h"
#include "cli/provision/slurm_client.h"

#define JOBS_MAX 200 /* at once: a cluster has 256 nodes */
#define SCRIPT_MAX ((size_t)1 << 20)
#define POLL_MIN_MS 500
#define POLL_MAX_MS 15000 /* each poll is a request to the site's controller */
#define NOTICE_S 300
#define SIGNAL_EARLY_S 60 /* Slurm may send --signal so much earlier than requested */
#define ON_DEMAND_IDLE "5m"

/* ---- up ---- */

/* As one word of a shell, and of a line for sbatch. */
static void add_word(struct buf *b, const char *word)
{
    buf_add(b, " '");
    for (; *word; word++)
        if (*word == '\'')
            buf_add(b, "'\\''");
        else
            buf_add(b, "%c", *word);
    buf_add(b, "'");
}

static void add_option(struct buf *b, const char *name, const char *value)
{
    autofree char *word = xasprintf("--%s=%s", name, value ? value : "");
    if (value)
        add_word(b, word);
}

/* Slurm expands % anywhere in the path. Heap. */
static char *log_pattern(const char *dir)
{
    struct buf pattern = BUF_INIT(BUF_DEFAULT_MAX);
    for (const char *at = dir; *at; at++) {
        if (*at == '%')
            buf_add(&pattern, "%%");
        buf_add(&pattern, "%c", *at);
    }
    buf_add(&pattern, "/slurm-%%j.log");
    return buf_steal(&pattern);
}

static int check_time_limit(int64_t limit_s, int64_t notice_s, bool replaced, struct err *e)
{
    int64_t least_s = notice_s + (replaced ? SIGNAL_EARLY_S : 0);
    if (!limit_s || limit_s > least_s)
        return 0;
    return err_set(e, ERR_INVALID,
                   "the time limit (%lld s) must exceed --notice (%lld s)%s, or a job would end as "
                   "soon as it starts; raise --time or lower --notice",
                   (long long)limit_s, (long long)notice_s,
                   replaced ? " by more than a minute" : "");
}

int slurm_check_renewal(int64_t notice_s, struct err *e)
{
    const char *job = sys.env("SLURM_JOB_ID");
    autofree char *limit = NULL;
    if (!job || slurm_time_limit(job, &limit, NULL) < 0)
        return 0; /* sbatch reports an unreachable controller */
    return check_time_limit(timestamp_parse_time_limit(limit), notice_s, true, e);
}

static int read_notice(const struct cli *c, int64_t *ret_s, struct err *e)
{
    int64_t limit_s = cli_value(c, "time") ? timestamp_parse_time_limit(cli_value(c, "time")) : 0;
    const char *notice = cli_value(c, "notice"), *idle = cli_value(c, "idle");
    int64_t us;
    if (idle && number_time(idle, &us) < 0)
        return err_set(e, ERR_INVALID, "--idle: \"%.40s\" is not a duration such as 30m", idle);
    if (number_time(notice ? notice : "5m", &us) < 0 || us > 65535000000)
        return err_set(e, ERR_INVALID, "--notice: \"%.40s\" is not a duration such as 5m", notice);
    *ret_s = us / 1000000;
    if (!notice && limit_s && limit_s / 4 < NOTICE_S)
        *ret_s = limit_s / 4;
    return check_time_limit(limit_s, *ret_s, cli_given(c, "renew") || cli_given(c, "on-demand"), e);
}

/* The operand at which the user's sbatch options start. */
static int first_option(const struct cli *c)
{
    return cli_given(c, "on-demand") ? 1 : 2;
}

bool slurm_has_option(const struct cli *c, const char *prefix)
{
    for (int i = first_option(c); i < c->noperands; i++)
        if (text_starts_with(c->operands[i], prefix))
            return true;
    return false;
}

/* All that sbatch is to know stands in the script, so that a job can submit the one that follows
 * it. `dir`: the cluster's folder, which names its jobs, and where they write what happens. */
static int write_script(const struct cli *c, const char *dir, const char *const *options,
                        struct buf *b, struct err *e)
{
    int64_t notice_s = 0;
    int rc = read_notice(c, &notice_s, e);
    if (rc < 0)
        return rc;
    const char *root = cli_value(c, "root");
    autofree char *served = realpath(root ? root : c->conf.root, NULL);
    if (!served)
        return err_errno(e, errno, "%s", root ? root : c->conf.root);
    autofree char *log = log_pattern(dir);
    autofree char *notice = xasprintf("%llds", (long long)notice_s);
    autofree char *signal = xasprintf("B:USR1@%lld", (long long)notice_s);
    autofree char *program = installed_program("reitos");
    buf_add(b, "#!/bin/sh" SLURM_DIRECTIVE SLURM_FIRST_OPTION);
    add_option(b, "output", log);
    add_option(b, "time", cli_value(c, "time"));
    add_option(b, "partition", cli_value(c, "partition"));
    for (; *options; options++)
        add_word(b, *options);
    for (int i = first_option(c); i < c->noperands; i++)
        add_word(b, c->operands[i]);
    add_option(b, "signal", signal);
    add_option(b, "comment", dir);
    bool on_demand = cli_given(c, "on-demand");
    if (on_demand) /* the zygote then imports while the job fetches its first kernel's state */
        buf_add(b, "\nexport REITOS_ZYGOTE_WAIT=1");
    buf_add(b, "\nexec");
    add_word(b, program);
    buf_add(b, " cluster node");
    add_option(b, "dir", dir);
    add_option(b, "notice", notice);
    add_option(b, "idle", cli_value(c, "idle"));
    if (on_demand)
        buf_add(b, " --on-demand%s", cli_given(c, "idle") ? "" : " --idle=" ON_DEMAND_IDLE);
    buf_add(b, "%s --", cli_given(c, "renew") ? " --successor=\"$0\"" : "");
    add_option(b, "root", served);
    buf_add(b, "%s\n",
            on_demand ? " --broker=none --heartbeat-timeout=" ON_DEMAND_HEARTBEAT_MS : "");
    return 0;
}

int slurm_write_script(const struct cli *c, const char *dir, const char *const *options,
                       const char *path, struct err *e)
{
    autobuf struct buf script = BUF_INIT(SCRIPT_MAX);
    int rc = write_script(c, dir, options, &script, e);
    return rc < 0 ? rc : fs_write_path(path, buf_str(&script), script.len, 0600, e);
}

/* The folder of `reitos cluster init`. Heap. */
static int find_dir(const struct cli *c, char **ret, struct err *e)
{
    const char *dir = cli_value(c, "dir") ? cli_value(c, "dir") : "reitos-cluster";
    autofree char *records = xasprintf("%s/cluster.json", dir);
    if (!cli_given(c, "slurm"))
        return err_set(e, ERR_INVALID,
                       "--slurm is required; Slurm is the only supported node provider");
    if (access(records, R_OK) < 0)
        return err_set(e, ERR_INVALID,
                       "%s: no cluster configuration found; create one with `reitos cluster init`, "
                       "or set --dir",
                       dir);
    *ret = realpath(dir, NULL);
    return *ret ? 0 : err_errno(e, errno, "%s", dir);
}

static void print_jobs(const struct cli *c, const json_t *jobs)
{
    static const struct cli_column columns[] = {{"job", "JOB", 0}, {"node", "NODE", 0}};
    cli_print_rows(c, jobs, columns, COUNTOF(columns));
}

int slurm_up(struct cli *c, struct err *e)
{
    int64_t n = 0;
    autofree char *dir = NULL;
    autojson json_t *jobs = json_array();
    int rc = find_dir(c, &dir, e);
    if (rc < 0)
        return rc;
    if (c->noperands < 2 ||
        number_decimal(c->operands[1], strlen(c->operands[1]), 1, JOBS_MAX, &n) < 0 || n < 1)
        return err_set(
            e, ERR_INVALID,
            "specify the number of nodes (at most %d), as in reitos cluster up --slurm 3",
            JOBS_MAX);
    autofree char *path = xasprintf("%s/slurm.sh", dir);
    rc = slurm_write_script(c, dir, (const char *[]){NULL}, path, e);
    for (int64_t i = 0; i < n && rc == 0; i++) {
        struct job_id job = {0};
        rc = slurm_submit(dir, path, &job, e);
        autofree char *node = xasprintf("slurm-%s", job.name);
        if (rc == 0)
            json_array_append_new(jobs, json_pack("{s:s,s:s}", "job", job.name, "node", node));
    }
    if (json_array_size(jobs))
        print_jobs(c, jobs);
    return rc;
}

/* ---- down ---- */

static int is_wanted(const struct cli *c, const char *job)
{
    for (int i = 1; i < c->noperands; i++) {
        const char *word = c->operands[i];
        if (!strcmp(text_starts_with(word, "slurm-") ? word + 6 : word, job))
            return 1;
    }
    return c->noperands == 1;
}

/* Those that were told, and are still there. */
static int left_of(const char *dir, const json_t *told, size_t *ret, struct err *e)
{
    autojson json_t *jobs = NULL;
    const char *job;
    json_t *state;
    int rc = slurm_list_jobs(dir, &jobs, e);
    *ret = 0;
    if (rc == 0)
        json_object_foreach((json_t *)(uintptr_t)told, job, state) *ret +=
            json_object_get(jobs, job) != NULL;
    return rc;
}

static int wait_for_end(const char *dir, const json_t *told, int64_t deadline_s, struct err *e)
{
    size_t left = json_object_size(told), shown = 0;
    int64_t until = sys.mono_us() + deadline_s * 1000000, pause_ms = POLL_MIN_MS;
    int rc = 0;
    while (rc == 0 && left && sys.mono_us() < until) {
        if (left != shown)
            fprintf(stderr, "Jobs remaining: %zu\n", left);
        shown = left;
        int64_t remaining_ms = (until - sys.mono_us()) / 1000 + 1;
        if (remaining_ms > 0)
            poll(NULL, 0, (int)(pause_ms < remaining_ms ? pause_ms : remaining_ms));
        pause_ms = pause_ms * 3 / 2 < POLL_MAX_MS ? pause_ms * 3 / 2 : POLL_MAX_MS;
        rc = left_of(dir, told, &left, e);
    }
    if (rc == 0 && left)
        return err_set(
            e, ERR_TIMEOUT,
            "timed out (jobs remaining: %zu); `reitos nodes` shows which nodes still have kernels",
            left);
    return rc;
}

int slurm_stop_jobs(const char *dir, int64_t deadline_s, struct err *e)
{
    autojson json_t *jobs = NULL;
    const char *job;
    json_t *state;
    int rc = slurm_list_jobs(dir, &jobs, e);
    json_object_foreach(jobs, job, state)
    {
        struct err why = {0};
        if (slurm_end_job(state, &why) < 0) /* it may just have ended */
            log_info("cannot signal a job", "job", job, "reason", why.msg, NULL);
    }
    return rc < 0 ? rc : wait_for_end(dir, jobs, deadline_s, e);
}

int slurm_down(struct cli *c, struct err *e)
{
    autofree char *dir = NULL;
    autojson json_t *jobs = NULL;
    autojson json_t *told = json_object();
    const char *job;
    json_t *state;
    int64_t deadline = 0;
    int rc = find_dir(c, &dir, e);
    if (rc == 0)
        rc = cli_number(c, "deadline", 600, &deadline, e);
    if (rc == 0)
        rc = slurm_list_jobs(dir, &jobs, e);
    json_object_foreach(jobs, job, state)
    {
        if (rc < 0 || !is_wanted(c, job))
            continue;
        rc = slurm_end_job(state, e);
        json_object_set(told, job, state);
    }
    if (rc < 0)
        return rc;
    if (!json_object_size(told))
        return err_set(e, ERR_NOT_FOUND, "no such job in this cluster");
    return wait_for_end(dir, told, deadline, e);
}
