"""Reads and sets the position of the iterator that Pool.imap() returns, which is a gap (gaps.py).

A set-up that runs again submits the same tasks, and the results up to the saved place are dropped. A running
checksum shows whether they are the saved ones, which they are not if the tasks come from a set, for example.
"""

from __future__ import annotations

import contextlib
import functools
import zlib
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.state.common import replays
from reitos.state.pytorch.loader_passes import fingerprint
from reitos.wording.messages import message

ORDERED = "multiprocessing.pool", "IMapIterator"

RESULTS = Patch("multiprocessing.pool.IMapIterator.next, __next__",
                "Sums up the results, so that a rebuilt run can compare those that it skips.")


def _note(result: object, iterator: Any, *args: object, **options: object) -> None:
    iterator._reitos_sum = zlib.crc32(b"%d" % fingerprint(result), iterator._reitos_sum)


def _watch(module: Any) -> None:
    module.IMapIterator._reitos_sum = 0
    for name in "next", "__next__":
        RESULTS.observe(module.IMapIterator, name, after=_note)


@functools.cache
def observe() -> None:
    import_hooks.when_imported(ORDERED[0], _watch)


def read_position(iterator: Any) -> tuple[int, int]:
    """Returns how many results the program has taken, and their checksum."""
    with iterator._cond:
        return iterator._index - len(iterator._items), iterator._reitos_sum


def advance(iterator: Any, count: int, checksum: int) -> None:
    """Brings a fresh iterator to a result of read_position(). Raises RuntimeError if that stops the run."""
    for _ in replays.affordable(count - read_position(iterator)[0]):
        with contextlib.suppress(Exception):  # the program has handled this task's error before
            next(iterator)
    if read_position(iterator) != (count, checksum):
        replays.report_difference(message("pool-results-differ", count=count), message("other-items"))
