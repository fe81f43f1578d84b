"""What runs in a kernel so that its state is kept: each cell is followed by a save, and a process that
replaces one that crashed begins with what was saved last.

`current.keeper` is the kernel's Keeper once attach() has been called. Nothing in here may disturb a cell:
an error is written to the kernel's log, and the version counts as not saved.

Threads: all of it runs on the kernel's loop, or in a cell of the main thread; a hook that a cell of a
subshell calls only leaves a note for the loop.
"""

import contextlib
import functools
import os
import time

from reitos import magics
from reitos.autosave.continuing import continuation  # noqa: F401 - now, because a kernel may outlive an upgrade
from reitos.autosave.continuing.corrections import edited_cell  # noqa: F401 - likewise
from reitos.autosave.frames.transcript import Transcript
from reitos.kernel import (
    current,
    debugger,
    hidden_gpus,
    pause_request,
    saving_modules,  # noqa: F401 - likewise
    stepping_aside,
    subshells,
    widget_states,
)
from reitos.kernel import kernel_hooks as hooks
from reitos.kernel.cell_drill import Drills
from reitos.kernel.cell_events import CellEnd, CellStart, RequestEvents, SaveScheduler
from reitos.kernel.cell_outcome import CellOutcome
from reitos.kernel.cell_status import CellStatus
from reitos.kernel.first_request import FirstRequest
from reitos.kernel.keeper import Keeper
from reitos.kernel.kernel_host import KernelHost
from reitos.kernel.status_file import StatusFile
from reitos.patches.patching import Patch
from reitos.resources import gate, private_pools
from reitos.state.common import gate_interrupt, native_crashes
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import WELCOME_S
from reitos.state.idling import idle, reclaim, restart
from reitos.state.idling.activity import Activity
from reitos.state.idling.restore_check import RestoreCheck
from reitos.state.process import ambient, environment, secret_values
from reitos.state.restoring.recovery import RESTORE_S
from reitos.wording.messages import message

HIDDEN_GPUS = Patch("IPython's post_run_cell",
                    "With shared GPUs, explains an error that a request for too few GPUs has caused.")


class KernelKeeper(Keeper):
    """A Keeper that follows IPython's cells and ipykernel's requests."""

    def __init__(self, host, path, restore, log):
        super().__init__(host, path, restore, log)
        self.app, self.shell = host.app, host.ipython
        self.autosave.follow_run_magic()
        debugger.hide_our_frames(self.app.kernel)
        self.status_file = StatusFile(self.shell, self.link, self.queue, self.changes, self.mark, self.notices,
                                      self.saver, self.recovery, self.autosave, self.process)
        self.outcome = CellOutcome(self.app, self.loop, self.link, self.notices, self.saver, self.autosave,
                                   self.status_file)
        self.scheduler = SaveScheduler(host, self.loop, self.changes, self.cells, self.saver,
                                       self.background, self.recovery, self.autosave.savepoints)
        self.first_request = FirstRequest(self.shell, self.cells, self.notices, self.recovery, self.notebook,
                                          self.autosave.savepoints, self.status_file)
        self.idle = None
        self.drills = None  # a guest has none

    # ---- start ----

    def start(self):
        """Connects, restores, and takes its place in the shell. FileNotFoundError: there is no daemon."""
        with contextlib.suppress(Closed):
            if self.recovery.state.continues:
                self.link.arrive(time.monotonic() + RESTORE_S)
            elif os.environ.pop("REITOS_STATE_EXPECTED", "") or self.link.reach(FileNotFoundError):
                self.link.arrive(time.monotonic() + (RESTORE_S if self.recovery.state.resuming else WELCOME_S))
        if self.link.refused:
            return
        if self.recovery.state.pending:
            self.recovery.expects_return = self.status_file.expects_return
            self.recovery.restore(self.autosave.savepoints)
        if not self.link.welcomed:
            self.link.lose("the daemon does not answer")
        self.cells.count = self.shell.execution_count
        self._install_hooks(self._start_idling() + self._watch_lease())
        self.outcome.install()
        self.saver.health.start()
        self.status_file.record_restore()
        self.status_file.publish()

    def _start_idling(self):
        """Returns the IPython callbacks that it needs."""
        kernel, shell, loop, link, queue = self.app.kernel, self.shell, self.loop, self.link, self.queue
        changes, cells, mark, notices, saver = self.changes, self.cells, self.mark, self.notices, self.saver
        activity = Activity(self.app, loop)
        ambient.running = activity.running
        check = RestoreCheck(shell, loop, link, queue, mark, notices, saver)
        gaps = idle.StateGaps(shell, link, queue, changes, cells, mark, saver, self.recovery)
        self.idle = idle.Idle(queue, saver, self.background, self.recovery, self.first_request, check, gaps,
                              activity, notices)
        sleep = idle.SleepRequests(kernel, loop, queue, changes, mark, notices, self.idle)
        reclaimer = reclaim.Reclaimer(kernel, loop, link, queue, changes, cells, mark, notices, saver,
                                      self.background, activity)
        hooks.add_request(kernel, "control", idle.REQUEST, sleep.on_request)
        hooks.add_request(kernel, "control", reclaim.REQUEST, reclaimer.on_request)
        if not self.host.is_guest:
            restart.follow_do_shutdown(shell, loop, cells, gaps)
        return [("pre_execute", reclaimer.cancel), ("pre_execute", check.on_pre_execute),
                ("post_execute", self.idle.on_post_execute)]

    def _watch_lease(self):
        """Returns the IPython callbacks that it needs."""
        path = os.environ.pop("REITOS_FENCE", "")
        if not path:
            return []
        from reitos.kernel.lease_watch import LeaseWatch
        try:
            watch = LeaseWatch(path, self.app.iopub_thread)
        except OSError as error:
            self.notices.log(f"only the shim can pause this kernel for a failover: {error}")
            return []
        return [("pre_execute", watch.on_pre_execute), ("post_execute", watch.on_post_execute)]

    def _install_hooks(self, idle_callbacks):
        """Of two wrappers of one request, the one that is installed later runs first."""
        kernel, shell, loop, cells = self.app.kernel, self.shell, self.loop, self.cells
        requests = RequestEvents(kernel, loop, cells, self.mark, self.saver, self.status_file, self.scheduler)
        start = CellStart(shell, loop, self.changes, cells, self.notices, self.recovery, self.autosave,
                          self.final_save, self.outcome)
        end = CellEnd(shell, loop, cells, self.notices, self.recovery, self.status_file, self.outcome,
                      self.scheduler)
        transcript = Transcript(self.app)
        CellStatus(self, transcript)
        observers = [self.first_request.on_request]
        if not self.host.is_guest:
            aside = stepping_aside.SteppingAside(self.host, self.autosave, self.idle, cells, transcript,
                                                 self.status_file)
            self.drills = Drills(self, self.idle, self.status_file)
            observers += aside.on_request, self.drills.on_request
            idle_callbacks += ("pre_run_cell", aside.on_pre_run_cell), ("post_run_cell", aside.on_post_run_cell)
            hooks.add_request(kernel, "control", stepping_aside.REQUEST, aside.on_preempt_request)
            hooks.add_request(kernel, "control", widget_states.REQUEST,
                              functools.partial(widget_states.on_request, kernel))
        if self.recovery.state.continues:
            subshells.recreate_on_use(kernel)
        hooks.keep_callbacks(shell, loop, cells, self.saver, end, [
            ("pre_execute", requests.on_pre_execute), ("post_execute", requests.on_post_execute),
            ("pre_run_cell", start.on_pre_run_cell), ("post_run_cell", end.on_post_run_cell), *idle_callbacks])
        hooks.prepare_requests(kernel, loop, observers, self.autosave)
        hooks.add_request(kernel, "shell", "reitos_dismiss_request", requests.on_dismiss_request)
        pauses = pause_request.PauseRequests(self.app, cells, self.saver, self.autosave)
        hooks.add_request(kernel, "control", pause_request.REQUEST, pauses.on_request)
        hooks.follow_comms(kernel, cells, self.scheduler)
        hooks.follow_reading(kernel, cells)
        hooks.flush_before_shutdown(kernel, loop, cells, self.saver, self.final_save)
        hooks.load_before_reading(kernel, loop, self.changes, self.recovery)
        self.autosave.install(transcript)
        self.final_save.install()
        hooks.detach_children(self.link, self.queue, self.changes)
        if not self.host.is_guest:
            hooks.advertise_feature(kernel, self.link, self.recovery.state.continues)

    def hear(self, message, files):
        super().hear(message, files)
        self.status_file.publish()


