"""Follows the launchers that a run has started. Their programs are steps of the job, as a shell script's are.

The front end takes no savepoint while a launcher runs. Its next attempt therefore reaches the same call again,
from its first line or from an earlier savepoint, and the steps are then skipped or continue.

SIGTERM ends the front end at once, as under plain Python, and job_end.py waits for the steps. A front end that
reads its launcher's output lasts until that has exited, because a broken pipe would fail the ranks.

If the job's folder cannot be written, the launcher runs without savepoints, and a notice says so.
"""

from __future__ import annotations

import contextlib
import functools
import glob
import os
import signal
import threading
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from reitos.autosave import NotResumable
from reitos.autosave.files.records import Changes
from reitos.autosave.frames import call_stack
from reitos.script import report
from reitos.script.children import waits
from reitos.script.common import job
from reitos.script.common.job import Attempt, Member
from reitos.script.common.run_file import RunFile
from reitos.script.common.step import Step
from reitos.script.front_ends.calls import Calls
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.script.running.run import Run

TICK_S = 0.05
TICKS_PER_SCAN = 40


class KeptFolders:
    """Implements written_files.Ranks for one undo. A folder that the front end made holds its ranks' files."""

    kept_log = ""

    def before_undo(self, changes: Changes, folder: str | None, ignored: set[str]) -> Changes:
        files = [name for path, name in changes.names.items() if not os.path.isdir(path)]
        own = Changes([*changes.runs.values(), *changes.originals.values(), *files])
        own.places = changes.places
        return own

    def after_undo(self) -> None:
        """No other process waits for it."""


