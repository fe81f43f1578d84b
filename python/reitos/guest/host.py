"""The Host of a kernel that another program has started."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tornado.ioloop import IOLoop

from reitos.kernel.kernel_host import KernelHost
from reitos.state.common.host import die_of_sigterm


class GuestHost(KernelHost):
    """No daemon outlives this kernel, so it calls close_store() before SIGTERM ends it, on either thread."""

    is_guest = True

    def __init__(self, shell: Any, close_store: Callable[[], None]) -> None:
        super().__init__(shell.kernel.parent, IOLoop.current().asyncio_loop, self._exit)
        self._close_store = close_store

    def _exit(self) -> None:
        try:
            self._close_store()
        finally:
            die_of_sigterm()
