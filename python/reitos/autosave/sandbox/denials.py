"""Notes where the sandbox has kept a set-up from doing something, even if the program catches the error.

What a program builds after a denial may be a fallback, and so is no evidence of what an edit does. Python's
connections are seen by an audit hook. A denial of native code shows only as an exception, so the user's frames
are traced for those. What a library tries while it is imported, such as a check for updates, does not count.

This file only observes. offline.py does the denying, and drops datagrams before any audit hook sees them.
"""

from __future__ import annotations

import os
import re
import socket
import sys
import traceback
import types
from collections.abc import Iterable
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.common.record import text_of
from reitos.state.common.user_code import is_users_frame
from reitos.state.daemon.channel import memory_file
from reitos.wording.messages import in_file

LINE_WIDTH = 60
DENIED = re.compile(r"Permission ?denied|not permitted|Read-?only|os error|unreachable|offline|connect(?!ed)"
                    r"|resolve host|CUDA (error|GPU|driver|out of)|NVIDIA", re.IGNORECASE)
LOCAL_HOSTS = None, "", "localhost", "127.0.0.1", os.uname().nodename

WATCH = Patch("An audit hook", "Only while a set-up runs again: notes the connections that it is denied.")


def place_in(stack: Iterable[tuple[types.FrameType, int]]) -> str:
    """Returns the first of the user's lines in a stack."""
    for frame, number in stack:
        if not is_users_frame(frame):
            continue
        if line := traceback.FrameSummary(frame.f_code.co_filename, number, "").line:
            return f"line {in_file(number, frame.f_code.co_filename)} (`{line[:LINE_WIDTH]}`)"
    return "its start"


def find_place() -> str | None:
    """Returns the user's line that is running, or None within a library's import or a library's own thread."""
    stack = list(traceback.walk_stack(sys._getframe()))
    for frame, _ in stack:
        if is_users_frame(frame):
            return place_in(stack)
        if frame.f_code.co_name == "<module>":
            break
    return None


class Denials:
    """Of one side, and of the workers that it forks. Call install() before the hooks that deny."""

    def __init__(self) -> None:
        self._file: int | None = None  # has a line for each place

    def install(self) -> None:
        WATCH.install(sys.addaudithook, self._audit)

    def begin(self) -> None:
        """Starts to record, in the process of a side."""
        self._file = memory_file("denials")

    def note(self, place: str | None) -> None:
        if place is not None and self._file is not None:
            os.write(self._file, os.fsencode(place) + b"\n")

    def list_places(self) -> list[str]:
        if self._file is None:
            return []
        text = os.fsdecode(os.pread(self._file, os.fstat(self._file).st_size, 0))
        return list(dict.fromkeys(text.splitlines()))

    def _audit(self, event: str, args: tuple[Any, ...]) -> None:
        if event in ("socket.getaddrinfo", "socket.gethostbyname") and args[0] not in LOCAL_HOSTS:
            self.note(find_place())
        elif event == "socket.connect" and args[0].type == socket.SOCK_STREAM:
            if args[0].family != socket.AF_UNIX:  # which may lead to a worker
                self.note(find_place())

    def trace(self, frame: types.FrameType, event: str, argument: Any) -> Any:
        """Traces the user's frames for exceptions, as a function for sys.settrace()."""
        if event == "call":
            has_handlers = getattr(frame.f_code, "co_exceptiontable", True)  # Python 3.10 has no table
            may_be_caught = has_handlers or frame.f_code.co_name == "<module>"  # a cell may be allowed to fail
            if not may_be_caught or not is_users_frame(frame):
                return None
            frame.f_trace_lines = False
        elif event == "exception":
            self.note_error(argument[1], [(frame, frame.f_lineno)])
        return self.trace

    def note_error(self, error: BaseException, stack: Iterable[tuple[types.FrameType, int]]) -> None:
        """Notes the place of an error that may be the sandbox's work."""
        if not isinstance(error, (NameError, AttributeError, LookupError)) and DENIED.search(text_of(error)):
            self.note(place_in(stack))
