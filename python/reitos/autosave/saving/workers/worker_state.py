"""Saves and loads the state of a worker that waits for a message. All of this runs in the worker.

The state is what the worker's code can still use: the variables and the pending operands of its running
functions, the attributes of a subclass of Process, the global variables and class attributes that those lead
to, and the global random generators. A forked worker has all of its parent's globals, so the others are left
out. A worker loads only the state of one that was waiting at the same place.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib
import io
import multiprocessing
import re
import sys
import traceback
import types
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple, TypedDict

from reitos import _state, random_generators
from reitos.autosave import NotResumable
from reitos.autosave.saving.workers import LINK_ATTRIBUTE, worker_images
from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import class_name, find, is_a, python_class
from reitos.state.common.user_code import frame_module, own_modules
from reitos.state.frames import frame_reader, liveness
from reitos.state.frames.code_map import slot_names
from reitos.state.frames.syntax import BEFORE, FIRST_PART, NEXT_ITEM, number_of
from reitos.state.objects import open_files
from reitos.state.objects.reachable import Reachable
from reitos.state.process import modules
from reitos.wording.messages import in_file, message, reason_of, to_record

VISITS_MAX = 5_000_000
WAITS = "multiprocessing.connection", "multiprocessing.queues"
STARTER = "multiprocessing.process"
PROCESS_ATTRIBUTES = {"_identity", "_config", "_parent_pid", "_parent_name", "_popen", "_closed", "_target",
                      "_args", "_kwargs", "_name", LINK_ATTRIBUTE}
FILES = io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom
CALLING_ITERATOR = type(iter(int, 0))
# A call that keeps its items in native code until it has them all, as in `list(iter(queue.get, None))`.
COLLECTING = re.compile(r"(list|tuple|set|dict|sorted|sum|min|max|b?'[^']*'\.join"
                        r"|(\w+\.)?(deque|Counter|fromiter|DataFrame))\(")
EVALUATED_FIRST = {**FIRST_PART, ast.While: "test", ast.Match: "subject", ast.BoolOp: "values"}
LOCAL, OPERAND, PROCESS, GLOBAL, MEMBER = "local", "operand", "process", "global", "member"

Key = tuple[Any, ...]  # one of those five, and what finds the place in another worker


class SavedWorker(TypedDict):
    """As it is stored."""

    route: list[tuple[str, int]]  # each running function, and the number of the node at which it waits
    where: str
    places: dict[str, Key]  # by the name of each variable of the image
    image: bytes
    gaps: list[str]
    logs: list[str]  # the files that it has open for writing


def _find_opened(path: Sequence[ast.AST]) -> ast.stmt | None:
    """Returns the statement that evaluates the path's call first, so that no operand is waiting for it.

    frame_reader.py refuses some of these, such as the test of a `while` loop, which it could not re-enter.
    """
    for parent, child in zip(path[-2::-1], path[::-1], strict=False):
        first = getattr(parent, EVALUATED_FIRST.get(type(parent), ""), None)
        if child is not (first[0] if type(first) is list else first):
            return None
        if isinstance(parent, ast.stmt):
            return parent
    return None


class Holder(NamedTuple):
    """Where a value is held. `held` has the value, or is empty."""

    held: tuple[Any, ...]
    write: Callable[[Any], object]


class Call:
    """One of the running functions. Raises NotResumable if its source does not explain its frame."""

    def __init__(self, frame: types.FrameType) -> None:
        self.frame, self.name = frame, frame.f_code.co_name
        if self.name.endswith("comp>"):  # the frame of a comprehension, before Python 3.12
            raise NotResumable(message("worker-collects"))
        definition, code_map = frame_reader.source_of(frame.f_code)
        point = code_map.calls.get(frame.f_lasti) or code_map.loop_head_at(frame.f_lasti)
        if point is None:
            raise self._refusal()
        self.node = point[1]
        if COLLECTING.match(ast.unparse(code_map.body.paths[self.node][-1])):
            raise NotResumable(message("worker-collects"))
        if point[0] != NEXT_ITEM and (statement := _find_opened(code_map.body.paths[self.node])):
            point = BEFORE, number_of(statement)
        self._stack = frame_reader.Stack(frame, code_map.body, point)
        self._live = frame_reader.live_at(definition.body, point)
        self.operands = list(range(len(self._stack.values)))  # with loops' iterators, and pending methods
        if point[0] == NEXT_ITEM:
            # The iterator is running. A native one, such as enumerate(), could not take over the saved count.
            kind = type(self._stack.values[self.operands.pop()])
            if kind not in (CALLING_ITERATOR, types.GeneratorType) and not python_class(kind):
                raise self._refusal()

    def _refusal(self) -> NotResumable:
        return NotResumable(message("worker-place-unreadable", function=self.name,
                                    line=in_file(self.frame.f_lineno, self.frame.f_code.co_filename)))

    def list_variables(self) -> Iterator[tuple[int, str]]:
        """Yields the slot and the name of each variable that the function may still use."""
        code = self.frame.f_code
        keeps_all = not self._live.isdisjoint({"super", *liveness.INTROSPECTION})
        for slot, name in enumerate(slot_names(code)):
            if keeps_all or name in self._live or "__" in name or name in code.co_cellvars + code.co_freevars:
                yield slot, name

    def variable(self, slot: int) -> Holder:
        write = functools.partial(_state.set_frame_slot, self.frame, slot)
        return Holder(_state.frame_slot(self.frame, slot), write)

    def operand(self, index: int) -> Holder:
        value, slot = self._stack.values[index], self._stack.slots.get(index)
        if slot is None:  # a pending method stays, so the object that it belongs to must be loaded in place
            return Holder((value.__self__,) if hasattr(value, "__self__") else (), self._refuse_receiver)

        def write(new: object) -> None:
            _state.set_frame_slot(self.frame, slot, new)
            is_iterator = any(value is each for each in self._stack.iterators.values())
            if is_iterator and frame_reader.ITERATOR_SLOTS > 1:
                _state.set_frame_slot(self.frame, slot + 1)  # see frame_reader.read_iterator()

        return Holder((value,), write)

    def _refuse_receiver(self, new: object) -> None:
        raise self._refusal()

    def update_copies(self) -> None:
        """Gives a pending `total += pipe.recv()` the loaded value of its variable."""
        for name, slot in self._stack.updated.items():
            _state.set_frame_slot(self.frame, slot, frame_reader.value_of(self.frame, name))


def _list_calls(innermost: types.FrameType) -> list[Call]:
    """Returns the worker's own running functions, the outermost first."""
    calls = []
    for frame, _ in traceback.walk_stack(innermost):
        module = frame_module(frame)
        if module == STARTER:
            break
        if module.startswith("multiprocessing.") and module not in WAITS:  # such as a call of a manager
            raise NotResumable(message("inside-package", package=module))
        if module not in WAITS and frame.f_globals is not innermost.f_globals:
            calls.append(Call(frame))
    return calls[::-1]


