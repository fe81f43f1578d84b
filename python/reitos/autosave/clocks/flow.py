"""A graph of where values go in some code, and which of them are readings of a clock.

A *reading* is a point in time: what a clock returned, plus or minus a duration. A deadline is one too. A
*measurement* is a sum or comparison in which readings cancel out, such as `time() - start` or
`time() < deadline`. Its result stays the same if all its readings move by the same amount.

The graph ignores the order of statements, and connects calls and attributes by name. It therefore shows more
paths than exist, and the saved values have the last word.

A *place* is the node of a variable, a field or a function's result. For `deadline = time() + 60`, the place
`deadline` has one source: a SUM whose `added` terms are the call and a NUMBER.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Callable, Collection, Hashable, Iterable
from dataclasses import dataclass, field

from reitos.analysis.clock_functions import Clock

USER = ""  # the package of the user's own code
ROUNDS = 4  # see Flow.solve()
QUERIES_CPU_S = 20.0  # for all queries of one graph, while the training waits to continue


class Kind(enum.Enum):
    VALUE = enum.auto()  # of an expression
    LOCAL = enum.auto()
    GLOBAL = enum.auto()
    RESULT = enum.auto()  # of a function
    FIELD = enum.auto()  # an attribute, or an entry of a dict
    SUM = enum.auto()
    COMPARISON = enum.auto()
    PRODUCT = enum.auto()
    NUMBER = enum.auto()  # a literal
    BLANK = enum.auto()  # zero, infinity or None, which never move
    UNKNOWN = enum.auto()


@dataclass(eq=False)
class Node:
    """An expression or a place."""

    kind: Kind
    package: str = USER
    sources: list[Node] = field(default_factory=list)  # it may have the value of each
    added: list[Node] = field(default_factory=list)  # the terms of a sum or comparison
    subtracted: list[Node] = field(default_factory=list)
    users: list[Node] = field(default_factory=list)  # the nodes that have it in one of those lists
    clocks: set[Clock] = field(default_factory=set)  # it is a call of these
    escapes: bool = False  # its value goes where the graph does not follow, as into a list or a string
    is_parameter: bool = False
    is_zero: bool = False
    loop: object = None  # the innermost one around a sum or comparison
    renewed_in: list[object] = field(default_factory=list)  # the innermost loops around its assignments

    def take(self, source: Node) -> None:
        """Records that this node may get the value of `source`."""
        self.sources.append(source)
        source.users.append(self)

    @property
    def terms(self) -> list[Node]:
        return self.added + self.subtracted


@dataclass
class Limit:
    """A comparison that may decide how much work is done."""

    node: Node
    scope: Hashable  # of the code that it is in
    module: str


@dataclass
class Origins:
    """What the code may have assigned to some places."""

    clocks: set[Clock] = field(default_factory=set)
    may_be_duration: bool = False  # a literal, or the result of a measurement
    may_be_foreign: bool = False  # a value from code that the graph does not follow
    may_be_count: bool = False  # or any other number that nothing in the graph explains
    is_scaled: bool = False  # a reading was multiplied or divided


def closure(start: Iterable[Node], following: Callable[[Node], Iterable[Node]]) -> set[Node]:
    """Returns the `start` nodes, and all that repeated calls of following(node) lead to."""
    found = set(start)
    waiting = list(found)
    while waiting:
        for node in following(waiting.pop()):
            if node not in found:
                found.add(node)
                waiting.append(node)
    return found


class Flow:
    """The graph. scanner.py fills it, and solve() must run before any query.

    Queries raise TimeoutError once they have used QUERIES_CPU_S.
    """

    def __init__(self) -> None:
        self.places: dict[tuple[Hashable, str], Node] = {}  # by scope and name
        self.clock_functions: list[tuple[Node, Clock]] = []  # the expressions that name a clock
        self.calls: dict[Node, list[Node]] = {}  # what is called -> the results
        self.limits: list[Limit] = []
        self.own_reads: dict[tuple[str, str], Node] = {}  # `self.attribute`, by class and attribute
        self.used_whole: set[str] = set()  # the user's names that occur other than before a dot or bracket
        self.listed: set[str] = set()  # the names and classes whose attributes the user's code lists
        self.readings: set[Node] = set()
        self.measurements: set[Node] = set()
        self.unbalanced: set[Node] = set()  # these set a reading against something else
        self.present: set[Node] = set()  # these can come from a clock without having been kept in an object
        self._calls_of_clocks: list[Node] = []
        self._from_clocks: set[Node] = set()  # all that depends on one
        self._deadline = 0.0  # of time.thread_time()

    def place(self, scope: Hashable, name: str, kind: Kind, package: str) -> Node:
        """Returns the node for a name in a scope, which is created on first use."""
        if (scope, name) not in self.places:
            self.places[scope, name] = Node(kind, package)
        return self.places[scope, name]

    def _find_calls_of_clocks(self) -> None:
        """Marks each call of a clock, also through an alias such as `timer = time.time`."""
        for function, clock in self.clock_functions:
            for alias in closure([function], lambda node: node.users):
                for result in self.calls.get(alias, ()):
                    result.clocks.add(clock)
                    self._calls_of_clocks.append(result)

    def solve(self) -> None:
        """Computes `readings`, `present`, `measurements` and `unbalanced`."""
        self._deadline = time.thread_time() + QUERIES_CPU_S
        self._find_calls_of_clocks()
        self._from_clocks = closure(self._calls_of_clocks, lambda node: node.users)
        # `a - b` is a reading only if b is not one, so each round judges b by the round before.
        previous = None
        for _ in range(ROUNDS):
            previous = self._find_readings(previous)
        assert previous is not None
        self.readings = previous
        self.present = self.derived(self._calls_of_clocks, lambda node: node.kind is Kind.FIELD)
        for node in {user for reading in self.readings for user in reading.users if user.terms}:
            balance = _count(node.added, self.readings) - _count(node.subtracted, self.readings)
            if balance == 0:
                self.measurements.add(node)
            elif balance != 1 or node.kind is Kind.COMPARISON:
                self.unbalanced.add(node)

    def _find_readings(self, previous: set[Node] | None) -> set[Node]:
        """Returns the nodes that may be readings, given those of the previous round.

        A sum is a reading if it adds more readings than it subtracts. The first round, in which `previous` is
        None, takes every subtracted term for a reading.
        """
        found = set(self._calls_of_clocks)
        waiting = list(found)
        while waiting:
            for user in waiting.pop().users:
                if user in found or user.kind is Kind.COMPARISON:
                    continue
                cancelled = len(user.subtracted) if previous is None else _count(user.subtracted, previous)
                if user.kind is not Kind.SUM or _count(user.added, found) > cancelled:
                    found.add(user)
                    waiting.append(user)
        return found

    def search(self, start: Iterable[Node], following: Callable[[Node], Iterable[Node]]) -> set[Node]:
        """Returns closure(start, following), unless the queries' time has run out."""
        if time.thread_time() > self._deadline:
            raise TimeoutError("the program is too large")
        return closure(start, following)

    def behind(self, nodes: Iterable[Node], stops: Callable[[Node], bool] | None = None) -> set[Node]:
        """Returns the readings among `nodes`, and those from which they derive.

        A node for which stops(node) is true is included, but not followed further.
        """
        def earlier(node: Node) -> Iterable[Node]:
            if stops is not None and stops(node):
                return ()
            return self.readings.intersection(node.sources + node.added)

        return self.search(self.readings.intersection(nodes), earlier)

    def derived(self, nodes: Iterable[Node], stops: Callable[[Node], bool] | None = None) -> set[Node]:
        """Returns each node for which behind([node], stops) has one of `nodes`.

        One search from this end replaces a search from each term, which takes minutes in a large program.
        """
        def later(node: Node) -> Iterable[Node]:
            for user in self.readings.intersection(node.users):
                if stops is not None and stops(user):
                    continue
                if user.kind is not Kind.SUM or node in user.added:
                    yield user

        return self.search(self.readings.intersection(nodes), later)

    def ahead(self, nodes: Iterable[Node]) -> set[Node]:
        """Returns `nodes`, and the readings that derive from them."""
        return self.search(nodes, lambda node: self.readings.intersection(node.users))

    def inputs(self, node: Node) -> list[Node]:
        """Returns the sources and terms of a node that depend on a clock.

        A parameter that gets both durations and other values has no inputs: a class of meters may average times
        and losses, but no single meter mixes the two.
        """
        found = [each for each in node.sources + node.terms if each in self._from_clocks]
        if node.is_parameter and node not in self.readings:
            if any(source.sources and source not in self._from_clocks for source in node.sources):
                return []
        return found

    def terms_against(self, nodes: set[Node]) -> list[Node]:
        """Returns all terms of the measurements that have a term among `nodes`."""
        return [term for node in self.measurements if not nodes.isdisjoint(node.terms) for term in node.terms]

    def origins(self, nodes: Collection[Node]) -> Origins:
        """Returns which clocks, and which other kinds of value, may reach the nodes."""
        found = Origins()
        readings = self.behind(nodes)
        for node in readings:
            found.clocks |= node.clocks
            found.is_scaled |= node.kind is Kind.PRODUCT
        assigned = [source for node in readings if not node.clocks for source in node.sources]
        others = {*nodes, *assigned} - readings
        for node in closure(others, lambda node: node.sources):
            if node.kind is Kind.NUMBER or node in self.measurements:
                found.may_be_duration = True
            elif node.kind in (Kind.UNKNOWN, Kind.SUM):
                found.may_be_foreign = True
            if not node.sources and node.kind not in (Kind.BLANK, Kind.RESULT):
                found.may_be_count = True
        summed = readings.intersection(term for node in readings for term in node.added)
        for node in closure(summed, lambda node: () if node.clocks else node.sources):
            found.may_be_count |= node.is_zero  # as in `t = 0` and `t += 1`
        return found

    def is_renewed(self, place: Node, loop: object, among: set[Node]) -> bool:
        """Returns whether `place` is the later time in its measurements `among` these nodes.

        An example is `now` in `now - start`, if the loop assigns `now` and does not assign `start`.
        """
        if loop not in place.renewed_in:
            return False
        for user in among.intersection(place.users):
            for other in self.readings.intersection(user.terms) - {place}:
                if other.clocks or loop in other.renewed_in:
                    return False
        return True


def _count(nodes: list[Node], among: set[Node]) -> int:
    return sum(node in among for node in nodes)
