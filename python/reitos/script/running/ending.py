"""What a script's process does with its savepoints when it ends. run.py decides which ending applies.

A finished run releases them, with a result if it has one (results/). An unfinished run waits until the last one
is stored and mirrored, and only then says that the command continues there. Either then waits for the process
that holds the store, because a job's remaining processes are killed. A failure here is reported, and changes
the exit status only if a finished run's files have not reached the mirror. After SIGTERM, the stop's own
deadline may cut any of these waits short.
"""

from __future__ import annotations

import contextlib
import ctypes
import threading
from typing import TYPE_CHECKING

from reitos import script
from reitos.autosave.checking import protection
from reitos.autosave.saving.timeline import savepoints
from reitos.kernel.final_save import KERNELS_SHARE
from reitos.kernel.keeper import Keeper
from reitos.script import report
from reitos.script.common import job, mirror_wait
from reitos.script.common.run_file import RunFile
from reitos.script.recovery import stale_savepoint
from reitos.script.running.store_process import EXIT_S, StoreProcess
from reitos.state.common.record import Cell, text_of
from reitos.state.common.restored import describe_duration
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.daemon.save_queue import HANDOVER_S
from reitos.wording.losses import code_of
from reitos.wording.messages import has_code, message

if TYPE_CHECKING:
    from reitos.script.ranks.rank import RankProcess
    from reitos.script.results.label import Label


def savepoint_names(keeper: Keeper) -> list[str]:
    """Returns those of all runs with this run file. Raises Refusal or Closed."""
    try:
        return list(savepoints.current_names(keeper.ask))
    except Refusal as error:
        if error.is_absence:
            return []
        raise


def has_durable_savepoint(keeper: Keeper) -> bool:
    execution = keeper.execution
    return bool(execution and execution.last_name and not keeper.is_storing and not keeper.store_error)


def _replace_exit_code(code: int) -> None:
    """Changes it from an exit handler, where os._exit() would skip the script's finalizers.

    The C library calls exit(code) once Python has ended, and that call runs its remaining handlers.
    """
    libc = ctypes.CDLL(None)
    libc.__cxa_atexit(libc.exit, ctypes.c_void_p(code), None)


