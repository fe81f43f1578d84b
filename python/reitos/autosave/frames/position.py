"""The stored position of a cell: its frames, from the top level inwards."""

from __future__ import annotations

import ast
import contextlib
import functools
import itertools
import sys
import types
import zlib
from collections.abc import Iterable
from typing import Any, TypedDict

from reitos import _state
from reitos.analysis.names import GLOBAL_LOADS, instructions, may_read_namespace
from reitos.autosave import NotResumable
from reitos.autosave.frames import module_texts, redirection, run_magic
from reitos.autosave.frames.call_stack import Level, is_library, list_launch_lines
from reitos.autosave.frames.cell_code import shape_of
from reitos.autosave.frames.constants import Constants
from reitos.state.frames import definitions, frame_reader, reentry
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.frames.remainder import Remainder
from reitos.state.frames.syntax import BEFORE, Body, Point, number_of
from reitos.state.objects import spare_locals
from reitos.state.process import ambient, modules
from reitos.state.saving.effects import Walk
from reitos.wording.messages import message


class SavedTopLevel(TypedDict, total=False):
    shape: int
    point: Point
    stack: list[Any]
    script: run_magic.SavedScript  # only under %run


class OptionalEntries(TypedDict, total=False):
    module_texts: dict[str, bytes]  # for running the set-up again; older savepoints lack it
    launch_lines: list[list[int]]  # for each function, if there is `reached`; see list_launch_lines()
    reached: int  # the index of the last frame that cannot be re-entered, if there is one


class Position(OptionalEntries):
    top_levels: list[SavedTopLevel]  # the cell, and the body of each magic that it is in
    functions: list[SavedFunction]
    needs: list[str]  # the notebook's variables that the rest of the cell may read
    modules: dict[str, int | None]  # checksums of the user's own
    output: redirection.Redirection


class InferenceMode:
    """Replaces the exit method of torch.inference_mode, whose state is a native guard."""

    def __init__(self, manager: Any) -> None:
        torch = sys.modules["torch"]
        self.mode = manager.mode
        with torch.inference_mode(self.mode):  # puts the present modes back
            manager.__exit__(None, None, None)
            self.had_gradients = torch.is_grad_enabled()
            manager.__enter__()

    def enter(self) -> object:
        torch = sys.modules["torch"]
        has_gradients, manager = torch.is_grad_enabled(), torch.inference_mode(self.mode)
        torch.set_grad_enabled(self.had_gradients)
        manager.__enter__()
        torch.set_grad_enabled(has_gradients)
        return manager.__exit__


class EnteredStream:
    """Replaces the exit method of `with stream:`, which keeps the stream to return to in native state."""

    def __init__(self, stream: Any) -> None:
        self.stream, self.previous = stream, sys.modules["torch"].accelerator.current_stream()

    def enter(self) -> object:
        accelerator = sys.modules["torch"].accelerator
        current = accelerator.current_stream()
        accelerator.set_stream(self.previous)
        self.stream.__enter__()
        accelerator.set_stream(current)
        return self.stream.__exit__

    @classmethod
    def replace_in(cls, stacks: list[list[Any]]) -> None:
        """Leaves the blocks from the inside, to see where each returns to, and enters them again."""
        torch: Any = sys.modules.get("torch")
        found = [(stack, index) for stack in stacks for index, value in enumerate(stack)
                 if type(value) is types.BuiltinMethodType and value.__name__ == "__exit__"
                 and isinstance(value.__self__, getattr(torch, "Stream", ()))
                 and stack[index].__self__.device.type != "cpu"]
        if not found:
            return
        with contextlib.ExitStack() as undo:
            undo.callback(torch.accelerator.set_stream, torch.accelerator.current_stream())
            for stack, index in reversed(found):
                stack[index](None, None, None)
                stack[index] = cls(stack[index].__self__)
                undo.callback(stack[index].enter)


def _stacks(position: Position) -> list[list[Any]]:
    return [top["stack"] for top in position["top_levels"]] + [call["stack"] for call in position["functions"]]


