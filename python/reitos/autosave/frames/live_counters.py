"""Reads the epoch and the step of running code from another thread, between savepoints.

progress.py is exact, but needs the main thread to stop at a boundary. This module never involves that thread,
which may be in native code, a profiler or a compiler. It finds the loops in the bytecode, and reads only
variables: the value stack of another thread's frame may hold freed objects.
"""

from __future__ import annotations

import re
import sys
import threading
import types
from collections.abc import Iterator
from typing import NamedTuple

from reitos import _state
from reitos.autosave.frames import call_stack, progress
from reitos.autosave.frames.cell_code import CellCode
from reitos.state.common.reflection import MRO, class_name
from reitos.state.frames import frame_reader
from reitos.state.frames.code_map import Instruction, disassemble
from reitos.state.objects import built_in
from reitos.state.process import ambient
from reitos.state.pytorch import loader_steps

STORES = "STORE_FAST", "STORE_NAME", "STORE_GLOBAL", "STORE_DEREF"
CONSTANTS = "LOAD_CONST", "LOAD_SMALL_INT"
LOADS = "LOAD_NAME", "LOAD_GLOBAL", "LOAD_ATTR", "LOAD_METHOD"
TRAINING_COUNTERS = re.compile(r"(epoch|step|batch|iteration|iter|episode)(_(i|id|idx|index|num|no))?$")
NB_INPLACE_ADD = 13  # the argument of BINARY_OP for +=
FRAMES_MAX = 60
CACHED_MAX = 256

Place = tuple[types.FrameType, int]  # a frame and its offset


class Loop(NamedTuple):
    offsets: range
    names: list[str]  # the variables that may count it, the most likely first
    assigned: list[str]  # all that it assigns
    has_target: bool  # it is a `for` loop, whose target is the first of those


_loops: dict[object, list[Loop]] = {}


def _stored_names(instructions: list[Instruction]) -> list[str]:
    """Returns the variables that the instructions assign. From Python 3.13, one may name two variables."""
    stores = [each.argument for each in instructions if each.name.startswith(STORES)]
    return [names if isinstance(names, str) else names[0] for names in stores]


def _incremented_names(body: list[Instruction]) -> list[str]:
    """Returns `step` for `step += 1`."""
    found = []
    for constant, operation, store in zip(body, body[1:], body[2:], strict=False):
        adds = operation.name == "INPLACE_ADD"
        if operation.name == "BINARY_OP":
            adds = operation.argument == NB_INPLACE_ADD
        if adds and constant.name in CONSTANTS:
            found += _stored_names([store])
    return found


def _counter_names(body: list[Instruction]) -> list[str]:
    incremented = _incremented_names(body)
    units = [name for name in incremented if progress.UNITS.fullmatch(name)]
    if body[0].name == "FOR_ITER":
        return _stored_names(body[:3])[:1] + units
    return units[::-1] + incremented[-1:]  # a `while` loop usually counts at its end


def _find_loops(code: types.CodeType) -> list[Loop]:
    """Returns the loops of the code, outer ones first."""
    instructions = disassemble(code)
    ends = {each.argument: each.end for each in instructions
            if each.is_jump and each.argument <= each.start and not each.name.endswith("NO_INTERRUPT")}
    for each in instructions:
        if each.name == "FOR_ITER" and each.argument > each.start:
            ends[each.start] = each.argument
    loops: list[Loop] = []
    for start, end in sorted(ends.items(), reverse=True):
        body = [each for each in instructions if start < each.end <= end]
        names = _counter_names(body)
        assigned = list(dict.fromkeys(_stored_names(body)))
        has_target = body[0].name == "FOR_ITER"
        # In continued code, `for () in ...` finishes an iteration of the loop that follows it (remainder.py).
        if any(each.name == "UNPACK_SEQUENCE" and each.argument == 0 for each in body[1:2]):
            names = next((loop.names for loop in loops if loop.offsets.start >= end), [])
        loops.insert(0, Loop(range(start, end), names, assigned, has_target))
    return loops


def loops_of(code: types.CodeType) -> list[Loop]:
    """Returns the loops that may be a training's, outer ones first."""
    if call_stack.is_library(code) and not progress.LIBRARY_COUNTERS.search(" ".join(code.co_varnames)):
        return []
    key = code.co_code, code.co_names, code.co_varnames, code.co_cellvars, code.co_freevars
    loops = _loops.get(key)
    if loops is None:
        if len(_loops) >= CACHED_MAX:
            _loops.clear()
        loops = _loops[key] = _find_loops(code)
    return loops


