"""Measures when the loop of a continued run is running again."""

from __future__ import annotations

import time
from collections.abc import Callable

from reitos.autosave.running_cell import RunningCell

POLL_S = 0.02


def await_loop(cell: RunningCell, on_loop: Callable[[float], None], has_ended: Callable[[], bool]) -> None:
    """Has the timer's thread call on_loop(time.time()) once the cell is in a loop, unless it ends first."""
    def poll() -> None:
        if cell.resumption is None and cell.is_in_loop():
            on_loop(time.time())
        elif not has_ended():
            cell.host.timer.call_later(POLL_S, poll)

    cell.host.timer.schedule(poll)
