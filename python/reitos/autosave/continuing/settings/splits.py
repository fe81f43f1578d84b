"""Keeps samples from moving between the parts of a split, where training would leak into validation.

Deleting one file reshuffles even a seeded split. If the deleted samples are known, each part keeps its saved
members without them. Any other move is refused. So is a change to an evident split whose samples cannot be
traced, unless something shows that they have stayed in their places.
"""

from __future__ import annotations

import collections
import itertools
import re
from typing import Any

from reitos.autosave.continuing.comparing import kinds, outline
from reitos.autosave.continuing.merge.outcome import Kept
from reitos.autosave.continuing.settings import rescaled, samples
from reitos.autosave.continuing.settings.edit import Edit, State, Write
from reitos.autosave.continuing.settings.rescaled import Rows
from reitos.wording.messages import message

TRAINING = re.compile("train", re.IGNORECASE)
HELD_OUT = re.compile(r"(?<![a-z])(test|val(?!ue)|eval|dev(?!ice)|h[eo]ld)", re.IGNORECASE)


def _find_moves(rows: dict[Any, tuple[list[bytes], list[bytes]]], values: dict[Any, object]) -> list[Any]:
    """Returns the data that gains a sample which other data loses, and that other data.

    `rows` has the old and the new samples of each part, and `values` its new value.
    """
    losers = collections.defaultdict(list)
    for part, (old, new) in rows.items():
        for row in set(old).difference(new):
            losers[row].append(part)
    moved = set()
    for part, (old, new) in rows.items():
        gained = set(new).difference(old)
        arrived = losers.keys() & gained
        is_corrected = len(old) == len(new) and 2 * len(arrived) < len(gained)
        if is_corrected and samples.as_indices(values[part]):  # small integers coincide by chance
            continue
        for row in arrived:
            moved.update([part, *losers[row]])
    parts = [part for part in rows if part in moved]
    is_setting = all(len(rows[part][0]) <= 2 for part in parts)  # such as two rates that were exchanged
    return [] if is_setting else parts


def _find_held_out(names: dict[Any, str]) -> list[Any]:
    """Returns the data that is named like the held-out part of a split, if its training part is there too."""
    if not any(map(TRAINING.search, names.values())):
        return []
    return [part for part, name in names.items() if HELD_OUT.search(name)]


def find_exchanged(kept: list[Kept]) -> dict[Any, str]:
    """Returns the paths of the data that later cells have replaced, if samples may have moved between them.

    Each has the reason to refuse it.
    """
    def rows_of(value: Any) -> list[bytes]:
        return samples.rows_of(value.indices if kinds.is_a(value, "torch.Subset") else value)

    rows = {change.path: (rows_of(change.old), rows_of(change.new)) for change in kept}
    if moved := _find_moves(rows, {change.path: change.new for change in kept}):
        return dict.fromkeys(moved, message("setting-moves-split"))
    untraced = {change.path: change.path.label() for change in kept
                if rescaled.is_renewed(*rows[change.path]) and not rescaled.is_rescaled(change.old, change.new)}
    return dict.fromkeys(_find_held_out(untraced), message("setting-split-untraced"))


def _is_parallel(part: tuple[list[bytes], ...], other: tuple[list[bytes], ...]) -> bool:
    """Returns whether `other` has a row, such as a label, for each sample of `part` in both set-ups."""
    if list(map(len, part)) != list(map(len, other)):
        return False
    labels = dict(zip(part[0], other[0], strict=True))
    shared = [(row, label) for row, label in zip(part[1], other[1], strict=True) if row in labels]
    return all(labels[row] == label for row, label in shared)


