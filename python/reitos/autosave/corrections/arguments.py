"""Passes edited arguments on to a call that is running, as in `fit(eval_batch=32)`.

That is possible for a constant which the function has not used yet, other than in the loops that are running.
"""

from __future__ import annotations

import ast
from dataclasses import dataclass

from reitos.autosave.corrections import edits, functions
from reitos.autosave.corrections.edits import Regions
from reitos.autosave.corrections.plan import ABSENT, EditedCall, Plan
from reitos.autosave.corrections.revision import parameter_names
from reitos.state.frames import definitions, frame_reader
from reitos.state.frames.frame_reader import SavedFunction


@dataclass
class Argument:
    key: str | int  # its keyword or position
    old: object  # ABSENT if the call did not have it
    new: object


def _by_key(call: ast.Call) -> dict[str | int, ast.expr]:
    found: dict[str | int, ast.expr] = dict(enumerate(call.args))
    return found | {keyword.arg or f"**{index}": keyword.value for index, keyword in enumerate(call.keywords)}


def _find_edited(call: EditedCall) -> list[Argument] | None:
    """None unless only constants were edited or added."""
    old, new = _by_key(call.old), _by_key(call.new)
    if not old.keys() <= new.keys() or any(isinstance(node, ast.Starred) for node in call.old.args):
        return None
    found = []
    for key, node in new.items():
        if key in old and ast.dump(old[key]) == ast.dump(node):
            continue
        value = functions.literal(node)
        if not functions.is_plain(value):
            return None
        found.append(Argument(key, functions.literal(old[key]) if key in old else ABSENT, value))
    return found


def _parameter_of(argument: Argument, frame: SavedFunction) -> str | None:
    names = parameter_names(frame["function"].__code__)
    if isinstance(argument.key, str):
        return argument.key if argument.key in names else None
    variables = frame["variables"]
    candidates = [name for name in names[argument.key:argument.key + 2]  # a method has one more
                  if type(variables.get(name)) is type(argument.old) and variables[name] == argument.old]
    return candidates[0] if len(candidates) == 1 else None


def _is_unused(name: str, frame: SavedFunction) -> bool:
    """Whether the function will read the parameter, and has derived nothing from it."""
    body = definitions.from_text(frame["function"].__code__, frame["text"]).body
    if name not in frame["variables"] or name not in frame_reader.live_at(body, frame["point"]):
        return False
    if name in edits.bindings(body.root):
        return False
    passed = [part for line in Regions(body, frame["point"]).passed for part in line.parts]
    return not any(isinstance(node, ast.Name) and node.id == name for part in passed for node in ast.walk(part))


def _find_target(argument: Argument, callees: list[SavedFunction]) -> tuple[SavedFunction, str] | None:
    for frame in callees:
        if name := _parameter_of(argument, frame):
            return (frame, name) if _is_unused(name, frame) else None
        if parameter_names(frame["function"].__code__) not in ((), ("self",)):  # it is not merely a wrapper
            return None
    return None


def pass_on(call: EditedCall, frames: list[SavedFunction], plan: Plan) -> None:
    """Changes the variables of `frames`, if all the edited arguments allow it."""
    arguments = _find_edited(call) or []
    targets = [_find_target(argument, frames[call.callee:]) for argument in arguments]
    if not targets or None in targets:
        return
    for argument, (frame, name) in zip(arguments, filter(None, targets), strict=True):
        frame["variables"][name] = argument.new
        plan.changed.append(f"{name} of {frame['function'].__name__}()")
    if call.text in plan.ineffective:
        plan.ineffective.remove(call.text)
