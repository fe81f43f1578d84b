"""Decides whether a savepoint has all that the rest of its cell can reach.

The search starts at the saved frames: their variables, their stacks and the global variables that they will
read. It runs only if the savepoint lacks something, or has something inexact. What it reaches is judged thus:

| Reached                                                          | Obstacle                       |
| A variable that is not saved, or a part that became a placeholder | certain                        |
| A resource that only a library's object holds, such as its thread | Inexact: it may never be used |
| Lost library state that the user's code calls on                  | certain                        |
| Lost library state that another library's reached code calls on   | certain                        |
| Lost library state of a package that is only reached              | Inexact                        |
| An object that is restored inexactly                              | Inexact                        |

A savepoint may also lack state that is outside all objects. The one known case is cuDNN's dropout state
(state/pytorch/recurrent_dropout.py). It lasts for a whole training, so there is no exact savepoint to wait for.
In a notebook it is an Inexact obstacle. Scripts and ranks start over after one of those, so they keep their
savepoints, which record the reason as a *caveat*. So does a notebook that has accepted inexact results. A run
with a caveat continues only with the user's consent, and never steps aside. The search errs towards a caveat:
it cannot tell that a program seeds the GPU again before the next pass.
"""

from __future__ import annotations

import ast
import functools
import sys
import types
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from reitos.autosave.checking.reach import episodes, obstacles
from reitos.autosave.checking.reach.obstacles import LOOPS, Inexact
from reitos.autosave.frames.call_stack import Level, is_library
from reitos.autosave.frames.position import Position
from reitos.state.common import continue_options
from reitos.state.common.host import Host
from reitos.state.common.reflection import MRO, is_a
from reitos.state.common.restored import RUNNING_CELL, shown
from reitos.state.common.user_code import is_own
from reitos.state.frames.remainder import Remainder
from reitos.state.objects import attributes, parts, substitutes
from reitos.state.objects.findings import Findings, Gap
from reitos.state.objects.reachable import Reachable
from reitos.state.process import caches, library_state
from reitos.state.pytorch import recurrent_dropout
from reitos.wording.messages import message

VISITS_MAX = 1_000_000  # objects, the nearest first
READS_ANY_ATTRIBUTE = {"__dict__", "vars"}
CALL_DEPTH = 3  # as from log() through a helper to the variable

Caller = tuple[types.CodeType, dict[str, Any]]  # with its global variables


# ---- whether one library's code uses another's state, as a trainer uses a tracker's run ----
# These functions compare names in compiled code, and run none of it.


def _methods_of(classes: Iterable[type]) -> Iterator[Caller]:
    """Yields the methods that may yet be called on instances of these classes."""
    bases = {id(base): base for kind in classes for base in MRO(kind)}
    for base in bases.values():
        for name, value in list(vars(base).items()):
            if type(value) is types.FunctionType and name != "__init__":
                yield value.__code__, value.__globals__


def _package(module: object) -> str:
    return str(module).partition(".")[0]


def _names_leading_to(path: str) -> set[str]:
    """Returns the name of the state, and those of the functions that use it in its module or package."""
    module, _, name = path.rpartition(".")
    codes = caches.module_codes(module) + caches.module_codes(_package(path))
    names = {name}
    for _ in range(CALL_DEPTH):
        names |= {code.co_name for code in codes if not names.isdisjoint(code.co_names)} - {"__init__"}
    return names


def _mentions(caller: Caller, package: str) -> bool:
    code, scope = caller
    for name in code.co_names:
        value: Any = scope.get(name)
        origin = name.lstrip("_")  # as in `self._tracker`, or in a local import
        if is_a(value, types.ModuleType):
            origin = vars(value).get("__name__")
        elif type(value) is types.FunctionType:
            origin = value.__module__
        if _package(origin) == package:
            return True
    return False


def _is_used(path: str, callers: Iterable[Caller]) -> bool:
    """Returns whether a caller from another package uses the library state with this dotted name."""
    package = _package(path)
    names = _names_leading_to(path)
    for code, scope in callers:
        if _package(scope.get("__name__")) == package or names.isdisjoint(code.co_names):
            continue
        if _mentions((code, scope), package):
            return True
    return False


# ---- what the cell needs ----


