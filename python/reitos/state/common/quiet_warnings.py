"""Hides the warnings of our own parsing and compiling, which the user has seen when the code first ran."""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Iterator

IGNORE_ALL = "ignore", None, Warning, None, 0


@contextlib.contextmanager
def ignoring_warnings() -> Iterator[None]:
    """Ignores all warnings. Unlike catch_warnings(), it does not make Python repeat those that it has shown."""
    filters = vars(warnings)["filters"]
    filters.insert(0, IGNORE_ALL)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # another thread has reset the filters
            filters.remove(IGNORE_ALL)