def _keep_parts(edit: Edit, parts: list[Write], rows: Rows) -> bool:
    """Gives the parts their saved members without the deleted ones. Returns False if that is not certain."""
    before = {row for part in parts for row in rows[part][0]}
    after = {row for part in parts for row in rows[part][1]}
    gone = before - after
    if not gone or after - before or any(samples.as_indices(part.saved) for part in parts):
        return False  # integers may be indices, which now mean other samples
    masks: dict[Write, list[int]] = {}
    for part in parts:
        kept = [index for index, row in enumerate(samples.rows_of(part.saved)) if row not in gone]
        if len(kept) != len(rows[part][1]):
            return False  # the set-up may have derived other values from the new sizes
        for write in rows:
            is_member = write is part or (write not in parts and _is_parallel(rows[part], rows[write]))
            if is_member and masks.setdefault(write, kept) != kept:
                return False
    for write, (old, new) in rows.items():
        if write not in masks and collections.Counter(new) - collections.Counter(old):
            return False  # it was computed from the new split
    values = {id(write.saved): samples.take(write.saved, kept) for write, kept in masks.items()}
    if any(value is None for value in values.values()):
        return False
    for write, kept in masks.items():
        write.value = values[id(write.saved)]
        write.keeps_order = True
        if len(kept) == len(write.saved):
            write.decide(State.DROP)
            continue
        write.decide(State.WRITE, message("setting-keeps-split"))
        samples.note_deleted(edit, len(write.saved), len(kept),
                             sorted(set(range(len(write.saved))) - set(kept)))
    return True


def _find_untraced(edit: Edit, writes: list[Write]) -> list[Write]:
    """Returns the data whose samples cannot be traced, if data of several sizes has changed.

    If the parts change their sizes but not their sum, samples must have moved, so that is refused.
    """
    sizes = {write: write.lengths for write in writes}
    if len({old for old, _ in sizes.values() if old > outline.SHORT_LIST}) < 2:
        return []
    untraced = []
    resized = {(old, new) for old, new in sizes.values() if old > outline.SHORT_LIST and new not in (0, old)}
    for write, (old, new) in sizes.items():
        is_resized = (old, new) in resized and edit.deleted.get((old, new)) is None
        is_too_large = write.nodes[0].form is outline.Form.DATA and write.nodes[0].rows is None
        if is_resized and sum(after - before for before, after in resized) == 0:
            write.decide(State.REFUSE, message("setting-moves-split"))
        elif is_resized or (is_too_large and old > outline.SHORT_LIST):
            untraced.append(write)
    return untraced


def _has_kept_labels(edit: Edit, write: Write) -> bool:
    """Returns whether unchanged labels in mixed order, one for each sample, show that none has moved."""
    before, after = write.lengths
    changed = {id(each.saved) for each in edit.writes}
    for value, start in edit.starts.values():
        if start.shape == (before,) == (after,) and id(value) not in changed:
            labels = samples.rows_of(value)
            if 2 * len(set(labels)) < len(list(itertools.groupby(labels))):
                return True
    return False


def _judge_untraced(edit: Edit, untraced: list[Write]) -> None:
    """Refuses the data that is evidently split, by its names or by indices. Other data gets a warning."""
    names = {write: str([place.key[1] for place in write.place.chain()]) for write in untraced
             if not rescaled.is_rescaled(write.saved, write.value) and not _has_kept_labels(edit, write)}
    held_out = _find_held_out(names)
    for write in names:
        if write in held_out or write.lengths[0] in edit.split_lengths:
            write.decide(State.REFUSE, message("setting-split-untraced"))
        else:
            write.notes.append(message("setting-split-unknown"))


def guard(edit: Edit) -> None:
    """Keeps or refuses the splits that no adapter has dealt with."""
    writes = [write for write in edit.having(State.WRITE, State.CONFLICT) if write.difference]
    rows = {write: found for write in writes if all(found := samples.set_up_rows(write))}
    parts = _find_moves(rows, {write: write.value for write in rows})
    if not parts:
        _judge_untraced(edit, _find_untraced(edit, writes) + rescaled.guard(rows, bool(edit.split_lengths)))
    elif not _keep_parts(edit, parts, rows):
        for part in parts:
            part.decide(State.REFUSE, message("setting-moves-split"))
