"""Starts the programs of a repeated import or set-up.

No view can divert a program. It really runs, and repairs.py puts back what it destroys. Two programs need help,
although neither loses a file unnoticed:

- `mkdir` would fail at a folder that is only hidden, and leave it so. The view makes or shows the folder.
- A `tee` that keeps running would write into a log that has been put back. It appends instead.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
import re
import shlex
import sys
from collections.abc import Callable
from typing import Any

from reitos.autosave.files.imports.view import View

# With operands that a shell leaves as they are, apart from quotes.
MKDIR = re.compile(r"""\bmkdir(?: +-p)?((?: +(?:'[^']+'|"[^"$`]+"|[\w./][\w./=+,:@-]*))+)(?= *($|[;&|>\n]))""")


class Programs:
    """Call its methods with the plain file functions in effect."""

    def __init__(self, view: View) -> None:
        self._view = view

    def _prepare(self, text: str, folder: Any) -> bool:
        """Lets the view have the folders that a command makes. Returns whether that is all that it does."""
        folder = self._view.shown(os.path.abspath(os.fsdecode(folder or os.curdir)))
        only_makes_folders = MKDIR.fullmatch(text.strip()) is not None
        for match in MKDIR.finditer(text):
            for word in shlex.split(match[1]):
                path = os.path.realpath(os.path.join(folder, word))
                if only_makes_folders:
                    self._make_folders(path)
                else:
                    self._view.reveal(path)
        return only_makes_folders

    def _make_folders(self, path: str) -> None:
        if not os.path.lexists(self._view.to_read(path)):
            self._make_folders(os.path.dirname(path))
            with contextlib.suppress(OSError):  # mkdir would have failed too
                self._view.make_folder(path)

    def wrap_system(self, plain: Callable[[Any], int]) -> Callable[..., int]:
        @functools.wraps(plain)
        def system(command: Any) -> int:
            return 0 if self._prepare(os.fsdecode(command), None) else plain(command)
        return system

    def start(self, plain: Callable[..., None], args: tuple[Any, ...], named: dict[str, Any]) -> None:
        """Calls Popen.__init__(), which is `plain`, for the wrapper that has taken its place."""
        is_awaited = sys._getframe(2).f_globals.get("__name__") == "subprocess"  # by run() or call()
        call = inspect.signature(plain).bind(*args, **named)
        given = call.arguments
        command = given.get("args", "")  # it is missing if the program has wrapped Popen
        is_list = isinstance(command, (list, tuple))
        text = shlex.join(map(os.fsdecode, command)) if is_list else str(command)
        if not is_awaited and text.startswith("tee "):
            given["args"] = ["tee", "-a", *command[1:]] if is_list else text.replace("tee", "tee -a", 1)
        elif self._prepare(text, given.get("cwd")):
            given.update(args="exit 0", shell=True, executable=None, cwd=None)
        plain(*call.args, **call.kwargs)
