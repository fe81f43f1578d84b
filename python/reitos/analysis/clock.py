"""Tells code that measures a duration, whose result may be reused, from code that uses the date or time."""

from __future__ import annotations

import itertools
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date
from types import BuiltinFunctionType, MethodType, ModuleType

from reitos.analysis.names import ATTRIBUTE_LOADS, GLOBAL_LOADS

EPOCH_FUNCTIONS = {"time", "time_ns"}
DATE_METHODS = {"now", "utcnow"}
TEXT_FUNCTIONS = {"ctime", "asctime", "localtime", "gmtime"}
VARIABLE_LOADS = GLOBAL_LOADS | {"LOAD_FAST", "LOAD_FAST_CHECK", "LOAD_DEREF"}
VARIABLE_STORES = {"STORE_NAME", "STORE_GLOBAL", "STORE_FAST", "STORE_DEREF"}
EPOCH, DATE, VARIABLE = "epoch", "date", "variable"

Steps = list[tuple[str, object]]


@dataclass
class ClockUse:
    reads: bool = False
    shows_time: bool = False  # a reading is used other than in a difference
    subtracts: bool = False
    stored: set[str] = field(default_factory=set)  # variables and attributes that receive a reading
    operands: set[str] = field(default_factory=set)  # those that are subtracted from a reading, or it from them
    passed: set[str] = field(default_factory=set)  # dotted names that end like a clock, and are not called

    def __or__(self, other: ClockUse) -> ClockUse:
        return ClockUse(**{name: value | getattr(other, name) for name, value in vars(self).items()})

    def uses_time(self) -> bool:
        return self.shows_time or (self.reads and not (self.subtracts and self.operands <= self.stored))


def is_clock(value: object) -> bool:
    """Whether calling `value` returns the date or time."""
    if value is time.time or value is time.time_ns:
        return True
    if type(value) not in (BuiltinFunctionType, MethodType):
        return False
    owner, name = getattr(value, "__self__", None), getattr(value, "__name__", "")
    return name in (*DATE_METHODS, "today") and isinstance(owner, type) and issubclass(owner, date)


def reads_clock_indirectly(use: ClockUse, names: set[str], namespace: Mapping[str, object]) -> bool:
    """Whether code with these `names` passes a clock on, or has one under another name."""
    for dotted in use.passed | (names - EPOCH_FUNCTIONS):
        first, _, attribute = dotted.partition(".")
        value = namespace.get(first)
        if attribute and type(value) is ModuleType:
            value = vars(value).get(attribute)
        if is_clock(value):
            return True
    return False


def _group_operands(steps: Steps) -> Steps:
    """Replaces each dotted name by (VARIABLE, its last part), and each reading by (EPOCH or DATE, None)."""
    grouped: Steps = []
    for operation, argument in steps:
        name = grouped[-1][1] if grouped and grouped[-1][0] == VARIABLE else None
        if operation in ATTRIBUTE_LOADS and name:
            grouped[-1] = VARIABLE, f"{name}.{argument}"
        elif operation in VARIABLE_LOADS:
            grouped.append((VARIABLE, argument))
        elif (operation, argument) == ("CALL", 0) and _last(name) in EPOCH_FUNCTIONS:
            grouped[-1] = EPOCH, None
        elif (operation, argument) == ("CALL", 0) and _last(name) in DATE_METHODS and "." in str(name):
            grouped[-1] = DATE, None
        else:
            grouped.append((operation, argument))
    return grouped


def _last(name: object) -> str:
    return str(name).rpartition(".")[2]


def _formats_time(steps: Steps) -> bool:
    return any(
        (name in TEXT_FUNCTIONS and following == ("CALL", 0))
        or (name == "today" and operation in ATTRIBUTE_LOADS)
        or (name == "strftime" and (operation in GLOBAL_LOADS or before == "time"))
        for (_, before), (operation, name), following in zip(steps[:1] + steps, steps, steps[1:])
        if operation in GLOBAL_LOADS or operation in ATTRIBUTE_LOADS
    )


def _assigned(steps: Steps) -> str | None:
    """The variable or attribute that these steps store the preceding value in."""
    if steps and steps[0][0].startswith("STORE_") and steps[0][0] != "STORE_SUBSCR":
        return str(steps[0][1])
    return str(steps[1][1]) if [step[0] for step in steps[:2]] == [VARIABLE, "STORE_ATTR"] else None


def _assigned_together(steps: Steps) -> list[str]:
    """The targets, if the preceding value is part of an assignment such as `start, total = time(), 0`."""
    statement = itertools.takewhile(lambda step: not step[0].startswith(("POP_", "JUMP", "RETURN")), steps)
    rest = itertools.dropwhile(lambda step: step[0] not in VARIABLE_STORES, statement)
    targets = [str(name) for _, name in itertools.takewhile(lambda step: step[0] in VARIABLE_STORES, rest)]
    return targets if len(targets) > 1 else []


def find_clock_use(steps: Steps, parameters: set[str]) -> ClockUse:
    """`steps` are the instructions of one code object.

    A parameter that is subtracted from time() is taken for a starting time. With now(), it is as likely to be
    a date from the data, as in `lambda born: datetime.now() - born`.
    """
    use = ClockUse(shows_time=_formats_time(steps))
    grouped = _group_operands(steps)
    kinds: dict[str, str] = {}  # of the readings in variables
    in_difference: set[int] = set()
    for at, (operation, argument) in enumerate(grouped):
        kind = kinds.get(_last(argument)) if operation == VARIABLE else operation
        if operation in (EPOCH, DATE) and (targets := _assigned_together(grouped[at + 1 :])):
            kinds.update(dict.fromkeys(targets, EPOCH))  # which of them holds the reading is not known
            in_difference.add(at)
        elif kind in (EPOCH, DATE) and (target := _assigned(grouped[at + 1 : at + 3])):
            kinds[target] = kind
            in_difference.add(at)
        pair = grouped[max(at - 2, 0) : at] if operation == "SUBTRACT" else []
        has_reading = any(step[0] in (EPOCH, DATE) or _last(step[1]) in kinds for step in pair)
        if has_reading and all(step[0] in (EPOCH, DATE, VARIABLE) for step in pair):
            use.subtracts = True
            operands = {_last(name) for step, name in pair if step == VARIABLE}
            has_date = any(DATE in (step, kinds.get(_last(name))) for step, name in pair)
            use.operands |= operands if has_date else operands - parameters
            in_difference |= {at - 2, at - 1}
    for at, (operation, argument) in enumerate(grouped):
        parts = str(argument).split(".") if operation == VARIABLE else []
        is_reading = operation in (EPOCH, DATE) or any(kinds.get(part) == DATE for part in parts)
        use.reads |= is_reading
        has_arguments = len(parts) > 1 and parts[-1] in DATE_METHODS and parts[-1] not in kinds  # now(zone)
        use.shows_time |= has_arguments or (is_reading and at not in in_difference)
        if parts and parts[-1] in EPOCH_FUNCTIONS:
            use.passed.add(str(argument))
    use.shows_time |= not use.passed.isdisjoint(("time.time", "time.time_ns"))  # also after a local import
    use.stored = set(kinds)
    return use
