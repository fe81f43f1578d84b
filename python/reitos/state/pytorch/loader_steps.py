"""Follows the batches that DataLoaders give to a loop.

It counts them for the status of a loop that has no counter, such as `for x, y in loader`. It also keeps the
indices of those that no optimizer step has followed yet, which a job on another number of ranks takes again.
"""

from __future__ import annotations

import collections
import weakref
from typing import Any

ITERATORS_MAX = 8
BATCHES_MAX = 256  # in one step
FIELD = "_reitos_taken"  # of a saved iterator: its entry of `_taken`

_recent: collections.deque[weakref.ref[object]] = collections.deque(maxlen=ITERATORS_MAX)
_counts: dict[int, int] = {}  # by id() of the reference, at the last call of count_batches()
_advancing = 0  # the key of the iterator that has last changed
# By iterator, the indices of each batch. The first is the last batch before the last step, or None if the pass
# has had no step. A request beyond the end of the pass has an empty list.
_taken: weakref.WeakKeyDictionary[Any, list[Any]] = weakref.WeakKeyDictionary()
_shortened: list[Any] | None = None  # see shorten_passes()


def note_iterator(iterator: object) -> None:
    """Records a new iterator of a DataLoader."""
    _recent.append(weakref.ref(iterator))


def note_pass(iterator: object) -> None:
    """Records that an iterator with workers starts a pass. A persistent one starts many."""
    _taken.pop(iterator, None)


def note_request(iterator: object) -> None:
    """Records that the loop asks for a batch."""
    batches = _taken.setdefault(iterator, [None])
    batches.append([])
    del batches[1:-BATCHES_MAX]


def note_indices(indices: object, iterator: object) -> None:
    """Records the batch that answers the last request."""
    if type(indices) is list and iterator in _taken:
        _taken[iterator][-1] = indices


def has_pass() -> bool:
    """Returns whether any iterator has been asked for a batch. For any thread."""
    return bool(_taken)


def note_step() -> None:
    for iterator, batches in list(_taken.items()):
        if _shortened is not None and batches[1:]:
            iterator._next_data = iter(()).__next__
            _shortened.append(iterator)
        del batches[:-1]


def shorten_passes(is_wanted: bool) -> None:
    """Starts or stops ending each pass at its first step, for a set-up whose training will be overwritten."""
    global _shortened
    for iterator in _shortened or ():  # one with persistent workers is used again
        vars(iterator).pop("_next_data", None)
    _shortened = [] if is_wanted else None


def describe(iterator: object) -> dict[str, Any]:
    """Returns the attribute that a savepoint adds to an iterator."""
    return {FIELD: list(_taken[iterator])} if iterator in _taken else {}


def count_batches() -> int:
    """Returns how many batches the iterator that has last advanced has yielded, or 0. For any thread."""
    global _counts, _advancing
    counts = {id(each): getattr(each(), "__dict__", {}).get("_num_yielded", 0) for each in list(_recent)}
    for key, count in counts.items():
        if count and count != _counts.get(key, 1):  # programs often take one batch to look at it
            _advancing = key
    _counts = counts
    return _counts.get(_advancing, 0)