def _attributes_in(statements: Iterable[ast.AST]) -> Iterator[str]:
    for statement in statements:
        for node in ast.walk(statement):
            if isinstance(node, ast.Attribute):
                yield node.attr
            elif isinstance(node, ast.Constant) and type(node.value) is str:
                yield node.value


def _calls_on(reached: Reachable, path: str) -> bool:
    """Whether the user's code uses this attribute of a library, or calls a function that does."""
    package, _, rest = path.partition(".")
    if package not in reached.named_packages:
        return False
    if "." not in rest:  # the state of the package itself, such as its current run or connection
        return True
    module, _, name = path.rpartition(".")
    users = caches.codes_using(name, module, None) if module in sys.modules else []
    return not reached.attributes.isdisjoint((name, *(code.co_name for code in users)))


class Needs:
    """`levels` is empty unless the cell is at a loop's boundary. `ahead`: its statements to come, if so."""

    def __init__(self, position: Position, namespace: dict[str, object], found: Findings, levels: list[Level],
                 ahead: Iterable[ast.stmt] = ()) -> None:
        self._position, self._namespace, self._found = position, namespace, found
        self._levels, self._ahead = levels, list(ahead)
        self.blamed: str | None = None  # the variable whose refused objects find_obstacle() has found certain

    @property
    def found(self) -> Findings:
        return self._found

    @property
    def levels(self) -> list[Level]:
        return self._levels

    @functools.cached_property
    def _reached(self) -> Reachable:
        position = self._position
        watched = [id(gap.trail[-1]) for gaps in self._found.gaps.values() for gap in gaps]
        reached = Reachable(self._namespace, VISITS_MAX, watched, substitutes.is_closed)
        reached.attributes.update(_attributes_in(self._ahead))
        reached.add_variables(position["needs"], self._namespace)
        for call, names in zip(position["functions"], obstacles.name_locals(position, self._namespace)):
            for name, value in {**call["variables"], **call["cells"]}.items():
                reached.add(value, names[name])
            reached.add(call["stack"], LOOPS)
        reached.add(position["top_levels"], LOOPS)
        for level in self._levels:
            scope = level.frame.f_globals
            if is_library(level.frame.f_code):
                reached.packages.add(str(scope.get("__name__")).partition(".")[0])
                continue
            reached.attributes.update(_attributes_in(Remainder(level.map.body, level.point).statements))
            own = level.definition.variables if level.definition else ()
            reached.add_variables(level.live_variables().difference(own) & scope.keys(), scope)
        reached.search()
        for name, entry in library_state.collect().items():
            if name.startswith(library_state.STATE) and _calls_on(reached, library_state.path_in(name)):
                reached.add(entry, name)
        reached.search()
        return reached

    def search(self) -> Reachable:
        """Returns all that the rest of the cell can reach."""
        return self._reached

    def reaches(self, value: object) -> bool:
        return id(value) in self._reached.labels

    def list_trimmed(self) -> list[str]:
        """Returns the labels of the reached objects whose reducers leave out an attribute."""
        return [label for key in self._found.trimmed if (label := self._reached.labels.get(key))]

    def find_missing(self, missing: Mapping[str, str]) -> str | None:
        """Returns the one of the `missing` variables and library states that the cell is sure to need."""
        for name in (*self._position["needs"], RUNNING_CELL):
            if name in missing:
                return name
        for name in missing:
            if name.startswith(library_state.STATE):
                if _calls_on(self._reached, library_state.path_in(name)):
                    return name
            elif " " not in name and name in self._reached.variables:
                return name
        return None

    def _is_unused_attribute(self, gap: Gap) -> bool:
        """Whether only an instance of the user's class holds it, and only the constructor has used it."""
        holder, part, reached = gap.holder, gap.trail[-1], self._reached
        if holder is None or not is_own(type(holder)):
            return False
        held = attributes.instance_dict(holder)
        names = {name for name, value in held.items() if value is part}
        if not names or not reached.is_complete or not reached.referrers[id(part)] <= {id(holder), id(held)}:
            return False
        read = reached.attributes.union(*(parts.known_to(base) for base in MRO(type(holder))
                                          if not is_own(base)))
        return names.isdisjoint(read) and READS_ANY_ATTRIBUTE.isdisjoint(reached.attributes | reached.variables)

    def list_gaps(self) -> Iterator[tuple[str, Gap]]:
        """Yields each gap that the rest of the cell can reach, with the variable to blame."""
        for variable, gaps in self._found.gaps.items():
            for gap in gaps:
                labels = self._reached.labels
                label = next((labels[id(v)] for v in gap.trail if labels.get(id(v))), None)
                if label is None or self._is_unused_attribute(gap):
                    continue
                if gap.only_through and self._reached.attributes.isdisjoint(gap.only_through):
                    continue
                yield variable if shown(variable) and variable.isidentifier() else label, gap

    def _is_certain(self, gap: Gap) -> bool:
        if gap.is_certain or gap.holder is None:
            return gap.is_certain
        held = attributes.instance_dict(gap.holder)
        return any(value is gap.trail[-1] and name in self._reached.attributes for name, value in held.items())

    def _is_used_by_library(self, path: str) -> bool:
        """Returns whether a running function, or a method of a reached object, calls on this library state."""
        running = [(level.frame.f_code, level.frame.f_globals) for level in self._levels]
        return _is_used(path, [*running, *_methods_of(self._reached.classes)])

    def find_obstacle(self, missing: Mapping[str, str]) -> str | None:
        """Called once the state is encoded. `missing`: the variables that it lacks, and why."""
        position, levels, found = self._position, self._levels, self._found
        missing = {**missing, **found.incomplete}
        if name := self.find_missing(missing):
            self.blamed = name
            return obstacles.describe_unsaved(name, missing[name], position, levels, found.owners.get(name))
        doubts: list[str] = []
        for name, gap in self.list_gaps():
            text = obstacles.describe_unsaved(name, gap.why, position, levels, gap.owner)
            if self._is_certain(gap):
                self.blamed = found.variable_with_placeholder(gap)
                return text
            doubts.append(message("part-unsaved", why=text))
        if not levels:  # between statements, the rest only causes a notice
            return None
        if continue_options.INEXACT in continue_options.chosen():
            return self.find_inexact()
        for name, why in missing.items():
            if not name.startswith(library_state.STATE):
                continue
            path = library_state.path_in(name)
            text = obstacles.describe_unsaved(name, why, position, levels, None)
            if self._is_used_by_library(path):
                return text
            if path.partition(".")[0] in self._reached.packages:
                doubts.append(text)
        if doubts:
            return Inexact(doubts[0])
        return self.find_inexact()

    def find_inexact(self) -> str | None:
        """Returns an Inexact, unless the object would fail when it is next used."""
        inexact = []
        for key, (value, cause) in self._found.inexact.items():
            if name := self._reached.labels.get(key):
                text = message("value-inexact", name=name, cause=cause)
                if episodes.is_environment(value) and episodes.steps_before_reset(self._levels):
                    return message("inexact-in-episode", why=text)
                inexact.append((self._namespace.get(name) is not value, text))
        if not inexact or continue_options.INEXACT in continue_options.chosen():
            return None
        return Inexact(min(inexact, key=lambda each: each[0])[1])

    def find_caveat(self) -> str | None:
        """Returns why a continued run may give other results, or None. Call it once the state is encoded."""
        if not recurrent_dropout.is_cudnn_in_use():
            return None
        has_layers = any(map(recurrent_dropout.is_layer, self._found.classes))
        if not has_layers and not recurrent_dropout.may_be_seeded():
            return None
        reached = self._reached
        names = reached.attributes | reached.variables
        may_train_again = ("train" in reached.attributes
                           or any(map(recurrent_dropout.is_optimizer, reached.classes)))
        for layer in reached.instances(recurrent_dropout.is_layer):
            if recurrent_dropout.check_layer(layer) and (layer.training or may_train_again):
                return message("cudnn-dropout-unsaved", name=reached.labels[id(layer)])
        if recurrent_dropout.may_be_seeded() and names & recurrent_dropout.LAYER_NAMES:
            return message("cudnn-dropout-inherited")
        return None


def obstacle_for(caveat: str | None, host: Host) -> Inexact | None:
    """Returns the obstacle that the caveat is for this host, if it is one."""
    if caveat is None or host.is_script or continue_options.INEXACT in continue_options.chosen():
        return None
    return Inexact(caveat)
