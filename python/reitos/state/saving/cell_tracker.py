"""Which cell runs, and which cells are not durable yet."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from reitos.state.common.errors import capture_setting
from reitos.state.common.host import Host
from reitos.state.common.mark import Mark
from reitos.state.common.record import Savepoint
from reitos.state.process import native_settings, patches, settings, shell_state
from reitos.state.saving.effects import Watch
from reitos.state.saving.surroundings import Surroundings

NO_CELLS = 0, -1, ""


class CellTracker:
    """Updated from IPython's events by reitos.kernel.cell_events."""

    def __init__(self, host: Host, mark: Mark) -> None:
        self._host, self._mark = host, mark
        self.watch = Watch(host)
        self.surroundings = Surroundings(host)
        self.is_plain = False  # the running or last cell cannot change the surroundings
        self.source = ""  # of the running or last cell
        self._code = ""  # the same as Python
        self.began: tuple[float, float] | None = None  # its time.time() and time.monotonic()
        self.count = 1  # of the running cell, or else the next; IPython's own count depends on its version
        self.busy = False  # a request is executing
        self.silent = False  # it has fired no pre_run_cell
        self._undurable = NO_CELLS  # first and last cell that no version is known to have; the last's source

    def adopt_lost_cells(self) -> tuple[int, int, str] | None:
        """Returns (first, last, source of the last) of the cells that were running or not durable when the
        previous process ended. Their execution counts stay used."""
        mark, host = self._mark, self._host
        if mark.before is None:
            return None
        saved, (count, first, last, source) = host.execution_count, mark.before
        host.execution_count = self.count = max(saved, count + 1)
        shell_state.number_inputs(host.ipython, last, source)
        if last >= saved:
            self._undurable = min([n for n in first if n >= saved], default=saved), last, source
        mark.set_cell(self.count - 1, *self._undurable)  # this process may end before it has reported them
        return self._undurable if last >= saved else None

    def on_durable(self, count: int) -> None:
        first, last, source = self._undurable
        self._undurable = max(first, count + 1), last, source

    def on_checkout(self) -> None:
        if self._undurable[1] != self.count:  # otherwise the running cell has work of its own to lose
            self._mark.set_cell(self.count, *NO_CELLS)
        self._undurable = NO_CELLS

    def savepoint_record(self) -> Any:
        return Savepoint(self.source, self.began, self.count, self._host)

    @contextlib.contextmanager
    def unfinished(self, count: int | None = None) -> Iterator[None]:
        """A state that is captured in this context does not count the running cell as done."""
        after = self._host.execution_count
        self._host.execution_count = self.count if count is None else count
        try:
            yield
        finally:
            self._host.execution_count = after

    def has_undurable_cells(self) -> bool:
        first, last, _ = self._undurable
        return first <= last

    @property
    def first_undurable(self) -> int | None:
        """The first cell that no version is known to have, if there is one."""
        return self._undurable[0] if self.has_undurable_cells() else None

    def record_start(self, changes_state: bool) -> None:
        """Notes the running cell where the next process finds it after a crash."""
        if changes_state:
            first = self._undurable[0] if self.has_undurable_cells() else self.count
            self._undurable = first, self.count, self.source
        self._mark.set_cell(self.count, *self._undurable)

    def note_other_code(self) -> None:
        """Records that code other than a plain cell is about to run, or has run. For any thread."""
        self.is_plain = False
        self.surroundings.forget()

    def start_watching(self, info: Any) -> None:
        self._code = getattr(info, "transformed_cell", None) or info.raw_cell
        self.watch_libraries()
        native_settings.begin_cell(self._code, self._host.namespace, self.count)
        current = self.surroundings.find_current() if self.is_plain else None
        self.watch.begin(info, current.settings if current else None)

    def stop_watching(self, result: Any) -> None:
        if not self.is_plain or result is None or not result.success:
            self.note_other_code()
        self.watch.end(result)
        capture_setting("native settings", native_settings.end_cell, result)

    def watch_libraries(self) -> None:
        """Notes what the running cell may patch. Repeat it after a savepoint, which consumes the notes."""
        with contextlib.suppress(Exception):
            patches.about_to_run(self._code, self._host.namespace)
            settings.about_to_run(self._code, self._host)
