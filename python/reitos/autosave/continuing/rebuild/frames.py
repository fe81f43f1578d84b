"""Loads the saved frames: into those that the set-up is running, and for those below as a restore does."""

from __future__ import annotations

import ast
import types
from collections.abc import Iterator, Mapping
from typing import Any, cast

from reitos import _state
from reitos.autosave.continuing.rebuild import running_blocks
from reitos.autosave.frames import position as positions
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.position import Position
from reitos.autosave.walk.graph import is_made
from reitos.autosave.walk.loading import Loader
from reitos.autosave.walk.pairing import Pairing
from reitos.autosave.walk.pairs import Mismatch
from reitos.state.common.reflection import ABSENT, cell_content
from reitos.state.frames import frame_reader, reentry
from reitos.state.frames.code_map import slot_names
from reitos.state.frames.syntax import BEFORE, Point, number_of
from reitos.wording.messages import in_file, message


def write_variables(frame: types.FrameType, values: Mapping[str, object]) -> None:
    """Assigns variables of a frame that is in a call, or in a trace event. A cell stands for its contents."""
    code = frame.f_code
    for index, name in enumerate(slot_names(code)):
        value = values.get(name, ABSENT)
        if value is ABSENT:
            continue
        present = _state.frame_slot(frame, index)
        is_shared = name in code.co_cellvars + code.co_freevars
        if not (is_shared and present and type(present[0]) is types.CellType):
            if not is_shared:
                _state.set_frame_slot(frame, index, value)
            continue
        for content in cell_content(value) if type(value) is types.CellType else (value,):
            present[0].cell_contents = content


def cut_to_running(saved: dict[str, Any], levels: list[Level]) -> list[Point]:
    """Makes the node of a Position end where the set-up stands, for the floor. Returns the levels' points."""
    del saved["top_levels"][len(levels):]
    del saved["functions"][len(levels) - len(saved["top_levels"]):]
    last = [*saved["top_levels"], *saved["functions"]][-1]
    last["point"] = levels[-1].point
    del last["stack"][len(levels[-1].stack().values):]
    return [level.point for level in levels]


