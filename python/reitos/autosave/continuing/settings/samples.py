"""Works out which samples an edit has deleted or moved, by the digests of their rows.

A position is never guessed. Among equal labels, the deleted one is known only if other data of the same
length, such as the file names, shows it.
"""

from __future__ import annotations

import bisect
import pathlib
import re
from collections.abc import Iterable, Sequence
from typing import Any

from reitos.autosave.continuing.comparing import digests, kinds, outline
from reitos.autosave.continuing.settings.edit import Edit, State, Write
from reitos.state.common.restored import abridged
from reitos.wording.messages import message

FILE_NAME = re.compile(r"[\w ./()-]{1,500}\.[A-Za-z]\w{1,4}")


def renumbered(indices: Iterable[Any], deleted: list[int]) -> list[Any]:
    """Returns the indices that the same samples have once those at the sorted places `deleted` are gone."""
    if not deleted:
        return list(indices)
    gone = set(deleted)
    return [index - bisect.bisect_left(deleted, index) for index in map(int, indices) if index not in gone]


def take(data: Any, indices: list[int]) -> Any:
    """Returns these rows of a sequence or an array, or None for other data."""
    if type(data) in (list, tuple):
        return type(data)(data[index] for index in indices)
    if kinds.is_a(data, "numpy.ndarray", "torch.Tensor"):
        return data[indices]
    if kinds.is_a(data, "pandas.NDFrame") and kinds.is_a(data.index, "pandas.RangeIndex"):
        return data.iloc[indices].reset_index(drop=True)
    return None


def like(original: Any, indices: list[int]) -> Any:
    """Returns the indices as an array if the original is one."""
    if kinds.is_a(original, "torch.Tensor"):
        return original.new_tensor(indices)
    if kinds.is_a(original, "numpy.ndarray"):
        import numpy
        return numpy.array(indices, original.dtype)
    return indices


def rows_of(value: object) -> list[bytes]:
    rows = outline.describe(value).rows
    if rows is None and isinstance(value, (list, tuple)):
        try:
            rows = digests.of_samples(value)
        except digests.NotData:  # such as callbacks, which the new list shares with the saved one
            rows = digests.of_samples(map(id, value))
    return digests.split(rows or b"")


def set_up_rows(write: Write) -> tuple[list[bytes], list[bytes]]:
    """Returns the rows as the old and the new set-up have built them."""
    if write.rows is not None:
        return write.rows
    old, new = write.nodes
    if old.rows is not None and new.rows is not None:
        return digests.split(old.rows), digests.split(new.rows)
    if isinstance(write.saved, (list, tuple)) and write.state is State.WRITE:
        return rows_of(write.saved), rows_of(write.value)
    return [], []


def _unmatched(old: Sequence[bytes], new: Sequence[bytes]) -> list[int]:
    """Returns the places in `old` that are left over when each row of `new` takes the first that fits."""
    left = []
    matched = 0
    for index, row in enumerate(old):
        if matched < len(new) and new[matched] == row:
            matched += 1
        else:
            left.append(index)
    return left


def find_deleted(old: list[bytes], new: list[bytes]) -> list[int] | None:
    """Returns the deleted rows' places, if only one deletion explains the change. Appending deletes none."""
    if len(new) >= len(old):
        return [] if new[:len(old)] == old else None
    forward = _unmatched(old, new)
    backward = sorted(len(old) - 1 - index for index in _unmatched(old[::-1], new[::-1]))
    if len(forward) == len(old) - len(new) and forward == backward:
        return forward
    return None


def is_reordered(write: Write, length_min: int = 0) -> bool:
    """Returns whether data keeps its length, while its samples take other places. Shorter data is ignored."""
    before, after = write.lengths
    if write.keeps_order or before != after or before < length_min:
        return False
    old, new = set_up_rows(write)
    if len(old) != len(new) or isinstance(write.saved, (dict, set)):
        return False
    if 2 * len(set(old)) <= len(old):  # labels
        return False
    changed = [index for index, row in enumerate(old) if row != new[index]]
    moved = {old[index] for index in changed} & {new[index] for index in changed}
    return 2 * len(moved) > len(changed)  # a corrected sample may equal another by chance