class RepeatedCommand:
    """The base of the object that stands for a `!command` on a saved stack."""

    ended_ns: int  # 0 while the command runs
    exit_code: int | None  # None unless it has finished
    edited: str | None = None  # the line as the cell now has it, before its variables are expanded


def find_unfinished_command(position: Position) -> RepeatedCommand | None:
    """Returns the `!command` that continuing runs again, if there is one."""
    commands: list[RepeatedCommand] = [value for value in _stacks(position)[-1]
                                       if issubclass(type(value), RepeatedCommand)]
    return next((command for command in commands if command.exit_code is None), None)


def repeats_command(position: Position) -> bool:
    """Returns whether continuing starts an unfinished `!command` again."""
    return find_unfinished_command(position) is not None


def waits_for_command(position: Position) -> bool:
    """Whether it was saved while a `!command` ran. No other code has run since, or it would be saved again."""
    stack = _stacks(position)[-1]
    return any(issubclass(type(value), RepeatedCommand) and not value.ended_ns for value in stack)


def _require_not_excluded(level: Level) -> None:
    """An excluded value must not reach the disk as an iterator or a local variable."""
    sources: list[ast.AST] = [node.iter for node in level.path if isinstance(node, ast.For)]
    sources += [item for node in level.path if isinstance(node, ast.With) for item in node.items]
    sources += [node for node in level.path if isinstance(node, ast.expr)]
    if level.definition:
        sources = [level.map.body.root]
    for node in (node for source in sources for node in ast.walk(source)):
        if isinstance(node, ast.Name) and node.id in ambient.excluded:
            raise NotResumable(message("variable-excluded", name=node.id))


def _keep_shared(position: Position, levels: list[Level], namespace: dict[str, object]) -> None:
    """Keeps the dropped variables of the user's functions whose values are saved anyway."""
    kept = {id(value) for call in position["functions"] for value in call["variables"].values()}
    for level, saved in zip(levels, position["functions"], strict=True):
        if is_library(level.frame.f_code):
            continue
        for name in saved["dropped"]:
            value = frame_reader.value_of(level.frame, name)
            if id(value) in kept:
                saved["variables"][name] = value
            elif others := [other for other in _state.names_bound_to(namespace, [value]) if other[0] != "_"]:
                saved.setdefault("aliases", {})[name] = min(others)  # the value itself might not be saveable


class Reads(Walk):
    """Finds the variables without which code would fail. An attribute of the same name is not one of them."""

    def names_used(self, code: types.CodeType) -> Iterable[str]:
        if may_read_namespace(code):  # as in sys.modules["__main__"].rate
            return code.co_names
        return _variables_needed_by(code)


@functools.lru_cache(4096)
def _variables_needed_by(code: types.CodeType) -> frozenset[str]:
    needing = {*GLOBAL_LOADS, "DELETE_GLOBAL"}
    return frozenset(str(name) for operation, name in instructions(code) if operation in needing)


def capture(levels: list[Level], namespace: dict[str, object], callee: object = None) -> Position:
    """callee: if the last level is in a call, what it calls instead on continuing, without arguments."""
    list(modules.variables())  # finds those that the cell has imported
    position: Position = {"top_levels": [], "functions": [], "needs": [], "modules": modules.sums(),
                          "output": redirection.capture(), "module_texts": module_texts.capture()}
    reached = Reads(namespace)
    for level in levels:
        own: set[str] = set()
        if level.definition:
            saved = frame_reader.read_function(level.frame, level.definition, level.point, spare_locals.select,
                                               level.comprehension)
            position["functions"].append(saved)
            own = {*level.definition.variables, *saved["cells"]}
            for value in saved["variables"].values():
                reached.value(value)
        else:
            position["top_levels"].append({"shape": shape_of(level.map.body), "point": level.point,
                                           "stack": level.stack().values})
            if script := run_magic.capture(level.frame):
                position["top_levels"][-1]["script"] = script
        if level.frame.f_globals is namespace:
            _require_not_excluded(level)
            for name in (level.live_variables() - own) & namespace.keys():
                reached.names.add(name)
                reached.value(namespace[name])
    if driven := [index for index, level in enumerate(levels) if level.is_driven]:
        position["reached"] = driven[-1]
        position["launch_lines"] = [list_launch_lines(level.frame, caller.frame)
                                    for caller, level in itertools.pairwise(levels) if level.definition]
    _keep_shared(position, [level for level in levels if level.definition], namespace)
    if callee is not None:
        _stacks(position)[-1].append(callee)
    inference_mode = getattr(sys.modules.get("torch"), "inference_mode", None)
    for stack in _stacks(position):
        for index, value in enumerate(stack):
            reached.value(value)
            if type(value) is types.MethodType and type(value.__self__) is inference_mode:
                stack[index] = InferenceMode(value.__self__)
    EnteredStream.replace_in(_stacks(position))
    position["needs"] = sorted(reached.names)
    return position


