"""Finds changes to the settings that a library's trainer has already used to set up its run."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from reitos.autosave.merge import frame_locals, values
from reitos.autosave.merge.objects import Change
from reitos.state.common.reflection import ABSENT, class_name
from reitos.state.common.restored import abridged
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.objects import built_in
from reitos.wording.messages import message


def _follow(path: str, variables: Mapping[str, object]) -> object:
    """ABSENT unless the path is a variable and attributes."""
    name, *attributes = path.split(".")
    value = variables.get(name, ABSENT)
    for attribute in attributes:
        value = values.entries(value).get(attribute, ABSENT) if values.has_only_attributes(value) else ABSENT
    return value


def _is_plain(value: object) -> bool:
    """Whether `==` compares it by content, as it does an enumeration or a dict of options."""
    if type(value) is dict:
        return all(map(_is_plain, value.values()))
    if type(value) is list:
        return all(map(_is_plain, value))
    return values.is_immutable(value)


@dataclass
class RunningTrainer:
    name: str  # of its class
    settings: object
    changeable: frozenset[str]

    def changed_keys(self, change: Change, variables: Mapping[str, object]) -> list[str] | None:
        """None unless the change sets one of its settings, or replaces the object that has them."""
        is_replaced = self.settings is change.old or self.settings is change.new
        if is_replaced and values.is_same_kind(change.old, change.new):
            old, new = values.entries(change.old), values.entries(change.new)
            return [key for key, value in new.items()
                    if not key.startswith("_") and _is_plain(value) and value != old.get(key, ABSENT)]
        holder, _, key = change.path.rpartition(".")
        if _follow(holder, variables) is self.settings:
            return [key]
        return None

    def explain(self, keys: list[str]) -> str | None:
        late = [key for key in keys if key not in self.changeable]
        if not late:
            return None
        return message("trainer-already-set-up", trainer=self.name, names=abridged(late))


def find_running(functions: list[SavedFunction]) -> RunningTrainer | None:
    """The outermost one."""
    for function in functions:
        trainer = frame_locals.read(function).get("self")
        if read := built_in.inherited(built_in.trainer_settings, type(trainer)):
            return RunningTrainer(class_name(type(trainer))[1], *read(trainer))
    return None
