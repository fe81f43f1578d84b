"""Records what a task prints, so that reusing it prints the same."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Iterator
from typing import Any

from reitos.patches.patching import Patch

Printed = list[tuple[str, str]]  # the stream's name in sys, and the text

_task = threading.local()

OUTPUT = Patch("sys.stdout.write, sys.stderr.write", "With a task cache, records what a task prints.")


def _install(name: str, stream: Any) -> None:
    def write(text: str) -> Any:
        printed, _task.printed = getattr(_task, "printed", None), None  # `original` may be an earlier hook
        if printed is not None:
            printed.append((name, text))
        try:
            return original(text)
        finally:
            _task.printed = printed

    original = stream.write
    if getattr(original, "__code__", None) is not write.__code__:  # IPython replaces it for each cell
        OUTPUT.replace(stream, "write", write)


@contextlib.contextmanager
def record() -> Iterator[Printed]:
    """Applies to the calling thread. The text is still printed."""
    for name in "stdout", "stderr":
        if hasattr(stream := getattr(sys, name), "__dict__"):
            _install(name, stream)
    _task.printed = []
    try:
        yield _task.printed
    finally:
        _task.printed = None


def is_recording() -> bool:
    return getattr(_task, "printed", None) is not None


def replay(printed: Printed) -> None:
    for name, text in printed:
        print(text, end="", file=getattr(sys, name))
