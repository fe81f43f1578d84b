"""Applies the checks of reitos.autosave.files.checks to a cell or script that is about to continue.

Each finding becomes a line of the plan, before any of the user's code has run or any file has been returned.
Continuing as saved does not avoid such a line.

Nothing here runs all checks, because each needs the savepoint loaded to another degree. Both ways to continue
call each check_*() function, so a new one must be added to both:

- restoring, in make_plan() and _restore_exactly() of continuation.py;
- rebuilding, in begin() and _check() of rebuild/attempt.py.

The last two functions are for a cell that is running. They record what check_newer_work() later finds.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from reitos import _state
from reitos.autosave.files.checks import evidence, newer_work
from reitos.autosave.files.rewind import list_files
from reitos.autosave.files.stored import Written
from reitos.autosave.frames import call_stack
from reitos.autosave.records.ladder import LITTLE_WORK_S
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.state.common.continue_options import APPLY, CHANGED_OUTPUTS, INEXACT, KEEP_FILES, chosen
from reitos.state.objects import open_files
from reitos.wording.losses import code_of
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.planning.changes import ChangePlan

# Every training step has these obstacles.
PASSING_CODES = {*call_stack.NOT_AT_BOUNDARY_CODES, "backward-pending", "variable-has-graph"}


def check_exactness(plan: ChangePlan, why: str | None) -> None:
    """Adds a line if there is a reason why the continued run may give other results."""
    from reitos.autosave.planning.changes import Change, Kind, Verdict
    if why:
        plan.add(Change(Kind.VARIABLE, "results", Verdict.CONFIRM, note=message("savepoint-inexact", why=why),
                        notice=message("results-may-differ", why=why), words=(INEXACT,), is_unavoidable=True))


def check_newer_work(plan: ChangePlan, cell: RunningCell, autosave: Autosave) -> None:
    """Adds a line if continuing would displace newer work. To go back is to ask for just that."""
    from reitos.autosave.planning.changes import Change, Kind, Verdict
    if autosave.is_earlier:
        return
    if newer := newer_work.find(autosave.undo_log, cell.execution.files, cell.execution.gather):
        # Such a script has started again, and gets here through the `--from` that its notice has offered.
        offered = [APPLY] if newer.supersedes and cell.host.is_script else []
        plan.add(Change(Kind.FILE, "newer files", Verdict.CONFIRM, note=newer.describe(autosave.time),
                        words=(*newer_work.WORDS, *offered), is_unavoidable=True))


def has_started_ranks(cell: RunningCell) -> bool:
    """Returns whether the loaded savepoint is that of a parent whose ranks have savepoints of their own."""
    return cell.files.ranks is not None and cell.execution.gather is evidence.alone


def check_outputs(plan: ChangePlan, cell: RunningCell, autosave: Autosave, written: Written | None,
                  has_waited: bool) -> None:
    """Adds lines for the earlier outputs that were replaced or erased.

    has_waited: the savepoint was taken while a command ran.
    """
    from reitos.autosave.files.checks import replaced_outputs, rewritten
    from reitos.autosave.planning.changes import Change, Kind, Verdict
    files = cell.files
    gather = cell.execution.gather
    if written is None or not files.may_have_run_on:  # a move to a GPU job reports its own files
        return
    # The shim records when a kernel has died. For a script, only its last heartbeat is known.
    knows_end = not cell.host.is_script
    trusts_times = knows_end or has_waited or has_started_ranks(cell)
    assert open_files.reopening is not None
    if APPLY in chosen():
        written = rewritten.leave_out(files.find_log(written.log), written)
    found = replaced_outputs.find(written, files, open_files.reopening, trusts_times, autosave.is_earlier,
                                  gather)
    cell.execution.changed_outputs = {*found.replaced, *found.erased, *found.old_checkpoints}
    if found.old_checkpoints:
        notice = message("checkpoints-deleted", files=list_files(found.old_checkpoints))
        plan.add(Change(Kind.FILE, "old checkpoints", Verdict.CERTAIN, note=notice, notice=notice,
                        is_unavoidable=True))
    if listed := found.list_files():
        plan.add(Change(Kind.FILE, "earlier outputs", Verdict.CONFIRM,
                        note=message("outputs-replaced", files=listed),
                        notice=message("outputs-accepted", files=listed),
                        words=(CHANGED_OUTPUTS, KEEP_FILES), is_unavoidable=True))


def _waits_for_saving_children(cell: RunningCell) -> bool:
    if cell.waits_for_runs:
        return cell.execution.obstacle is None
    frame = _state.current_frames().get(threading.main_thread().ident or 0)
    return frame is not None and call_stack.find_wait_for_children(frame) == call_stack.FOR_SAVING_RANKS


def note_state_file(cell: RunningCell | None, path: str, cause: str) -> None:
    """Records that a cell is about to write one of its state files. For any thread."""
    if cell is None or not cell.execution.state_files.is_unlisted(path):
        return
    try:
        with cell.files.unobserved():
            cell.execution.state_files.add(path, cause)
    except OSError:
        cell.notices.log_error("cannot list a state file")


def poll_unsaved_time(cell: RunningCell) -> None:
    """Measures how long the cell has lacked a savepoint. For the timer's thread."""
    execution = cell.execution
    if cell.saving:
        return
    if execution.state_files.has_news:  # a savepoint then either follows that file, or turns out to be blocked
        execution.state_files.has_news = False
        cell.schedule.skips_interval = True
        cell.poll()
    obstacle = execution.obstacle
    unsaved_s = execution.work.read() - execution.saved_work
    if code_of(obstacle) == "continuing-loses" and unsaved_s < 2 * LITTLE_WORK_S:
        return  # the run keeps its savepoint on purpose, and soon takes the next (saving/gaps/service.py)
    is_blocked = obstacle is not None and code_of(obstacle) not in PASSING_CODES
    is_due = execution.work.is_counted and cell.schedule.is_own_time()  # a job's first rank keeps its time
    if (is_due or is_blocked) and _waits_for_saving_children(cell):  # their savepoints hold the newer work
        return
    try:
        execution.unsaved.poll(cell.schedule.interval, is_due, is_blocked)
    except OSError:
        cell.notices.log_error("cannot mark a savepoint as stale")
