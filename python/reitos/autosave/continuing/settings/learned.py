"""Protects the values on which the training rests, although the loop has never written them.

An edit that draws more or fewer random numbers shifts all later draws, such as that of a frozen projection. An
array keeps its saved values if the new ones are unrelated to them (resemblance.py), and either the draws have
shifted or the array belongs to a trained object. Any other change to such an array applies with a warning.

A vocabulary that is numbered again under a trained table is refused. Keeping it would not help, because the new
set-up has encoded its data with the new numbers.
"""

from __future__ import annotations

import collections
from typing import Any

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.outline import SHORT_LIST, Form
from reitos.autosave.continuing.settings import libraries, naming, resemblance, samples, splits
from reitos.autosave.continuing.settings.edit import Edit, Remark, State, Write
from reitos.autosave.continuing.settings.libraries import Role
from reitos.state.objects.weights import is_weight
from reitos.wording.messages import message

GENERATORS = "random.Random", "numpy.Generator", "numpy.RandomState", "torch.Generator"
WORDS_MIN = 3  # of a vocabulary; two entries with 0 and 1 may be flags
RESERVED_MAX = 4  # numbers before a vocabulary's first, such as that for padding


def _is_trained(edit: Edit, value: Any) -> bool:
    """Returns whether the value is a weight, or an array that the loop has changed without resizing it."""
    if is_weight(value):
        return True
    shape = edit.starts[id(value)][1].shape if id(value) in edit.starts else None
    if not shape or not edit.has_changed(value) or edit.describe(value).shape != shape:
        return False
    return not samples.is_numbering(value) and bool(resemblance.table_of(value))


def _is_resized(write: Write) -> bool:
    old, new = write.nodes
    return bool(old.shape and new.shape) and old.shape != new.shape


def _is_in_trained_object(edit: Edit, write: Write) -> bool:
    """Returns whether the field belongs to a model, and not to a data set within that model."""
    if is_weight(write.saved):
        return True
    for place in reversed(write.place.chain()[2:]):  # the first two places are the scope and the variable
        if libraries.has_role(place.holder, Role.DATA_SET, Role.INPUT):
            return False
        if any(other.place.holder is place.holder for other in filter(_is_resized, edit.writes)):
            return False  # the object holds the samples too
        if libraries.has_role(place.holder, Role.LEARNER):
            return not naming.is_internal(write.place)
        if any(_is_trained(edit, value) for value in fields.read(place.holder).values()):
            return True
    return False


def _changed_arrays(edit: Edit) -> list[Write]:
    """Returns the writes that give a sequence or an array other values of the same shape."""
    return [write for write in edit.having(State.WRITE)
            if write.nodes[0].shape and write.nodes[0].shape == write.nodes[1].shape and not write.keeps_order]


def _have_draws_shifted(edit: Edit) -> bool:
    """Returns whether the two set-ups leave a global generator, or one in a variable, in different states."""
    return edit.has_other_draws or any(kinds.is_a(write.value, *GENERATORS) for write in edit.writes)


def _is_redrawn(write: Write, has_shifted: bool) -> bool:
    """Returns whether the new values are another draw. Without a visible shift, only clear noise counts."""
    old = resemblance.table_of(write.saved)
    new = resemblance.table_of(write.value)
    is_round = resemblance.is_round(old) or resemblance.is_round(new)
    if has_shifted and write.nodes[0].form is Form.WEIGHT and not is_round:
        return True  # a frozen layer's bias may be too short to judge
    is_clear = not is_round and len(resemblance.flat(old)) >= resemblance.FEW
    return (has_shifted or is_clear) and resemblance.are_unrelated(old, new)


def _keep(edit: Edit, kept: list[Write]) -> None:
    """Keeps the saved arrays under all their names."""
    arrays = {id(write.saved) for write in kept}
    for write in edit.having(State.WRITE):
        if id(write.saved) in arrays:
            write.decide(State.KEEP, message("setting-keeps-draw"))


def _keep_draws_of_models(edit: Edit) -> None:
    """Keeps the redrawn arrays of trained objects."""
    has_shifted = _have_draws_shifted(edit)
    arrays = _changed_arrays(edit)
    # Labels must change together with the texts or file names beside them.
    labelled = {write.nodes[0].shape for write in arrays if not resemblance.table_of(write.value)}
    redrawn = []
    for write in arrays:
        if write.nodes[0].shape in labelled or not _is_in_trained_object(edit, write):
            continue
        if _is_redrawn(write, has_shifted):
            redrawn.append(write)
        else:
            write.notes.append(message("setting-trained-with-old"))
    _keep(edit, redrawn)


