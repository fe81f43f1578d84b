"""Connects calls with functions, and reads of attributes with their assignments, by name.

The user's code may reach any function or attribute, and a library's only those of its own package.

scanner.py collects both ends, and connect() adds the edges to the graph (flow.py). For `wait(start)` and `def
wait(since)`, it makes `start` a source of `since`.
"""

from __future__ import annotations

import collections
from dataclasses import dataclass, field
from typing import NamedTuple

from reitos.autosave.clocks.flow import USER, Flow, Kind, Node

# The scope of a field is one of these kinds, together with a name.
CLASS = "class"  # `self.start` in the class Timer has the scope (CLASS, "Timer")
HOLDER = "holder"  # `state.start`, where the class is not known, has (HOLDER, "state")
ENTRY = "entry"  # `state["start"]` has (ENTRY, "state")
ANY_KEY = "*"  # the name of an entry whose key is computed


@dataclass
class Function:
    """The nodes of a function's parameters and result. A constructor has no result."""

    package: str
    positional: list[Node]  # without `self`
    named: dict[str, Node]
    result: Node | None


@dataclass
class Call:
    """The nodes of a call's arguments and result."""

    names: list[str]  # of the function, or of the classes whose constructor it is
    positional: list[Node]
    named: dict[str, Node]
    result: Node


@dataclass
class AssignedField:
    """An attribute that some code assigns."""

    kind: str  # CLASS or HOLDER
    owner: str  # the name of that class or holder
    node: Node


class Read(NamedTuple):
    """An attribute that some code reads."""

    package: str  # of that code
    owner: str  # the object's class, or empty if that is not known
    attribute: str


@dataclass
class Links:
    """The functions, calls and reads that the scanners have found."""

    flow: Flow
    functions: dict[str, list[Function]] = field(default_factory=lambda: collections.defaultdict(list))
    bases: dict[str, set[str]] = field(default_factory=lambda: collections.defaultdict(set))
    plain_holders: set[str] = field(default_factory=set)  # the names of SimpleNamespace objects
    calls: list[Call] = field(default_factory=list)
    reads: dict[Read, Node] = field(default_factory=dict)

    def read(self, package: str, owner: str, attribute: str) -> Node:
        """Returns the node for reads of an attribute. `owner` is the object's class, or empty if unknown."""
        return self.reads.setdefault(Read(package, owner, attribute), Node(Kind.VALUE, package))

    def connect(self) -> None:
        """Adds the edges for all calls and attributes. Call it once, after all code is scanned."""
        for call in self.calls:
            self._connect_call(call)
        fields = collections.defaultdict(list)
        for (scope, attribute), node in self.flow.places.items():
            if isinstance(scope, tuple) and scope[0] in (CLASS, HOLDER):
                kind, owner = scope
                fields[attribute].append(AssignedField(kind, owner, node))
        for read, node in self.reads.items():
            for assigned in fields[read.attribute]:
                if self._may_see(read, assigned):
                    node.take(assigned.node)

    def _may_see(self, read: Read, assigned: AssignedField) -> bool:
        """Returns whether a read and an assignment of the same attribute may concern the same object."""
        if read.owner:
            if assigned.kind == CLASS:
                return self._are_related(read.owner, assigned.owner)
            if assigned.owner in self.plain_holders:
                return False
        return read.package in (USER, assigned.node.package)

    def _are_related(self, first: str, second: str) -> bool:
        """Returns whether two classes are the same, or one inherits from the other."""
        return second in self._lineage(first) or first in self._lineage(second)

    def _lineage(self, name: str) -> list[str]:
        """Returns the name of a class, followed by those of its ancestors from the nearest."""
        found = [name]
        for each in found:
            found += sorted(self.bases[each].difference(found))
        return found

    def _find(self, name: str, package: str) -> list[Function]:
        """Returns the functions that a call of `name` may run. A class may inherit its constructor."""
        for each in self._lineage(name):
            if found := [function for function in self.functions[each] if package in (USER, function.package)]:
                return found
        return []

    def _connect_call(self, call: Call) -> None:
        """Connects arguments with parameters. An argument that no known parameter takes escapes."""
        functions = [function for name in call.names for function in self._find(name, call.result.package)]
        passed = set()
        for function in functions:
            pairs = list(zip(function.positional, call.positional, strict=False))
            pairs += [(function.named[name], call.named[name]) for name in call.named.keys() & function.named]
            for parameter, argument in pairs:
                parameter.take(argument)
                parameter.is_parameter = True
                passed.add(argument)
            call.result.take(function.result or Node(Kind.UNKNOWN))
        for argument in {*call.positional, *call.named.values()} - passed:
            argument.escapes = True
        if not functions:
            call.result.take(Node(Kind.UNKNOWN))
