"""Parses Python text without disturbing a parse that the program has in progress.

From Python 3.11.0 to 3.11.7, all calls of ast.parse() share one counter of their depth (CPython issue 106905).
If a second call runs in the middle of a first, the first fails with SystemError. Only a garbage collection runs
Python code at that point, in a callback or a finalizer. Two rules therefore keep the calls apart:

- parse() waits for a collection in another thread to end, and lets none start until it has its tree.
- Code that interrupts the main thread, such as a pending call or a trace function, may be inside a collection
  itself. It checks may_be_parsing(), and tries again later.

Our own threads do not parse at all.
"""

from __future__ import annotations

import ast
import contextlib
import gc
import sys
import time
from collections.abc import Iterator

from reitos.analysis.own_warnings import ignoring_warnings

HAS_SHARED_COUNTER = (3, 11) <= sys.version_info < (3, 11, 8)
POLL_S = 0.001
POLLS_MAX = 200  # a collection that takes longer may be waiting for the calling thread


def _is_collecting() -> bool:
    """Python has no query for this, but it skips a collection that is requested during another."""
    before = gc.get_stats()[0]["collections"]
    gc.collect(0)
    return bool(gc.get_stats()[0]["collections"] == before)


def may_be_parsing() -> bool:
    """Returns whether any thread may be in the middle of a parse that another one would break."""
    return HAS_SHARED_COUNTER and gc.isenabled() and _is_collecting()


@contextlib.contextmanager
def exclusively() -> Iterator[None]:
    """Surrounds a call that makes a syntax tree."""
    if not HAS_SHARED_COUNTER or not gc.isenabled():
        yield
        return
    try:
        gc.disable()
        for _ in range(POLLS_MAX):
            if not _is_collecting():
                break
            time.sleep(POLL_S)
        yield
    finally:
        gc.enable()


def parse(text: str | bytes, filename: str = "<unknown>") -> ast.Module:
    """Works as ast.parse(), but without the warnings, which the user has seen when the code first ran."""
    with ignoring_warnings(), exclusively():
        return ast.parse(text, filename)