class Ending:
    """For the main thread, except where noted."""

    def __init__(self, keeper: Keeper, file: RunFile, store: StoreProcess) -> None:
        self._keeper = keeper
        self._file = file
        self._store = store
        self.finishing = threading.Lock()  # held while a finished run is sent, so that SIGTERM waits for it
        self.spans_hosts = False  # such a job's ranks wait for the mirror in their own way
        self.is_finished = False
        self.attempt = ""  # the folder of the command that this run is a step of
        self.drops_timeline = bool(script.notices_file)  # nobody can go back in the run once it has finished
        self._overdue_notice: str | None = None  # for a stop whose deadline passes now; None before the end
        if script.notices_file:  # a cell has started the script, and its kernel saves afterwards
            keeper.stop_terms.share *= KERNELS_SHARE

    def can_save(self, ranks: RankProcess | None, waits_for_ranks: bool) -> bool:
        """Returns whether the end of an iteration is worth waiting for after SIGTERM. For any thread."""
        execution = self._keeper.execution
        if execution is None:
            return False
        obstacle = execution.obstacle
        if obstacle and not execution.last_name and has_code(obstacle, protection.LASTING_CODES):
            return False
        if ranks:
            return ranks.can_save()
        return not waits_for_ranks  # their parent waits for them when it exits

    def end_for_others(self, is_launchers_rank: bool) -> None:
        """Prepares the release of a run whose own process has exited without knowing that it had finished."""
        if not is_launchers_rank:  # its parent is a cell or a program
            self.drops_timeline = True
        if self.drops_timeline or not self._file.earlier:
            return
        with contextlib.suppress(Closed):  # release_savepoints() reports it
            self._keeper.connect()
            self._keeper.files.begin("", self._file.key)
            self._keeper.files.end(finished=True)  # the undo logs now get the bounds of a finished cell's

    def release_savepoints(self, source: str, label: Label | None) -> None:
        """Releases them, and those of abandoned runs, with a last version that has no variables.

        The store keeps their timelines for another day, unless `drops_timeline`.
        """
        keeper = self._keeper
        try:
            keeper.poll()  # the run that served the store may have ended since the last save
            keeper.connect()
            keeper.flush(HANDOVER_S)
            if label:
                self._send_result(source, label)
                return
            record = Cell(source, keeper.cell_began, None, keeper.host)
            record.error = None
            record.drops_timeline = self.drops_timeline
            record.autosave_names = dict.fromkeys(savepoint_names(keeper), False)
            keeper.save_record(record)
            keeper.flush(HANDOVER_S)
        except (Refusal, Closed) as error:
            report(message("finished-run-not-released", why=error))
            if label:
                self.fail_result(error)

    def _send_result(self, source: str, label: Label) -> None:
        from reitos.script.results import of_script
        try:
            names = savepoint_names(self._keeper)
            why = of_script.send(self._keeper, label, source, names, self.drops_timeline)
        except (Exception, KeyboardInterrupt) as error:
            self._keeper.notices.log_error("cannot send the result")
            why = text_of(error)
        if why:
            self.fail_result(why)

    def fail_result(self, why: object) -> None:
        """Reports that the finished run's files have not reached the mirror, and makes `reitos run` fail.

        A step still succeeds, because the rest of its command may upload the files. The command then fails.
        """
        report(message("result-not-mirrored", why=why))
        if self.attempt:
            with contextlib.suppress(OSError):  # the command has ended, or the disk is full
                job.Attempt(self.attempt).is_first(job.NOT_MIRRORED)
                return
        _replace_exit_code(job.EXIT_NOT_MIRRORED)

    def secure_savepoint(self, ranks: RankProcess | None, is_quiet: bool) -> None:
        """Waits for the last savepoint, once, and says where the command continues unless `is_quiet`."""
        keeper = self._keeper
        execution = keeper.execution
        if execution is None or not execution.last_name or self._overdue_notice is not None:
            return
        self._overdue_notice = message("stop-while-storing")
        keeper.flush(HANDOVER_S)
        self._overdue_notice = ""
        if not has_durable_savepoint(keeper):
            report(message("last-savepoint-not-stored", why=keeper.store_error or mirror_wait.TIMED_OUT))
            return
        if ranks:
            ranks.await_mirror()
        self._file.note_savepoint()
        if is_quiet and not ranks:
            return
        if why := self._await_mirror():
            report(message("savepoint-not-mirrored", why=why))
        elif code_of(execution.failure) == "no-way-left":
            report(message("no-way-for-command", why=execution.failure))
        elif execution.failure:
            report(message("command-may-not-continue", time=execution.time, why=execution.failure))
        elif ranks:
            ranks.report_savepoint()
        else:
            stale_savepoint.report_at_exit(execution, execution.time, execution.where)

    def _await_mirror(self) -> str:
        """Returns why the mirror lacks the last savepoint, or "". A cell's kernel watches the mirror itself."""
        if not self._keeper.is_mirrored or self.spans_hosts or script.notices_file:
            return ""
        self._overdue_notice = message("savepoint-copying")

        def show_once(seconds: int) -> None:
            """The stop's deadline may kill the process before the timer's thread can report."""
            report(self._overdue_notice or "")
            self._overdue_notice = ""

        try:
            return mirror_wait.await_copy(self._keeper.ask, mirror_wait.SAVEPOINT_S, 0, show_once)
        except KeyboardInterrupt:
            return "the wait was interrupted"
        finally:
            self._overdue_notice = ""

    def report_overdue_stop(self, ranks: RankProcess | None, is_quiet: bool) -> None:
        """Says how far the main thread has got. For the timer's thread, which is about to end the process."""
        notice = self._overdue_notice
        if self.is_finished:
            if self.finishing.acquire(timeout=EXIT_S):
                self.finishing.release()
        elif ranks and (self.spans_hosts or notice is None):
            ranks.report_overdue_stop()
        elif notice is not None:
            report(notice)
        elif not is_quiet:
            report(message("stop-without-savepoint"))
            if (cell := self._keeper.running_cell) and (why := cell.protection.obstacle):
                lost = describe_duration(cell.execution.work.read() - cell.execution.saved_work)
                report(message("work-unsaved", duration=lost, why=why))

    def await_store(self) -> None:
        """From either thread."""
        try:
            self._store.await_exit()
        except OSError as error:
            report(message("last-savepoint-in-doubt", why=error))
