"""Decides what a placeholder replaces when a part of a variable cannot be saved.

The part itself is replaced if everything that leads to it merely holds it: containers, the notebook's objects
and models. Otherwise the outermost object that depends on it is *cut*, that is, replaced as a whole, so that no
restore runs a reducer or finalizer on a placeholder. A cut object has been written already, so the encoder then
repeats the variable. If the variable's own value would be cut, the variable is not saved.

Each placeholder is entered in the encoder's option `lost`, which prevents sleep. One beneath a closed object
counts only for the variables that also reach it otherwise (find_hidden()). A savepoint learns of each through
findings.py. Its frames get placeholders too, so that the other local variables can be loaded, but the cell then
cannot be restored. Within keeping_gaps(), nothing is cut, and each placeholder is a *gap* (gaps.py).
For the main thread only.
"""

from __future__ import annotations

import abc
import collections
import contextlib
import functools
import sys
import types
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from reitos import adapters
from reitos.state.common import reach
from reitos.state.common.errors import SaveTooLarge, Unsaveable
from reitos.state.common.reflection import DICT, MRO, class_name, find, is_a, solid_base
from reitos.state.common.restored import RUNNING_CELL, shown
from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.state.common.user_code import is_own
from reitos.state.objects import built_in, by_attributes, findings, gaps, pickling_code, substitutes
from reitos.wording import stored_reasons
from reitos.wording.stored_reasons import LIBRARY_PREFIX, PART_PREFIX, UNCOPYABLE, stored_reason

COMPLETE_OR_MISSING = LIBRARY_PREFIX, "handlers of "  # a placeholder in these would break the library itself
PLACEHOLDERS_MAX = 2000  # in one variable; each costs a call of Python in every save
PATHS_MAX = 5  # that are reported for one variable and reason
REPEATS_MAX = 3  # a reducer may recreate the object to be cut each time
# The variable is saved later or in another way, or is restored from an earlier version.
NOT_A_LEAF_CODES = {"object-postponed", "object-cyclic", "object-left-out", "object-over-budget",
                    "object-destroyed-on-gpu"}
# Whoever holds one of these goes on reading it.
ITERATORS = stored_reason("unsaved-generator"), stored_reason("unsaved-loader-iterator")
LAYOUTS = (object, dict, list, tuple, set, frozenset, collections.OrderedDict, collections.defaultdict,
           collections.deque, types.SimpleNamespace)
HOLDERS = types.CellType, types.MethodType, functools.partial, property, staticmethod, classmethod
NEUTRAL_MODULES = "builtins", "abc", "typing", "collections", "collections.abc", "types", "argparse"
# Their objects lead to the whole process, and to the growing records of the save itself.
SAVING_PACKAGES = "reitos.kernel.", "reitos.state.saving.", "reitos.state.daemon."

Lost = dict[str, dict[str, str]]  # {variable: {path: why}}
Hidden = dict[int, tuple[object, str, str]]  # by id(): (what was replaced, its variable, why)

_hidden: Hidden | None = None
keeps_gaps = False


class Vital(str):
    """The reason for a placeholder that the notebook itself is likely to use, unlike a library's helper."""


@contextlib.contextmanager
def collecting() -> Iterator[Hidden]:
    """Yields the placeholders that a save has not reported: beneath closed objects, and in cells' results."""
    global _hidden
    outer, _hidden = _hidden, {}
    try:
        yield _hidden
    finally:
        _hidden = outer


@contextlib.contextmanager
def keeping_gaps() -> Iterator[None]:
    """Makes saves record each unsaveable object as a gap, and go on behind it."""
    global keeps_gaps
    outer, keeps_gaps = keeps_gaps, True
    try:
        yield
    finally:
        keeps_gaps = outer


def _is_barrier(v: object) -> bool:
    """An adapter leaves out what it can recreate, such as idle connections."""
    return any(map(adapters.rule_for, MRO(type(v)))) or substitutes.is_closed(v)


