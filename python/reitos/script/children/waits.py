"""Savepoints that are taken at once, in launcher_calls.take_savepoint(). Each is restored as taken."""

from __future__ import annotations

import time
from typing import Any

from reitos.autosave import service
from reitos.kernel import current
from reitos.kernel.keeper import Keeper
from reitos.wording.messages import message

ITERATIONS = 3  # the first boundary saves
STORE_S = 600
ROUND_S, POLL_S = 15, 0.005


def keeper() -> Keeper:
    """Returns the Keeper of this process, which must have one."""
    assert current.keeper is not None
    return current.keeper


class Taken:
    is_saved, obstacle = True, ""

    def is_pending(self) -> bool:
        return False

    def pause(self) -> None:
        """The loop is re-entered here."""


class OwnSavepoint:
    """`is_saved` becomes true once it is durable. Otherwise `obstacle` completes "because"."""

    def __init__(self, place: str, caller_reports: bool = False) -> None:
        """With `caller_reports`, an obstacle gets no notice other than the caller's."""
        self.place, self.is_saved, self.obstacle = place, False, ""
        self._caller_reports = caller_reports
        self._iterations = 0

    def __reduce__(self) -> tuple[Any, ...]:
        return (OwnSavepoint, (self.place, self._caller_reports)) if self._iterations == 0 else (Taken, ())

    def is_pending(self) -> bool:
        cell = service._active
        assert cell is not None
        if cell.rebuilding.is_setting_up:  # which ends at this loop's boundary, or passes it without saving
            self._iterations += 1
            self.obstacle = message("set-up-passes-launcher")
            return self._iterations <= ITERATIONS
        if self._iterations == 0:
            keeper().flush(STORE_S)
            self._last_name, self._was_requested = cell.execution.last_name, cell.schedule.requested
            cell.schedule.requested = True
        self._iterations += 1
        is_taken = cell.execution.last_name != self._last_name
        if not is_taken and self._iterations <= ITERATIONS:
            cell.watch(library_ready_at=0)
            return True
        if not is_taken and self._caller_reports:  # tracing goes on, and would report it after the next line
            cell.protection.note_reported(cell.last_obstacle)
        cell.schedule.requested = self._was_requested
        self.is_saved = is_taken and keeper().flush(STORE_S) and not keeper().store_error
        if is_taken:
            self.obstacle = message("parent-savepoint-not-stored",
                                    why=keeper().store_error or "the time ran out")
        else:
            self.obstacle = cell.last_obstacle
        return False

    def pause(self) -> None:
        """There is nobody to wait for."""


class FirstRound:
    """It starts the ranks' undo logs, so that no attempt finds the files that an earlier one has left."""

    def __init__(self, is_opener: bool) -> None:
        self.place = message("place-at", position="the start of the ranks")
        self._is_opener, self._deadline = is_opener, time.monotonic() + ROUND_S
        self._iterations = 0  # in a set-up that runs again

    def __reduce__(self) -> tuple[Any, ...]:
        return Taken, ()

    def is_pending(self) -> bool:
        cell = service._active
        if cell is None:
            return False
        if cell.rebuilding.is_setting_up:
            self._iterations += 1
            return self._iterations <= ITERATIONS
        is_pending = not cell.execution.has_saved and time.monotonic() < self._deadline
        if cell.schedule.is_round_open and cell.schedule.is_round_open():
            self._is_opener = False  # a request that outlasts the round would open another
        cell.schedule.requested = is_pending and self._is_opener
        return is_pending

    def pause(self) -> None:
        time.sleep(POLL_S)
