"""Publishes the status of a script's process, from before its first line (docs/internals/formats.md)."""

from __future__ import annotations

import contextlib
import io
import os
import re
import sys
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from reitos import _state, script
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.inputs import recorder
from reitos.autosave.frames import progress
from reitos.autosave.saving.status import launch_command
from reitos.autosave.saving.status.attempts import Attempts
from reitos.autosave.saving.status.launch_command import as_text
from reitos.autosave.saving.status.progress_watch import ProgressWatch
from reitos.autosave.saving.status.publisher import TICK_S, Publisher
from reitos.autosave.saving.status.record_file import Record
from reitos.autosave.saving.status.stall_report import Membership
from reitos.kernel.keeper import Keeper
from reitos.patches.patching import Patch
from reitos.script.common import callers, failures
from reitos.script.common.run_file import RunFile
from reitos.script.running.script_pause import ScriptPause
from reitos.state.common.restored import describe_duration
from reitos.state.common.timers import timers
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.script.running.in_program import ProgramDrill
    from reitos.script.running.run import Run

OUTPUTS_MAX = 8  # they must fit into the status file
STREAMS = Patch("sys.stdout.write, sys.stderr.write",
                "In a script, copies the end of the output, whose last line `reitos runs` shows.")


def _end_line() -> str:
    """Returns a line break if the program may be in the middle of a line.

    The tail mixes both streams. So a progress bar anywhere in it may still be open, if they go to two files.
    """
    return "\n" if re.search(r"\r|[^\n]\Z", _state.output_tail()) else ""


class OutputTail:
    """Records what Python writes to the standard streams, until close()."""

    def __init__(self) -> None:
        self._writes = {stream: _state.recording_write(stream) for stream in (sys.__stdout__, sys.__stderr__)
                        if type(stream) is io.TextIOWrapper and "write" not in vars(stream)}
        self._last = "", ""  # the tail and its line
        for stream, write in self._writes.items():
            STREAMS.replace(stream, "write", write)
        script.end_line = _end_line

    def last_line(self) -> str:
        """Returns the last line that is not blank. For any thread."""
        tail = _state.output_tail()
        if tail != self._last[0]:
            self._last = tail, progress.last_line_in(tail)
        return self._last[1]

    def close(self) -> None:
        """Removes the methods. A stream that refers to itself might not be flushed at Python's very end."""
        while self._writes:
            stream, write = self._writes.popitem()
            if vars(stream).get("write") is write:
                del vars(stream)["write"]


