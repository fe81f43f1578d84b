"""Finds kept changes that come too late, because the earlier value was already passed on."""

from __future__ import annotations

import ast
import functools
import re
import types
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.autosave.merge import frame_locals, trainer_settings, values
from reitos.autosave.merge.frame_locals import FrameLocals
from reitos.autosave.merge.loop_code import LoopCode, Position, Scope, parse
from reitos.autosave.merge.objects import Change
from reitos.autosave.merge.variables import Outcome, variable_in
from reitos.state.common.host import Host
from reitos.state.common.reflection import ABSENT, is_a, lookup
from reitos.state.frames.syntax import walk_scope
from reitos.state.objects import reach
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.fingerprint import is_users
from reitos.state.saving.effects import Walk
from reitos.wording.messages import message

LAST_KEY = re.compile(r"(\.\w+|\['\w+'\])$")
RATE = re.compile(r"(?<![a-z])(lr|learning_rate)\W*$", re.I)
GROUP_RATE = re.compile(r"(.+)\.param_groups\[\d+\]\['lr'\]")
PANDAS_TABLE = "pandas.core.generic", "NDFrame"
TABLE_LABELS = "index", "columns", "shape"
EARLIER_TABLE = object()  # as the old value of a table that was changed in place
CHANGES_MAX = 20  # that are examined
CELLS_MAX = 500  # before the saved one, that are searched
HOLDERS_MAX = 3  # that are named for one change
OPTIMIZER_DEPTH = 3  # as in `self.optimizer.optimizer`


def _read_by(node: ast.AST) -> set[str]:
    """The variables, attributes and items that an expression reads when it is evaluated."""
    return {ast.unparse(part) for part in walk_scope(node)
            if isinstance(part, (ast.Name, ast.Attribute, ast.Subscript)) and isinstance(part.ctx, ast.Load)}


def _last_assignments(statements: Iterable[ast.AST]) -> dict[str, ast.expr]:
    found: dict[str, ast.expr] = {}
    for node in (node for statement in statements for node in walk_scope(statement)):
        if isinstance(node, ast.Assign):
            found.update((name.id, node.value) for target in node.targets
                         for name in getattr(target, "elts", [target]) if isinstance(name, ast.Name))
        elif isinstance(node, (ast.FunctionDef, ast.ClassDef)):
            found[node.name] = ast.Tuple([*_evaluated_by(node)], ast.Load())
    return found


def _evaluated_by(definition: ast.stmt) -> Iterator[ast.expr]:
    """The defaults of arguments, and the attributes of a class."""
    if isinstance(definition, ast.FunctionDef):
        yield from filter(None, [*definition.args.defaults, *definition.args.kw_defaults])
    elif isinstance(definition, ast.ClassDef):
        for statement in definition.body:
            yield from _evaluated_by(statement)
    elif isinstance(definition, (ast.Assign, ast.AnnAssign)) and definition.value:
        yield definition.value


def _find_optimizers(path: str, value: object, depth: int) -> Iterator[tuple[str, Any]]:
    if values.has_base(value, values.OPTIMIZER) and "param_groups" in values.entries(value):
        yield path, value
    elif depth and values.has_only_attributes(value):
        for name, part in values.entries(value).items():
            if "optim" in name:
                yield from _find_optimizers(f"{path}.{name}", part, depth - 1)


def _sets_rates_from_base(scheduler: object, optimizer: object) -> bool:
    """As LambdaLR does. Others, such as StepLR, multiply the optimizer's present rate."""
    get_lr = lookup(type(scheduler), "get_lr")
    if not isinstance(get_lr, types.FunctionType) or "base_lrs" not in get_lr.__code__.co_names:
        return False
    return instance_dict(scheduler).get("optimizer") is optimizer


def _place_in(path: str, holder: Any, old: object) -> str | None:
    """Names the holder's copy of a plain value, if assigning to it is known to work."""
    def is_old(value: object) -> bool:
        return type(value) is type(old) and values.is_scalar(old) and value == old

    if values.has_base(holder, values.OPTIMIZER):
        for index, group in enumerate(values.entries(holder).get("param_groups", ())):
            if keys := [key for key, value in group.items() if is_old(value)]:
                place = f"`{path}.param_groups[{index}][{keys[0].removeprefix('initial_')!r}]`"
                has_schedule = keys[0].endswith("lr") and "initial_lr" in group
                return place + " and the `base_lrs` of its scheduler" * has_schedule
    elif values.is_settings(holder) or values.has_only_attributes(holder) and is_users(type(holder)):
        keys = [key for key, value in values.entries(holder).items() if is_old(value)]
        if len(keys) == 1:
            return f"`{values.path_to(path, holder, keys[0])}`"
    return None


