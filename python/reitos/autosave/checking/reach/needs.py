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
"""

from __future__ import annotations

import ast
import functools
import sys
from collections.abc import Iterable, Iterator, Mapping

from reitos.autosave.checking.reach import episodes, library_callers, obstacles
from reitos.autosave.checking.reach.obstacles import LOOPS, Inexact
from reitos.autosave.frames.call_stack import Level, is_library
from reitos.autosave.frames.position import Position
from reitos.state.common import continue_options
from reitos.state.common.reflection import MRO
from reitos.state.common.restored import RUNNING_CELL, shown
from reitos.state.common.user_code import is_own
from reitos.state.frames.remainder import Remainder
from reitos.state.objects import attributes, parts, substitutes
from reitos.state.objects.findings import Findings, Gap
from reitos.state.objects.reachable import Reachable
from reitos.state.process import caches, library_state
from reitos.wording.messages import message

VISITS_MAX = 1_000_000  # objects, the nearest first
READS_ANY_ATTRIBUTE = {"__dict__", "vars"}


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
        return library_callers.is_used(path, [*running, *library_callers.methods_of(self._reached.classes)])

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
                text = message("value-inexact", name=name, cause=cause,
                               use=obstacles.use_of(name, self._levels))
                if episodes.is_environment(value) and episodes.steps_before_reset(self._levels):
                    return message("inexact-in-episode", why=text)
                inexact.append((self._namespace.get(name) is not value, text))
        if not inexact or continue_options.INEXACT in continue_options.chosen():
            return None
        return Inexact(min(inexact, key=lambda each: each[0])[1])