class ScriptStatus:
    """For the main thread, except where noted."""

    def __init__(self, run: Run, keeper: Keeper, file: RunFile) -> None:
        self._run = run
        self._keeper = keeper
        self._file = file
        self._origin: dict[str, object] = {}
        self._output: OutputTail | None = None
        self._publisher: Publisher | None = None
        self._pause: ScriptPause | None = None
        self._drill: ProgramDrill | None = None
        self._launch_id = ""
        self._supervisor = ""
        self._is_intact = True  # the run has removed none of its inputs
        self._outputs: list[str] = []
        self._tenant = os.environ.get("REITOS_GATE_TENANT")  # its name in the queue

    def _is_of_cell(self) -> bool:
        return bool(script.notices_file) or self._file.path.startswith(f"{self._keeper.files.data}/ranks.")

    def _describe_origin(self, launch: str) -> dict[str, object]:
        rank = self._run.rank
        origin = launch_command.parse(launch)
        path = as_text(self._file.path)
        return {"kind": "script", "host": os.uname().nodename, "script": as_text(self._run.script.path),
                "run_file": path, "job": os.path.dirname(origin.get("attempt", "")) or None,
                "step": as_text(rank.step) if rank else path.removesuffix(".resume").removesuffix(".rank0"),
                "rank": rank.number if rank else 0, "ranks": rank.size if rank else 1,
                "of_cell": self._is_of_cell(), "command": launch_command.describe(origin)}

    def _find_membership(self) -> Membership:
        """For any thread."""
        ranks = self._run.ranks
        if ranks is None or ranks.job.size == 1:
            return Membership(is_parent=self._run.waits_for_ranks)
        return Membership(self._launch_id, ranks.job.rank)

    def _alert(self, event: str, text: str) -> None:
        script.report(text)
        self._run.alerted.emit(event, text)

    def _follow_earlier_attempt(self) -> None:
        """Keeps the last attempt's history, unless it was another run's."""
        assert self._publisher and self._publisher.attempts
        earlier = self._publisher.earlier
        supervisor = self._supervisor.partition(" ")[0]
        if self._run.has_continued or (supervisor and str(earlier.get("supervisor")).startswith(supervisor)):
            self._publisher.stalls.watch.inherit(earlier)
        else:
            self._publisher.attempts.forget()

    def _report_lost_work(self, earlier: Record) -> None:
        """Says how long the last attempt had worked without a savepoint. One rank speaks for all."""
        if (why := earlier.get("obstacle")) and not self._origin["rank"]:
            lost = earlier["attempts"]["list"][-1]["work_to"] - earlier["saved_work"]
            if lost >= timers.overdue_min_s:
                script.report(message("work-unsaved", duration=describe_duration(lost), why=why))

    @contextlib.contextmanager
    def starting(self) -> Iterator[None]:
        """Publishes the run while it loads its savepoint. If it is refused, the earlier status returns."""
        keeper = self._keeper
        launch = "" if self._is_of_cell() else callers.find_launch()
        self._origin = self._describe_origin(launch)
        self._output = OutputTail()
        self._pause = ScriptPause(self._run, keeper, launch)
        origin = launch_command.parse(launch)
        self._launch_id = str(origin.get("id") or os.path.dirname(self._file.path))
        self._supervisor = str(origin.get("supervisor", ""))
        fields = {**self._origin, "kernel": keeper.kernel, "execution": self._file.key,
                  "supervisor": self._supervisor or None, "tenant": self._tenant, "parent": os.getppid()}
        self._publisher = Publisher(keeper.files, keeper.notices, fields, self._output.last_line, self._pause)
        self._publisher.can_save = lambda: bool(keeper.interval)
        self._publisher.attempts = Attempts(time.time())
        self._publisher.alert = self._alert
        self._publisher.stalls.watch = ProgressWatch(origin.get("stall"))
        self._publisher.stalls.find_membership = self._find_membership
        self._publisher.publish()
        if "drill" in origin:
            from reitos.script.running.in_program import ProgramDrill
            failures = self._run.fallback.failures  # a savepoint that another way loads has not failed
            self._drill = ProgramDrill(origin, keeper, self._publisher, failures.why if failures.count else {})
        keeper.host.timer.call_soon(keeper.host.timer.call_later, TICK_S, self._tick)
        try:
            yield
        except BaseException:
            self._publisher.withdraw()
            raise

    def follow_cell(self) -> None:
        """Adds the savepoints to the status, and the status to the savepoints. The script is about to run."""
        assert self._publisher and self._output and self._pause
        cell = self._run.cell
        self._follow_earlier_attempt()
        if self._run.has_continued and not self._run.choice.version:
            self._report_lost_work(self._publisher.earlier)
        if cell is not None:
            cell.execution.describe_attempts = self._publisher.capture_attempts
            cell.execution.origin = self._origin
            cell.execution.read_last_line = self._output.last_line
            cell.saved.subscribe(self._publisher.publish)
            self._pause.attach(cell)
            self._publisher.cell = cell
        if self._drill:
            self._drill.follow(cell, self._run)
        if self._supervisor and not self._run.has_continued:
            self._keeper.files.removing.subscribe(self._on_removal)
            self._keeper.files.opening.subscribe(self._on_opening)

    def _on_opening(self, path: str) -> None:
        """Tells the supervisor of the run's first outputs, which a new start would find."""
        is_new = len(self._outputs) < OUTPUTS_MAX and path not in self._outputs
        if self._publisher and is_new and is_result(path):
            self._outputs = [*self._outputs, as_text(path)]  # the publisher compares it with the last
            self._publisher.publish(outputs=self._outputs)

    def _on_removal(self, path: str) -> None:
        """Tells the supervisor of the first input that the run removes, which a new start would lack."""
        if self._is_intact and self._publisher and recorder.current and path in recorder.current.record.files:
            self._is_intact = False
            self._publisher.publish(consumed=path)

    def _tick(self) -> None:
        """For the timer's thread."""
        assert self._publisher
        if self._publisher.is_active:
            self._keeper.host.timer.call_later(TICK_S, self._tick)
            self._publisher.tick()

    def note_error(self, error: BaseException) -> None:
        """Records the exception that ends the script."""
        if self._publisher:
            self._publisher.note_error(error, self._run.error)
            self._publisher.publish(failure=failures.classify(error))
        if not self._run.error:  # the traceback of an interrupt says nothing about the run
            self.release_streams()

    def note_exit(self) -> None:
        """Records that the program leaves without its exit handlers, and so was not killed. For any thread."""
        if self._publisher:
            self._publisher.publish(has_exited=True)

    def release_streams(self) -> None:
        """Stops recording the output."""
        if self._output:
            self._output.close()

    def end(self, state: str) -> None:
        """Publishes how this attempt has ended. Only the first call counts. For any thread."""
        if self._publisher:
            self._publisher.end(state)

    def on_exit(self, has_succeeded: bool) -> None:
        """Publishes the end of a script that has returned or raised an exception."""
        if has_succeeded:
            self.end("finished")
        elif self._run.error and not self._run.is_terminating():
            self.end("failed")
        else:
            self.end("interrupted")
        if self._publisher:
            self._publisher.remove_expired()
