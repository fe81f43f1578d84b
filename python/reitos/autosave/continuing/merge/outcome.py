"""The records that the parts of a merge exchange."""

from __future__ import annotations

import collections
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from reitos.autosave.continuing.comparing.paths import FieldPath

ENTRIES_MAX = 50  # changed entries of one variable that are followed and reported one by one


class Kept(NamedTuple):
    """A later change that the loaded savepoint has received."""

    path: FieldPath
    old: object  # either value may be ABSENT
    new: object
    is_on_savepoint: bool = False  # it was made after `%reitos open`
    is_in_place: bool = False  # the object has other contents now, and `old` does not show the earlier ones


@dataclass
class Present:
    """The kernel just before the savepoint was loaded."""

    version: int
    variables: dict[str, Any]  # as the saver collects them
    bound: set[str]  # also those that are excluded from saving
    unsaved: set[str]
    sharing: set[str]  # those that share objects with another


@dataclass
class Outcome:
    """What a merge has done with the later changes."""

    kept: list[Kept] = field(default_factory=list)
    added: list[str] = field(default_factory=list)  # new variables
    redefined: dict[str, object] = field(default_factory=dict)  # functions and classes, for corrections/
    conflicts: list[FieldPath] = field(default_factory=list)  # they stay as saved, as the loop changed them too
    incidental: set[FieldPath] = field(default_factory=set)  # conflicts from mere use, or from a reused name
    reinitialized: set[str] = field(default_factory=set)  # variables with conflicts that got a new object
    diverged: set[str] = field(default_factory=set)  # pinned variables whose present values differ
    copied: dict[str, list[str]] = field(default_factory=dict)  # by variable, holders that miss its change
    library_entries: dict[str, Any] = field(default_factory=dict)  # the library state that was put in place
    notes: list[str] = field(default_factory=list)

    def summarize_data(self, namespace: dict[str, Any]) -> None:
        """Replaces the many changes to one variable, such as a table of labels, with one change in place."""
        counts = collections.Counter(change.path.variable for change in self.kept)
        last = {change.path.variable: change for change in self.kept}
        large = [name for name in counts if counts[name] > ENTRIES_MAX and name in namespace]
        self.kept[:] = [change for change in self.kept if change.path.variable not in large]
        for name in large:
            value = namespace[name]
            self.kept.append(Kept(FieldPath(name), value, value, last[name].is_on_savepoint, is_in_place=True))
