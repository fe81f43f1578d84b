"""The frames from a cell down to a loop, and whether each can be re-entered."""

from __future__ import annotations

import ast
import contextlib
import inspect
import itertools
import linecache
import re
import sys
import traceback
import types
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from reitos.autosave import NotResumable
from reitos.autosave.frames import lightning_display
from reitos.autosave.frames.cell_code import CellCode, is_transparent_magic
from reitos.state.common import generated_code
from reitos.state.common.host import Host
from reitos.state.common.user_code import Owner, frame_module, is_checkout, owner_of_file
from reitos.state.frames import comprehensions, frame_reader
from reitos.state.frames.code_map import CodeMap, running_spans
from reitos.state.frames.definitions import Definition
from reitos.state.frames.reentry import entry_of
from reitos.state.frames.syntax import NEXT_ITEM, Point, walk_scope
from reitos.wording import losses
from reitos.wording.messages import in_file, message

SUSPENDS = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
# While their code runs, they have state in threads, processes or native code that no savepoint holds.
OPAQUE_MODULES = ("reitos.", "IPython.", "ipykernel.", "tqdm.", "joblib.", "jax.", "tensorflow.", "torch._",
                  "torch.autograd.", "torch.optim.", "torch.jit.", "torch.fx.", "torch.utils.data.",
                  "torch.serialization.", "safetensors.", "fsspec.",
                  "wandb.sdk.", "transformers.utils.output_capturing.",  # the latter surrounds a forward pass
                  *lightning_display.EVALUATION_MODULES)
ADAPTED_LOOP = "reitos.state.adapters.joblib", "call"  # written to be re-entered
SEARCH_LOOP = "reitos", "tune"  # likewise
AROUND_RANKS = "reitos.state.pytorch.launcher_calls"  # likewise
RANKS_PARENT = "reitos.script.children.parent", "call"
SYSTEM_CALL = "reitos.script.front_ends.calls", "_system"
SHELL_CALLS = ("ipykernel.zmqshell", "system_piped"), ("reitos.kernel.hosted_commands", "system")
IGNITE_ENGINE = "ignite.engine.engine"  # has an option that replaces its generators by plain loops
DECORATOR_MODULES = "contextlib", "functools"  # the rest of the standard library is opaque too
LAUNCHER_MODULES = "torch.multiprocessing.spawn", "torch.distributed.launcher.api"  # notebook_launcher's too
# The obstacles which only say that the code was not between two iterations of a loop.
NOT_AT_BOUNDARY_CODES = {"not-in-loop", "inside-package", "waiting-for-program", "waiting-for-command",
                         "program-has-no-loop", "program-not-saved-yet"}
NO_LOOP: str = message("not-in-loop")
FOR_RANKS = message("waiting-for-ranks")
FOR_SAVING_RANKS = message("waiting-for-saving-ranks")
FOR_PROGRAM = message("waiting-for-program")
FOR_COMMAND = message("waiting-for-command")
ADVANCING = "next", "send", "__next__"
# A statement that ends with one call of the function %s, as `sys.exit(main())` or `Trainer(options).fit()` do.
LAST_CALL = r"(return |\w+ = |(sys\.)?exit\(|raise SystemExit\()?([\w.]+(\([^()]*\))?\.)?%s\(.*\)"
COUNTING_ITERATORS = {type(iter(sequence)) for sequence in ([0], (0,), "", "é", range(0))}


@dataclass
class Level:
    frame: types.FrameType
    map: CodeMap
    definition: Definition | None  # None for top-level code
    comprehension: types.FrameType | None = None  # the one that `frame` runs, before Python 3.12
    is_driven: bool = False  # it cannot be re-entered, but a set-up that runs again calls it as before

    def call(self) -> Point | None:
        if self.comprehension is not None:
            return self.map.call_in_comprehension(self.frame.f_lasti, self.comprehension)
        return self.map.calls.get(self.frame.f_lasti) or self.map.delegations.get(self.frame.f_lasti)

    @property
    def point(self) -> Point:
        """Of a frame that is in a call, or stopped at a boundary."""
        return self.call() or self.map.boundaries[self.frame.f_lasti]

    @property
    def path(self) -> tuple[ast.AST, ...]:
        return self.map.body.paths[self.point[1]]

    def stack(self) -> frame_reader.Stack:
        return frame_reader.Stack(self.frame, self.map.body, self.point, self.comprehension)

    def live_variables(self) -> set[str]:
        return frame_reader.live_at(self.map.body, self.point)


