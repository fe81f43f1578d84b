"""Reports that saving does not work, with the cause, as early as it can be known.

A process starts with a *probe*: it and the daemon make the system calls of a save, and store nothing. A failed
probe, a failed save or a lasting loss of the connection becomes a notice:

- In a running cell or script, at once. Its thread reads the daemon's answers only at a savepoint, so the
  timer's thread peeks at them in between.
- Otherwise in the next cell. A notebook's last cell also gets it as late output, since no other may follow.

A refusal by the space budget first waits for the next cell, because pruning usually resolves it.
A failure that lasts is reported again after REMINDER_S, at most once for each cell.
If this package cannot be loaded or has no daemon, the shim reports that (src/kernels/shim/kernel_loss.c).
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from typing import Any

from reitos.state.common.notices import Notices
from reitos.state.common.visibility import cell_id_of, is_hidden
from reitos.state.daemon.channel import Closed, sealed_json
from reitos.state.daemon.link import Link
from reitos.state.daemon.mirror_lag import MirrorLag
from reitos.state.daemon.save_queue import Save, SaveQueue
from reitos.state.saving.cell_tracker import CellTracker
from reitos.wording.messages import message

OUTAGE_S = 60  # a restart of the daemon takes less, and saves wait for it
PROBE_S = 10
REMINDER_S = 60


class Health:
    """For the main thread, except poll(). advise(code) returns sentences to follow a failure's reason."""

    def __init__(self, link: Link, queue: SaveQueue, cells: CellTracker, notices: Notices,
                 advise: Callable[[str | None], str], is_script: bool) -> None:
        self._link, self._queue, self._cells, self._notices = link, queue, cells, notices
        self._advise, self._is_script = advise, is_script
        self._request: dict[str, Any] = {}  # of the last visible cell
        self._is_visible = False  # the latest request is that cell
        self._has_warned_cell = False
        self._obstacles: set[str] = set()  # that were reported since the last successful save
        self._peeked: str | None = None  # the reason of an unread failure that poll() has reported
        self._reported_at, self._reported_count = 0.0, 0  # of the last failure that was reported
        self._wants_probe = self._can_probe = self._awaits_probe = False
        self.mirror_lag = MirrorLag(link, notices, self._report, self._is_running)
        queue.failed.subscribe(self._on_failure)
        queue.became_durable.subscribe(lambda seq, count: self._obstacles.clear())
        link.denied.subscribe(self._on_denied)

    # ---- the probe ----

    def start(self) -> None:
        """Sends the probe, now or once the daemon is connected. Call it after a restore, not to delay that."""
        self._wants_probe = True
        self._send_probe()

    def on_welcome(self, welcome: dict[str, Any]) -> None:
        self.mirror_lag.on_welcome(welcome)
        self._can_probe = welcome.get("probe", False)
        self._send_probe()

    def _send_probe(self) -> None:
        if not (self._wants_probe and self._can_probe):
            return
        try:
            record = sealed_json({})
        except OSError as error:
            self.on_probed(f"cannot create a sealed memory file (memfd_create, fcntl): {error.strerror}")
            return
        self._awaits_probe = True
        self._queue.send({"op": "probe"}, [record])
        os.close(record)

    def on_probed(self, reason: str | None) -> None:
        self._wants_probe = self._awaits_probe = False
        if reason:
            self._report_obstacle(reason)

    def await_probe(self) -> None:
        """Waits for the result, in a process without an event loop. poll() reports one that comes too late."""
        link, deadline = self._link, time.monotonic() + PROBE_S
        with contextlib.suppress(Closed):  # the next connection repeats the probe
            while self._awaits_probe and link.channel and link.channel.wait(deadline - time.monotonic()):
                link.take_in()

    # ---- later failures ----

    def on_request(self, request: dict[str, Any]) -> None:
        """Call before an execute request runs, once the previous cell has been saved or coalesced."""
        self._is_visible = not is_hidden(request)
        if self._is_visible:
            self._request, self._has_warned_cell = request, False
            if self._awaits_probe:
                self.poll()
            self.check_connection()

    def _on_denied(self, error: OSError) -> None:
        self._report_obstacle(f"cannot use {self._link.path}: {error.strerror}")

    def check_connection(self) -> None:
        """Reports a long outage. Call it only while the link is trying to reconnect."""
        if self._link.outage is None:
            return
        since, why = self._link.outage
        if time.monotonic() - since > OUTAGE_S:
            peer = "the process that stores savepoints" if self._is_script else "the server"
            self._report_obstacle(f"{peer} has been unreachable for over {OUTAGE_S} s ({why})")

    def poll(self) -> None:
        """From any thread: reports a failure that the main thread has not read yet."""
        self.mirror_lag.poll()
        self.review_saves()

    def review_saves(self, has_store_died: bool = False) -> None:
        """From any thread: finds the saves that have failed, or whose connection has ended without an answer.

        A daemon that stops in order may still store those, so only `has_store_died` makes that a failure.
        """
        channel = self._link.channel
        saves = self._queue.unconfirmed()
        if not (self._awaits_probe or saves):
            return
        has_ended = channel is None or channel.has_ended()
        answers = channel.peek() if channel else []
        for answer in answers:
            if answer.get("op") == "probed" and answer.get("reason"):
                self._report_obstacle(answer["reason"])
        if channel is not self._link.channel or saves != self._queue.unconfirmed():
            return  # the main thread is reading the answers
        by_seq = {answer["seq"]: answer for answer in answers if answer.get("op") in ("saved", "failed")}
        for save in saves:
            answer = by_seq.get(save.seq, {})
            if answer or has_ended:
                self._queue.outcome.emit(save, answer.get("op") == "saved")
            if answer.get("op") == "failed":
                self._on_unread_failure(save, answer["reason"], answer.get("code"))
                return  # later saves fail because of this one
            if not answer and has_ended and has_store_died and not save.can_resend:
                self._on_unread_failure(save, self._queue.loss_reason, None)
                return

    def _on_unread_failure(self, save: Save, why: str, code: str | None) -> None:
        self._queue.unread_failure = why
        if code or not self._is_running():
            return
        if why not in (self._queue.complaint, self._peeked):
            self._peeked = why
            self._report(message("save-failed", count=save.cell.count, why=why, advice=""))

    def _on_failure(self, count: int, why: str, code: str | None) -> None:
        peeked, self._peeked = self._peeked, None
        is_reminder = why == self._queue.complaint
        if is_reminder and (count == self._reported_count or time.monotonic() < self._reported_at + REMINDER_S):
            return
        self._reported_at, self._reported_count = time.monotonic(), count
        if why == peeked:
            return
        text = message("save-failed", count=count, why=why, advice=self._advise(code))
        if code is None or (is_reminder and self._is_running()):
            self._report(text)
        else:
            self._notices.tell(text, True, code=code)

    # ---- notices ----

    def _is_running(self) -> bool:
        """Whether the user's code is running, and its output is shown."""
        if self._is_script:
            return True
        return self._is_visible and self._cells.busy and not self._cells.silent

    def _report_obstacle(self, why: str) -> None:
        self.report_once(message("cannot-save", why=why))

    def report_once(self, text: str) -> None:
        """Shows a warning, unless it has been shown since the last cell was saved."""
        if text not in self._obstacles:
            self._obstacles.add(text)
            self._report(text)

    def _report(self, text: str) -> None:
        if self._is_script:
            self._notices.log(text)
            self._notices.show(text, True)
        elif self._is_running():
            self._notices.log(text)
            self._warn_cell(text)
        else:
            self._notices.tell(text, True)
            if cell_id_of(self._request) and not self._has_warned_cell and not self._cells.busy:
                self._warn_cell(text)

    def _warn_cell(self, text: str) -> None:
        self._has_warned_cell = True
        self._notices.warn_in(self._request, text)
