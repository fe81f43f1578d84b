"""Shows the daemon's reports that this process's saves are overdue in the mirror (src/saving/mirror/lag.h).

A running cell or script reads the daemon's messages only at a savepoint, and the next one may be far off. The
timer's thread therefore peeks at them. Both threads may see a report, and the first one shows it.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any

from reitos.state.common.notices import Notices
from reitos.state.common.restored import describe_duration, describe_time
from reitos.state.daemon.link import Link
from reitos.wording.messages import message


def describe_overdue(report: dict[str, Any]) -> str:
    saved = report["time"] / 1e6
    when = describe_time(saved)
    age = describe_duration(time.time() - saved)
    if report["arrived"]:
        return message("mirror-overdue", time=when, age=age, why=report["reason"])
    return message("mirror-not-reached", time=when, age=age, why=report["reason"])


class MirrorLag:
    """warn(text) shows a warning in the running code, from any thread, or else queues it for the next cell."""

    def __init__(self, link: Link, notices: Notices, warn: Callable[[str], None],
                 is_running: Callable[[], bool]) -> None:
        self._link: Any = link
        self._notices = notices
        self._warn = warn
        self._is_running = is_running
        self._has_mirror = False
        self._lock = threading.Lock()  # guards _shown_id
        self._shown_id = 0
        self._warning = ""

    def on_welcome(self, welcome: dict[str, Any]) -> None:
        self._has_mirror = bool(welcome.get("mirror"))

    def poll(self) -> None:
        """Shows a report that the main thread has not read yet. Any thread may call it."""
        channel = self._link.channel
        if channel is None or not self._has_mirror or not self._is_running():
            return
        for report in channel.peek():
            if report.get("op") == "mirror_overdue":
                self.on_overdue(report)

    def on_overdue(self, report: dict[str, Any]) -> None:
        with self._lock:
            if report["id"] <= self._shown_id:
                return
            self._shown_id = report["id"]
        if not self._is_running():
            self._withdraw_warning()
        self._warning = describe_overdue(report)
        self._warn(self._warning)

    def on_caught_up(self) -> None:
        self._withdraw_warning()
        if self._is_running():
            self._notices.show(message("mirror-caught-up"), False)

    def _withdraw_warning(self) -> None:
        """Removes the last warning if it is still queued for the next cell."""
        pending = self._notices.pending
        pending[:] = [notice for notice in pending if notice.text != self._warning]
