"""What the daemon reports about this notebook's copy in the mirror."""

from __future__ import annotations

import os
import time
from datetime import datetime
from pathlib import Path
from typing import Any

from reitos.state.common.notices import Notice, Notices
from reitos.state.common.restored import describe_duration, describe_time
from reitos.wording.messages import message


def describe_progress(status: dict[str, Any]) -> str:
    """Says what has reached the mirror. `status` is the daemon's answer to the query "mirror"."""
    if folder := status.get("in_container"):
        return message("mirror-in-container", folder=folder)
    until = status.get("until", 0) / 1e6
    if not until and status.get("mirrored_until"):  # this notebook's later versions did not fit
        until = datetime.fromisoformat(status["mirrored_until"].replace("Z", "+00:00")).timestamp()
    if not until:
        return message("mirror-no-save-yet", folder=status["folder"])
    return message("status-mirrored-until", folder=status["folder"], time=describe_time(until),
                   age=describe_duration(time.time() - until))


class MirrorStatus:
    """`problem` is why saves do not reach the mirror; None if they do, or if there is no mirror."""

    def __init__(self, notices: Notices) -> None:
        self._notices = notices
        self.is_used = False
        self.problem: str | None = None
        self.is_full = False  # the problem is that the notebook's state does not fit
        self._behind_us = 0  # the time of a change that is not, or not wholly, in the mirror
        self._orphan_us = 0  # the time of data, of any notebook, whose manifest is not in the mirror
        self._warning = ""
        self._has_warned_unread = False
        self._container_folder: str | None = None  # the mirror, if it ends with this container

    def on_welcome(self, welcome: dict[str, Any]) -> None:
        status = welcome.get("mirror", {})
        self.is_used, self._behind_us = bool(status), status.get("behind", 0)
        self.on_status(status)
        if status.get("unread") and not welcome.get("head") and not self._has_warned_unread:
            self._has_warned_unread = True
            self._notices.tell(message("mirror-unread"), True)
        folder = status.get("in_container")
        if folder and folder != self._container_folder:
            self._notices.tell(message("mirror-in-container", folder=folder), True)
        self._container_folder = folder
        known_us, self._orphan_us = self._orphan_us, status.get("orphan", 0)
        if self._orphan_us > known_us and status.get("empty") and not welcome.get("last_run"):
            self._notices.tell(message("mirror-unfinished", time=describe_time(self._orphan_us / 1e6)), True)

    def on_status(self, status: dict[str, Any]) -> None:
        """Reports that a problem has started or ended."""
        problem = status.get("problem")
        self.is_full = bool(status.get("full"))
        before, self.problem = self.problem, problem
        if problem and not before:
            self._warning = message("mirror-failing", why=problem)
            self._notices.tell(self._warning, True)
        elif before and not problem:
            if (unseen := Notice(self._warning, True)) in self._notices.pending:
                self._notices.pending.remove(unseen)
            else:
                self._notices.tell(message("mirror-recovered"))

    def describe_unmirrored_run(self, run: dict[str, Any], notebook: Path) -> str:
        """A later run that left only a mark beside the notebook (src/saving/history/run_marks.c); else
        empty."""
        mark = notebook.parent / ".ipynb_checkpoints" / f"{notebook.name}.reitos-{os.geteuid()}"
        try:
            marked_us = int(mark.read_bytes())
        except (OSError, ValueError):  # most notebooks have none
            return ""
        if marked_us <= max(run.get("time", 0), self._behind_us):
            return ""
        return message("state-never-mirrored", time=describe_time(marked_us / 1e6))

    def describe_gap(self, run: dict[str, Any], is_partial: bool) -> str:
        """Why the state of `run` may not be the notebook's latest; empty if it is."""
        if not self.is_used:
            return ""
        # One microsecond ahead is the mark of an emptied mirror (src/saving/mirror/pull.c).
        ahead_us = self._behind_us - run.get("time", 0)
        advice = "To get it, run REITOS on the machine that saved it, with enough space in the mirror."
        if ahead_us > 1:
            return message("state-missing-from-mirror", time=describe_time(self._behind_us / 1e6),
                           advice=advice)
        if run.get("fallback"):
            return message("mirrored-versions-damaged")
        if ahead_us == 1:
            return message("mirror-emptied")
        if ahead_us == 0 and is_partial:
            return message("variables-exceed-mirror", advice=advice)
        if self.problem:
            return message("restored-while-mirror-fails")
        if not run.get("ended"):
            return message("end-not-mirrored")
        if self._orphan_us > run.get("time", 0):
            when = describe_time(self._orphan_us / 1e6)
            return message("later-copy-unfinished", time=when)
        return ""
