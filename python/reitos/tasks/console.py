"""Records what a task prints, so that reusing it prints the same."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Iterator
from typing import Any

Printed = list[tuple[str, str]]  # the stream's name in sys, and the text

_task = threading.local()


def _install(name: str, stream: Any) -> None:
    def write(text: str) -> Any:
        lists = getattr(_task, "printed", None), getattr(_task, "copy", None)
        _task.printed = _task.copy = None  # `original` may be an earlier hook
        for printed in lists:
            if printed is not None:
                printed.append((name, text))
        try:
            return original(text)
        finally:
            _task.printed, _task.copy = lists

    original = stream.write
    if getattr(original, "__code__", None) is not write.__code__:  # IPython replaces it for each cell
        stream.write = write


def _install_all() -> None:
    for name in "stdout", "stderr":
        if hasattr(stream := getattr(sys, name), "__dict__"):
            _install(name, stream)


@contextlib.contextmanager
def copy_to(printed: Printed) -> Iterator[None]:
    """Like record(), but around a cached task, so it includes what a reuse prints."""
    _install_all()
    _task.copy = printed
    try:
        yield
    finally:
        _task.copy = None


@contextlib.contextmanager
def record() -> Iterator[Printed]:
    """Applies to the calling thread. The text is still printed."""
    _install_all()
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