class GlobalsSearch(Reachable):
    """Also records the globals that the user's code reads. Functions that were sent by value have their own."""

    def __init__(self) -> None:
        super().__init__(worker_images.find_namespace(), VISITS_MAX)
        self.scopes: dict[tuple[str, int], dict[str, Any]] = {}  # by module, and their order among its copies
        self.globals: dict[Key, None] = {}
        self._add_scope(worker_images.find_namespace())

    def _add_scope(self, scope: dict[str, Any]) -> tuple[str, int]:
        module, copy = str(scope.get("__name__")), 0
        while self.scopes.setdefault((module, copy), scope) is not scope:
            copy += 1
        return module, copy

    def add_variables(self, names: Iterable[str], scope: dict[str, Any], label: str = "") -> None:
        names, key = sorted(names), self._add_scope(scope)
        self.globals.update({(GLOBAL, *key, name): None for name in names if name in scope})
        super().add_variables(names, scope, label)


def _entry(scope: dict[str, Any], name: str) -> Holder:
    return Holder((scope[name],) if name in scope else (), functools.partial(scope.__setitem__, name))


class Variables:
    """The places that hold a waiting worker's state."""

    def __init__(self, calls: list[Call]) -> None:
        self._calls = calls
        self._process = multiprocessing.current_process()
        self._search = GlobalsSearch()
        self.keys: dict[str, Key] = {}  # by a name for messages
        for depth, call in enumerate(calls):
            self._search.add_code(call.frame.f_code, call.frame.f_globals, call.name)
            for slot, name in call.list_variables():
                self._add(f"{call.name}.{name}", (LOCAL, depth, slot))
            for index in call.operands:
                self._add(f"a loop or operand of {call.name}", (OPERAND, depth, index))
        for name in sorted(vars(self._process).keys() - PROCESS_ATTRIBUTES):
            self._add(f"self.{name}", (PROCESS, name))
        for module in sorted(own_modules & sys.modules.keys()):  # a function may import it when it is called
            self._search.add(sys.modules[module], module)
        self._search.search()
        for key in list(self._search.globals):
            self._add(key[3] if key[1] == "__main__" else f"{key[1]}.{key[3]}", key)
        for owner in self._search.instances(lambda kind: issubclass(kind, (type, types.FunctionType))):
            self._add_members(owner)

    def _add(self, name: str, key: Key) -> None:
        for value in self.locate(key).held:
            self._search.add(value, name)
            if value is not self._process and not is_a(value, types.ModuleType):
                self.keys[f"{name} {len(self.keys)}" if name in self.keys else name] = key

    def _add_members(self, owner: Any) -> None:
        """Adds the data of a class or function of the user's modules, since it is saved by its name."""
        module, name = class_name(owner) if is_a(owner, type) else (owner.__module__, owner.__qualname__)
        if module in own_modules and find(module, name) is owner:
            for attribute, _ in modules.attributes(owner) if is_a(owner, type) else modules.remembered(owner):
                self._add(f"{module}.{name}.{attribute}", (MEMBER, module, name, attribute))

    def locate(self, key: Key) -> Holder:
        """The key may be that of another worker."""
        if key[0] == LOCAL:
            return self._calls[key[1]].variable(key[2])
        if key[0] == OPERAND:
            return self._calls[key[1]].operand(key[2])
        if key[0] == PROCESS:
            return _entry(vars(self._process), key[1])
        if key[0] == GLOBAL:
            return _entry(self._search.scopes.get(key[1:3]) or vars(importlib.import_module(key[1])), key[3])
        importlib.import_module(key[1])
        owner = find(key[1], key[2])
        held = (getattr(owner, key[3]),) if hasattr(owner, key[3]) else ()
        return Holder(held, functools.partial(setattr, owner, key[3]))

    def flush_logs(self) -> list[str]:
        """Writes out the files that the worker can reach. Returns the paths of those that only grow."""
        paths = []
        for file in self._search.instances(lambda kind: kind in FILES):
            # It is closed or has no name, or it will fail the worker's own next flush.
            with contextlib.suppress(OSError, ValueError, Unsaveable):
                file.flush()
                if file.fileno() > 2 and not file.readable():
                    paths.append(open_files.path_of(file))
        return paths

    def read(self, keys: dict[str, Key]) -> dict[str, Any]:
        return {name: value for name, key in keys.items() for value in self.locate(key).held}


