"""Cues with which a test's cell decides exactly where it is autosaved and killed. Kernels import this file.

save_if() and kill_if() act once per working directory, so a continued or repeated cell passes them.
"""

import math
import os
import signal
import sys
import time

from reitos.autosave import service
from reitos.autosave.clocks import moments

try:
    from reitos.kernel import current as kernel  # the other would load modules that a script omits
except ImportError:  # an earlier release
    from reitos.state import kernel

INTERVAL = 10 ** 6  # for REITOS_STATE_AUTOSAVE: the timer never fires
HOURS_AGO = {moments.WALL: 1, moments.LOCAL: 2, moments.MONOTONIC: 3, moments.PROCESS: 4, moments.THREAD: 5}
_present = moments.now


def first_time(name):
    if os.path.exists("undisturbed") or os.path.exists(f"cue-{name}"):
        return False
    os.close(os.open(f"cue-{name}", os.O_CREAT))
    return True


def wait_until_durable():
    queue = kernel.keeper.queue
    assert queue.wait_until_durable(queue.seq, 60)


def save_now():
    """Makes the interval expire now."""
    wait_until_durable()
    schedule = service._active.schedule
    schedule._started = schedule._last_resumable = schedule._last_save = -math.inf
    service._active.watch(library_ready_at=0)
    if "torch" in sys.modules:
        service.Autosaver._add_step_hook()


def pause_now():
    """Pauses the cell at its next boundary."""
    service._active.pause.request()
    save_now()


def stop_now(how):
    """Stops a script at its next boundary, with "SIGTERM" or a "pause". It has time for all further steps."""
    from reitos.autosave.saving.status import record_file  # earlier releases import this file too
    from reitos.state.common.timers import timers
    timers.set(further_steps_s=600)
    with service._active.files.unobserved():
        if how == "pause":
            folder = f"{service._active.files.data}/{record_file.FOLDER}"
            record_file.send_request(f"{folder}/{service._active.files.lineage}", os.urandom(8).hex())
        else:
            kernel.keeper.request_stop()
    _await_search()


def kill_now():
    wait_until_durable()
    os.kill(os.getpid(), signal.SIGKILL)


def save_if(condition, name="save"):
    if condition and first_time(name):
        save_now()


def kill_if(condition, name="kill"):
    if condition and first_time(name):
        kill_now()


def kill_once_witnessed(condition):
    """Kills the first attempt once its witness has a step from after the first call with a true condition."""
    execution = service._active.execution
    if condition and vars(execution).setdefault("cue", execution.witnessed_steps) < execution.witnessed_steps:
        kill_if(True)


def is_compared():
    """Returns whether this attempt has continued, and has passed its witness."""
    return service._active.execution.verification is not None and not service._active.schedule.is_held


def fail_if(condition):
    if condition and first_time("kill"):
        raise RuntimeError("cue")


def ago(base=moments.WALL):
    """Seconds to subtract from a reading of a clock. Savepoints do the same from the first call on, so all that
    precedes kill_if() or fail_if() seems to have happened hours ago, by a different number on each clock."""
    moments.now = _backdated
    return 0 if os.path.exists("undisturbed") or os.path.exists("cue-kill") else HOURS_AGO[base] * 3600


def _backdated():
    if os.path.exists("cue-no-clocks") and ago():  # as in a savepoint of release 0.3.0
        return None
    return {base: value - ago(base) * moments.SECOND for base, value in _present().items()}


def hold_if(condition, name="hold"):
    if condition and first_time(name):
        _await_search()


def _await_search():
    """Waits, outside any loop that could be saved, for an interrupt or until the next boundary is watched."""
    def is_watched():
        time.sleep(0.01)
        return sys.gettrace() is service._active._boundaries._watcher  # a witness has another

    list(iter(is_watched, True))
    [vars(offsets).update(ready_at=0) for offsets in sys.gettrace().values()]  # `for` would be a boundary


def misjudge_long_cells():
    """Lets earlier cells share their save with any cell, as they do with one that only turns out to be long."""
    from reitos.state.saving.outlook import Outlook  # earlier releases import this file too
    kernel.keeper.saver.forecaster.predict = lambda source, long_s: Outlook.QUICK


def work_for(seconds):
    """Advances the clock that measures the work which a continued cell does not repeat."""
    service._active.execution.work._seconds += seconds


def is_stale(and_superseded=True):
    """Returns whether the run has marked its last savepoint so. Its timer needs a short interval for that."""
    from reitos.autosave.files.checks import unsaved_time  # earlier releases import this file too
    marks = unsaved_time.read_marks(service._active.execution.unsaved._log)
    return (unsaved_time.SUPERSEDED if and_superseded else unsaved_time.STALE) in marks


def is_behind():
    """Returns whether the run has marked its last savepoint as behind its state files."""
    return service._active.execution.unsaved.is_behind