def before_statement(body: Body, statement: ast.stmt, namespace: dict[str, object]) -> Position:
    """Of a cell that is about to start one of its top-level statements."""
    position, reached = capture([], namespace), Reads(namespace)
    assert len(body.paths[number_of(statement)]) == 2
    point = BEFORE, number_of(statement)
    position["top_levels"].append({"shape": shape_of(body), "point": point, "stack": []})
    for name in frame_reader.live_at(body, point) & namespace.keys():
        reached.names.add(name)
        reached.value(namespace[name])
    position["needs"] = sorted(reached.names)
    return position


def enter_modes(stack: list[Any]) -> None:
    """Enters the blocks of a saved stack whose state is native."""
    for index, value in enumerate(stack):
        if type(value) in (InferenceMode, EnteredStream):
            stack[index] = value.enter()


def link_calls(caller: list[Any], functions: list[SavedFunction],
               preambles: dict[int, tuple[int, ...]] | None = None) -> None:
    """Appends to each stack the function that re-enters the next frame. `caller` is the stack above them."""
    for index, saved in enumerate(functions):
        original, cells = saved["function"], saved["cells"]
        definition = definitions.from_text(original.__code__, saved["text"])
        copy = reentry.copy_of(definition, saved["point"], tuple(cells), (preambles or {}).get(index, ()))
        function, entry = copy.instantiate(original.__globals__, cells)
        caller.append(function)
        entry.variables = saved["variables"]
        entry.stack = caller = saved["stack"]


def edited_scripts(top_levels: list[SavedTopLevel]) -> list[run_magic.SavedScript]:
    """Returns the running scripts whose files have changed. Raises NotResumable if one cannot be read."""
    scripts = [level["script"] for level in top_levels if "script" in level]
    return [script for script in scripts if zlib.crc32(run_magic.read_script(script)) != script["sum"]]


class Resumption:
    """Creating it changes no variable. Raises NotResumable. preambles: by function, see FunctionCopy."""

    def __init__(self, position: Position, constants: Constants,
                 preambles: dict[int, tuple[int, ...]] | None = None) -> None:
        frame_reader.require_supported_interpreter()
        self._constants, self._top_levels = constants, list(position["top_levels"])
        self.position = position
        link_calls(self._top_levels[-1]["stack"], position["functions"], preambles)

    def is_finished(self) -> bool:
        return not self._top_levels

    def local_values(self) -> list[object]:
        return [value for call in self.position["functions"] for value in call["variables"].values()]

    def next_script(self) -> run_magic.SavedScript | None:
        return self._top_levels[0].get("script")

    def remainder_of(self, body: Body) -> list[ast.stmt]:
        """Called for the cell, and then for the body of each magic."""
        saved, entry = self._top_levels.pop(0), reentry.Entry()
        if shape_of(body) != saved["shape"]:
            raise NotResumable(message("compiled-differently"))
        enter_modes(saved["stack"])
        if self.is_finished():
            for function in self.position["functions"]:
                enter_modes(function["stack"])
            redirection.restore(self.position["output"])
        entry.stack = saved["stack"]
        placeholder = self._constants.placeholder(entry)
        return Remainder(body, saved["point"], placeholder, repeats_call=not self.is_finished()).statements
