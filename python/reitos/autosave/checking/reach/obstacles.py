"""Says which value keeps a cell from continuing, and whose it is."""

from __future__ import annotations

import ast
import re
from typing import TYPE_CHECKING, Any

from reitos.autosave.frames.call_stack import Level
from reitos.state.common.reflection import class_name
from reitos.state.common.restored import RUNNING_CELL, excerpt
from reitos.wording import losses
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.frames.position import Position

LOOPS = "the state of its loops"
LOCAL = re.compile(r"\['functions'\]\[(\d+)\]\['(?:variables|cells)'\]\['(\w+)'\]")


class Inexact(losses.Note):
    """An obstacle that `%reitos continue --inexact` accepts."""


def describe_local(name: str, value: object, function: str) -> str:
    """Returns "replay in main()", or "the Agent in run()" for a method's `self`."""
    if name == "self":
        name = "the " + class_name(type(value))[1].rpartition(".")[2]
    return f"{name} in {function}()"


def name_locals(position: Position, namespace: dict[str, Any]) -> list[dict[str, str]]:
    """For each running function, what to call its variables: as the user's variable with that value, if any.

    The `self` of a helper object, such as a trainer's loop, is called as the object whose method led to it.
    """
    variables = {id(value): name for name, value in reversed(list(namespace.items()))
                 if type(name) is str and name.isidentifier() and not name.startswith("_")}
    found, receiver = [], ""
    for call in position["functions"]:
        values = {**call["variables"], **call["cells"]}
        names = {name: variables.get(id(value), describe_local(name, value, call["function"].__name__))
                 for name, value in values.items()}
        if "self" in values:
            receiver = variables.get(id(values["self"]), receiver)
            names["self"] = receiver or names["self"]
        found.append(names)
    return found


def _name_of_part(position: Position, path: str, levels: list[Level]) -> str:
    """Translates the path by which the serializer reports a part of the position."""
    if match := LOCAL.search(path):
        return name_locals(position, levels[0].frame.f_globals if levels else {})[int(match[1])][match[2]]
    if match := re.search(r"\['script'\].*?\['(?!owner)(\w+)'\]", path):
        return f"{match[1]} in the script"
    if "['output']" in path:
        return "its redirected output"
    if match := re.search(r"\['(functions|top_levels)'\]\[(\d+)\]\['stack'\]\[(\d+)\]", path):
        level = levels[int(match[2]) + len(position["top_levels"]) * (match[1] == "functions")]
        stack = level.stack()
        for loop, iterator in stack.iterators.items():
            if isinstance(loop, ast.For) and iterator is stack.values[int(match[3])]:
                place = f" in {level.frame.f_code.co_name}()" if level.definition else ""
                return f"the iterator of `{excerpt(ast.unparse(loop.iter))}`{place}"
    return LOOPS


def describe_unsaved(variable: str, reason: str, position: Position, levels: list[Level],
                     owner: str | None) -> str:
    """`reason` is the serializer's, and may start with a path. `owner`: the library's object that has it."""
    name = _name_of_part(position, reason, levels) if variable == RUNNING_CELL else variable
    why = re.sub(r"^((\w+[.\[].*?|part of \w+|library state \S+): )+", "", reason)
    if owner:
        why = f"{owner}: {why}"
    return message("value-unsaved", name=name, why=why)
