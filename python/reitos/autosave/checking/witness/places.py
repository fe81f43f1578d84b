"""Identifies a pass of a loop's boundary in a way that holds in another process.

A *route* names the calls that lead to a loop, and the loop. It has no line numbers, so most edits leave it as
it is. A *position* has one count for each running loop. Only counts that never return to an earlier value are
used, so a route and a position together occur once in a run.
"""

from __future__ import annotations

import ast
import functools
import types
from typing import NamedTuple

from reitos.autosave.frames import call_stack, loop_counts, progress
from reitos.autosave.frames.call_stack import Level
from reitos.state.frames import comprehensions, frame_reader
from reitos.state.frames.syntax import Body, called_name, walk_scope
from reitos.state.objects import attributes

TOP_LEVEL = "<module>"
CACHED = 256

Loop = ast.For | ast.While
Position = tuple[int, ...]


class Hop(NamedTuple):
    function: str
    label: str  # of its call, or in the last hop of its loop


Route = tuple[Hop, ...]


def _words_of(node: ast.AST) -> str:
    """Returns the part of a loop or call that tells it from its neighbours."""
    if isinstance(node, ast.For):
        return "for " + ",".join(each.id for each in ast.walk(node.target) if isinstance(each, ast.Name))
    if isinstance(node, ast.Call):
        return called_name(node)
    return type(node).__name__.lower()


@functools.lru_cache(CACHED)
def label_of(body: Body, node: ast.AST) -> str:
    """Returns the words of a loop or call, and how many with the same words precede it."""
    words = _words_of(node)
    alike = [path[-1] for path in body.paths if type(path[-1]) is type(node) and _words_of(path[-1]) == words]
    return f"{words}#{alike.index(node)}"


def calls_to(levels: list[Level]) -> Route:
    """Returns the hops of all levels, each of which is in a call."""
    return tuple(Hop(function_of(level), label_of(level.map.body, level.path[-1])) for level in levels)


def function_of(level: Level) -> str:
    return level.frame.f_code.co_name if level.definition else TOP_LEVEL


def own_loop(levels: list[Level]) -> Loop:
    """Returns the loop at whose boundary the last level is."""
    return levels[-1].map.body.loop_at(levels[-1].point)


def route_of(levels: list[Level]) -> Route:
    last = levels[-1]
    return *calls_to(levels[:-1]), Hop(function_of(last), label_of(last.map.body, own_loop(levels)))


def is_adapted(level: Level) -> bool:
    """Returns whether the level is one of our own loops, which pass a boundary only when it is watched."""
    return str(level.frame.f_globals.get("__name__")).partition(".")[0] == "reitos"


def _is_sleep(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.Expr) and _words_of(statement.value) == "sleep"


def _only_ends_loop(statement: ast.stmt) -> bool:
    if isinstance(statement, ast.If):
        return all(map(_only_ends_loop, statement.body + statement.orelse))
    return isinstance(statement, (ast.Assert, ast.Break, ast.Raise, ast.Return))


def is_polling(levels: list[Level]) -> bool:
    """Returns whether the loop only sleeps until a condition holds. Its passes then depend on the time."""
    loop = own_loop(levels)
    if not isinstance(loop, ast.While) or not any(map(_is_sleep, loop.body)):
        return False
    return all(_is_sleep(statement) or _only_ends_loop(statement) for statement in loop.body)


def has_countable_passes(levels: list[Level]) -> bool:
    """Returns False for a loop on one line, whose first pass after a restore some Pythons do not report."""
    loop = own_loop(levels)
    header = loop.test if isinstance(loop, ast.While) else loop.iter
    return loop.body[0].lineno > (header.end_lineno or 0)


def _is_increment(node: ast.AST) -> bool:
    if not isinstance(node, ast.AugAssign) or not isinstance(node.op, ast.Add):
        return False
    return type(getattr(node.value, "value", None)) is int


def _names_in(target: ast.AST) -> tuple[str, ...]:
    """Returns ("self", "step") for `self.step`, and nothing for a subscript."""
    if isinstance(target, ast.Name):
        return (target.id,)
    if isinstance(target, ast.Attribute) and isinstance(target.value, ast.Name):
        return target.value.id, target.attr
    return ()


@functools.lru_cache(CACHED)
def _counters_of(loop: Loop) -> list[tuple[str, ...]]:
    """Returns the variables and attributes that the loop increments and never assigns, outermost first.

    An increment under an `if` may depend on the clock, as a count of reports does. Such a counter is left out,
    unless it decides when the loop ends.
    """
    nodes = list(walk_scope(loop))
    incremented = [vars(node)["target"] for node in nodes if _is_increment(node)]
    assigned = {_names_in(node) for node in nodes
                if isinstance(getattr(node, "ctx", None), ast.Store) and node not in incremented}
    conditional = {inner for node in nodes if isinstance(node, ast.If) for inner in walk_scope(node)}
    tested = set(map(_names_in, ast.walk(loop.test))) if isinstance(loop, ast.While) else set()
    unsteady = {_names_in(target) for target in incremented if target in conditional} - tested
    return [names for names in map(_names_in, incremented) if names and names not in assigned | unsteady]


def _read_counter(frame: types.FrameType, loop: Loop) -> int | None:
    for variable, *attribute in _counters_of(loop):
        value = frame_reader.value_of(frame, variable)
        if attribute:
            value = attributes.instance_dict(value).get(attribute[0])
        if type(value) is int:
            return value
    return None


def position_of(levels: list[Level]) -> Position | None:
    """Returns the counts of the running loops, or None if one of them has none."""
    counts: list[int] = []
    is_in_trainer = False  # its epoch and step stand for the loops of its library
    for level in levels:
        path = level.path
        if any(isinstance(node, comprehensions.Comprehension) for node in path):
            return None
        if not is_in_trainer and (account := progress.ask_adapter(level)):
            is_in_trainer = True
            counts += account.values()
        if level is levels[-1]:
            path = level.map.body.paths[vars(own_loop(levels))["number"]]
        loops = [node for node in path if isinstance(node, (ast.For, ast.While))]
        iterators = level.stack().iterators if loops else {}
        for loop in loops:
            count = loop_counts.count_items(iterators.get(loop))
            if count is None:
                count = _read_counter(level.frame, loop)
            if count is not None:
                counts.append(count)
            elif not is_in_trainer or not call_stack.is_toolkit(level.frame):
                return None
    return tuple(counts)
