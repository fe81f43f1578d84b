"""Chooses the values that a witness records, and finds them again by their paths.

A *probe* is the path from a variable of a running frame to a number, array or generator, with the role that the
value has in the loop. The search starts at every variable that the running code can read, is breadth first and
bounded, and runs none of the objects' code.
"""

from __future__ import annotations

import ast
import collections
import contextlib
import itertools
import re
import sys
import types
from collections.abc import Iterator
from typing import Any, NamedTuple

from reitos.autosave.checking.witness import places, samples
from reitos.autosave.checking.witness.samples import Fingerprint, Kind
from reitos.autosave.frames import call_stack, progress
from reitos.autosave.frames.call_stack import Level
from reitos.state.common.reflection import class_name, is_a, is_library_class, lookup
from reitos.state.common.user_code import is_own_module
from reitos.state.objects import attributes
from reitos.state.process import ambient, secret_values
from reitos.state.saving.effects import Walk

# These roles are stored.
BATCH = "batch"  # the item of the loop itself
GENERATOR = "generator"
PARAMETER = "parameter"
STATE = "state"  # another array that a later iteration may read
CARRIED = "carried"  # likewise, a number in a variable of the user's
OTHER = "other"
LIMITS = {BATCH: 6, GENERATOR: 12, PARAMETER: 24, STATE: 64, CARRIED: 24, OTHER: 24}

GLOBAL_GENERATOR = -1  # in place of a level
OBJECTS_MAX = 1500
DEPTH_MAX = 24
ITEMS_MAX = 32  # of one list or dict
ATTRIBUTES_MAX = 200
KEY = re.compile(r"[\w./ -]{1,60}")
# Their objects belong to the process, or are filled by other threads.
OUTSIDE = ("reitos.", "IPython.", "ipykernel.", "ipywidgets.", "traitlets.", "asyncio.", "logging.",
           "threading.", "queue.", "multiprocessing.", "concurrent.", "torch.utils.data.", "tqdm.", "rich.",
           "wandb.", "tensorboard", "torch.utils.tensorboard.", "matplotlib.", "pandas.", "torch._")
OPAQUE = str, bytes, type, types.ModuleType, types.BuiltinFunctionType, types.MethodType, type(None)
MODULE_TABLES = "_modules", "_parameters", "_buffers"  # PyTorch shows their items as attributes

Key = str | int  # ".name" for an attribute, "[name" for a dict's item, or an index
LAST = -1  # the index of a list's newest record


class Probe(NamedTuple):
    role: str
    level: int
    variable: str
    keys: tuple[Key, ...]

    @property
    def words(self) -> list[str]:
        """The variable, and the attributes and keys that follow it."""
        return [self.variable, *(key[1:] for key in self.keys if isinstance(key, str))]

    def describe(self) -> str:
        """Returns the path as code, as in `model.fc.weight`."""
        text = self.variable
        is_in_table = False
        for key in self.keys:
            if isinstance(key, int):
                text += f"[{key}]"
            elif key[0] == "[" and (not is_in_table or key[1:].isdecimal()):
                text += f"[{key[1:]}]" if is_in_table else f"[{key[1:]!r}]"
            elif key[1:] not in MODULE_TABLES:
                text += f".{key[1:]}"
            is_in_table = isinstance(key, str) and key[1:] in MODULE_TABLES
        return text


class Candidate(NamedTuple):
    probe: Probe  # with the role of an array there
    value: Any
    is_users: bool  # no object of a library lies on the path


def _closure_of(function: types.FunctionType) -> dict[str, object]:
    found = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # the cell is empty
            found[name] = cell.cell_contents
    return found


def _attributes_of(value: object) -> dict[str, object]:
    """Returns the attributes of an object, or the variables that a function has captured."""
    if type(value) is types.FunctionType:
        return _closure_of(value)
    if type(lookup(type(value), "__dict__")) is property:
        return {}
    return attributes.snapshot(value)


def _is_record(value: Any) -> bool:
    """Returns whether the value is a dict or tuple that starts with a number or a text, as a row does."""
    if type(value) not in (dict, tuple):
        return False
    return type(next(iter(value.values() if type(value) is dict else value), None)) in (int, float, str)


