"""Finds the uses of a clock that a marked reading (repeat/clock_watch.py) cannot report.

C code takes a number without calling any of its methods, dates are not marked, and neither is anything in
another process. So a reading may only be copied, given to a function that is analyzed too, or subtracted. Any
other instruction, including one that is not known here, counts as a use of the time.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import CodeType

from reitos.analysis.clock_functions import DATE_METHODS, EPOCH_FUNCTIONS
from reitos.analysis.names import ATTRIBUTE_LOADS, GLOBAL_LOADS, TEXT_MAX

TEXT_FUNCTIONS = {"ctime", "asctime", "localtime", "gmtime"}  # of the present, if they get no argument
LISTS_VARIABLES, LISTS_ATTRIBUTES = {"globals", "locals", "eval", "exec"}, {"vars", "__dict__"}
PRESENT_TEXTS = {"now", "today"}
# These take such a text for the present.
DATE_PARSERS = {
    "Timestamp", "Period", "to_datetime", "datetime64", "date_range", "bdate_range", "period_range",
    "between", "loc", "searchsorted", "truncate", "execute", "read_sql", "read_sql_query",
}
UNCALLED_CLOCK = re.compile(r"\.(utc)?now$|(^|[:^])time\.time(_ns)?$")
SQL_CLOCK = re.compile(
    r"[\s(=<>,](current_(timestamp|date|time)|localtimestamp|sysdate)\b|[(,]\s*['\"]now['\"]\s*[,)]"
    r"|[<>]=?\s*['\"](now|today)['\"]|['\"](now|today)['\"]\s*[<>]=?\s*[\w`]"
    r"|(?<![\w.])(now|today|getdate|curdate|unixepoch|(get_current|transaction|current)_\w*time\w*)\(\s*\)"
    r"|\b(select|where|values|set)\b[^;]{0,200}?(?<![\w.])((date|time|datetime|julianday)\(\s*\)"
    r"|strftime\(\s*'[^']*'\s*\))",
    re.I,
)

# A place is a global "name", a local "function:line:name", a closure's "^name", any object's ".attribute", the
# first argument "function#0", the result "function()" or ".method()", or OTHER for every other value and use.
OTHER, NONE = "?", "!"
EPOCH, DATE = "epoch", "date"
Steps = list[tuple[str, object]]


@dataclass
class ClockUse:
    shows_time: bool = False
    results: set[str] = field(default_factory=set)  # of the calls that may be readings
    copies: set[tuple[str, str]] = field(default_factory=set)  # from one place to another
    differences: set[tuple[str, str]] = field(default_factory=set)
    passed: set[str] = field(default_factory=set)  # dotted global names that are used without being called
    reflection: set[str] = field(default_factory=set)  # from LISTS_VARIABLES and LISTS_ATTRIBUTES

    def __or__(self, other: ClockUse) -> ClockUse:
        return ClockUse(**{name: value | getattr(other, name) for name, value in vars(self).items()})


class Readings:
    """Where the readings of some code go. `aliases` maps other names of clocks to EPOCH or DATE."""

    def __init__(self, use: ClockUse, aliases: Mapping[str, str]) -> None:
        kinds = {**dict.fromkeys(EPOCH_FUNCTIONS, EPOCH), **aliases}
        clocks = {f"{dot}{name}()": kind for name, kind in kinds.items() for dot in ("", ".")}
        clocks |= {f".{name}()": DATE for name in DATE_METHODS}
        clocks = {place: kind for place, kind in clocks.items() if place in use.results}
        copies = use.copies if clocks else set()
        self._targets: dict[str, list[str]] = {}
        for source, target in copies:
            self._targets.setdefault(source, []).append(target)
        places = self._follow(set(clocks))
        self.dates = self._follow({place for place, kind in clocks.items() if kind == DATE})
        self.kinds = set(clocks.values())
        foreign = {target for source, target in copies if source not in places and source != NONE}
        foreign |= {place for place in places if "#" in place and place.partition("#")[0] in self._targets}
        pure = places - self._follow(foreign & places)
        differences = [pair for pair in use.differences if places.intersection(pair)]
        # Whether it takes marks to know that only readings are subtracted from readings.
        self.needs_marks = any(right not in pure for _, right in differences)
        self.shows_time = (
            use.shows_time
            or OTHER in places
            or bool(clocks and not differences)
            or any("#" in place and place not in self._targets for place in places)
            or any(left not in pure or right == OTHER for left, right in differences)
            or any(left in self.dates and right not in pure for left, right in differences)
            or any(place[0] in ".^" for place in self.dates - clocks.keys())  # it may outlast the cell
            or bool(places and use.reflection & LISTS_VARIABLES)
            or (bool(use.reflection) and any(place[0] == "." for place in places - use.results))
        )

    def _follow(self, places: set[str]) -> set[str]:
        waiting = list(places - {OTHER})
        for place in waiting:
            new = set(self._targets.get(place, ())) - places
            places |= new
            waiting += new - {OTHER}
        return places


class _Scanner:
    """Keeps the top of the stack, as far as it is known, as dotted places."""

    def __init__(self, code: CodeType) -> None:
        self.use, self._code, self._stack = ClockUse(), code, list[str]()
        self._operands: tuple[str, ...] = ()  # of the last instruction, if it was a subtraction
        self._durations: set[str] = set()  # variables after `t = time() - t`
        self._has_keywords = False
        names = code.co_varnames[: code.co_argcount]
        for position, name in enumerate(names[names[:1] in (("self",), ("cls",)) :]):
            self.use.copies.add((f"{code.co_name}#{position}", self._variable("FAST", name)))

    def _variable(self, operation: str, name: object) -> str:
        if name in (*self._code.co_cellvars, *self._code.co_freevars):
            return f"^{name}"
        return f"{self._code.co_name}:{self._code.co_firstlineno}:{name}" if "FAST" in operation else str(name)

    def _pop(self) -> str:
        return self._stack.pop() if self._stack else OTHER

    def _take(self) -> str:
        """The place of a value that is used, and not called."""
        dotted = self._pop()
        self.use.shows_time |= bool(UNCALLED_CLOCK.search(dotted))
        if all(map(str.isidentifier, dotted.split("."))):
            self.use.passed.add(dotted)
        return _place(dotted)

    def _consume(self, count: int | None = None) -> None:
        for _ in range(len(self._stack) if count is None else count):
            self.use.copies.add((self._take(), OTHER))

    def _call(self, count: int) -> None:
        arguments = [self._take() for _ in range(count)][::-1]
        function = self._pop()
        name = OTHER if self._has_keywords else function.rpartition(".")[2]
        self.use.copies.update((place, f"{name}#{position}") for position, place in enumerate(arguments))
        if function.endswith(".now") or not (count or function == f"{OTHER}.time"):
            self._stack.append(f"{_place(function)}()")
            self.use.results.add(self._stack[-1])
        else:
            self._stack.append(OTHER)
        self._has_keywords = False

    def _store(self, operation: str, name: object, operands: tuple[str, ...]) -> None:
        target = self._variable(operation, name)
        if operation == "STORE_NAME" and self._code.co_name != "<module>":  # in a class
            self._consume(1)
        elif target in operands:
            self._pop()
            self._durations.add(target)
        else:
            self.use.copies.add((self._take(), target))
            self._durations.discard(target)

    def step(self, operation: str, argument: object) -> None:
        stack, operands, self._operands = self._stack, self._operands, ()
        if operation in GLOBAL_LOADS or operation in ("LOAD_FAST", "LOAD_FAST_CHECK", "LOAD_DEREF"):
            place = self._variable(operation, argument)
            stack.append(OTHER if place in self._durations else place)
        elif operation in ("LOAD_CONST", "LOAD_SMALL_INT") or (operation[:6], argument) == ("BUILD_", 0):
            stack.append(NONE if argument is None else OTHER)
        elif operation in ATTRIBUTE_LOADS:
            owner = self._pop()
            self.use.copies.add((_place(owner), OTHER))
            stack.append(f"{owner}.{argument}")
        elif operation == "STORE_ATTR":
            self._consume(1)
            self.use.copies.add((self._take(), f".{argument}"))
        elif operation in ("STORE_NAME", "STORE_GLOBAL", "STORE_FAST", "STORE_DEREF"):
            self._store(operation, argument, operands)
        elif operation == "SUBTRACT":
            right, left = self._operands = self._take(), self._take()
            self.use.differences.add((left, right))
            stack.append(OTHER)
        elif operation == "CALL" and isinstance(argument, int):
            self._call(argument)
        else:
            self._step_without_places(operation, argument)

    def _step_without_places(self, operation: str, argument: object) -> None:
        stack = self._stack
        if operation == "KW_NAMES":
            self._has_keywords = True
        elif (operation, argument) in (("COPY", 1), ("DUP_TOP", None)):
            stack += stack[-1:]
        elif (operation, argument) in (("SWAP", 2), ("ROT_TWO", None)):
            stack += [self._pop(), self._pop()]
        elif operation in ("BINARY_OP", "BINARY_SUBSCR"):
            self._consume(2)
            stack.append(OTHER)
        else:
            if operation.endswith("_NONE") or (operation == "IS_OP" and stack[-1:] == [NONE]):
                del stack[-1 - (operation == "IS_OP") :]
            self._consume()


def _place(dotted: str) -> str:
    return "".join(dotted.rpartition(".")[1:])


def _formats_time(steps: Steps) -> bool:
    return any(
        (name in TEXT_FUNCTIONS and following == ("CALL", 0))
        or name == "CLOCK_REALTIME"
        or (name == "today" and operation in ATTRIBUTE_LOADS)
        or (name == "strftime" and (operation in GLOBAL_LOADS or before == "time"))
        for (_, before), (operation, name), following in zip(steps[:1] + steps, steps, steps[1:])
        if operation in GLOBAL_LOADS or operation in ATTRIBUTE_LOADS
    )


def _orders_by_present(code: CodeType, steps: Steps) -> bool:
    """pandas converts the text in `column < "now"`."""
    names_present = any(isinstance(value, str) and value in PRESENT_TEXTS for value in code.co_consts)
    return names_present and any(
        operation == "COMPARE_OP" and argument in ("<", "<=", ">", ">=") for operation, argument in steps)


def text_reads_clock(text: str, words: set[str]) -> bool:
    """Whether a string constant asks for the present, in code with these `words`."""
    if text in PRESENT_TEXTS:
        return not words.isdisjoint(DATE_PARSERS)
    return bool(SQL_CLOCK.search(text[:TEXT_MAX]))


def find_clock_use(code: CodeType, steps: Steps, text_reads: set[str]) -> ClockUse:
    """`steps` are the instructions of `code`, and `text_reads` the variables that its strings name."""
    scanner = _Scanner(code)
    for step in steps:
        scanner.step(*step)
    use = scanner.use
    use.shows_time |= _formats_time(steps) or _orders_by_present(code, steps)
    use.reflection = LISTS_ATTRIBUTES.intersection(code.co_names)
    use.reflection |= LISTS_VARIABLES & {name for operation, name in steps if operation in GLOBAL_LOADS}
    use.copies.update((name, OTHER) for name in text_reads)
    if "getattr" in code.co_names:
        use.copies.update((f".{name}", OTHER) for name in code.co_consts if isinstance(name, str))
    return use