def is_library(code: types.CodeType) -> bool:
    """Returns whether code is an installed library's. Generated code and copies count as their origin."""
    entry = entry_of(code) if code.co_filename.startswith("<") else None
    if entry is not None and entry.copy is not None:
        code = entry.copy.definition.code
    if origin := generated_code.origin_of(code):
        return origin.is_from_library
    # These files of ours stand for a library: SEARCH_LOOP, ADAPTED_LOOP and AROUND_RANKS.
    return owner_of_file(code.co_filename) is Owner.LIBRARY or code.co_filename.endswith(
        ("/reitos/__init__.py", "/state/adapters/joblib.py", "/state/pytorch/launcher_calls.py"))


def is_toolkit(frame: types.FrameType) -> bool:
    """Returns whether the frame runs a library's code, whether that is installed or in a checkout."""
    return is_library(frame.f_code) or is_checkout(frame_module(frame))


def _wait_for_children(frame: types.FrameType) -> str:
    module = frame_module(frame)
    if (module, frame.f_code.co_name) == RANKS_PARENT:
        return FOR_SAVING_RANKS
    if module in LAUNCHER_MODULES:
        return FOR_RANKS
    if (module, frame.f_code.co_name) in SHELL_CALLS:
        return FOR_COMMAND
    if module == "subprocess" or (module, frame.f_code.co_name) == SYSTEM_CALL:
        return FOR_PROGRAM
    return ""


def find_wait_for_children(innermost: types.FrameType) -> str:
    """The obstacle, if any, of a thread that may be blocked and so cannot be asked. From any thread."""
    if "os.system(" in linecache.getline(innermost.f_code.co_filename, innermost.f_lineno or 0):
        return FOR_PROGRAM
    found = [_wait_for_children(frame) for frame, _ in traceback.walk_stack(innermost)]
    return next(filter(None, reversed(found)), "")


def _is_driven(caller: Level, frame: types.FrameType) -> bool:
    """Returns whether the caller's call enters the frame only once, although native code lies between them.

    That holds for a constructor, a function below a native decorator, and a generator that is advanced by one
    item. The native code then has no state, unlike in `list(generator)` or `map(train, seeds)`.
    """
    if caller.call() is None or caller.comprehension is not None:
        return False
    node = caller.path[-1]
    called = getattr(node, "func", None)
    name = getattr(called, "id", getattr(called, "attr", ""))
    if frame.f_code.co_flags & inspect.CO_GENERATOR:
        return isinstance(node, ast.YieldFrom) or name in ADVANCING
    if not isinstance(node, ast.Call) or frame.f_code.co_name in ("__new__", "__del__"):
        return False
    if frame.f_code.co_name == "__init__":  # the class is no longer on the stack, so the source must tell
        if name == type(frame_reader.value_of(frame, "self")).__name__:
            return True
        return not any(isinstance(inner, ast.Call) and inner is not node for inner in ast.walk(node))
    return not caller.stack().calls_directly(frame) and caller.stack().calls_wrapper(frame)


def _require_plain_function(frame: types.FrameType, may_suspend: bool = False) -> None:
    code, module = frame.f_code, frame_module(frame)
    package = module.partition(".")[0]
    is_standard = (package in sys.stdlib_module_names and package not in DECORATOR_MODULES
                   and owner_of_file(code.co_filename) is Owner.PYTHON)
    if (module, code.co_name) in (ADAPTED_LOOP, SEARCH_LOOP) or module == AROUND_RANKS:
        return
    if module.startswith("reitos.autosave."):
        raise NotResumable(NO_LOOP)
    if obstacle := _wait_for_children(frame):
        raise NotResumable(obstacle)
    if module == "reitos.state.common.resumable_calls":
        package = "a library's native code"
    if module.startswith("reitos.state.adapters."):
        package = module.rpartition(".")[2]
    if is_standard or f"{module}.".startswith(OPAQUE_MODULES):
        raise NotResumable(message("inside-package", package=package))
    if code.co_name == "<genexpr>":
        raise NotResumable(message("inside-generator-expression",
                                   line=in_file(frame.f_lineno, code.co_filename)))
    if may_suspend and code.co_flags & inspect.CO_GENERATOR:
        return
    if code.co_flags & SUSPENDS and module == IGNITE_ENGINE:
        raise NotResumable(message("inside-ignite-generator"))
    if code.co_flags & SUSPENDS:
        raise NotResumable(message("inside-generator", function=code.co_name))