def _parts_of(value: Any) -> Iterator[tuple[Key, object]]:
    if is_a(value, (list, tuple)):
        base = list if is_a(value, list) else tuple
        if type(value) is list and value and _is_record(value[LAST]):
            yield LAST, value[LAST]
        yield from enumerate(itertools.islice(base.__iter__(value), ITEMS_MAX))
    elif is_a(value, dict):
        for key, part in list(itertools.islice(dict.items(value), ITEMS_MAX)):
            if type(key) is str and KEY.fullmatch(key):
                yield f"[{key}", part
            elif type(key) is int:
                yield key, part
    if type(value) not in (list, tuple, dict) and not f"{class_name(type(value))[0]}.".startswith(OUTSIDE):
        for name, part in list(itertools.islice(_attributes_of(value).items(), ATTRIBUTES_MAX)):
            if type(name) is str:
                yield f".{name}", part


def _part_at(value: Any, key: Key) -> object:
    if isinstance(key, str) and key[0] == ".":
        return _attributes_of(value).get(key[1:])
    if is_a(value, dict):
        return dict.get(value, key if isinstance(key, int) else key[1:])
    if isinstance(key, int) and is_a(value, (list, tuple)):
        base: Any = list if is_a(value, list) else tuple
        return base.__getitem__(value, key) if max(key, 0) < base.__len__(value) else None
    return None


def _is_worth_visiting(value: object) -> bool:
    """Leaves out most of what a PyTorch module holds: flags, and empty tables of hooks."""
    if is_a(value, OPAQUE):
        return False
    if type(value) is types.FunctionType:
        return value.__closure__ is not None and is_own_module(value.__globals__.get("__name__"))
    return not is_a(value, dict) or dict.__len__(value) > 0  # type: ignore[arg-type]


def _role_of(candidate: Candidate, kind: Kind) -> str | None:
    probe = candidate.probe
    if kind is Kind.GENERATOR:
        return GENERATOR
    if kind is Kind.PARAMETER:
        return PARAMETER
    if kind is Kind.ARRAY:
        return probe.role
    if not candidate.is_users:
        return None  # libraries keep timings and statistics
    return CARRIED if probe.role == STATE and not probe.keys else OTHER


def _search(roots: list[Candidate], seen: set[int]) -> Iterator[Probe]:
    """Yields the probes below the roots, nearest first. A root counts even if its value has been seen."""
    waiting = collections.deque(roots)
    visited = 0
    while waiting:
        candidate = waiting.popleft()
        probe, value, is_users = candidate
        is_unset = value is None or (type(value) is list and not value)  # a later step may give it a number
        if kind := Kind.NUMBER if is_unset else samples.classify(value):
            if role := _role_of(candidate, kind):
                yield probe._replace(role=role)
            continue
        visited += 1
        if visited > OBJECTS_MAX or len(probe.keys) >= DEPTH_MAX:
            continue
        is_users = is_users and not is_library_class(type(value))
        for key, part in _parts_of(value):
            if type(part) in (int, float, bool):
                if not is_users:
                    continue
            elif id(part) in seen or not _is_worth_visiting(part):
                continue
            seen.add(id(part))
            waiting.append(Candidate(Probe(probe.role, probe.level, probe.variable, (*probe.keys, key)), part,
                                     is_users))


def _assigned_in(code: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(code) if isinstance(node, ast.Name) and type(node.ctx) is ast.Store}


def _variables_of(level: Level, namespace: dict[str, object]) -> tuple[dict[str, object], set[str]]:
    """Returns what the level's code can read, and those of the names that it assigns before any use."""
    frame = level.frame
    variables = progress.variables_of(frame) if level.definition else {}
    own_names = set(variables)
    if not call_stack.is_toolkit(frame):
        own_names.update(frame.f_code.co_names)
        reached = Walk(frame.f_globals)
        reached.code(frame.f_code)
        for value in variables.values():
            reached.value(value)
        variables = {name: frame.f_globals[name] for name in sorted(reached.names)} | variables
        for node in level.path:
            if isinstance(node, (ast.For, ast.While)):  # it may assign a variable only after the savepoint
                variables |= dict.fromkeys(sorted(_assigned_in(node) - variables.keys()))
    if frame.f_globals is namespace:
        variables = {name: value for name, value in variables.items() if name not in ambient.excluded}
    return variables, own_names - level.live_variables()


