"""Publishes the status of a kernel's long cells, or of a whole batch notebook (docs/internals/formats.md).

A short interactive cell costs no system call: it is published once it has lasted from one tick to the next, has
taken a savepoint, or has continued from one. The ticks stop while such a kernel is idle. A batch notebook is
published from its first cell on and after each cell, and its runner writes how it has ended.
"""

from __future__ import annotations

import os
import threading

from reitos.autosave.frames.transcript import Transcript
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.status import launch_command
from reitos.autosave.saving.status.pause_answer import PauseAnswer
from reitos.autosave.saving.status.publisher import TICK_S, Publisher
from reitos.kernel.keeper import Keeper
from reitos.state.common.errors import is_interrupt
from reitos.state.common.record import text_of


class CellStatus:
    """Methods are for the main thread, except where noted."""

    def __init__(self, keeper: Keeper, transcript: Transcript) -> None:
        self._keeper = keeper
        self._transcript = transcript
        self._lock = threading.RLock()  # for the next three fields
        self._cell: RunningCell | None = None
        self._publisher: Publisher | None = None
        self._is_ticking = False
        self._last_seen = ""  # the key of the execution at the last tick
        self._batch: dict[str, object] | None = None
        origin = launch_command.parse(os.environ.pop(launch_command.VARIABLE, ""))
        if origin.get("form") == "notebook":
            self._batch = {"kind": "batch", "host": os.uname().nodename,
                           "command": launch_command.describe(origin)}
        keeper.autosave.cell_started.subscribe(self._on_cell_start)
        keeper.autosave.cell_ending.subscribe(self._on_cell_end)
        keeper.final_save.cell_stopped.subscribe(self._on_stop)

    def _follow(self) -> Publisher | None:
        """Returns the publisher, which it creates if a cell is running. For any thread."""
        keeper = self._keeper
        with self._lock:
            cell = self._cell
            if cell is None or keeper.lineage is None:
                return self._publisher
            if self._publisher is None:
                fields = {"kind": "kernel", "kernel": keeper.kernel, "execution": cell.execution.key,
                          **(self._batch or {})}
                self._publisher = Publisher(keeper.files, keeper.notices, fields, self._read_last_line,
                                            PauseAnswer())
                self._publisher.can_save = lambda: bool(keeper.interval) and not keeper.is_off
            self._publisher.cell = cell
            return self._publisher

    def _read_last_line(self) -> str:
        """Returns the last line of output. At a cell's end, it flushes the streams first. For any thread."""
        if self._cell is None and threading.current_thread() is threading.main_thread():
            return self._transcript.last_line()
        return self._transcript.peek_last_line()

    def _publish(self) -> None:
        if publisher := self._follow():
            publisher.publish()

    def _on_cell_start(self, cell: RunningCell) -> None:
        if self._keeper.continue_error:
            return
        cell.execution.origin = self._batch
        cell.saved.subscribe(self._publish)
        with self._lock:
            self._cell = cell
            was_ticking = self._is_ticking
            self._is_ticking = True
        if cell.execution.continued_from or (self._batch and not was_ticking):
            self._publish()
        if not was_ticking:
            self._keeper.host.timer.schedule(self._set_timer)

    def _set_timer(self) -> None:
        """For the timer's thread."""
        cell = self._cell
        self._last_seen = cell.execution.key if cell else ""
        self._keeper.host.timer.call_later(TICK_S, self._tick)

    def _tick(self) -> None:
        """For the timer's thread."""
        with self._lock:
            publisher = self._publisher
            if self._cell is None and publisher is None:
                self._is_ticking = False
                return
            if self._cell is not None and self._cell.execution.key == self._last_seen:
                publisher = self._follow()
        self._set_timer()
        if publisher is not None:
            publisher.tick()

    def _on_stop(self) -> None:
        """Publishes an orderly stop, in which the process may exit inside its cell. For any thread."""
        publisher = self._publisher
        if publisher is not None and self._cell is not None:
            publisher.end("interrupted")

    def _on_cell_end(self, error: BaseException | None) -> None:
        with self._lock:
            cell = self._cell
            publisher = self._publisher
            self._cell = None
            if not self._batch:
                self._publisher = None
        if cell is None or publisher is None:
            return
        state = "finished"
        if cell.pause.error is not None:
            state = "paused"
        elif error is not None and is_interrupt(error):
            state = "interrupted"
            publisher.note_error(error, "")
        elif error is not None:
            state = "failed"
            publisher.note_error(error, text_of(error))
        elif self._keeper.autosave.savepoints.has_stopped_early:
            state = "interrupted"
        was_followed = publisher.cell is not None
        if not self._batch or state == "paused":
            publisher.end(state)
        elif error is not None:
            publisher.publish()
        else:
            publisher.note_completion()
            publisher.publish()
        publisher.cell = None
        if was_followed:
            publisher.remove_expired()