def frames_of_cell(innermost: types.FrameType | None, code: CellCode) -> list[types.FrameType]:
    """From the cell inwards. Empty if the cell is between two statements, or awaits something."""
    frames = []
    while innermost is not None and code.root is not None:
        frames.append(innermost)
        if code.body_of(innermost.f_code) is code.root:
            return frames[::-1]
        innermost = innermost.f_back
    return []


def find_last_calls(code: CellCode) -> Iterator[types.FrameType]:
    """Yields the running function that a script's last statement has called, such as main(), and so on inwards.

    To hold a frame keeps its variables alive after it has returned. That is harmless only for these frames,
    because the program has nothing left to do by then.
    """
    last: Any = code.root.root  # type: ignore[union-attr]  # a running script has one
    scopes = {getattr(node, "name", ""): node for node in last.body}
    for caller, frame in itertools.pairwise(frames_of_cell(sys._getframe(), code)):
        while isinstance(last, (ast.Module, ast.FunctionDef, ast.If, ast.With)):
            last = last.body[-1]
        name = frame.f_code.co_name
        if not last or caller.f_lineno < last.lineno or not re.fullmatch(LAST_CALL % name, ast.unparse(last)):
            return
        yield frame
        last = scopes.get(name)


def _is_runpy(frame: types.FrameType) -> bool:
    return frame.f_globals.get("__name__") == "runpy"


def _is_in_own_loop(frame: types.FrameType) -> bool:
    return any(frame.f_lasti in span for span in running_spans(frame.f_code))


def _only_launches(frame: types.FrameType, code: CellCode) -> bool:
    """Returns whether a frame needs no level, because a set-up that runs again comes to the same call in it.

    These are the frames of runpy, and the top level of a text that runpy or exec() runs, outside its loops.
    """
    if _is_runpy(frame):
        return True  # the frame below decides
    return code.passes_any_call and frame.f_code.co_name == "<module>" and not _is_in_own_loop(frame)


def list_launch_lines(frame: types.FrameType, caller: types.FrameType) -> list[int]:
    """Returns the lines of the launching top levels between two levels. They tell two calls there apart."""
    between = itertools.takewhile(lambda each: each[0] is not caller, traceback.walk_stack(frame))
    return [line for each, line in between if each.f_code.co_name == "<module>"]


def _enter_function(caller: Level, frame: types.FrameType, is_driven: bool) -> Level:
    """Returns the level of a function that `caller` has called. Raises NotResumable."""
    _require_plain_function(frame, may_suspend=is_driven)
    definition, code_map = frame_reader.source_of(frame.f_code)
    if not is_driven and (caller.call() is None or not caller.stack().calls_directly(frame)):
        raise NotResumable(message("called-by-native-code", function=frame.f_code.co_name))
    return Level(frame, code_map, definition, is_driven=is_driven)


def descend(innermost: types.FrameType, code: CellCode, host: Host) -> Iterator[Level]:
    """Yields the levels from the cell inwards. Raises NotResumable at the first that cannot be re-entered."""
    frame_reader.require_supported_interpreter()
    caller: Level | None = None
    is_launched = False
    for frame in frames_of_cell(innermost, code):
        entry = entry_of(frame.f_code)
        if entry is not None and not entry.has_arrived:
            raise NotResumable(message("being-reentered"))
        if caller is not None and frame.f_back is caller.frame and comprehensions.is_code(frame.f_code):
            caller.comprehension = frame
            continue
        is_calling = caller is not None and caller.call() is not None
        if caller is None or (
                is_calling and not caller.definition and is_transparent_magic(caller.path[-1], host)):
            if code.body_of(frame.f_code) is None:
                continue  # the magic's own code
            caller = Level(frame, code.map_of(frame.f_code), None)
        elif is_calling and _only_launches(frame, code):
            is_launched = True
            continue
        else:
            is_driven = code.passes_any_call and (is_launched or _is_driven(caller, frame))
            is_launched = False
            caller = _enter_function(caller, frame, is_driven)
        yield caller


def levels_between(entry: types.FrameType, call: types.FrameType) -> list[Level]:
    """Returns the levels inside the function `entry` that lead to a call which is to be replaced as a whole.

    Raises NotResumable.
    """
    frame_reader.require_supported_interpreter()
    frames = [frame for frame, _ in traceback.walk_stack(call.f_back)]
    definition, code_map = frame_reader.source_of(entry.f_code)
    levels = [Level(entry, code_map, definition)]
    for frame in reversed(frames[:frames.index(entry)]):
        if frame.f_back is levels[-1].frame and comprehensions.is_code(frame.f_code):
            levels[-1].comprehension = frame
        else:
            levels.append(_enter_function(levels[-1], frame, is_driven=False))
    if levels[-1].call() is None or not levels[-1].stack().calls_directly(call):
        raise NotResumable(message("called-by-native-code", function=call.f_code.co_name))
    return levels[1:]


