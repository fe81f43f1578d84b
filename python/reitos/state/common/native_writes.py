"""Lets an adapter announce a file that a library replaces by a direct system call.

Such a call raises no audit event, and passes the observing library by. An announced file is the running cell's
own, and returns to a savepoint like one from open().
"""

from __future__ import annotations

import contextlib
import functools
import os
import sys
from collections.abc import Callable
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.common.event import Event

watcher: Callable[[str], contextlib.AbstractContextManager[None]] | None = None  # set while a cell runs
announced: Event[[object]] = Event()  # a path, before it is written


def _watching(path: object) -> contextlib.AbstractContextManager[None]:
    announced.emit(path)
    watch = watcher
    if watch is None or not isinstance(path, (str, bytes, os.PathLike)):
        return contextlib.nullcontext()
    return watch(os.fsdecode(path))


def _feign_rename(path: Any) -> None:
    """Changes nothing, but makes whoever observes renames keep the old file by a link."""
    with contextlib.suppress(OSError, ValueError, TypeError):  # the file is new, or the call reports the path
        if "REITOS_AUDIT_LOG" in os.environ:  # `reitos repeat` would take a real call for a read of the file
            sys.audit("os.rename", path, path, -1, -1)
        else:
            os.rename(path, path)


def announce(patch: Patch, owner: Any, name: str, keyword: str) -> None:
    """Wraps a function whose second argument, which is named `keyword`, is the path of the file."""
    plain = getattr(owner, name)

    @functools.wraps(plain)
    def writing(*args: Any, **named: Any) -> Any:
        with contextlib.ExitStack() as stack:
            path = args[1] if len(args) > 1 else named.get(keyword, "")
            with patch.recording():
                stack.enter_context(_watching(path))
            _feign_rename(path)
            return plain(*args, **named)

    patch.replace(owner, name, writing)
