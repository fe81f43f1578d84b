"""Answers `reitos_pause_request`. autosave/saving/stopping stops the cell.

The request is a control message without content. `reitos_pause_reply` comes at once. It has the `status` "ok",
or is a standard error reply whose `evalue` is the reason. `running.pausing` is then true until the cell ends
with the error `CellPaused`, or shows the notice `cell-not-paused` and keeps running.
"""

from __future__ import annotations

from typing import Any

from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.service import Autosaver
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message

REQUEST, REPLY = "reitos_pause_request", "reitos_pause_reply"
POLL_S = 0.5


class PauseRequests:
    """Runs on the control thread, and polls on ipykernel's output thread."""

    def __init__(self, app: Any, cells: CellTracker, saver: Saver, autosave: Autosaver) -> None:
        self._app, self._cells, self._saver, self._autosave = app, cells, saver, autosave

    async def on_request(self, stream: Any, ident: Any, request: dict[str, Any]) -> None:
        cell = self._autosave.running
        content: dict[str, Any] = {"status": "ok"}
        if refusal := self._find_refusal(cell):
            content = {"status": "error", "ename": "CannotPause", "evalue": refusal, "traceback": []}
        elif cell is not None and not cell.pause.is_pending and cell.pause.error is None:
            cell.pause.request()
            self._saver.status_changed.emit()
            self._app.iopub_thread.schedule(lambda: self._poll(cell))
        self._app.kernel.session.send(stream, REPLY, content, request, ident)

    def _find_refusal(self, cell: RunningCell | None) -> str | None:
        if not self._cells.busy:
            return message("nothing-to-pause")
        if cell is not None and cell.pause.error is not None:
            return None
        if self._saver.off or not self._autosave.interval:
            return message("cell-not-paused", why=message("savepoints-off"))
        if cell is None or not cell.is_in_loop():
            return message("cell-not-paused", why=message("no-loop-to-pause"))
        return None

    def _poll(self, cell: RunningCell) -> None:
        if cell is self._autosave.running and cell.pause.is_pending:
            cell.poll()
            self._app.iopub_thread.io_loop.call_later(POLL_S, self._poll, cell)
