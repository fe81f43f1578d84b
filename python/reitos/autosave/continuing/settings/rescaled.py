"""Guards a split whose samples all get new values, so that their digests cannot trace them.

That is usual: with another seed, a scaler is fitted to other samples. Two things still show a move. Labels are
scrambled, or the parts together have their old numbers on another scale while a single part does not. If
neither a move nor a mere change of scale is evident, splits.py decides.
"""

from __future__ import annotations

import collections
import math
from typing import Any

from reitos.autosave.continuing.comparing import digests, kinds, outline
from reitos.autosave.continuing.settings.edit import State, Write
from reitos.wording.messages import message

Rows = dict[Write, tuple[list[bytes], list[bytes]]]  # as the old and the new set-up have built them

TOLERANCE = 1e-4  # of a column's range; it covers the rounding of float32
SCRAMBLED_SHARE = 0.2  # of labels; a correction changes fewer, or renames whole classes


def _column(data: Any) -> list[float]:
    """Returns the middle number of each sample, since an image's border is blank. Other data has none."""
    if kinds.is_a(data, "pandas.NDFrame"):
        data = data.to_numpy()
    if kinds.is_a(data, "numpy.ndarray", "torch.Tensor") and not getattr(data, "is_sparse", False):
        step = len(data) // digests.ROWS_MAX + 1  # a longer array is sampled
        middle = (slice(None, None, step), *(size // 2 for size in data.shape[1:]))
        data = data[middle].tolist()
    if not isinstance(data, (list, tuple)):
        return []
    column = []
    for value in data:
        while isinstance(value, (list, tuple)) and value:
            value = value[(len(value) - 1) // 2]
        if not kinds.is_number(value) or not math.isfinite(value):
            return []
        column.append(value)
    return column


def _normalized(column: list[float]) -> list[float]:
    """Returns the numbers on a scale from 0 to 1, or none if they are all equal."""
    low = min(column, default=0)
    span = max(column, default=0) - low
    return [(value - low) / span for value in column] if span else []


def _is_rescaled(old: list[float], new: list[float]) -> bool:
    before = _normalized(old)
    after = _normalized(new)
    if not before or len(before) != len(after):
        return False
    return all(abs(one - other) < TOLERANCE for one, other in zip(before, after, strict=True))


def _have_exchanged_numbers(parts: list[Write]) -> bool:
    old = [sorted(_column(part.saved)) for part in parts]
    new = [sorted(_column(part.value)) for part in parts]
    if all(map(_is_rescaled, old, new)):
        return False
    return _is_rescaled(sorted(value for column in old for value in column),
                        sorted(value for column in new for value in column))


def _are_scrambled_labels(old: list[bytes], new: list[bytes]) -> bool:
    if 2 * len(set(old)) > len(old) or set(old) != set(new):
        return False
    in_step: dict[bytes, int] = {}  # by old label: how many samples get its most frequent new one
    for (label, _), count in collections.Counter(zip(old, new, strict=True)).most_common():
        in_step.setdefault(label, count)
    return len(old) - sum(in_step.values()) > SCRAMBLED_SHARE * len(old)


def is_renewed(old: list[bytes], new: list[bytes]) -> bool:
    """Returns whether the data has got new values for most of its samples. Short lists hold settings."""
    return 2 * len(set(new).difference(old)) > len(old) > outline.SHORT_LIST


def is_rescaled(old: Any, new: Any) -> bool:
    """Returns whether each sample has stayed in its place, and only got another scale."""
    return _is_rescaled(_column(old), _column(new))


def guard(rows: Rows, has_subsets: bool) -> list[Write]:
    """Refuses the data whose samples have moved. Returns the data that shows neither that nor the opposite.

    `has_subsets` says that the parts may be indices into a single data set.
    """
    distinct: dict[bytes, Write] = {}
    for write, (old, new) in rows.items():
        if write.state is State.WRITE and len(old) == len(new) > outline.SHORT_LIST:
            distinct.setdefault(write.nodes[0].digest, write)
    renewed = [write for write in distinct.values() if is_renewed(*rows[write])]
    if len(renewed) < 2 and not has_subsets:
        return []
    scrambled = {len(rows[write][0]) for write in distinct.values() if _are_scrambled_labels(*rows[write])}
    by_shape = collections.defaultdict(list)
    for write in renewed:
        if not is_rescaled(write.saved, write.value):
            by_shape[write.nodes[0].kind, (write.nodes[0].shape or ())[1:]].append(write)
    for parts in by_shape.values():
        has_moved = any(len(rows[part][0]) in scrambled for part in parts) or _have_exchanged_numbers(parts)
        for part in parts:
            if has_moved:
                part.decide(State.REFUSE, message("setting-moves-split"))
    return [part for parts in by_shape.values() for part in parts if part.state is State.WRITE]