class Frames:
    """The saved frames, of which the first are running. `saved` is the node of a Position.

    `stop` is the statement that the last level is about to start, or None if that is at the saved point.
    `points` has each frame's saved point in the code that runs.
    """

    def __init__(self, saved: dict[str, Any], levels: list[Level], stop: ast.stmt | None,
                 points: list[Point]) -> None:
        self._saved = saved
        self._frames: list[dict[str, Any]] = [*saved["top_levels"], *saved["functions"]]
        self._levels = levels
        self._stop = stop
        self._stacks = []
        for level, saved_point in zip(levels, points, strict=False):
            point = (BEFORE, number_of(stop)) if stop and level is levels[-1] else saved_point
            self._stacks.append(frame_reader.Stack(level.frame, level.map.body, point))
        self._variables = [frame_reader.read_variables(level.frame) if level.definition else {}
                           for level in levels]
        self._loaded: list[dict[str, Any]] = []
        self._is_linked = False

    def _live_stack(self, depth: int) -> list[Any]:
        return self._stacks[depth].values if depth < len(self._stacks) else []

    def _live_variable(self, depth: int, name: str) -> Any:
        return self._variables[depth].get(name, ABSENT) if depth < len(self._variables) else ABSENT

    def _list_scopes(self) -> Iterator[tuple[object, dict[str, Any], dict[str, Any]]]:
        """Yields the running globals that no importable module has, as those of a file that runpy runs.

        Each comes as the node that stands for the dict, the saved variables, and the live dict.
        """
        for frame, level in zip(self._frames, self._levels, strict=False):
            function = frame.get("function") or frame.get("script", {}).get("owner")
            if is_made(function, "function") and is_made(function.args[2], "globals"):
                saved = {name: value for name, value in function.state[8].items() if not name.startswith("__")}
                yield function.args[2], saved, level.frame.f_globals

    def add_to(self, pairing: Pairing, names: list[str]) -> None:
        """Adds the variables and the stack of each frame. `names` has what to call each frame."""
        for frame, stack in zip(self._frames, self._stacks, strict=False):
            for saved, value in zip(frame["stack"], stack.values, strict=False):
                for held in running_blocks.list_held(saved, value):
                    pairing.add(*held, is_optional=True)
        for scope, variables, live_scope in self._list_scopes():
            pairing.identify(scope, live_scope)
            for name, saved in variables.items():
                pairing.add(saved, live_scope.get(name, ABSENT), name, is_optional=True)
        for depth, frame in enumerate(self._frames):
            for name, saved in (*frame.get("cells", {}).items(), *frame.get("variables", {}).items()):
                pairing.add(saved, self._live_variable(depth, name), name)
        for depth, frame in enumerate(self._frames):
            live = self._live_stack(depth)
            for index, saved in enumerate(frame["stack"]):
                is_running = index < len(live)
                pairing.add(saved, live[index] if is_running else ABSENT, f"a loop or block of {names[depth]}",
                            is_optional=is_running and index not in self._stacks[depth].slots)

    def _load_stack(self, depth: int, loader: Loader) -> list[Any]:
        """Returns a frame's values. The exits of running `with` blocks, and pending calls, stay as they are."""
        live = self._live_stack(depth)
        values = []
        for index, saved in enumerate(self._frames[depth]["stack"]):
            if index >= len(live):
                values.append(loader.value(saved))
            elif index in self._stacks[depth].slots:
                values.append(loader.slot(saved, live[index]))
            else:
                values.append(live[index])
                owner = getattr(live[index], "__self__", None)
                if owner is not None and getattr(live[index], "__name__", "") != "__exit__":
                    if getattr(loader.value(saved), "__self__", None) is not owner:
                        frame = self._levels[depth].frame
                        raise Mismatch(message("rebuild-pending-call",
                                               line=in_file(frame.f_lineno, frame.f_code.co_filename)))
        return values

    def load(self, loader: Loader) -> Position:
        """Returns the position with real values. The running frames get them from write()."""
        for _, variables, scope in self._list_scopes():
            values = {name: loader.slot(saved, scope.get(name, ABSENT)) for name, saved in variables.items()}
            scope.update((name, value) for name, value in values.items() if value is not ABSENT)
        for depth, frame in enumerate(self._frames):
            loaded = {"stack": self._load_stack(depth, loader)}
            for key in frame.keys() & {"cells", "variables"}:
                loaded[key] = cast(Any, {name: loader.slot(saved, self._live_variable(depth, name))
                                         for name, saved in frame[key].items()})
            self._loaded.append({key: loaded[key] if key in loaded else loader.value(saved)
                                 for key, saved in frame.items()})
        count = len(self._saved["top_levels"])
        rest = {key: loader.value(saved) for key, saved in self._saved.items()
                if key not in ("top_levels", "functions")}
        return cast(Position, {**rest, "top_levels": self._loaded[:count], "functions": self._loaded[count:]})

    def correct(self, position: Position) -> None:
        """Replaces the loaded frames with those of Corrections.resume(), which has linked their calls."""
        self._loaded = [dict(frame) for frame in (*position["top_levels"], *position["functions"])]
        self._is_linked = True

    def write(self) -> reentry.Entry | None:
        """Writes the running frames. Returns the entry through which the last re-enters the rest, if any."""
        for level, stack, loaded in zip(self._levels, self._stacks, self._loaded, strict=False):
            if level.definition:
                write_variables(level.frame, {**loaded["cells"], **loaded["variables"]})
            for name, slot in stack.updated.items():
                _state.set_frame_slot(level.frame, slot, frame_reader.value_of(level.frame, name))
            for index, slot in stack.slots.items():
                value = loaded["stack"][index]
                if value is stack.values[index]:
                    continue
                _state.set_frame_slot(level.frame, slot, value)
                if frame_reader.ITERATOR_SLOTS == 2 and any(stack.values[index] is each
                                                            for each in stack.iterators.values()):
                    _state.set_frame_slot(level.frame, slot + 1)
        if self._stop is None:
            return None
        depth = len(self._levels) - 1
        entry = reentry.entry_of(self._levels[depth].frame.f_code)
        assert entry is not None
        entry.stack = self._loaded[depth]["stack"][len(self._stacks[depth].values):]
        functions = cast(list[frame_reader.SavedFunction], self._loaded[depth + 1:])
        if not self._is_linked:
            positions.link_calls(entry.stack, functions)
        for stack_values in entry.stack, *(function["stack"] for function in functions):
            positions.enter_modes(stack_values)
        return entry
