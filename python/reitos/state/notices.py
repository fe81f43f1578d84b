"""Messages from the state machinery to the user and to the kernel's log."""

from __future__ import annotations

import contextlib
import os
import traceback
from typing import Any


class Notices:
    """A `loud` notice goes to the cell's stderr; any other is displayed as plain text."""

    def __init__(self, kernel: Any, log_fd: int) -> None:
        self._kernel, self._log_fd = kernel, log_fd
        self.pending: list[tuple[str, bool]] = []  # (text, loud)

    def tell(self, text: str, loud: bool = False) -> None:
        """Shows `text` before the output of the next cell."""
        self.pending.append((text, loud))
        self.log(text)

    def show_pending(self) -> None:
        pending, self.pending = self.pending, []
        for text, loud in pending:
            self.show(text, loud)

    def show(self, text: str, loud: bool) -> None:
        """Shows `text` in the current cell."""
        kernel = self._kernel
        try:
            if loud:
                kernel.send_response(kernel.iopub_socket, "stream", {"name": "stderr", "text": text + "\n"})
            else:
                kernel.send_response(kernel.iopub_socket, "display_data",
                                     {"data": {"text/plain": text}, "metadata": {}, "transient": {}})
        except Exception:
            self.log_error("a notice is not shown")

    def log(self, text: str) -> None:
        """Writes to the kernel's log, because Python's own stderr appears in cells."""
        with contextlib.suppress(OSError):
            os.write(self._log_fd, f"reitos: {text}\n".encode("utf-8", "backslashreplace"))

    def log_error(self, text: str) -> None:
        """Logs `text` with the exception that is being handled."""
        self.log(f"{text}\n{traceback.format_exc()}")