def find_hidden(hidden: Hidden, variables: Mapping[str, object]) -> Lost:
    """Those of `variables` that can use one of the `hidden` parts."""
    return {name: {f"{PART_PREFIX}{name}": hidden[found[0]][2]}
            for name, found in reach.find(variables, hidden.keys(), _is_barrier).items()}


def is_object_array(v: Any) -> bool:
    return class_name(type(v)) == ("numpy", "ndarray") and v.dtype.hasobject


class Planner:
    """For one save. `live` is the notebook's namespace."""

    def __init__(self, live: dict[str, Any], fallbacks: by_attributes.Fallbacks) -> None:
        self._live, self._fallbacks = live, fallbacks
        # By id(): (object, why). The encoder refuses these, and repeats a variable during which one was added.
        self.cuts: dict[int, tuple[object, str]] = {}
        self.additions: dict[int, object] = {}  # by id(): dicts of attributes that are set after a reducer
        self.must_repeat = False
        self._optional: dict[int, tuple[object, object]] = {}  # by id(): the arguments of may_omit()
        self._whole: set[int] = set()  # id() of those among them that may have no placeholder inside
        self._unsaveable_kinds: set[object] = set()
        self._count = self._repeats = self._cuts_before = 0

    def begin(self, is_repeated: bool) -> None:
        """Called before each attempt to write a variable."""
        if not is_repeated:
            self.cuts.clear()
            self._repeats = self._cuts_before = 0
        self._repeats += len(self.cuts) > self._cuts_before
        self._count, self._cuts_before, self.must_repeat = 0, len(self.cuts), False

    def may_omit(self, v: object, kind: object, is_whole: bool = False) -> bool:
        """For a part that a restore can recreate: whether one of its `kind` has failed to save.

        The first such failure repeats the variable. With `is_whole`, a failure within the part counts too.
        """
        self._optional[id(v)] = v, kind
        if is_whole:
            self._whole.add(id(v))
        return kind in self._unsaveable_kinds

    def _omit_optional(self, trail: Sequence[object]) -> bool:
        """Returns whether the variable is to be repeated without an optional part on the trail."""
        for part in reversed(trail):
            if id(part) in self._whole or (part is trail[-1] and id(part) in self._optional):
                kind = self._optional[id(part)][1]
                if kind not in self._unsaveable_kinds:
                    self._unsaveable_kinds.add(kind)
                    self.must_repeat = True
                    return True
        return False

    def _merely_holds(self, owner: Any) -> bool:
        tp = type(owner)
        if tp is types.FunctionType:
            return owner.__globals__ is self._live
        if is_a(owner, type):
            return tp in (type, abc.ABCMeta) and all(
                is_own(t) or class_name(t)[0] in NEUTRAL_MODULES for t in MRO(owner))
        if tp in HOLDERS or solid_base(tp) not in LAYOUTS:
            return tp in HOLDERS
        for base in MRO(tp):
            module, rule = str(class_name(base)[0]), adapters.rule_for(base)
            if is_own(base) or module in NEUTRAL_MODULES:
                continue
            if module.partition(".")[0] in sys.stdlib_module_names or (rule and rule.kind != "trimmed"):
                return False
            if not DICT(base).keys().isdisjoint(substitutes.WRAPPER_METHODS):
                return False
        if find(*class_name(tp)) is not tp or not pickling_code.methods(tp, by_attributes.METHODS):
            return True
        if id(tp) in self._fallbacks.candidates:
            return not self._fallbacks.applies_to(owner)
        return by_attributes.has_trusted_reducer(tp) or built_in.is_plain(tp)

    def _find_cut(self, owners: Sequence[object], trail: Sequence[object]) -> object:
        """No code looks at the elements of an object array, or at attributes that are added afterwards."""
        inside = set(map(id, owners))
        cut = None
        for v in trail[:-1]:
            if is_object_array(v) or id(v) in self.additions:
                cut = None
            elif cut is None and id(v) in inside and not self._merely_holds(v):
                cut = v
        return trail[-1] if cut is None else cut

    def _may_replace(self, v: object, error: BaseException, why: str, name: str) -> bool:
        if not (name.isidentifier() or keeps_gaps) or is_a(error, (SaveTooLarge, RecursionError)):
            return False
        is_tensor = any(class_name(t)[0] in ("torch", "torch.storage") and class_name(t)[1].endswith(
            ("Tensor", "Storage")) for t in MRO(type(v)))
        if is_tensor or stored_reasons.includes(why, NOT_A_LEAF_CODES):
            return False
        return self._count < PLACEHOLDERS_MAX

    def replace(self, error: BaseException, owners: Sequence[object], trail: Sequence[object], name: str,
                path: str, why: str, lost: Lost | None, is_resource: bool) -> How | None:
        """What to save for trail[-1], which has raised `error`. None fails this attempt at the variable."""
        v = trail[-1]
        is_ours = any(str(class_name(type(owner))[0]).startswith(SAVING_PACKAGES) for owner in owners)
        has_room = lost is not None and type(name) is str and not name.startswith(COMPLETE_OR_MISSING)
        becomes_gap = keeps_gaps and has_room and not is_ours and self._may_replace(v, error, why, name)
        if not becomes_gap and self._omit_optional(trail):  # a gap keeps the rest of the optional part
            return None
        if is_ours:
            return None
        if is_cut := id(v) in self.cuts:
            why = f"{class_name(type(v))[1]} {UNCOPYABLE} ({self.cuts[id(v)][1]})"
        if any(map(substitutes.is_closed, owners)) and (is_resource or not is_a(error, Unsaveable)):
            _hide(v, name, why)
            findings.report_gap(name, findings.Gap((v,), why, kind=findings.Kind.RENEWABLE))
            return AS_REDUCE, (substitutes.Lost, (path, why))
        if lost is None or not has_room:
            return None
        if keeps_gaps:
            return self._leave_gap(owners, trail, name, path, why, lost) if becomes_gap else None
        if is_a(v, type) and self.must_repeat:  # a class would ask for its unsaveable metaclass without end
            return None
        if not is_resource or not any(map(substitutes.outlives_resource, owners)):
            cut = self._find_cut(owners, trail)
            if cut is trail[0] or is_a(cut, type) or not self._may_replace(v, error, why, name):
                return None
            if cut is not v and self._repeats >= REPEATS_MAX:
                return None
            why = Vital(why)
        else:
            cut = v
        if not is_cut and self._fallbacks.add(trail):  # a reducer may avoid it
            self.must_repeat = True
            return None
        self._count += 1
        is_in_frames = name == RUNNING_CELL and type(why) is Vital
        if is_in_frames:
            findings.report_incomplete(name, f"{path}: {why}")
        is_certain = type(why) is Vital or why in ITERATORS
        holder = owners[-1] if owners else None
        findings.report_gap(name, findings.Gap(trail, f"{path}: {why}", is_certain, holder))
        if cut is not v:
            self.cuts[id(cut)], self.must_repeat = (cut, why), True
        elif not shown(name):
            _hide(v, name, why)
        elif list((paths := lost.setdefault(name, {})).values()).count(why) < PATHS_MAX:
            paths[path] = why
        if is_in_frames:  # a load names it only if what was asked for can reach it
            return AS_REDUCE, (substitutes.Lost, (substitutes.IN_FRAMES, str.__str__(why)))
        return AS_REDUCE, (substitutes.restore_lost, (path, str.__str__(why)))

    def _leave_gap(self, owners: Sequence[object], trail: Sequence[object], name: str, path: str, why: str,
                   lost: Lost) -> How:
        """As replace(). No reducer is tried in place of an object's attributes, because it may drop state."""
        v = trail[-1]
        self._count += 1
        how, kind = gaps.describe(v, path, why)
        if shown(name) and len(paths := lost.setdefault(name, {})) < PATHS_MAX:
            paths[path] = why
        holder = owners[-1] if owners else None
        findings.report_gap(name, findings.Gap(trail, f"{path}: {why}", True, holder, kind=kind))
        return how


def _hide(v: object, name: str, why: str) -> None:
    if _hidden is not None:
        _hidden[id(v)] = v, name, why