def _describe(calls: list[Call]) -> str:
    if not calls:
        return "its start"
    frame = calls[-1].frame
    return in_file(f"line {frame.f_lineno} of {calls[-1].name}()", frame.f_code.co_filename)


def _save(calls: list[Call]) -> SavedWorker:
    variables = Variables(calls)
    logs = variables.flush_logs()
    image = worker_images.encode(variables.read(variables.keys), random_generators.capture())
    return {"route": [(call.name, call.node) for call in calls], "where": _describe(calls),
            "places": variables.keys, "image": image.data, "gaps": image.gaps, "logs": logs}


def _load(calls: list[Call], saved: SavedWorker) -> list[str]:
    if [(call.name, call.node) for call in calls] != saved["route"]:
        raise NotResumable(message("worker-waits-elsewhere", saved=saved["where"], now=_describe(calls)))
    variables = Variables(calls)
    variables.flush_logs()  # what the set-up has written must not follow the saved rows
    live = variables.read(saved["places"])
    values, generators = worker_images.load(saved["image"], live)
    for name, value in values.items():
        if name not in live or value is not live[name]:
            variables.locate(saved["places"][name]).write(value)
    for call in calls:
        call.update_copies()
    for module, state in generators.items():
        random_generators.GENERATORS[module].restore(state)
    return saved["gaps"]


def answer(request: dict[str, Any], innermost: types.FrameType) -> tuple[bool, object]:
    """Saves the worker's state, or loads the one in the request. `innermost` is a frame of worker_link.py.

    Returns True with the saved state or the loaded one's gaps, or False with the record of a refusal.
    """
    try:
        if multiprocessing.active_children():
            raise NotResumable(message("worker-has-workers"))
        worker_images.find_own_modules(request["library_folders"])
        calls = _list_calls(innermost)
        return True, _load(calls, request["state"]) if "state" in request else _save(calls)
    except NotResumable as error:
        return False, to_record(reason_of(error))
