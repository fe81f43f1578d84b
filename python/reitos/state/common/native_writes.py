"""Lets adapters announce the files that a library writes in native code, which raises no audit event.

An announced file is the running cell's own, and returns to a savepoint like one from open().
"""

from __future__ import annotations

import contextlib
import enum
import functools
import os
from collections.abc import Callable
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.common.event import Event


class Manner(enum.Enum):
    TRUNCATES = enum.auto()  # as the call's first step, so a new empty file may take the old one's place
    UNKNOWN = enum.auto()  # it may write in place, rename another file to the path, or fail before either


Watcher = Callable[[str, Manner], contextlib.AbstractContextManager[None]]

watcher: Watcher | None = None  # set while a cell runs
announced: Event[[object]] = Event()  # a path or a file object, before it is written


def _watching(path: object, manner: Manner) -> contextlib.AbstractContextManager[None]:
    announced.emit(path)
    watch = watcher
    if watch is None or not isinstance(path, (str, bytes, os.PathLike)):
        return contextlib.nullcontext()
    return watch(os.fsdecode(path), manner)


def announce(patch: Patch, owner: Any, name: str, find_path: Callable[..., object],
             manner: Manner = Manner.UNKNOWN) -> None:
    """Wraps a function that writes a file. find_path() gets its arguments. It may return a file object."""
    plain = getattr(owner, name)

    @functools.wraps(plain)
    def writing(*args: Any, **named: Any) -> Any:
        with contextlib.ExitStack() as stack:
            with patch.recording():
                stack.enter_context(_watching(find_path(*args, **named), manner))
            return plain(*args, **named)

    patch.replace(owner, name, writing)


def second_argument(keyword: str) -> Callable[..., object]:
    """A find_path() for announce(). A method's `self` is the first argument."""
    return lambda *args, **named: args[1] if len(args) > 1 else named.get(keyword)
