"""Shows the warnings about a running cell's protection, and revises them once they are out of date.

Each topic has one display in the cell's output. A withdrawn warning leaves that display empty, because the
Jupyter protocol cannot remove one. A script's warnings are lines on standard error, so they stay as they are.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable
from dataclasses import dataclass

from reitos.state.common.host import Host
from reitos.state.common.notices import Notice
from reitos.wording.messages import message

TOPICS_MAX = 8


@dataclass
class _Display:
    id: str
    why: str
    is_shown: bool = True


class RunWarnings:
    """The warnings of one run, in the output of the request that is current at construction. For any thread."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._request = host.request()
        self._lock = threading.RLock()  # keeps an update from overtaking its display
        self._displays: dict[str, _Display] = {}  # by topic
        self._muted: set[str] = set()
        self._has_ended = False

    def mute(self, topic: str) -> None:
        """Prevents any later warning on a topic."""
        self._muted.add(topic)

    def show(self, topic: str, text: str, why: str = "") -> None:
        """Shows a warning, unless its topic has one. `why` is the cause, if the run is not protected."""
        with self._lock:
            if self._has_ended or topic in self._muted:
                return
            display = self._displays.get(topic)
            if display is None and len(self._displays) < TOPICS_MAX:
                display = self._displays[topic] = _Display(os.urandom(8).hex(), why)
                self._host.show_in(self._request, Notice(text, loud=True, display_id=display.id))
            elif display is not None and not display.is_shown:
                display.why = why
                self._replace(display, text)

    def withdraw(self, topics: Iterable[str]) -> None:
        """Empties the warnings on these topics. show() can bring each one back."""
        if self._host.is_script:
            return
        with self._lock:
            for topic in topics:
                display = self._displays.get(topic)
                if display is not None and display.is_shown:
                    self._replace(display, "")

    def end(self, has_finished: bool) -> None:
        """Withdraws the warnings of a finished run, and puts those of any other into the past tense."""
        if self._host.is_script:
            return
        with self._lock:
            self._has_ended = True
            if has_finished:
                self.withdraw(self._displays)
            for display in self._displays.values():
                if display.is_shown and display.why:
                    self._replace(display, message("cell-was-unprotected", why=display.why))

    def _replace(self, display: _Display, text: str) -> None:
        display.is_shown = bool(text)
        self._host.update_in(self._request, Notice(text, loud=True, display_id=display.id))