def prepare_demand(made):
    """None unless this is a kernel of an on-demand server or of its jobs, which may inherit its variable."""
    job, server = (os.environ.pop(f"REITOS_STATE_DEMAND_{role}", "") for role in ("JOB", "SERVER"))
    if not job and not server:
        return None
    from reitos.demand.service import Demand
    try:
        data = os.path.dirname(os.path.dirname(made.link.path))
        return Demand(job or server, bool(job), data, made.shell, made.cells.watch, made.notices)
    except (OSError, ValueError) as error:
        made.notices.tell(message("job-detection-off", why=error), True)
        return None


def report_native_crashes(log_fd):
    """Leaves the stacks of a crash where the shim looks for them."""
    mark = os.environ.get("REITOS_BEGAN")
    if not mark:
        return
    try:
        native_crashes.report_to_file(mark + ".fault")
    except OSError as error:
        with contextlib.suppress(OSError):  # the log is on the same disk, and the kernel must still start
            os.write(log_fd, f"reitos: a crash will not name its line: {error.strerror}\n".encode())


def attach(app, path, restore, log_fd):
    """Called once, before an initialised kernel serves. Returns why its state cannot be saved, or None."""
    from tornado.ioloop import IOLoop
    report_native_crashes(log_fd)  # first, so that the Keeper takes its file for one of the kernel's own
    made = KernelKeeper(KernelHost(app, IOLoop.current().asyncio_loop), path, restore, log_fd)
    demand = prepare_demand(made)
    made.may_carry = demand is None
    stepping_aside.adopt_held_files(made.notices)
    secret_values.begin()
    secret_values.watch_getpass(app.kernel)
    ambient.begin()  # without the variables that were for us
    try:
        made.start()
    except FileNotFoundError:
        made.link.refused = f"no daemon is listening at {path}"
        made.notices.log(f"no state is kept: {made.link.refused}")
    gate.follow_leases(app.shell, environment.given)
    gate.trim_on_request(made.notices.log)
    if gate.is_loaded():
        private_pools.report_to_gate()
        HIDDEN_GPUS.install(app.shell.events.register, "post_run_cell",
                            lambda done: hidden_gpus.explain(made.notices.show, done))
    gate_interrupt.install(app.shell)
    keeper = current.keeper = None if made.link.refused else made
    if demand and keeper:
        demand.start(keeper.host, keeper.autosave, keeper.idle, keeper.changes, keeper.cells)
    magics.register(app.shell, keeper, made.link.refused or "", os.path.dirname(os.path.dirname(path)))
    return made.link.refused