def _ask_trainer(frame: types.FrameType) -> dict[str, int] | None:
    """Returns the account of the trainer whose method the frame runs. It imports no adapter."""
    if "self" not in frame.f_code.co_varnames + frame.f_code.co_cellvars + frame.f_code.co_freevars:
        return None
    trainer = frame_reader.value_of(frame, "self")
    for base in MRO(type(trainer)):
        if read := built_in.trainers.get(class_name(base)):
            try:
                found: dict[str, int] | None = read(trainer, progress.variables_of(frame))
            except AttributeError:  # it is being constructed
                return None
            return found
    return None


def _read_counter(frame: types.FrameType, loop: Loop, found: dict[str, object]) -> dict[str, object]:
    """Returns the loop's counter, if it adds to those of the enclosing loops."""
    is_in_epoch = bool(found) and progress.counts_epochs(list(found)[-1])
    for name in loop.names:
        if call_stack.is_library(frame.f_code):
            is_wanted = progress.counts_epochs(name)
            is_wanted |= bool(is_in_epoch and progress.LIBRARY_COUNTERS.search(name))
        else:
            is_wanted = is_in_epoch or len(found) < 2 or bool(progress.UNITS.fullmatch(name))
        if not is_wanted or name in found or name in ambient.excluded:
            continue
        value = frame_reader.value_of(frame, name)
        if progress.is_counter(value):
            return {name: value}
    if is_in_epoch and (taken := loader_steps.count_batches()):
        return {"step": taken}
    return {}


def _may_train(frames: list[types.FrameType]) -> Iterator[types.FrameType]:
    """Yields the frames that may hold a training loop, up to a forward pass, a loader or an import."""
    for frame in frames[:FRAMES_MAX]:
        module = f"{frame.f_globals.get('__name__')}."
        if module.startswith(("torch.nn.", "torch.utils.data.", "importlib.")):
            return
        is_standard = module.partition(".")[0] in sys.stdlib_module_names
        if not is_standard and not module.startswith(call_stack.OPAQUE_MODULES):
            yield frame


def _describe(places: list[Place]) -> str:
    found: dict[str, object] = {}
    for frame, offset in places:
        if account := _ask_trainer(frame):
            found.update(account)
            break
        for loop in loops_of(frame.f_code):
            if offset in loop.offsets:
                found.update(_read_counter(frame, loop, found))
    return progress.format_counters(found.items())


def running_places(code: CellCode) -> list[Place]:
    """Returns where the main thread is in each frame that may hold such a loop, from the cell inwards."""
    innermost = _state.current_frames().get(threading.main_thread().ident or 0)
    return [(frame, frame.f_lasti) for frame in _may_train(call_stack.frames_of_cell(innermost, code))]


def of_main_thread(code: CellCode) -> str:
    """Returns the counters of the running cell, as in "epoch=3 step=120". Empty if no loop counts."""
    # The slow part holds no frame, which would keep the variables of a function alive after it has returned.
    for each in [frame.f_code for frame, _ in running_places(code)]:
        loops_of(each)
    return _describe(running_places(code))


def _count_uses(code: types.CodeType, name: str) -> int:
    return sum(each.name in LOADS and each.argument == name for each in disassemble(code))


def find_sweep_turn(code: CellCode) -> int | None:
    """Returns None if the main thread is in the program's only training, as far as its code shows.

    Otherwise that may be one of several, and the result is a number that changes when the next one starts.
    """
    caller = None
    for frame, offset in running_places(code):
        function = frame.f_code
        if caller and _count_uses(caller.f_code, function.co_name) > 1:  # as in `train(0.1); train(0.01)`
            return caller.f_lasti
        if _ask_trainer(frame):
            return None
        for loop in _find_loops(function):
            if offset in loop.offsets:
                counter = "".join(loop.names[:1])
                return None if TRAINING_COUNTERS.search(counter) else id(frame_reader.value_of(frame, counter))
        caller = None if call_stack.is_library(function) else frame
    return None


def of_traceback(trace: types.TracebackType | None) -> str:
    """Returns the counters of the loops that an exception has left."""
    offsets = {}
    while trace is not None:
        offsets[trace.tb_frame] = trace.tb_lasti
        trace = trace.tb_next
    return _describe([(frame, offsets[frame]) for frame in _may_train(list(offsets))])