def levels_above(call: types.FrameType, code: CellCode, host: Host) -> list[Level]:
    """Those that lead to a call which is to be replaced as a whole. Raises NotResumable."""
    assert call.f_back is not None
    levels = list(descend(call.f_back, code, host))
    if not levels or call.f_back not in (levels[-1].frame, levels[-1].comprehension):
        raise NotResumable(message("command-in-magic"))
    if levels[-1].call() is None or not levels[-1].stack().calls_directly(call):
        raise NotResumable(message("command-in-native-code"))
    return levels


def is_in_loop(innermost: types.FrameType, code: CellCode) -> bool:
    """Whether the cell may reach a boundary. It reads no slots, so the frames may be another thread's."""
    frames = frames_of_cell(innermost, code)
    if not frames and code.root is not None:  # it awaits something
        return any(isinstance(node, (ast.For, ast.While)) for node in walk_scope(code.root.root))
    top = max((index for index, frame in enumerate(frames) if code.body_of(frame.f_code)), default=0)
    with contextlib.suppress(NotResumable):  # loops further in are of no use
        for index, frame in enumerate(frames):
            if _is_runpy(frame):
                continue
            if index > top:
                _require_plain_function(frame, may_suspend=code.passes_any_call)
            elif code.body_of(frame.f_code) is None:
                continue
            if _is_in_own_loop(frame):
                return True
    return False


def items_taken(iterator: Any) -> int | None:
    """Range iterators forget their start from Python 3.12."""
    if type(iterator) in COUNTING_ITERATORS:
        count = iterator.__reduce__()[-1]
        if type(count) is int:
            return count
    return None


def is_placeholder(name: str) -> bool:
    """Returns whether a variable has a name such as `_`, which means nothing to the user."""
    return not name.strip("_")


def _counts_from_zero(iterable: ast.expr) -> bool:
    """Returns whether this is `range(n)` or `enumerate(items)`, possibly inside a progress bar."""
    if not isinstance(iterable, ast.Call) or not iterable.args:
        return False
    function = ast.unparse(iterable.func).rpartition(".")[2]
    if function == "tqdm":
        return _counts_from_zero(iterable.args[0])
    if function == "enumerate" and iterable.keywords:
        return False
    return function in ("range", "trange", "enumerate") and len(iterable.args) == 1


def describe_launch(levels: list[Level]) -> str:
    """Empty unless the boundary is just before or after the work of ranks. No counter is meaningful there."""
    if levels[-1].frame.f_globals.get("__name__") != AROUND_RANKS:
        return ""
    return losses.Note(vars(frame_reader.value_of(levels[-1].frame, "wait")).get("place", ""))


def list_loops(levels: list[Level]) -> list[tuple[Level, ast.For | ast.While]]:
    """Returns the running loops, from the outermost."""
    return [(level, node) for level in levels for node in level.path if isinstance(node, (ast.For, ast.While))]


def describe(levels: list[Level]) -> str:
    """Names the outermost loop, which usually counts epochs."""
    level, loop = list_loops(levels)[0]
    if level.frame.f_globals.get("__name__") == ADAPTED_LOOP[0]:
        return "between two tasks of joblib"
    if level.frame.f_globals.get("__name__") == SEARCH_LOOP[0]:
        return "in reitos.tune()"
    place = f"the loop on line {loop.lineno}"
    if level.definition:
        place += f" of {level.frame.f_code.co_name}()"
        if is_library(level.frame.f_code):
            place += " in " + frame_module(level.frame).partition(".")[0]
    if not is_library(level.frame.f_code):
        place = in_file(place, level.frame.f_code.co_filename)
    if isinstance(loop, ast.While):
        return f"in {place}"
    word = "in"
    if level.point[0] == NEXT_ITEM and level.path[-1] is loop:
        word = "after"
    iterator = level.stack().iterators.get(loop)
    count = items_taken(iterator)
    counter = next(iter(getattr(loop.target, "elts", ())), loop.target)
    if count is None and isinstance(counter, ast.Name):
        value = frame_reader.value_of(level.frame, counter.id)
        if type(value) is int and value.bit_length() < 64:
            if not is_placeholder(counter.id):
                return f"{word} the iteration with {counter.id} = {value} of {place}"
            if _counts_from_zero(loop.iter):
                count = value + 1
    if count is None:
        return f"in {place}"
    return f"{word} iteration {count} of {place}"
