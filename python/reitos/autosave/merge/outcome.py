"""The records that the parts of a merge exchange."""

from __future__ import annotations

import collections
import re
from dataclasses import dataclass, field
from typing import Any, NamedTuple

ENTRIES_MAX = 50  # changed entries of one variable that are followed and reported one by one
LAST_KEY = re.compile(r"(\.\w+|\['\w+'\])$")
PRIVATE_PART = re.compile(r"(\._|\['_).*")


def variable_in(path: str) -> str:
    """Returns the variable with which a path such as `config['lr']` starts."""
    return re.split(r"[.\[]", path)[0]


def label(path: str) -> str:
    """Returns a path as users see it, without a library's private attributes."""
    public = PRIVATE_PART.sub("", path)
    last = LAST_KEY.search(path)
    if public == path or last is None or PRIVATE_PART.match(last[0]):
        return public
    return f"{public}...{last[0].removeprefix('.')}"


class Kept(NamedTuple):
    """A later change that the loaded savepoint has received."""

    path: str  # as in `config['lr']`
    old: object  # either value may be ABSENT; they are the same object after a change in place
    new: object
    is_on_savepoint: bool = False  # it was made after `%reitos open`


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
    conflicts: list[str] = field(default_factory=list)  # paths that stay as saved, as the loop changed them too
    incidental: set[str] = field(default_factory=set)  # conflicts from a look at an object, or a reused name
    rebuilt: set[str] = field(default_factory=set)  # variables with conflicts that were assigned a new object
    withheld: set[str] = field(default_factory=set)  # variables of the set-up, whose present values differ
    copied: dict[str, list[str]] = field(default_factory=dict)  # by variable, holders that miss its change
    notes: list[str] = field(default_factory=list)

    def summarize_data(self, namespace: dict[str, Any]) -> None:
        """Replaces the many changes to one variable, such as a table of labels, with one change in place."""
        counts = collections.Counter(variable_in(change.path) for change in self.kept)
        last = {variable_in(change.path): change for change in self.kept}
        large = [name for name in counts if counts[name] > ENTRIES_MAX and name in namespace]
        self.kept[:] = [change for change in self.kept if variable_in(change.path) not in large]
        for name in large:
            self.kept.append(Kept(name, namespace[name], namespace[name], last[name].is_on_savepoint))