class Search:
    """Create it once the changes are applied."""

    def __init__(self, host: Host, code: LoopCode, position: Position, frames: FrameLocals,
                 earlier_cells: list[str], outcome: Outcome) -> None:
        self._host, self._code, self._frames = host, code, frames
        self._functions, self._earlier_cells = position["functions"], earlier_cells
        self._changed = [*(change.path for change in outcome.kept), *outcome.redefined]
        self._kept = outcome.kept
        self._trainer = trainer_settings.find_running(self._functions) if self._kept else None

    @functools.cached_property
    def _earlier_statements(self) -> list[ast.stmt]:
        return [node for source in self._earlier_cells[-CELLS_MAX:] for node in parse(source, self._host)]

    def notes(self) -> list[str]:
        changes = {change.path: change for change in map(self._as_replacement, self._kept)
                   if change.old is not ABSENT and change.new is not ABSENT}
        found = (self._explain(change) for change in list(changes.values())[:CHANGES_MAX])
        return list(dict.fromkeys(filter(None, found)))

    def _as_replacement(self, change: Change) -> Change:
        """What was taken from a pandas table, such as its rows, does not see a change in place."""
        name = variable_in(change.path)
        table = self._host.namespace.get(name)
        if change.path != name and values.has_base(table, PANDAS_TABLE):
            return Change(name, EARLIER_TABLE, table)
        return change

    def _variables_of(self, scope: Scope | None) -> dict[str, tuple[str, object]]:
        """By name, the expression for a variable in an opened savepoint, and its value."""
        if scope is None or scope.function is None:
            namespace = self._host.namespace  # an argument of the running call is no longer among the needs
            used = sorted((self._code.needs | self._code.operated_on) & namespace.keys())
            return {name: (name, namespace[name]) for name in used}
        holder = self._frames.names[scope.function]
        return {name: (f"{holder}.{name}", value)
                for name, value in frame_locals.read(self._functions[scope.function]).items()}

    def _reads(self, scope: Scope | None, node: ast.AST, change: Change) -> bool:
        read, path = _read_by(node), change.path
        if change.old is EARLIER_TABLE:
            taken = {text for text in read if text.startswith((path + ".", path + "["))}
            return any(not text[len(path) + 1:].startswith(TABLE_LABELS) for text in taken)
        if change.old is change.new:  # the object is shared, and only its length may have been used
            return f"len({path})" in ast.unparse(node)
        if scope is not None and scope.function is not None:
            holder = self._frames.names[scope.function]
            if path.startswith(holder + "."):
                return path.removeprefix(holder + ".") in read
            if key := LAST_KEY.search(path):  # the settings have another name here
                return any(text.endswith(key[0]) for text in read)
            function = self._functions[scope.function]["function"]
            if function.__globals__ is not self._host.namespace or path in function.__code__.co_varnames:
                return False
        unpacked = {ast.unparse(part.value) for part in walk_scope(node)
                    if isinstance(part, ast.keyword) and part.arg is None}
        if path in read or LAST_KEY.sub("", path) in unpacked:
            return True
        if path in self._code.needs:  # a function may read it each time that it is called
            return False
        called = Walk(self._host.namespace)
        for name in read & self._host.namespace.keys():
            if values.is_code(self._host.namespace[name]):
                called.value(self._host.namespace[name])
        return path in called.names

    def _holders(self, change: Change) -> Iterator[tuple[str, object]]:
        """The variables that were computed from the earlier value."""
        statements: list[ast.AST] = [*self._earlier_statements]
        for top_level in self._code.scopes:
            if top_level.function is None:
                statements += top_level.finished()
        places: list[tuple[Scope | None, list[ast.AST]]] = [(None, statements)]
        places += ((scope, [*scope.finished()]) for scope in self._code.scopes if scope.function is not None)
        for scope, nodes in places:
            variables = self._variables_of(scope)
            for name, expression in _last_assignments(nodes).items():
                if name in variables and self._reads(scope, expression, change):
                    yield variables[name]
            if RATE.search(change.path):
                for path, value in variables.values():
                    yield from (found for found in _find_optimizers(path, value, OPTIMIZER_DEPTH)
                                if _place_in(*found, change.old))

    def _is_updated(self, path: str) -> bool:
        return any(changed == path or changed.startswith((path + ".", path + "[")) for changed in self._changed)

    def _all_variables(self) -> dict[str, object]:
        return {path: value for scope in (None, *self._code.scopes)
                for path, value in self._variables_of(scope).values()}

    def _find_scheduler(self, change: Change, optimizer_path: str) -> str | None:
        """For a rate that was set in the optimizer itself."""
        variables = self._all_variables()
        optimizers = dict(found for path, value in variables.items()
                          for found in _find_optimizers(path, value, OPTIMIZER_DEPTH))
        optimizer = optimizers.get(optimizer_path, self._host.namespace.get(optimizer_path, ABSENT))
        schedulers = [path for path, value in variables.items() if _sets_rates_from_base(value, optimizer)]
        if not schedulers or any(map(self._is_updated, schedulers)):
            return None
        return message("scheduler-overwrites-rate", scheduler=schedulers[0], name=change.path,
                       remedy=self._remedy(f"`{schedulers[0]}.base_lrs` too"))

    def _explain(self, change: Change) -> str | None:
        if match := GROUP_RATE.fullmatch(change.path):
            return self._find_scheduler(change, match[1])
        changed = self._host.namespace.get(variable_in(change.path), ABSENT)
        holders = dict(self._holders(change))
        if not self._is_assigned_in_loop(change):
            for path, value in holders.items():
                if self._is_updated(f"{path}.param_groups") and RATE.search(change.path):
                    continue  # its `initial_lr` still has the old value
                if value is not changed and (place := _place_in(path, value, change.old)):
                    return self._advice(change, f"passed to {path}", place)
        variables = self._host.namespace | self._frames.holders
        if self._trainer and (keys := self._trainer.changed_keys(change, variables)) is not None:
            note = self._trainer.explain(keys)
            if note or change.old is not self._trainer.settings:  # else it has not received the new object
                return note
        for scope, inner in zip(self._code.scopes, self._code.scopes[1:], strict=False):
            if inner.function is not None and (place := self._find_argument(scope, inner, change)):
                name = self._functions[inner.function]["function"].__name__
                return self._advice(change, f"passed to {name}()", f"`{place}`")
        stale = [path for path, value in holders.items()
                 if not values.has_base(value, values.OPTIMIZER) and not self._is_updated(path)]
        if stale:
            listed = ", ".join(stale[:HOLDERS_MAX])
            if any(variable_in(path) in self._frames.names for path in stale[:HOLDERS_MAX]):
                return message("derived-local-unchanged", name=change.path,
                               remedy=self._remedy(f"{listed} to a new value"))
            return message("derived-value-unchanged", name=change.path, holders=listed)
        return self._find_running_loop(change)

    @staticmethod
    def _remedy(place: str) -> str:
        return message("how-to-change-local", place=place)

    def _advice(self, change: Change, use: str, place: str) -> str:
        return message("value-already-used", name=change.path, use=use, remedy=self._remedy(place))

    def _is_assigned_in_loop(self, change: Change) -> bool:
        """As in `group["lr"] = lr`."""
        for scope in self._code.scopes:
            for node in (node for loop in scope.loops() for node in walk_scope(loop)):
                if isinstance(node, ast.Assign) and not isinstance(node.targets[0], ast.Name):
                    if self._reads(scope, node.value, change):
                        return True
        return False

    def _find_argument(self, caller: Scope, callee: Scope, change: Change) -> str | None:
        if change.old is change.new or not self._reads(caller, caller.path[-1], change):
            return None
        matching = [path for path, value in self._variables_of(callee).values() if value is change.old
                    or values.is_scalar(value) and type(value) is type(change.old) and value == change.old]
        key = re.findall(r"\w+", change.path)[-1]
        named = [path for path in matching if path.endswith("." + key)]
        return next((path for path in named or matching if not self._is_updated(path)), None)

    def _was_only_passed(self, path: str, value: object, change: Change) -> bool:
        """As `loader` in `train(loader)`, once train_locals.loader has been replaced."""
        if value is not change.old or variable_in(change.path) not in self._frames.names:
            return False
        return path in self._host.namespace and path not in self._code.needs

    def _find_running_loop(self, change: Change) -> str | None:
        for scope in self._code.scopes:
            for loop in scope.loops():
                if isinstance(loop, ast.For) and self._reads(scope, loop.iter, change):
                    return message("loop-keeps-iterable", iterable=ast.unparse(loop.iter), name=change.path)
        if change.old is change.new or values.is_immutable(change.old) or is_a(change.old, tuple):
            return None
        variables = {path: value for path, value in self._all_variables().items()
                     if not self._was_only_passed(path, value, change)}
        found = reach.find(variables, {id(change.old), id(self._host.namespace)}, lambda _: False)
        if names := [path for path in found if id(change.old) in found[path]]:
            return message("holders-keep-old-value", name=change.path,
                           holders=", ".join(sorted(names)[:HOLDERS_MAX]))
        return None
