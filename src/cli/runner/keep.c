#include "cli/runner/keep.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/process/daemon_lock.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "cli/runner/run_origin.h"
#include "history/last_run.h"
#include "history/limit.h"
#include "history/retention.h"
#include "history/stateask.h"
#include "history/statechan.h"
#include "mirror/mirror.h"
#include "store/ceiling.h"

#define STAND_BY_MS 50
#define CREATION_WAIT_US 10000000
#define SMALL_STORE_BYTES ((uint64_t)256 << 20) /* is pruned in milliseconds */
#define PRUNING_SHARE 16 /* pruning a store takes less time than saving this part of it */

struct keep {
    uv_loop_t *loop;
    const char *data, *mirror, *space_budget;
    const struct conf *conf;
    char kernel[SYS_UUID_MAX], *lineage, *out;
    struct meta *meta;
    struct store *store;
    struct lineages *lineages;
    struct statechan *chan;
    struct history_limit limit;
    struct store_options options;
    struct loop_timer *stand_by;
    int roles_fd;          /* base/process/daemon_lock.h; open while `stand_by` runs */
    uint64_t pruned_bytes; /* statechan_saved_bytes() at the last pruning */
    bool has_pruned;
    int ours;                 /* the store is: nobody else writes to it */
    char ended[SYS_UUID_MAX]; /* a kernel whose end is to be recorded, or empty */
    /* of the operation that is waited for */
    int done;
    struct err why;
    json_t *answer;
};

static int wait_done(struct keep *k, struct err *e)
{
    while (!k->done)
        uv_run(k->loop, UV_RUN_ONCE);
    k->done = 0;
    return k->why.code ? err_set(e, k->why.code, "%s", k->why.msg) : 0;
}

static void on_assigned(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct keep *k = arg;
    (void)at;
    k->why = e ? *e : (struct err){0};
    k->lineage = e ? NULL : xstrdup(lineage);
    k->done = 1;
}

static int open_store(struct keep *k, const struct cli *c, struct err *e)
{
    struct store_options o = {.quota = (uint64_t)c->conf.state_quota << 20,
                              .defers_loading = !*k->mirror}; /* a mirror reads it at once */
    k->options = o;
    int rc = history_limit_load(k->data, c->conf.history_limit, &k->limit, e);
    if (rc < 0)
        return rc;
    rc = mirror_store_open(k->data, k->mirror, &o, &k->store, e);
    uv_update_time(k->loop); /* that may have taken seconds, which timers must not count */
    k->ours = rc >= 0;
    if (k->ours && *k->mirror) /* a new machine has just received the user's limit */
        return history_limit_load(k->data, c->conf.history_limit, &k->limit, e);
    o.read_only = 1;
    if (rc != ERR_BUSY)
        return rc;
    /* The holder of the lock may still be creating the store. */
    int64_t deadline_us = sys.mono_us() + CREATION_WAIT_US;
    while ((rc = mirror_store_open(k->data, k->mirror, &o, &k->store, e)) == ERR_NOT_FOUND &&
           sys.mono_us() < deadline_us)
        uv_sleep(10);
    return rc;
}

const char *keep_store_path(const struct keep *k)
{
    return store_path(k->store);
}

int keep_open(uv_loop_t *loop, const struct cli *c, const char *out, struct keep **ret,
              struct err *e)
{
    struct keep *k = xcalloc(1, sizeof *k);
    *k = (struct keep){.loop = loop,
                       .data = c->conf.data,
                       .mirror = c->conf.mirror,
                       .space_budget = c->conf.space_budget,
                       .conf = &c->conf};
    autofree char *run = xasprintf("%s/run", k->data);
    autofree char *url = xasprintf("sqlite:%s/meta.db", k->data);
    sys_uuid(k->kernel);
    int rc = fs_mkdirs(run, 0700, e);
    const char *network = fs_network_type(k->data);
    if (network) /* not refused, because earlier releases accepted it */
        fprintf(stderr,
                "Warning: %s is on a network file system (%s), where concurrent runs can damage "
                "saved state. Give a local folder as --data and this one as --mirror.\n",
                k->data, network);
    if (rc >= 0)
        rc = open_store(k, c, e);
    if (rc >= 0 && cli_given(c, "resume") && (rc = mirror_require_read(k->store, e)) < 0)
        err_wrap(e, "the run was not started, because the mirror may hold an unfinished one and "
                    "cannot be read (to run without it, give --mirror none)");
    if (rc >= 0)
        rc = meta_open(loop, url, &k->meta, e);
    if (rc >= 0) {
        k->lineages = lineages_new(k->meta);
        lineages_track_files(k->lineages, loop, k->data, NULL);
        lineages_watch_folders(k->lineages, k->data);
        k->out = xstrdup(out);
        lineage_assign(k->lineages, k->kernel, out, on_assigned, k);
        rc = wait_done(k, e);
    }
    if (rc < 0)
        keep_close(k);
    else
        *ret = k;
    return rc < 0 ? rc : 0;
}

