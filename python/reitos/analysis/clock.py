"""Tells code that measures a duration, whose result may be reused, from code that uses the date or time."""

from __future__ import annotations

import inspect
import itertools
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import CodeType

from reitos.analysis.names import ATTRIBUTE_LOADS, GLOBAL_LOADS

EPOCH_FUNCTIONS = {"time", "time_ns"}
DATE_METHODS = {"now", "utcnow"}
TEXT_FUNCTIONS = {"ctime", "asctime", "localtime", "gmtime"}
CONVERSIONS = TEXT_FUNCTIONS | {"print", "format", "str", "int", "round", "fromtimestamp", "utcfromtimestamp"}
VARIABLE_LOADS = GLOBAL_LOADS | {"LOAD_FAST", "LOAD_FAST_CHECK", "LOAD_DEREF"}
VARIABLE_STORES = {"STORE_NAME", "STORE_GLOBAL", "STORE_FAST", "STORE_DEREF"}
EPOCH, DATE, VARIABLE = "epoch", "date", "variable"
SIMPLE_OPERANDS = {VARIABLE, EPOCH, DATE, "LOAD_CONST", "LOAD_SMALL_INT"}

Steps = list[tuple[str, object]]


@dataclass
class ClockUse:
    reads: bool = False
    shows_time: bool = False  # a reading is used other than in a difference
    subtracts: bool = False
    stored: set[str] = field(default_factory=set)  # variables and attributes that receive a reading
    operands: set[str] = field(default_factory=set)  # those that are subtracted from a reading, or it from them
    passed: set[str] = field(default_factory=set)  # dotted global names that may be clocks, and are not called
    receivers: set[str] = field(default_factory=set)  # functions that are called with two readings
    subtractors: set[str] = field(default_factory=set)  # functions that subtract their two parameters
    codes: set[CodeType] = field(default_factory=set)  # for clock_aliases.py

    def __or__(self, other: ClockUse) -> ClockUse:
        return ClockUse(**{name: value | getattr(other, name) for name, value in vars(self).items()})

    def uses_time(self) -> bool:
        subtracts = self.subtracts or bool(self.receivers & self.subtractors)
        return self.shows_time or (self.reads and not (subtracts and self.operands <= self.stored))


def _group_operands(steps: Steps, aliases: Mapping[str, str]) -> Steps:
    """Replaces each dotted name by (VARIABLE, its last part), and each reading by (EPOCH or DATE, None)."""
    grouped: Steps = []
    for operation, argument in steps:
        name = grouped[-1][1] if grouped and grouped[-1][0] == VARIABLE else None
        if operation in ATTRIBUTE_LOADS and name:
            grouped[-1] = VARIABLE, f"{name}.{argument}"
        elif operation in VARIABLE_LOADS:
            grouped.append((VARIABLE, argument))
        elif (operation, argument) == ("CALL", 0) and _last(name) in aliases:
            grouped[-1] = aliases[_last(name)], None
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


def _find_consumer(grouped: Steps, at: int) -> tuple[str, str]:
    """The operation that takes the value loaded at `at`, or the first one that is not understood.

    For a call, it also returns the function's name, which is empty if that is not known.
    """
    above = 0  # values on the stack
    for operation, count in grouped[at + 1 :]:
        if operation in SIMPLE_OPERANDS:
            above += 1
        elif operation.startswith(("BINARY_", "SUBTRACT")) and above >= 2:
            above -= 1
        elif operation in ("CALL", "CALL_KW", "CALL_FUNCTION_KW") and isinstance(count, int):
            count += operation != "CALL"  # the tuple of keywords
            if above > count:
                above -= count
                continue
            before = grouped[max(at - count + above, 0) : at]
            if before and all(step in SIMPLE_OPERANDS for step, _ in before):
                return "CALL", _last(before[0][1])
            return "CALL", ""
        elif operation != "KW_NAMES":
            return operation, ""
    raise AssertionError("code ends with a return, a raise or a jump")


def _follow_readings(use: ClockUse, grouped: Steps) -> None:
    """A variable that only ever holds a reading of time() may be subtracted, copied or given to a helper."""
    pairs = itertools.pairwise(grouped)
    stores = [(source, name) for (source, _), (step, name) in pairs if step in VARIABLE_STORES]
    readings = {name for _, name in stores} - {name for source, name in stores if source != EPOCH}
    loads = [at for at, (step, name) in enumerate(grouped) if step == VARIABLE and name in readings]
    for at in loads:
        operation, function = _find_consumer(grouped, at)
        if function and function not in CONVERSIONS:
            if at + 1 in loads:
                use.receivers.add(function)
        elif operation not in ("SUBTRACT", "STORE_ATTR", *VARIABLE_STORES):
            use.shows_time = True


def _only_subtracts(grouped: Steps, parameters: set[str]) -> bool:
    """Whether a function uses its two parameters in one difference, and nowhere else."""
    uses = [at for at, (step, name) in enumerate(grouped) if step == VARIABLE and name in parameters]
    if len(parameters) != 2 or len(uses) != 2:
        return False
    return uses[1] == uses[0] + 1 and grouped[uses[1] + 1][0] == "SUBTRACT"


def find_clock_use(code: CodeType, steps: Steps, aliases: Mapping[str, str]) -> ClockUse:
    """`steps` are the instructions of `code`. `aliases` maps other names of clocks to EPOCH or DATE.

    A parameter that is subtracted from time() is taken for a starting time. With now(), it is as likely to be
    a date from the data, as in `lambda born: datetime.now() - born`.
    """
    use = ClockUse(shows_time=_formats_time(steps), codes={code})
    grouped = _group_operands(steps, aliases)
    parameters: set[str] = set()
    if code.co_flags & inspect.CO_OPTIMIZED:
        parameters.update(code.co_varnames[: code.co_argcount + code.co_kwonlyargcount])
    if _only_subtracts(grouped, parameters):
        use.subtractors.add(code.co_name)
    _follow_readings(use, grouped)
    global_names = {name for operation, name in steps if operation in GLOBAL_LOADS}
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
        use.shows_time |= parts in (["time", "time"], ["time", "time_ns"])  # also after a local import
        if parts and parts[0] in global_names and (parts[-1] in EPOCH_FUNCTIONS or parts[-1] in aliases):
            use.passed.add(str(argument))
    use.stored = set(kinds)
    return use