def _are_samples(write: Write, data: set[bytes]) -> bool:
    """Returns whether the new value has no numbers, or only repeats rows of the resized `data`."""
    table = resemblance.table_of(write.value)
    if not table:
        return True
    rows = samples.set_up_rows(write)[1]
    return bool(rows) and not resemblance.is_round(table) and data.issuperset(rows)


def _keep_other_draws(edit: Edit) -> None:
    """Keeps the redrawn arrays outside trained objects.

    Long arrays of one length may be samples and their labels, so either all of them are kept or none.
    """
    has_shifted = _have_draws_shifted(edit)
    # A generator that is gone, or was seeded again, shows no shift. Data that was cut or extended suggests one.
    may_have_shifted = has_shifted or any(old != new for old, new in edit.deleted)
    data = {row for write in filter(_is_resized, edit.writes) for row in samples.set_up_rows(write)[1]}
    groups: dict[object, list[Write]] = collections.defaultdict(list)
    for write in _changed_arrays(edit):
        if naming.is_internal(write.place) and not write.is_within(*libraries.classes(Role.DATA_SET)):
            continue
        if not _is_in_trained_object(edit, write) or not resemblance.table_of(write.value):
            length = write.lengths[0]
            groups[length if length > SHORT_LIST else write].append(write)
    for group in groups.values():
        if any(_are_samples(write, data) for write in group):
            continue
        is_redrawn = any(_is_redrawn(write, has_shifted) for write in group)
        if is_redrawn and may_have_shifted:
            _keep(edit, group)
        elif is_redrawn or has_shifted:
            for write in group:
                write.notes.append(message("setting-trained-with-old"))


def _numbers_of_words(value: Any) -> dict[str, int]:
    """Returns the number of each word, if the value is a list of words or a mapping in either direction."""
    if isinstance(value, (list, tuple)):
        value = dict(enumerate(value))
    if not isinstance(value, dict) or len(value) < WORDS_MIN:
        return {}
    if all(isinstance(word, str) for word in value.values()):
        value = {word: number for number, word in value.items()}
    numbers = sorted(samples.as_indices(list(value.values())))
    if not numbers or not all(isinstance(word, str) for word in value):
        return {}
    is_dense = 0 <= numbers[0] <= RESERVED_MAX and numbers == list(range(numbers[0], numbers[0] + len(numbers)))
    return dict(value) if is_dense else {}


def _has_trained_table(edit: Edit, size: int, may_be_larger: bool) -> bool:
    for value, start in edit.starts.values():
        shape = start.shape or (0,)
        fits = max(shape) >= size if may_be_larger else size in shape
        if fits and _is_trained(edit, value):
            return True
    return False


def _guard_vocabularies(edit: Edit) -> None:
    """Refuses to give words or classes other numbers, if a trained array has a row or column for each."""
    places = {}
    for write in edit.having(State.WRITE):
        if isinstance(write.place.holder, dict) and write.place.parent:  # a short one is compared by its items
            places[id(write.place.holder)] = write.place.parent
        if isinstance(write.saved, dict) or not _is_resized(write):  # a resized list has lost samples
            places.setdefault(id(write.saved), write.place)
    before = {place: words for place in places.values() if (words := _numbers_of_words(place.get()))}
    if not before:
        return
    with edit.trial():
        after = {place: _numbers_of_words(place.get()) for place in before}
    for place, words in before.items():
        has_moved = any(after[place].get(word, number) != number for word, number in words.items())
        if has_moved and _has_trained_table(edit, len(words), may_be_larger=isinstance(place.get(), dict)):
            edit.remarks.append(Remark(naming.name_of(place), message("setting-renumbered"), is_refusal=True))


def _is_data_only_cut(edit: Edit) -> bool:
    """Returns whether some data is resized, and all such data merely loses its last samples."""
    rows = [samples.set_up_rows(write) for write in edit.writes if _is_resized(write)]
    return bool(rows) and all(new and old[:len(new)] == new for old, new in rows)


def protect(edit: Edit) -> None:
    """Guards vocabularies, random draws and splits.

    A shifted draw repeats numbers that other data has lost, and so looks like a part of a split. Draws are kept
    first only where that cannot leave a sample in both a saved part and a new one.
    """
    _guard_vocabularies(edit)
    _keep_draws_of_models(edit)
    if _have_draws_shifted(edit) and _is_data_only_cut(edit):
        _keep_other_draws(edit)
        splits.guard(edit)
    else:
        splits.guard(edit)
        _keep_other_draws(edit)
