"""Counts the batches of a loop that has no counter, such as `for x, y in loader`, for a run's status."""

from __future__ import annotations

import collections
import weakref

ITERATORS_MAX = 8

_recent: collections.deque[weakref.ref[object]] = collections.deque(maxlen=ITERATORS_MAX)
_counts: dict[int, int] = {}  # by id() of the reference, at the last call of count_batches()
_advancing = 0  # the key of the iterator that has last changed


def note_iterator(iterator: object) -> None:
    """Records a new iterator of a DataLoader."""
    _recent.append(weakref.ref(iterator))


def count_batches() -> int:
    """Returns how many batches the iterator that has last advanced has yielded, or 0. For any thread."""
    global _counts, _advancing
    counts = {id(each): getattr(each(), "__dict__", {}).get("_num_yielded", 0) for each in list(_recent)}
    for key, count in counts.items():
        if count and count != _counts.get(key, 1):  # programs often take one batch to look at it
            _advancing = key
    _counts = counts
    return _counts.get(_advancing, 0)
