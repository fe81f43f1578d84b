"""Keeps a save from showing warnings, and from changing what the program's own warnings do.

A save runs reducers and imports of libraries, which warn and also change the filters. Python calls a function
of the warnings module after each such change. During a save that function is replaced, so that:

- our filter stays in front, unless a reducer records warnings or has made them errors for its own purposes;
- a reducer's catch_warnings() does not make Python repeat the warnings that it shows only once;
- a filter that a reducer leaves behind is removed. That of an import stays, because the import is not repeated.

Changes by other threads take effect as usual.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import threading
import traceback
import types
import warnings
from collections.abc import Callable, Iterator
from typing import Any

from reitos.analysis.own_warnings import FILTER, current_filters, ignoring_warnings, users_filters
from reitos.patches.patching import Patch

# Python 3.14 calls the second in most places.
HOOKS: set[str] = vars(warnings).keys() & {"_filters_mutated", "_filters_mutated_lock_held"}

CHANGES = Patch("warnings.filters and _filters_mutated, during a save",
                "Hides the warnings that saving causes, and keeps it from changing the program's filters.")


def _is_importing(outermost: types.FrameType) -> bool:
    """Returns whether an import has started since `outermost` was called."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame is outermost:
            break
        if frame.f_code.co_name == "_call_with_frames_removed":
            return True
    return False


def _handles_warnings_itself(filters: list[Any]) -> bool:
    """Returns whether the code inside a catch_warnings() gets its warnings as records or as exceptions."""
    if isinstance(vars(warnings)["_showwarnmsg_impl"], types.BuiltinMethodType):  # a list's append()
        return True
    get_context = vars(warnings).get("_get_context")  # from Python 3.14
    if get_context is not None and get_context().log is not None:
        return True
    return bool(filters) and filters[0][0] == "error"


class _Guard:
    """Follows the changes of the filters during one save, which `frame` runs."""

    def __init__(self, frame: types.FrameType) -> None:
        self._frame = frame
        self._thread = threading.get_ident()
        self._filters = current_filters()  # the program's list; catch_warnings() installs a copy
        self._entries = users_filters()
        self._changed = {id(self._filters): self._filters}  # the lists that have our filter
        self._is_open = True

    def on_change(self, plain: Callable[[], None]) -> None:
        """Replaces plain(), which makes Python forget the warnings that it has shown. For any thread."""
        if not self._is_open:
            plain()
            return
        filters = current_filters()
        if threading.get_ident() != self._thread:
            self._accept(filters, plain)
        elif filters is not self._filters:
            if _handles_warnings_itself(filters):
                return
        elif users_filters() != self._entries:
            if _is_importing(self._frame):
                self._accept(filters, plain)
            else:
                filters[:] = [FILTER, *self._entries]
        if not filters or filters[0] is not FILTER:
            self._changed[id(filters)] = filters
            filters.insert(0, FILTER)

    def _accept(self, filters: list[Any], plain: Callable[[], None]) -> None:
        self._filters = filters
        self._entries = users_filters()
        plain()

    def close(self) -> None:
        self._is_open = False
        for filters in *self._changed.values(), current_filters():
            for _ in range(filters.count(FILTER)):
                with contextlib.suppress(ValueError):  # another thread has removed it
                    filters.remove(FILTER)


_is_guarding = False


@contextlib.contextmanager
def _guarding_filters(frame: types.FrameType) -> Iterator[None]:
    global _is_guarding
    guard = _Guard(frame)
    plain = {name: vars(warnings)[name] for name in HOOKS}
    try:
        _is_guarding = True
        for name, function in plain.items():
            CHANGES.replace(warnings, name, functools.partial(guard.on_change, function))
        yield
    finally:
        vars(warnings).update(plain)
        _is_guarding = False
        guard.close()


@contextlib.contextmanager
def saving_quietly() -> Iterator[None]:
    """Surrounds a save, or a part of one. It may be nested. For the main thread."""
    if _is_guarding:
        yield
        return
    with ignoring_warnings(), _guarding_filters(sys._getframe(2)):  # the frame of the `with` statement
        yield