class FrontEnd:
    """Create it before the run is prepared. Methods are for any thread, except where noted."""

    def __init__(self, run: Run, file: RunFile, step: Step | None) -> None:
        self._run = run
        self._file = file
        self._step = step
        self._keeper = waits.keeper()
        self.attempt_path = step.attempt if step else ""
        self.leave_queue: Callable[[], None] | None = None  # lets its ranks step aside without it
        self._others: set[str] | None = None  # the job's members before the first launch
        self._children: dict[int, Member] = {}  # launchers, or their shells, until they are reaped
        self._piped: set[int] = set()  # those whose output the front end reads
        self._waiting: set[int] = set()  # threads in os.system() or elastic_launch()
        self._keys: list[str] = []  # of the launched runs
        self._has_relayed = False
        self._has_warned = False
        self._has_unfinished_steps = False  # from an earlier attempt
        Calls(self, run.status.note_exit)

    # ---- its own savepoints; for the main thread ----

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """Surrounds Run.prepare(), so that the front end's savepoint leaves its steps' files alone."""
        files = self._keeper.files
        kept = KeptFolders()
        if self._file.record.get("has_launched") and self._has_other_steps(".resume", job.DONE):
            files.ranks = kept
            files.may_have_run_on = False
        yield
        if files.ranks is kept:
            files.ranks = None
        for name in self._file.record.get("passed_steps", ()):  # the next equal command is another step
            self._record_finished(name)

    def _record_finished(self, name: str) -> None:
        """Records a finished member that has no process."""
        with self._keeper.files.unobserved():
            attempt = Attempt(self.attempt_path)
            step = os.path.join(attempt.folder, name.partition(".rank")[0])
            attempt.record(Member(name, host="", pid=0, started="", launcher="", step=step, outcome="finished"))

    def _has_other_steps(self, *suffixes: str) -> bool:
        if self._step is None:
            return False
        paths = glob.glob(f"{glob.escape(os.path.dirname(self._step.path))}/*")
        return any(path.endswith(suffixes) and not path.startswith(self._step.path) for path in paths)

    def _before_savepoint(self) -> None:
        if self._is_launching():
            raise NotResumable(call_stack.FOR_SAVING_RANKS)
        cell = self._run.cell
        if cell and self._file.record.get("has_launched"):  # the run file is about to record the passed steps
            cell.durability.require_write()

    def _on_savepoint(self) -> None:
        if not self._file.record.get("has_launched"):
            return
        passed = {member.name for member in self._launched() if member.outcome}
        passed.update(self._file.record.get("passed_steps", ()))
        self._file.update(has_launched=False, passed_steps=sorted(passed))

    # ---- launches ----

    def admit(self, launcher: str) -> bool:
        """Prepares for a launcher's start. Returns whether it is to be part of the job."""
        ranks = self._run.ranks
        if ranks and ranks.job.launcher in ("torchrun", "parent") and not ranks.job.obstacle:
            return False  # its children inherit its rank
        if self._step is None or not self._step.member:
            self._warn(launcher, message("launcher-needs-job"))
            return False
        if self._keeper.is_forked:
            return True
        try:
            with self._keeper.files.unobserved():
                self._file.update(has_launched=True)
                if self._others is None:
                    self._others = {member.name for member in Attempt(self.attempt_path).members()}
                    self._start_following()
        except OSError as error:
            self._warn(launcher, str(error))
            return False
        return True

    def _warn(self, launcher: str, why: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            report(message("program-unprotected", program=launcher, why=why))

    def _start_following(self) -> None:
        self._has_unfinished_steps = self._has_other_steps(".resume")
        run = self._run
        run.capturing.subscribe(self._before_savepoint)
        run.saved.subscribe(self._on_savepoint)
        is_setup = run.is_setup
        run.is_setup = lambda: is_setup() or bool(self._launched())  # its steps have their own results
        if run.cell:
            run.cell.protection.list_programs = lambda: self._keys
        host = self._keeper.host
        host.exit_process = functools.partial(self._exit_unless_reading, host.exit_process)
        host.timer.schedule(lambda: self._tick(1))

    def _launched(self) -> list[Member]:
        """Returns the launchers and runs that have joined the job since the first launch."""
        assert self._others is not None
        try:
            with self._keeper.files.unobserved():
                members = Attempt(self.attempt_path).members()
        except OSError:  # the command has ended, or has removed the job's folder
            return []
        return [member for member in members if member.name not in self._others]

    def _is_launching(self) -> bool:
        return bool(self._waiting) or any(child.is_running_here() for child in list(self._children.values()))

    def on_start(self, pid: int, has_pipe: bool) -> None:
        self._children[pid] = Member.of_process("", pid)
        if not has_pipe or self._keeper.is_forked:
            return
        self._piped.add(pid)
        if self._has_unfinished_steps:
            self._has_unfinished_steps = False
            report(message("front-end-output-incomplete"))

    def on_exit(self, pid: int) -> None:
        """Call it for each child that the program reaps. It must not take a stopped launcher for finished."""
        self._piped.discard(pid)
        if self._children.pop(pid, None):
            self._obey_sigterm()

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Surrounds a call that runs a launcher to its end."""
        self._waiting.add(threading.get_ident())
        try:
            yield
        finally:
            self._obey_sigterm()
            self._waiting.discard(threading.get_ident())

    @contextlib.contextmanager
    def as_launcher(self) -> Iterator[str]:
        """Surrounds a call that starts ranks and waits for them. Yields the name of their launcher's Member.

        Ranks that have succeeded are finished at once, as at the exit of torchrun.
        """
        from reitos.script.steps import job_end
        assert self._step is not None
        name = self._step.member
        attempt = Attempt(self.attempt_path)
        with self.waiting():
            try:
                yield name
            except BaseException:
                with self._keeper.files.unobserved():
                    job_end.await_stores(attempt, name)
                raise
            with self._keeper.files.unobserved():
                job_end.finish_ranks(attempt, name)

    def before_exec(self) -> None:
        """Ends the run, whose process is about to become the launcher."""
        assert self._step is not None
        if self._keeper.is_forked:
            return
        self._obey_sigterm()
        self._run.end_before_exec()
        self._record_finished(self._step.member)

    # ---- while a launcher runs ----

    def _tick(self, count: int) -> None:
        """For the timer's thread."""
        self._keeper.host.timer.call_later(TICK_S, self._tick, count + 1)
        if not self._children and not self._waiting:
            self._keys = []
            return
        if self._has_relayed or (self._keeper.is_stopping() and self._is_launching()):
            self._obey_sigterm()
        if count % TICKS_PER_SCAN == 0:
            self._find_runs()

    def _find_runs(self) -> None:
        """Leaves the notices about savepoints, and the place in the queue, to the launched runs."""
        if not self._is_launching():
            self._keys = []
            return
        if self._keys:
            return
        with self._keeper.files.unobserved():
            records = [job.read_json(member.run_file) for member in self._launched()]
        self._keys = [record["reitos_run"] for record in records if record]
        if not self._keys:
            return
        if self.leave_queue:
            self.leave_queue()
        if self._run.ranks and not self._run.has_saved():  # srun has started a front end on each node
            self._run.ranks.leave()

    def _is_reading(self) -> bool:
        return any(child.is_running_here() for pid, child in list(self._children.items()) if pid in self._piped)

    def _exit_unless_reading(self, exit_process: Callable[[], None]) -> None:
        """Replaces the end of the final save. The deadline of the stop still kills the process."""
        if not self._is_reading():
            exit_process()

    def _obey_sigterm(self) -> None:
        """Ends the process if SIGTERM has arrived, and no launcher needs it as a reader."""
        if self._keeper.is_forked or not self._keeper.is_stopping():
            return
        self._run.waits_for_ranks = True
        if self._is_reading():
            self._relay_sigterm()
            return
        if not self._run.has_saved() and not self._file.reserve:
            self._file.remove()
        self._run.status.end("interrupted")
        signal.raise_signal(signal.SIGTERM)

    def _relay_sigterm(self) -> None:
        if self._has_relayed:
            return
        self._has_relayed = True
        running = {member.name: member for member in self._launched() if member.is_running_here()}
        for member in running.values():
            if member.launcher not in running:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(member.pid, signal.SIGTERM)