const char *keep_kernel(const struct keep *k)
{
    return k->kernel;
}

void keep_publish_end(const struct keep *k, int code)
{
    if (k)
        run_origin_record_end(k->data, k->lineage, k->kernel, code);
}

static void on_answer(void *arg, const struct err *e, json_t *answer,
                      const struct stateask_image *image)
{
    struct keep *k = arg;
    (void)image; /* is for kernels */
    k->why = e ? *e : (struct err){0};
    k->answer = e ? NULL : json_incref(answer);
    k->done = 1;
}

int keep_ask(struct keep *k, json_t *question, json_t **ret, struct err *e)
{
    struct stateask_conf conf = {k->loop, k->store, k->lineages, k->data};
    int rc = store_load(k->store, e);
    if (rc == 0) {
        stateask(&conf, k->lineage, 0, NULL, question, on_answer, k);
        rc = wait_done(k, e);
    }
    json_decref(question);
    if (rc == 0)
        *ret = STEAL(k->answer);
    return rc;
}

bool keep_is_new_here(const struct keep *k)
{
    /* See python/reitos/carry/origin.py. */
    autofree char *marks = xasprintf("%s/carried/%s/marks", k->data, k->lineage);
    return *k->mirror && access(marks, F_OK) < 0 && errno == ENOENT;
}

static void on_thinned(void *arg, const struct err *e, const json_t *result)
{
    (void)arg, (void)e, (void)result; /* the next one will do it */
}

static void start_pruning(struct keep *k)
{
    struct retention_conf c = {.loop = k->loop,
                               .store = k->store,
                               .lineages = k->lineages,
                               .data = k->data,
                               .limit = k->limit};
    retention_run(&c, on_thinned, NULL);
}

static void await_pruning(struct keep *k)
{
    while (!retention_idle())
        uv_run(k->loop, UV_RUN_ONCE);
}

/* Pruning takes longer as the store grows. The end of a run waits for it only if that time is
 * small, by itself or beside that of the run's saves. The space budget has a watch of its own. */
static bool prunes_at_end(const struct keep *k)
{
    uint64_t saved = statechan_saved_bytes(k->chan);
    return store_file_bytes(k->store) <= SMALL_STORE_BYTES + PRUNING_SHARE * saved;
}

/* Prunes in the background: at the first save if the run's end is not going to, and then in steps,
 * because the autosaves of a long cell would fill the disk before the run ends. */
static void on_saved(void *arg, const char *kernel, uint64_t version, const char *failed)
{
    struct keep *k = arg;
    (void)kernel, (void)version, (void)failed;
    if (!k->chan || !retention_idle())
        return;
    uint64_t saved = statechan_saved_bytes(k->chan);
    bool is_first = !k->has_pruned && !prunes_at_end(k); /* a failed save may need the space */
    if (is_first || saved >= k->pruned_bytes + RETENTION_STEP_BYTES) {
        k->has_pruned = true;
        k->pruned_bytes = saved;
        start_pruning(k);
    }
}

int keep_serve(struct keep *k, struct err *e)
{
    struct statechan_conf c = {.loop = k->loop,
                               .data = k->data,
                               .store = k->store,
                               .lineages = k->lineages,
                               .space_budget = k->space_budget,
                               .limit = &k->limit,
                               .options = k->conf,
                               .saved = on_saved,
                               .arg = k};
    if (!k->ours)
        return 0;
    int rc = store_load(k->store, e);
    return rc < 0 ? rc : statechan_new(&c, &k->chan, e);
}

static bool has_daemon(const struct keep *k)
{
    return daemon_lock_holder(k->roles_fd, ROLE_FOREGROUND) ||
           daemon_lock_holder(k->roles_fd, ROLE_BACKGROUND);
}

