/* Stops the daemon, and usually its kernels, on a signal; then releases the modules. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/auto_continue.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "cluster/agree.h"
#include "cluster/cluster.h"
#include "daemon/full_disk.h"
#include "daemon/grid.h"
#include "daemon/lifecycle.h"
#include "daemon/metrics.h"
#include "daemon/runs_api.h"
#include "daemon/state.h"
#include "gateway/auth/auth.h"
#include "gateway/contents/contents.h"
#include "gateway/core/events.h"
#include "gateway/kernels/kernels.h"
#include "gateway/kernels/kspecs.h"
#include "gateway/kernels/quotas.h"
#include "gateway/lab/lab.h"
#include "gateway/notebooks/merge.h"
#include "gateway/terminals/terminals.h"
#include "history/lineage.h"
#include "meta/meta.h"
#include "mirror/mirror.h"

#define SHIM_EXIT_MS 3000 /* after the kernels' time, for the shim to kill them and exit */
#define KILL_MS 2000      /* until what was killed is gone */
#define AGAIN_US 5000000  /* a second SIGTERM counts after so long */

/* Whatever does not end by itself. */
static void end_by_force(void *arg)
{
    struct daemon *d = arg;
    log_warn("kernels did not shut down in time; killing their processes", NULL);
    d->deadline = loop_timer_stop(d->deadline);
    if (d->gw.shim && shimc_kill(d->gw.shim, KILL_MS) > 0)
        log_error("kernel processes are still running after SIGKILL", NULL);
    uv_stop(&d->loop);
}

/* Ends the kernels that are still here; the loop ends with the shim (gw.ending). `now`: without
 * asking them. */
static void end_kernels(struct daemon *d, int now)
{
    int left_ms = stop_deadline_left_ms();
    int ms = now ? KILL_MS : stop_kernels_ms(left_ms) + SHIM_EXIT_MS;
    stop_deadline_set(left_ms);
    d->ends_kernels = 1;
    loop_timer_stop(d->deadline);
    d->deadline = loop_timer_start(&d->loop, (uint64_t)ms, 0, end_by_force, d);
    shimc_call(d->gw.shim,
               json_pack("{s:s,s:b,s:b,s:i}", "op", "shutdown", "now", now, "left",
                         d->gw.cluster != NULL, "timeout_ms", left_ms),
               ms, NULL, NULL);
}

static void kernels_have_left(void *arg)
{
    struct daemon *d = arg;
    if (!d->ends_kernels && d->gw.shim)
        end_kernels(d, 0);
}

/* Ctrl-C twice, or asked again after a while: whoever does so does not want to wait. Service
 * managers may ask twice at once. */
static void hurry(struct daemon *d, int signum)
{
    if (d->detach || !d->gw.shim || (signum != SIGINT && sys.mono_us() - d->stopping_us < AGAIN_US))
        return;
    log_info("terminating kernels immediately", "signal", strsignal(signum), NULL);
    end_kernels(d, 1);
}

/* The shim then starts a background daemon for them. */
static bool has_unattended_cells(const struct daemon *d)
{
    if (!d->gw.kernels || !shimc_has_standby(&d->conf))
        return false;
    list_foreach_entry(struct kernel, kernel, kernels_list(&d->gw), link) {
        const json_t *model = kernel->model;
        if (json_get_int(model, "running_seq", 0) || json_get_int(model, "waiting", 0))
            return auto_continue_is_on(d->conf.auto_continue);
    }
    return false;
}

static void begin_stop(uv_signal_t *s, int signum)
{
    struct daemon *d = s->data;
    if (d->stopping++) {
        hurry(d, signum);
        return;
    }
    d->stopping_us = sys.mono_us();
    d->detach = signum == SIGUSR1 || (signum == SIGHUP && has_unattended_cells(d));
    log_info("stopping", "signal", strsignal(signum), NULL);
    merge_flush_all(&d->gw);
    if (d->gw.http)
        http_server_stop(d->gw.http);
    d->gw.http = NULL;
    if (d->detach || !d->gw.shim) {
        uv_stop(&d->loop);
        return;
    }
    d->gw.ending = 1;
    if (d->gw.cluster)
        cluster_retire(&d->gw, kernels_have_left, d);
    else
        end_kernels(d, 0);
}

void daemon_watch_signals(struct daemon *d)
{
    static const int which[] = {SIGTERM, SIGINT, SIGHUP, SIGUSR1};
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a file size limit is an error like a full disk */
    loop_watch_signals(&d->loop, d->signals, which, COUNTOF(which), begin_stop, d);
}

void daemon_fini(struct daemon *d)
{
    struct gw *gw = &d->gw;
    if (gw->http)
        http_server_stop(gw->http);
    loop_timer_stop(d->deadline);
    loop_timer_stop(d->trim);
    d->data_watch = loop_timer_stop(d->data_watch);
    background_stop(&d->background);
    agreement_free(d->agreement);
    mirror_cancel_reads(gw->store);
    runs_api_stop(gw);
    loop_drain(&d->loop);
    cluster_end(gw);
    state_stop(gw);
    kernels_free(gw->kernels);
    gw->kernels = NULL;
    merge_free(gw->merge);
    gw->merge = NULL; /* requests that wait for a file go on without */
    contents_free(gw->contents);
    lab_free(gw->lab);
    terminals_free(gw->terminals);
    grid_free(gw->grid);
    events_free(gw->events);
    kspecs_free(gw->kspecs);
    if (gw->shim)
        shimc_close(gw->shim);
    auth_free(gw->auth);
    metrics_free(gw->metrics);
    lineages_flush(gw->lineages);
    if (gw->meta)
        meta_close(gw->meta);
    state_free(gw);
    if (d->announced) { /* else the file may be another daemon's */
        autofree char *path = xasprintf("%s/run/reitosd.json", gw->data);
        unlink(path);
    }
    loop_fini(&d->loop);
    fs_root_close(&gw->root);
    if (d->lock_fd >= 0) /* before the role locks, which the next daemon waits for */
        close(d->lock_fd);
    if (!d->detach)
        full_disk_remove(d->temporary_data);
    free(d->temporary_data);
    free(gw->data);
    free(d->base_url);
    free(d->shim_program);
    paths_free(&d->paths);
    quotas_close(gw->quotas);
    conf_free(&d->conf);
}
