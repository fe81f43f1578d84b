"""Collects the differences between a saved run and the present, and applies them once they are accepted.

    plan.add(Change(Kind.SETTING, "loader.batch_size", Verdict.CONFIRM, old="64", new="32",
                    apply=lambda: resize(loader, 32), is_in_effect=lambda: loader.batch_size == 32))

Whoever adds a change must leave the user's objects and files alone until its `apply` is called. consent.py
decides whether that happens.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace

from reitos.state.common.record import text_of
from reitos.state.common.restored import abridged
from reitos.state.frames import NotResumable
from reitos.wording.messages import message


class Kind(enum.Enum):
    """What has changed. The values appear in JSON."""

    CODE = "code"
    VARIABLE = "variable"
    SETTING = "setting"  # a value that the set-up now builds differently
    ARGUMENT = "argument"
    ENVIRONMENT = "environment"
    FILE = "file"
    PACKAGE = "package"


class Verdict(enum.Enum):
    """What continuing does about a change. The values appear in JSON."""

    CERTAIN = "certain"  # it applies without a question
    CONFIRM = "confirm"  # the run stops, unless the user has accepted the plan
    REFUSED = "refused"  # the run cannot continue with it


@dataclass(frozen=True)
class Change:
    """One line of a plan. `old` and `new` are short texts for people, and never hold a secret."""

    kind: Kind
    name: str
    verdict: Verdict
    old: str = ""
    new: str = ""
    note: str = ""  # a message that says what accepting it does, or why it is refused
    apply: Callable[[], object] | None = None  # None if nothing is left to do
    is_in_effect: Callable[[], bool] | None = None  # reads the change back from the frames that will run
    other_names: tuple[str, ...] = ()  # of further fields that get the same value
    words: tuple[str, ...] = ()  # of REITOS_CONTINUE, each of which accepts this line as `--apply` does
    notice: str = ""  # a message for when the run continues with it
    is_unavoidable: bool = False  # continuing as saved has this line too
    only_feeds_set_up: bool = False  # an input that no running loop has read


def words_in(changes: list[Change]) -> set[str]:
    """Returns the names of the variables, attributes and items in these lines."""
    names = [name for change in changes for name in (change.name, *change.other_names)]
    return {word for name in names for word in re.findall(r"[^\W\d]\w*", name)}


@dataclass
class ChangePlan:
    """The changes with which the savepoint `version` would continue. `place` is, for example, "at epoch 3"."""

    version: int
    place: str
    changes: list[Change] = field(default_factory=list)
    edits: dict[str, list[str]] = field(default_factory=dict)  # by cell; see changed_lines.py
    has_programs: bool = False  # the run was waiting for programs, which make their own plans
    is_fork: bool = False  # continuing as saved would write the original's files, so it is no way out
    # Surrounds the application of an accepted plan, and first replaces the lines that were only a preview.
    completing: Callable[[], AbstractContextManager[None]] = nullcontext

    def add(self, change: Change) -> None:
        assert change.note or change.verdict is not Verdict.REFUSED
        self.changes.append(change)

    def has(self, verdict: Verdict) -> bool:
        """Returns whether any change has this verdict."""
        return any(change.verdict is verdict for change in self.changes)

    def require_applicable(self) -> None:
        """Raises NotResumable if a line that was added after the user's consent is refused."""
        for change in self.changes:
            if change.verdict is Verdict.REFUSED:
                raise NotResumable(message("change-failed", name=change.name, why=change.note))

    def note_same_set_up(self) -> None:
        """Records that the set-up builds the same values, so that inputs which only it reads need no answer."""
        for index, change in enumerate(self.changes):
            if change.only_feeds_set_up:
                self.changes[index] = replace(change, verdict=Verdict.CERTAIN, note=message("set-up-unchanged"),
                                              notice=message("input-without-effect", name=change.name))

    @property
    def is_blocked(self) -> bool:
        """Whether a line needs an answer that continuing as saved does not give."""
        return any(change.is_unavoidable and change.verdict is not Verdict.CERTAIN for change in self.changes)

    def notices(self) -> list[str]:
        """Returns what the user should know about the lines once the run continues."""
        return [change.notice for change in self.changes if change.notice]

    def apply(self, then: Iterable[Callable[[], object]] = ()) -> None:
        """Makes the changes in their order, takes the further steps in `then`, and reads the changes back.

        Nothing may write to the user's objects afterwards. Raises NotResumable if a change fails or is undone.
        """
        assert not self.has(Verdict.REFUSED)
        for change in self.changes:
            if change.apply is None:
                continue
            try:
                change.apply()
            except NotResumable:
                raise
            except Exception as error:
                raise NotResumable(message("change-failed", name=change.name, why=text_of(error))) from error
        for step in then:
            step()
        absent = [change.name for change in self.changes if change.is_in_effect and not change.is_in_effect()]
        if absent:
            raise NotResumable(message("change-not-in-effect", names=abridged(absent)))
