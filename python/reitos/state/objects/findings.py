"""What saving or loading a running cell finds out about its objects. autosave/checking/reach judges it.

Outside collecting(), reports are ignored. For the main thread only.
"""

from __future__ import annotations

import contextlib
import enum
import sys
import types
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from reitos.state.common.reflection import class_name
from reitos.state.common.user_code import is_own_module

REFUSALS_MAX = 64  # that are recorded for one variable


class Kind(enum.Enum):
    """What a fresh object in the place of a gap costs. See autosave/saving/gaps/kinds.py."""

    RENEWABLE = enum.auto()
    FEEDER = enum.auto()
    RESULTS = enum.auto()
    UNKNOWN = enum.auto()  # only the program's use of it can tell
    UNFILLABLE = enum.auto()  # no set-up makes it, as with a task that is still running


@dataclass
class Gap:
    """A part of a variable that will not work after a restore."""

    trail: Sequence[object]  # from the variable's value to the part, or the part alone
    why: str
    is_certain: bool = True  # False for what a library holds for itself, and may never use again
    holder: object = None  # the innermost object on the trail that is no container
    only_through: tuple[str, ...] = ()  # if any: the only methods of the part that fail
    kind: Kind = Kind.UNFILLABLE

    @property
    def owner(self) -> str:
        """The innermost library object on the trail, as in "xgboost's DMatrix". It may be empty."""
        return _innermost_library_name(self.trail)


@dataclass
class Findings:
    gaps: dict[str, list[Gap]] = field(default_factory=dict)  # by the variable that they are saved with
    inexact: dict[int, tuple[object, str]] = field(default_factory=dict)  # by id(): the object, and why
    trimmed: set[int] = field(default_factory=set)  # those of them whose reducer leaves out an attribute
    owners: dict[str, str] = field(default_factory=dict)  # variable -> library object with an unsaveable part
    # By variable, and by the id() of each object that the encoder has refused: the trail that leads to it.
    refusals: dict[str, dict[int, Sequence[object]]] = field(default_factory=dict)
    incomplete: dict[str, str] = field(default_factory=dict)  # variable -> why; see report_incomplete()
    kinds: set[str] = field(default_factory=set)  # the classes of the objects that were written
    classes: list[type] = field(default_factory=list)  # those classes themselves, until collecting() ends

    def variable_with_placeholder(self, gap: Gap) -> str | None:
        """Returns the variable that has the gap, if that is an object which is or holds a refused one."""
        for variable, trails in self.refusals.items():
            if any(each is gap for each in self.gaps.get(variable, ())):
                is_refused = any(part is gap.trail[-1] for trail in trails.values() for part in trail)
                return variable if is_refused else None
        return None


_current: Findings | None = None


@contextlib.contextmanager
def collecting() -> Iterator[Findings]:
    global _current
    outer, _current = _current, Findings()
    try:
        yield _current
    finally:
        _current.inexact.clear()  # a save's record must not keep the objects alive
        _current.gaps.clear()
        _current.refusals.clear()
        _current.classes.clear()
        _current = outer


def are_wanted() -> bool:
    return _current is not None


def name_library_object(v: object) -> str | None:
    """Such as "xgboost's DMatrix". None if the object is Python's or the user's."""
    module, name = class_name(type(v))
    if type(v) is types.GeneratorType and v.gi_frame is not None:
        module, name = v.gi_frame.f_globals.get("__name__", "__main__"), f"{v.__name__}()"
    if type(module) is not str:  # Cython's generators and functions have a descriptor there
        return None
    package = module.partition(".")[0]
    if package in sys.stdlib_module_names or package == "reitos" or is_own_module(module):
        return None
    return f"{package}'s {name}"


def _innermost_library_name(trail: Sequence[object]) -> str:
    return next(filter(None, map(name_library_object, reversed(trail))), "")


def begin_variable(variable: str) -> None:
    """A save may try several ways to write a variable, and the last one counts."""
    if _current is not None:
        _current.gaps.pop(variable, None)


def report_kind(kind: type) -> None:
    if _current is not None:
        _current.kinds.add(str(class_name(kind)))
        _current.classes.append(kind)


def report_gap(variable: str, gap: Gap) -> None:
    if _current is not None:
        _current.gaps.setdefault(variable, []).append(gap)


def report_inexact(v: object, predicate: str, parts: Sequence[object] = ()) -> None:
    """After a restore, `v` works but may give other results. `predicate` follows the name of its class.

    `parts`: objects whose use is affected too, even by code that cannot reach `v`.
    """
    if _current is not None:
        name = name_library_object(v) or class_name(type(v))[1]
        for each in (v, *parts):
            _current.inexact[id(each)] = each, f"{name} {predicate}"


def report_trimmed(v: object, predicate: str) -> None:
    """As report_inexact(), for an object that would be exact with a gap in one of its attributes."""
    report_inexact(v, predicate)
    if _current is not None:
        _current.trimmed.add(id(v))


def report_unsaveable(variable: str, trail: Sequence[object]) -> None:
    """`trail` leads from the variable to the part. The last report counts, since a save may try other ways."""
    if _current is not None and variable not in _current.incomplete:
        _current.owners[variable] = _innermost_library_name(trail)


def report_refusal(variable: str, trail: Sequence[object]) -> None:
    """Records that trail[-1] is refused for what it is, and not because of one of its parts."""
    if _current is not None and len(trails := _current.refusals.setdefault(variable, {})) < REFUSALS_MAX:
        trails[id(trail[-1])] = list(trail)


def report_incomplete(variable: str, why: str) -> None:
    """It is saved with a placeholder, but counts as missing for a running cell. The first report counts."""
    if _current is not None:
        _current.incomplete.setdefault(variable, why)