def note_deleted(edit: Edit, old_length: int, new_length: int, deleted: list[int]) -> None:
    if edit.deleted.setdefault((old_length, new_length), deleted) != deleted:
        edit.deleted[old_length, new_length] = None


def _follow_shuffle(edit: Edit, write: Write, old: list[bytes], new: list[bytes]) -> None:
    """Applies a correction or deletion to data that the loop has only shuffled."""
    saved = rows_of(write.saved)
    deleted = [] if len(old) == len(new) else find_deleted(old, new)
    if deleted is None or len(new) > len(old) or sorted(saved) != sorted(old) or is_reordered(write):
        return
    gone = {old[index] for index in deleted}
    staying = [row for row in old if row not in gone]
    places = {row: index for index, row in enumerate(staying)}
    if [new[places[row]] for row in staying] != new:  # equal samples have different fates
        return
    value = take(write.value, [places[row] for row in saved if row not in gone])
    if value is not None:
        write.value = value
        write.keeps_order = True
        write.decide(State.WRITE, message("setting-keeps-order"))
        note_deleted(edit, len(old), len(new), [index for index, row in enumerate(saved) if row in gone])


def as_indices(value: Any) -> list[int]:
    """Returns the items of a flat sequence or array of integers, and none for any other value."""
    if kinds.is_a(value, "numpy.ndarray", "torch.Tensor") and value.ndim == 1:
        value = value.tolist()
    if isinstance(value, (list, range)) and all(type(item) is int for item in value):
        return list(value)
    return []


def is_numbering(value: object) -> bool:
    """Returns whether the value has the numbers from 0 up to its length, in any order."""
    indices = as_indices(value)
    return bool(indices) and sorted(indices) == list(range(len(indices)))


def _name_deleted_files(write: Write, deleted: list[int]) -> None:
    """Adds a note if the deleted samples are paths, or tuples that start with one."""
    if not deleted or not isinstance(write.saved, list):
        return
    names = []
    for index in deleted:
        sample = write.saved[index]
        if type(sample) is tuple and sample:
            sample = sample[0]
        if not isinstance(sample, (str, pathlib.PurePath)) or not FILE_NAME.fullmatch(str(sample)):
            return
        names.append(pathlib.PurePath(sample).name)
    write.notes.append(message("setting-files-left-out", files=abridged(names)))


def _trace(edit: Edit, write: Write) -> None:
    old, new = set_up_rows(write)
    if not old or not new or isinstance(write.saved, (dict, set)):
        return
    if write.state is State.CONFLICT:
        _follow_shuffle(edit, write, old, new)
    elif (deleted := find_deleted(old, new)) is not None:
        note_deleted(edit, len(old), len(new), deleted)
        _name_deleted_files(write, deleted)


def trace(edit: Edit) -> None:
    """Fills `edit.deleted`. An order, such as `list(range(n))`, loses the number of each deleted sample."""
    writes = [write for write in edit.having(State.WRITE, State.CONFLICT) if write.nodes[0].shape]
    orders = [write for write in writes if is_numbering(write.value) and is_numbering(write.saved)]
    others = [write for write in writes if write not in orders]
    traced = set()
    for write in others:
        if write.state is State.CONFLICT or id(write.value) not in traced:
            traced.add(id(write.value))
            _trace(edit, write)
    resized = {write.lengths for write in others}
    for write in orders:
        lengths = len(write.saved), len(write.value)
        if deleted := edit.deleted.get(lengths):
            write.value = like(write.saved, renumbered(write.saved, deleted))
            write.keeps_order = True
            write.decide(State.WRITE)
        elif lengths not in resized:
            _trace(edit, write)