static void stop_standing_by(struct keep *k)
{
    if (k->stand_by)
        close(k->roles_fd);
    k->stand_by = loop_timer_stop(k->stand_by);
}

static void try_takeover(struct keep *k)
{
    struct store *store = NULL;
    struct err e = {0};
    int rc = mirror_store_open(k->data, k->mirror, &k->options, &store, &e);
    if (rc == ERR_BUSY)
        return;
    if (rc >= 0) {
        store_close(k->store);
        k->store = store;
        k->ours = 1;
        lineages_refresh(k->lineages);
        rc = keep_serve(k, &e);
    }
    if (rc < 0) {
        fprintf(stderr, "Warning: cannot save the kernel's state: %s\n", e.msg);
        stop_standing_by(k);
    }
}

static void check_holder(void *arg)
{
    struct keep *k = arg;
    if (!k->ours && !has_daemon(k))
        try_takeover(k);
    else if (k->chan && has_daemon(k))
        uv_stop(k->loop); /* keep_hand_over() waits for saves, so it cannot run in a callback */
}

int keep_stand_by(struct keep *k, struct err *e)
{
    k->roles_fd = daemon_lock_open(k->data, e);
    if (k->roles_fd < 0)
        return k->roles_fd;
    k->stand_by = loop_timer_start(k->loop, STAND_BY_MS, STAND_BY_MS, check_holder, k);
    return 0;
}

void keep_hand_over(struct keep *k)
{
    struct store_options options = k->options;
    struct store *reader = NULL;
    struct err e = {0};
    options.read_only = 1;
    if (mirror_store_open(k->data, k->mirror, &options, &reader, &e) < 0) {
        fprintf(stderr, "Warning: the server cannot use the store until this run ends: %s\n",
                e.msg);
        stop_standing_by(k);
        return;
    }
    /* A kernel that starts and finds no socket file never saves; with a dead one it retries. */
    autofree char *socket = xasprintf("%s/run/state.sock", k->data);
    autofree char *copy = xasprintf("%s/run/state.sock.old", k->data);
    bool has_copy = link(socket, copy) == 0 || errno == EEXIST;
    statechan_free(STEAL(k->chan));
    if (!has_copy || rename(copy, socket) < 0)
        fprintf(stderr, "Warning: %s: %s\n", copy, strerror(errno));
    await_pruning(k);
    mirror_hand_over(k->store);
    store_close(k->store);
    k->store = reader;
    k->ours = 0;
    k->pruned_bytes = 0;
}

void keep_record_end(struct keep *k, const char *kernel)
{
    snprintf(k->ended, sizeof k->ended, "%s", kernel);
}

static void record_end(struct keep *k)
{
    last_run_track(k->lineages, k->ended);
    last_run_end(k->lineages, k->ended, STOP_KERNEL, 0, 0);
    while (last_run_is_writing(k->lineages, NULL))
        uv_run(k->loop, UV_RUN_ONCE);
    head_close(k->lineages, k->ended);
}

void keep_close(struct keep *k)
{
    if (!k)
        return;
    stop_standing_by(k);
    /* This can take minutes. Other runs are served meanwhile, and a successor is told to wait. */
    while (statechan_has_orphaned_save(k->chan))
        uv_run(k->loop, UV_RUN_ONCE);
    bool prunes = k->chan && prunes_at_end(k); /* without a daemon, nobody else does */
    statechan_free(k->chan);
    if (*k->ended)
        record_end(k);
    while (k->lineages && last_run_is_writing(k->lineages, NULL)) /* for kernels of others */
        uv_run(k->loop, UV_RUN_ONCE);
    await_pruning(k);
    if (prunes) {
        start_pruning(k);
        await_pruning(k);
    }
    if (k->lineage)
        lineage_written(k->lineages, k->out, false);
    lineages_flush(k->lineages);
    if (k->meta)
        meta_close(k->meta);
    lineages_free(k->lineages);
    store_close(k->store);
    free(k->lineage);
    free(k->out);
    free(k);
}

void keep_tidy(const struct cli *c)
{
    autofree char *path = xasprintf("%s/run/state.sock", c->conf.data);
    autofree char *lock = xasprintf("%s/store/lock", c->conf.data);
    if (access(path, F_OK) < 0)
        return;
    autofd int fd = open(lock, O_RDWR | O_CLOEXEC);
    if (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) == 0)
        unlink(path);
}
