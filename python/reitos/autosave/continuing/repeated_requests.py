"""Names the hosts that a continued run contacts while it repeats steps, because no undo reaches them.

No connection survives a restore, so the first request to each host has to connect. Native code and other
processes are not seen.
"""

from __future__ import annotations

import socket
import sys
import traceback
from collections.abc import Callable
from typing import Any

from reitos import _state
from reitos.state.common.notices import Notices
from reitos.state.common.restored import abridged
from reitos.wording.messages import message

TRACKERS = "mlflow.", "wandb."  # their adapters leave out repeated rows


class RepeatedRequests:
    """Of one continuation."""

    def __init__(self) -> None:
        self._hosts: set[str] = set()
        self._named: set[str] = set()

    def watch(self, is_repeating: Callable[[], bool]) -> None:
        """Notes the connections that are made while is_repeating(), until `_state.watch_connections(None)`."""
        self._is_repeating = is_repeating
        _state.watch_connections(self._on_connect)

    def _on_connect(self, connection: socket.socket, address: Any) -> None:
        """Runs on the connecting thread."""
        if not self._is_repeating() or not isinstance(address, tuple) or connection.type != socket.SOCK_STREAM:
            return
        host = address[0]
        for frame, _ in traceback.walk_stack(sys._getframe()):
            if str(frame.f_globals.get("__name__")).startswith(TRACKERS):
                return
            if frame.f_code.co_name == "create_connection":  # of socket or urllib3, which know the name
                host = frame.f_locals.get("host") or host
        self._hosts.add(str(host))

    def report(self, notices: Notices) -> None:
        """Shows the hosts that have not been named yet."""
        if hosts := self._hosts - self._named:
            self._named |= hosts
            notices.show(message("requests-repeated", hosts=abridged(sorted(hosts))), False)
