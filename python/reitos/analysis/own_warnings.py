"""Hides the warnings of our own work, and leaves those of the user's code and threads as they are.

catch_warnings() cannot do that: it acts on all threads, and makes Python repeat warnings that it shows only
once. Instead, the list of filters gets an entry that matches only in the threads that have asked for it. Python
does not record an ignored warning, so the user still gets the same one when their own code causes it.
"""

from __future__ import annotations

import contextlib
import re
import threading
import warnings
from collections.abc import Callable, Iterator
from typing import Any


class _InQuietThread(threading.local):
    """Takes the place of a filter's regular expression.

    match() is always a built-in function. With one in Python, another thread could change the list of filters
    while the interpreter is going through it.
    """

    match: Callable[[str], object] = ().__contains__  # false for any text; a quiet thread overrides it
    pattern = "(?!)"  # for libraries that copy the filters to their workers, as scikit-learn does
    flags = 0

    def __reduce__(self) -> tuple[Any, ...]:
        return re.compile, (self.pattern,)


_in_quiet_thread = _InQuietThread()
FILTER = "ignore", _in_quiet_thread, Warning, None, 0


def current_filters() -> list[Any]:
    """Returns the list that Python consults. From Python 3.14, it may belong to the present context."""
    names = vars(warnings)
    filters: list[Any] = names["_get_filters"]() if "_get_filters" in names else names["filters"]
    return filters


def users_filters() -> list[Any]:
    """Returns a copy of the filters without ours."""
    return [entry for entry in current_filters() if entry is not FILTER]


@contextlib.contextmanager
def ignoring_warnings() -> Iterator[None]:
    """Ignores the warnings of the calling thread, even under `-W error`. It may be nested."""
    outer = _in_quiet_thread.match
    filters = current_filters()
    if outer is id and filters and filters[0] is FILTER:
        yield
        return
    try:
        _in_quiet_thread.match = id  # true for any text
        filters.insert(0, FILTER)
        yield
    finally:
        _in_quiet_thread.match = outer
        with contextlib.suppress(ValueError):  # the filters were reset meanwhile
            filters.remove(FILTER)
