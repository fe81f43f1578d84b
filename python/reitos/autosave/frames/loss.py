"""Decides which value is the loss, for the plot of a run's timeline, the witness and the run's end.

In this order, the loss is:

1. What a library's trainer reports.
2. What the running code differentiates, as in `error.backward()`, whatever it is called.
3. A variable, attribute or key with a usual name. That is a guess, for code that differentiates out of sight,
   as in `loss = train_step(batch)`.

The last two are sought from the innermost function outwards. Because the answer may be a guess, it only labels
a value. Whoever stops a run must have the weights confirm it (checking/witness/training.py).

The first name that has a value stays for the whole run: Execution remembers it for the savepoints, and the
witness compares the values of one name from step to step. Only values of known types are read, so none of the
user's code runs. A hook on backward() would see more, but it would run in every step of every training.
"""

from __future__ import annotations

import ast
import functools
import itertools
import math
import re
import sys
import types
from typing import Any, NamedTuple

from reitos.autosave.frames import progress
from reitos.autosave.frames.call_stack import Level
from reitos.state.common.reflection import is_a, lookup
from reitos.state.common.user_code import is_own_module
from reitos.state.frames import frame_reader
from reitos.state.frames.syntax import Body, walk_scope
from reitos.state.objects import attributes, built_in, scalars
from reitos.state.process import ambient

# The patterns apply to a name in lower case, with "_" between its words.
BEST_FIRST = ("loss", r"(train|training|tr|batch|step)_loss(_step)?|loss_(train|value|step)",
              r"(\w+_)?loss(_\w+|\d|[dfg])?", r"(\w+_)?losses|cost|nll|mse")
NOT_A_LOSS = (r"(^|_)(best|min|max|lowest|prev|previous|old|init|initial|first|target|threshold|tol|weights?"
              r"|scale|coeff?|lambda|factor|ratio|fn|time|stop)(_|$)")
EVALUATION = r"(^|_)(eval\w*|val|valid\w*|test|dev|estimate)(_|$)"
NAME_MAX = 60


class Candidate(NamedTuple):
    name: str
    variable: str  # it has the loss as an attribute or key, unless it is `name`
    is_differentiated: bool = False

    @property
    def rank(self) -> int | None:
        """A lower number for a likelier loss, and None for a value that is none."""
        return -1 if self.is_differentiated else _rank(self.name)


def _rank(name: str) -> int | None:
    """Returns a lower number for a likelier name of the training loss, and None for any other name."""
    if len(name) > NAME_MAX or not name.isprintable():
        return None
    words = re.sub(r"\W+|(?<=[a-z])(?=[A-Z])", "_", name).lower()
    for rank, pattern in enumerate(BEST_FIRST):
        if not re.fullmatch(pattern, words) or re.search(NOT_A_LOSS, words):
            continue
        return len(BEST_FIRST) if re.search(EVALUATION, words) else rank
    return None


@functools.lru_cache(32)
def _candidates(body: Body) -> list[Candidate]:
    """Returns the losses that the code sets or looks up. Any other may be left over from an earlier cell."""
    found = []
    for node in walk_scope(body.root):
        match node:
            case ast.Attribute(value=ast.Name(id=name), attr="backward"):
                found.append(Candidate(name, name, is_differentiated=True))
            case ast.Name(id=name, ctx=ast.Store()) | ast.Attribute(value=ast.Name(id=name), attr="append"):
                found.append(Candidate(name, name))
            case ast.Attribute(value=ast.Name(id=variable), attr=name):
                found.append(Candidate(name, variable))
            case ast.Subscript(value=ast.Name(id=variable), slice=ast.Constant(value=str(name))):
                found.append(Candidate(name, variable))
    for node in ast.walk(body.root):
        if isinstance(node, ast.Global):
            found += [Candidate(name, name) for name in node.names]
    named = [each for each in dict.fromkeys(found) if each.rank is not None]
    return sorted(named, key=lambda each: each.variable != each.name)


def _partial_sums(level: Level) -> set[str]:
    """Returns the variables and attributes that a running loop adds to without resetting them."""
    loops = [node for node in level.path if isinstance(node, (ast.For, ast.While))]
    if not loops:
        return set()
    nodes = list(walk_scope(loops[-1]))
    sums = {node.target for node in nodes if isinstance(node, ast.AugAssign) and isinstance(node.op, ast.Add)}
    stores = {node for node in nodes if isinstance(getattr(node, "ctx", None), ast.Store)}
    partial = set(map(ast.unparse, sums)) - set(map(ast.unparse, stores - sums))
    return {text.rpartition(".")[2] for text in partial}


def _look_up(holder: Any, candidate: Candidate) -> object:
    """Returns the loss, given the value of the candidate's variable."""
    if candidate.variable == candidate.name:
        return holder
    if is_a(holder, dict):
        return dict.get(holder, candidate.name)
    if type(lookup(type(holder), "__dict__")) is property:
        return None
    return attributes.instance_dict(holder).get(candidate.name)


def _of_trainer(level: Level) -> list[tuple[Candidate, object]]:
    if level.definition is None:
        return []
    trainer = frame_reader.value_of(level.frame, "self")
    read = built_in.inherited(built_in.trainer_losses, type(trainer))
    reported = read(trainer, progress.variables_of(level.frame)) if read else {}
    return [(Candidate(name, "self"), value) for name, value in reported.items()]