def _find_roots(levels: list[Level], namespace: dict[str, object]) -> dict[str, list[Candidate]]:
    """Returns the variables by role, from the innermost level outwards."""
    loop = places.own_loop(levels)
    targets = _assigned_in(getattr(loop, "target", ast.Pass()))
    roots: dict[str, list[Candidate]] = {BATCH: [], STATE: [], OTHER: []}
    known: set[tuple[str, int]] = set()
    for index, level in reversed(list(enumerate(levels))):
        variables, dead = _variables_of(level, namespace)
        is_users = not call_stack.is_toolkit(level.frame)
        for name, value in variables.items():
            if (name, id(value)) in known or name.startswith("__"):
                continue
            if value is not None and not _is_worth_visiting(value):
                continue
            known.add((name, id(value)))
            role = OTHER if name in dead else STATE
            if level is levels[-1] and name in targets:
                role = BATCH
            roots[role].append(Candidate(Probe(role, index, name, ()), value, is_users))
    return roots


def _spread(probes: list[Probe], limit: int) -> list[Probe]:
    """Returns up to `limit` probes, which are shared among the variables and spread over each of them."""
    groups: dict[tuple[int, str, bool], list[Probe]] = {}
    for probe in probes:
        groups.setdefault((probe.level, probe.variable, LAST in probe.keys), []).append(probe)
    chosen: list[Probe] = []
    for index, group in enumerate(sorted(groups.values(), key=len)):
        share = min(len(group), -((len(chosen) - limit) // (len(groups) - index)))
        chosen += [group[number * len(group) // share] for number in range(share)]
    return chosen


def choose(levels: list[Level], namespace: dict[str, object]) -> list[Probe]:
    """Returns the probes for a loop. The last level is at its boundary."""
    excluded = {id(namespace[name]) for name in ambient.excluded if name in namespace}
    roots = _find_roots(levels, namespace)
    generators = samples.global_generators()
    found = [Probe(GENERATOR, GLOBAL_GENERATOR, name, ()) for name in generators]
    found += _search(roots[BATCH], set(excluded))
    seen = {*excluded, id(namespace), id(sys.modules), *map(id, generators.values())}
    seen.update(id(root.value) for root in roots[STATE])
    found += _search(roots[STATE], seen)
    found += _search(roots[OTHER], seen)
    chosen = []
    for role, limit in LIMITS.items():
        chosen += _spread([probe for probe in found if probe.role == role], limit)
    words = "\n".join(word for probe in chosen for word in probe.words)
    if secret_values.masked_text(words) != words:
        return [probe for probe in chosen if secret_values.masked_text(repr(probe)) == repr(probe)]
    return chosen


class Reader:
    """Takes fingerprints at one pass. Drop it before the loop goes on, because it holds the variables."""

    def __init__(self, levels: list[Level]) -> None:
        self._levels = levels
        self._variables: dict[int, dict[str, object]] = {GLOBAL_GENERATOR: samples.global_generators()}

    def _find_variable(self, probe: Probe) -> object:
        if probe.level == GLOBAL_GENERATOR:
            return self._variables[GLOBAL_GENERATOR].get(probe.variable)
        level = self._levels[probe.level]
        code = level.frame.f_code
        if not level.definition or probe.variable not in code.co_varnames + code.co_cellvars + code.co_freevars:
            return level.frame.f_globals.get(probe.variable)
        if probe.level not in self._variables:
            self._variables[probe.level] = progress.variables_of(level.frame)
        return self._variables[probe.level].get(probe.variable)

    def read(self, probe: Probe) -> Fingerprint | None:
        """Returns the fingerprint of the value at the probe's path, or None if there is no such value now."""
        value = self._find_variable(probe)
        for key in probe.keys:
            value = _part_at(value, key)
        return samples.take(value)
