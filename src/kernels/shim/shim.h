/* The server of reitos-shim (docs/internals/formats.md): clients, kernels, grace period.
 * One thread; shim_run() returns when the shim is to end.
 *
 * One shim serves a data folder, under the lock <data>/run/shim.lock. The grace period starts when
 * the last client with a role disconnects. With no live kernel and no client, the shim exits within
 * a second. The next shim finds the kernels' folders: those with saved state are asleep, and others
 * stay, as dead, only if they have unacknowledged messages.
 *
 * Operations (shim_ops.c). `k` is a kernel's ID, and shimc/shimc.h describes a *model*. The result
 * is empty unless one is named. Error codes are those of base/err.h without ERR_.
 *   hello       Fields: version (1), role, grace_s, sleep_s and reclaim_s (0 disables), lend,
 *               unattended (auto_continue, peers, notify_command, notify_after_s and, to replace a
 *               lost daemon, standby). Returns `version`, `pid` and `kernels` (models). `role` is
 *               `daemon`, `cli` or `guest` (another node, which keeps nothing alive). `lend` is
 *               described below; a CLI's value applies until a daemon connects.
 *   start       The fields are below. Returns the model, once the kernel answers `kernel_info`. On
 *               failure, the error KERNEL has the cause and the end of its stderr, and the kernel
 *               is removed.
 *   restart     Fields: k, wait_s, cwd, env (additions), resume. As for `start`. Keeps the ID,
 *               journal and annotation. Running and queued cells fail or are aborted; later
 *               requests go to the new process. The new process is empty unless `resume` is set,
 *               also if the old one was being restored.
 *   stop        Fields: k, now (kill immediately), own (only if this connection owns it), left
 *               (another node resumes it), cause (src/common/base/process/stop_cause.h; default
 *               shut-down). Replies when its processes have exited. Meanwhile the model has
 *               `stop_cause`, `stop_last_cell` (count of the last cell that may have changed the
 *               state), `stop_cell` (count of a running cell, or 0) and `leaves`. For a cause that
 *               resumes, the kernel is not interrupted: its `shutdown_request` has `reitos_save`,
 *               `reitos_timeout_ms` and `reitos_cause`.
 *   interrupt   Fields: k. Applies to earlier requests: the running cell is signalled once it
 *               reaches user code. If no process is accepting requests, queued cells are aborted.
 *   msg         Fields: k, ch, message parts, again (resent), epoch (the model's when it was first
 *               sent). No reply. Shell requests pass through the execute queue. A resent cell is
 *               ignored if it is known, and otherwise fails if the kernel's epoch has changed, as
 *               it does at failover.
 *   ping        Has no effect.
 *   ack         Fields: k, seq. No reply. The notebook file contains all output up to `seq`.
 *   annotate    Fields: k, annotation. All clients receive `changed`.
 *   own         Fields: k, annotation. Returns the model. This connection replaces the owner of the
 *               kernel (see `own` below). Error `GONE` if it is stopping.
 *   notice      Fields: k, text or null. A kernel without state shows it after a crash
 *               (kernel_loss.c).
 *   list        Returns `kernels`.
 *   stats       Returns kernels, asleep, spares, zygotes, clients, messages, journal_bytes and
 *               rss_bytes.
 *   devices     Fields: history (bool). Returns the body of `GET /reitos/api/devices`. `history`
 *               adds the last 500 finished device leases.
 *   job         Fields: job (name), need. Returns `socket`, and `gate` if GPUs are shared. With
 *               `need`, the calling process leases cores, and repeats the request while the answer
 *               has `wait`.
 *   run         Fields: job, event (offer, declined, leaving or replaced); for an offer, ranks,
 *               save_s, restart_s. The connection stands for a script in the queue, and needs no
 *               `hello`.
 *   prepare     Fields: zygote: {python, preload}, spares, env. Schedules the zygote's start, and
 *               maintains that many spares.
 *   leave       Fields: k. Replies once the kernel is idle and saved and its process has exited, or
 *               an error with the reason. Pending requests are first returned as `waits` frames
 *               (`k`, `ch`, message parts). The kernel is not restarted here. If a cell has stepped
 *               aside, the result has `cell: {need, paths, head}`, and the cells also stay queued
 *               here.
 *   step_aside  Fields: k, now. Returns `{need}` of the running cell, or an error that says why it
 *               cannot move. `now` asks it to step aside. While such a cell waits in a cluster, the
 *               model has `aside: {need, seeks, queued, stays, interrupted}`. With `seeks`, its
 *               next process waits up to 3 s for `leave` or `stay`.
 *   stay        Fields: k, epoch, cell_stays (why no node has taken the cell). Cancels `leave`. A
 *               new `epoch` fails the queued cells, because the target may run them.
 *   freeze      Fields: on. Suspends or resumes all kernel processes.
 *   saved       Fields: k. Updates the kernel's transfer record, and with it the model's
 *               `transfer`, a stamp.
 *   transfer    Fields: k. Returns that record, which has secrets and is never stored: `stamp`,
 *               `secrets`, `handed_over` (`leave` has returned a `cell`) and, if the running cell
 *               has a savepoint, `cell` and `queued`.
 *   owned       Fields: k, until_us (monotonic). Renews the lease without which a kernel whose
 *               model has `needs_fence` is frozen.
 *   elsewhere   Fields: users: {name: [thousandths of devices, cores, MiB, recent share,
 *               device-microseconds in the period]}, free_gpu_node. Reports usage on other nodes,
 *               for quotas and fair share, and subscribes the client to `room`. While a cell waits
 *               to migrate to a free GPU, its kernel's model has `seeks_gpu`.
 *   lack        Fields: k, cell, text, failed, check. If `cell` is the model's `lacks_cell`, shows
 *               `text` in it and lets it wait for 15 minutes, or fails it with `text`. `check` asks
 *               whether the kernel can migrate, which sets the model's `movable` or fails the cell.
 *   expiring    From now on, `leave` sends `reitos_suspend_request` to a running cell, which
 *               answers with its ticket in `reitos_suspend` on iopub.
 *   drain       Fields: on. Holds cells until their kernel has migrated or has refused to.
 *   keeps_job   Fields: k, node. Shows in the kernel's last cell why it refused to leave an
 *               on-demand job.
 *   shutdown    Fields: now, left, timeout_ms (of the whole stop). Stops all kernels and exits.
 *
 * `lend` has the scheduling options that set_lend() in shim_ops.c reads. Its `others` is true in a
 * cluster.
 *
 * Fields of `start`:
 *   k, name, annotation
 *                     Kernel ID, kernelspec name and client data
 *   argv, env, cwd    Command (containing `{connection_file}`), additional environment and working
 *                     directory
 *   user              The user charged for its cells
 *   interrupt         `signal` or `message`
 *   zygote            null or `{python, preload: [...]}`
 *   restart           Restart after a crash
 *   resume            The first process asks the daemon for the state of its notebook's last
 *                     kernel. If it dies while loading that, a second one starts empty.
 *   own               Stop the kernel when this connection closes; a later shim does not resume it
 *   attributes        `{umask, nice, cores}` for the process, in place of the shim's own
 *   env_complete      `env` replaces the shim's environment instead of adding to it
 *   after             `{node, restore, left, need, transfer}`: the kernel comes from another node,
 *                     and its journal is already in place. `need` is its last model's
 *                     `standing_need`, the request for cells without one. A proxy that replaces a
 *                     killed one sends only `restore`.
 *   wait_s            After this long (default 3), reply with state `starting`. A later failure
 *                     leaves the kernel `dead`, with the cause in `reason`.
 *
 * Events, after `hello`:
 *   grown       Fields: k, head. The journal extends to position `head`. Coalesced.
 *   changed     Fields: kernel (model). A field other than `head` changed. Busy and idle states,
 *               times and counts are sent at most every 20 ms per kernel; the journal has the exact
 *               sequence.
 *   room        Fields: devices, cores, memory (MiB), waits ([{kernel, need}]), users, gpu_models.
 *               Free capacity, waiting cells and usage. Sent on change, at most every 100 ms.
 *   step_aside  Fields: deadline_us (monotonic). Only to a `run`: it is to save and leave by then.
 *               0 withdraws the request.
 *   proceed     Only to a `run`, after `replaced`: it may load its savepoint.
 *   gone        Fields: k. The kernel was stopped and its journal removed.
 */
#ifndef REITOS_KERNEL_SHIM_H
#define REITOS_KERNEL_SHIM_H

#include "base/err.h"

struct shim_conf {
    const char *data; /* absolute */
    /* Absolute; for sockets and kernels' files. It is `data`, except in a private shim, which
     * removes it on exit (base/config/private_shim.h). */
    const char *runtime;
    const char *zygote; /* path of zygote.py */
    int grace_s;        /* until a client says otherwise */
    int journal_limit;  /* MiB per kernel */
};

/* Runs until nobody needs it any more. ERR_CONFLICT when another shim serves this data folder. */
int shim_run(const struct shim_conf *conf, struct err *e) WARN_UNUSED;

#endif