def _of_code(level: Level) -> list[tuple[Candidate, object]]:
    candidates = _candidates(level.map.body)
    if not candidates:
        return []
    partial = _partial_sums(level)
    return [(each, _look_up(frame_reader.value_of(level.frame, each.variable), each)) for each in candidates
            if each.name not in partial and each.variable not in ambient.excluded]


def _describe_loop(level: Level, loop: ast.For) -> list[str]:
    """Returns the names of a loop's data, or its present item in `for phase in "train", "val"`."""
    if isinstance(loop.target, ast.Name):
        item = frame_reader.value_of(level.frame, loop.target.id)
        if type(item) is str:
            return [item[:NAME_MAX]]
    names = [each.id for each in ast.walk(loop.iter) if isinstance(each, ast.Name)]
    return [name for name in names if type(frame_reader.value_of(level.frame, name)) is not int]


def _is_evaluating(level: Level) -> bool:
    """Returns whether the level is in a validation, which often has a `loss` of its own."""
    names = [level.frame.f_code.co_name]
    for node in level.path:
        if isinstance(node, ast.For):
            names += _describe_loop(level, node)
        elif isinstance(node, ast.With):
            if any(re.search("no_grad|inference_mode", ast.unparse(item)) for item in node.items):
                return True
    return any(re.search(EVALUATION, name) and "train" not in name for name in names)


def _named_values(levels: list[Level]) -> list[tuple[Candidate, object]]:
    """Returns what may be the loss, from the innermost level outwards."""
    if of_trainers := [each for level in reversed(levels) for each in _of_trainer(level)]:
        return of_trainers
    found: list[tuple[Candidate, object]] = []
    for level in levels:
        if _is_evaluating(level):
            break
        found[:0] = _of_code(level)
    return found


def _describe(name: str, value: object) -> dict[str, Any] | None:
    number = scalars.read(value)
    if number is None:
        return None
    return {"name": name, "value": number if math.isfinite(number) else str(number)}


def find(levels: list[Level], chosen: str) -> dict[str, Any] | None:
    """Returns the field `loss` of a savepoint's record, or None. `chosen` is the name of the earlier ones."""
    for each, value in sorted(_named_values(levels), key=lambda pair: pair[0].rank or 0):
        if each.rank is None or (chosen and each.name != chosen):
            continue
        if found := _describe(each.name, value):
            return found
    return None


def _list_values(level: Level, loop: ast.stmt) -> list[Any]:
    """Returns the values of the variables that a loop names, and those of their attributes that it names."""
    values: list[Any] = []
    for node in ast.walk(loop):
        match node:
            case ast.Name(id=name):
                values.append(frame_reader.value_of(level.frame, name))
            case ast.Attribute(value=ast.Name(id=variable), attr=name):
                holder = frame_reader.value_of(level.frame, variable)
                values += _look_up(holder, Candidate(name, variable)), lookup(type(holder), name)
    return values


def is_computed_in(level: Level, loop: ast.stmt) -> bool:
    """Returns whether one of the level's running loops has a training's loss of its own.

    It is asked only while no optimizer of PyTorch has been seen to step. A loop that scores its items has a
    loss too, so a name does not suffice if the loop uses PyTorch.
    """
    if _is_evaluating(level) or "predict" in level.frame.f_code.co_name:
        return False
    if level.definition and built_in.inherited(built_in.trainer_losses,
                                               type(frame_reader.value_of(level.frame, "self"))):
        return True
    words = set(re.findall(r"\w+", ast.unparse(loop)))
    values = _list_values(level, loop)
    called = [each.__code__ for each in values
              if type(each) is types.FunctionType and is_own_module(each.__module__)]
    if "backward" in words or any("backward" in code.co_names for code in called):
        return True
    if nn := sys.modules.get("torch.nn"):
        has_model = any(is_a(each, nn.Module) for each in values)
        if not sys.modules["torch"].is_grad_enabled() or (has_model and "grad" not in words):
            return False
    return any(each.name in words and each.rank != len(BEST_FIRST) for each in _candidates(level.map.body))


def _is_left_by_one_loop(body: Body, variable: str) -> bool:
    """Returns whether a loop assigns the variable, and no later code does, as a validation may."""
    stores = [path for path in body.paths
              if isinstance(path[-1], ast.Name) and path[-1].id == variable and type(path[-1].ctx) is ast.Store]
    stores.sort(key=lambda path: vars(path[-1])["lineno"])
    loops = [tuple(node for node in path if isinstance(node, (ast.For, ast.While))) for path in stores]
    return len(set(itertools.dropwhile(lambda around: not around, loops))) == 1


def find_final(body: Body, namespace: dict[str, Any], chosen: str) -> dict[str, Any] | None:
    """Returns the loss that the finished code of a cell or script has left in a global variable, or None.

    That of a function or a trainer has gone with its frame. Holding the frame would keep its objects alive.
    """
    for each in _candidates(body):
        if each.name != chosen or each.variable in ambient.excluded:
            continue
        if _is_left_by_one_loop(body, each.variable):
            return _describe(chosen, _look_up(namespace.get(each.variable), each))
    return None
