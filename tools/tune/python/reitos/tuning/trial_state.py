"""Saves and loads the state of a worker that is inside a trial, with the engine that serves cells and scripts.

The objective's globals take the place of a notebook's namespace. An image holds them, the set-up's result, the
user's modules, the state of libraries and the frames down to trial.report(). A worker that loads one becomes
the worker that saved it, so no object is shared between trials in a way that a pause could change. Whatever the
engine cannot save or load exactly raises NotResumable. For a worker's main thread.
"""

from __future__ import annotations

import ast
import contextlib
import hashlib
import itertools
import mmap
import os
import re
import sys
import tempfile
import types
from collections.abc import Callable, Iterator
from typing import Any

from reitos import _state
from reitos.autosave import NotResumable
from reitos.autosave.checking.reach.pending_graphs import PendingGraphs
from reitos.autosave.frames import call_stack, position
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.position import Position
from reitos.state.common.image_layout import Contents
from reitos.state.common.names import user_names
from reitos.state.common.quiet_warnings import saving_quietly
from reitos.state.common.reflection import class_name
from reitos.state.common.user_code import own_modules
from reitos.state.objects import findings, placeholders
from reitos.state.objects.built_in import libraries_held
from reitos.state.process import ambient, modules
from reitos.state.restoring import image_loader
from reitos.state.saving import image_writer
from reitos.wording.messages import message

VARIABLE = "_reitos_trial"  # exists only in an image, so that the frames share objects with the globals
INNER_PATH = re.compile(VARIABLE + r"\S*?(?:\['variables'\]\['(\w+)'\]|(?=:))")
PIECE_MIN, PIECE_MAX = 1 << 16, 1 << 25  # bytes; only a buffer of the first size has pieces of its own
# Leaving a block of these only resets a mode or closes a display, so it can be left at a pause and again later.
REPEATABLE_EXITS = "torch.autograd.grad_mode", "torch.amp.", "torch.cuda.amp.", "tqdm.", "warnings", "numpy."


def begin() -> None:
    """Marks the start of the process for the engine. Call it before the user's modules are imported."""
    path = list(sys.path)
    listed = os.environ.get("PYTHONPATH", "").split(os.pathsep)
    installed = (sys.prefix + os.sep, sys.base_prefix + os.sep)
    sys.path[:] = [folder for folder in path if folder.startswith(installed) or (folder and folder in listed)]
    try:
        ambient.begin()  # modules in the other folders count as the user's own
    finally:
        sys.path[:] = path


def find_own_modules() -> dict[str, types.ModuleType]:
    """Returns the user's modules, whose variables an image includes."""
    list(modules.variables())  # finds those that were imported since the last save
    return {name: sys.modules[name] for name in own_modules if name in sys.modules}


def _catches_everything(handler: ast.ExceptHandler) -> bool:
    return handler.type is None or "BaseException" in ast.unparse(handler.type)


def _require_no_clean_up(level: Level) -> None:
    """Raises NotResumable if leaving the frame would run code, which would run again when the trial ends."""
    exits = [value for value in level.stack().values if getattr(value, "__name__", "") in ("__exit__", "close")]
    owners = [str(class_name(type(getattr(value, "__self__", None)))[0]) for value in exits]
    blocks = [node for node, child in itertools.pairwise(level.path) if child in getattr(node, "body", ())]
    items = sum(len(node.items) for node in blocks if isinstance(node, ast.With))
    has_exit = sum(module.startswith(REPEATABLE_EXITS) for module in owners) < items
    has_handler = any(isinstance(node, ast.Try) and node.finalbody for node in level.path) or any(
        _catches_everything(handler) for node in blocks for handler in getattr(node, "handlers", ()))
    if has_exit or has_handler:
        raise NotResumable(f"{level.frame.f_code.co_name}() reports inside a `with` or `try` block, whose "
                           "clean-up a pause would run twice")


def capture_frames(entry: types.FrameType, report: types.FrameType, namespace: dict[str, Any],
                   will_unwind: bool) -> Position:
    """Returns the frames that lead from `entry`, which has called the objective, to the call `report`."""
    levels = call_stack.levels_between(entry, report)
    if PendingGraphs().exist(levels):
        raise NotResumable(message("backward-pending"))
    for level in levels if will_unwind else ():
        _require_no_clean_up(level)
    with saving_quietly():
        return position.capture(levels, namespace, callee=type(None))


def link_frames(frames: Position) -> Callable[[], Any]:
    """Returns the function that runs the rest of the objective."""
    callers: list[Any] = []
    position.link_calls(callers, frames["functions"])
    for function in frames["functions"]:
        position.enter_modes(function["stack"])
    rest: Callable[[], Any] = callers.pop()
    return rest


@contextlib.contextmanager
def _memory_file() -> Iterator[int]:
    fd = _state.memory_file("reitos-trial")
    try:
        yield fd
    finally:
        os.close(fd)


def _without_inner_path(why: str) -> str:
    return INNER_PATH.sub(lambda found: found[1] or "an object of the trial", why)


def _list_missing(report: dict[str, tuple[str, Any]]) -> list[str]:
    return [why for how, why in report.values() if how == "missing"]


def _find_losses(found: findings.Findings, will_unwind: bool) -> list[str]:
    losses = [gap.why for gaps in found.gaps.values() for gap in gaps]
    losses += [why for _, why in found.inexact.values()]
    if will_unwind and any(issubclass(kind, tempfile.TemporaryDirectory) for kind in found.classes):
        losses.append("a pause would delete its temporary folder")
    return losses


def _split(image: memoryview) -> list[memoryview]:
    """Returns the image in pieces. A large buffer gives the same ones wherever it lies."""
    cuts = {0, len(image)}
    for offset, length in Contents(image).buffers:
        if length >= PIECE_MIN:
            cuts.update((offset, offset + length))
    cuts.update(cut for start, end in itertools.pairwise(sorted(cuts)) for cut in range(start, end, PIECE_MAX))
    return [image[start:end] for start, end in itertools.pairwise(sorted(cuts))]


def save(namespace: dict[str, Any], trial: dict[str, Any], will_unwind: bool) -> list[tuple[str, memoryview]]:
    """Returns the pieces of an image with their digests. `trial` is what load() will return."""
    namespace[VARIABLE] = trial
    try:
        with (_memory_file() as fd, saving_quietly(), libraries_held(), findings.collecting() as found,
              placeholders.collecting() as hidden):
            report = image_writer.save(namespace, fd)
            losses = [*_list_missing(report), *_find_losses(found, will_unwind)]
            image = memoryview(mmap.mmap(fd, 0, prot=mmap.PROT_READ))
        for parts in placeholders.find_hidden(hidden, user_names(namespace)).values() if hidden else ():
            losses += parts.values()
    finally:
        del namespace[VARIABLE]
    if losses:
        raise NotResumable(_without_inner_path(losses[0]))
    return [(hashlib.sha256(piece).hexdigest(), piece) for piece in _split(image)]


def load(image: bytes, namespace: dict[str, Any]) -> dict[str, Any]:
    """Replaces the variables and the state of the process, and returns the argument `trial` of save()."""
    loaded: dict[str, Any] = {}
    notes: list[str] = []
    report = image_loader.load(image, namespace, notes=notes, into=loaded)
    if losses := [*_list_missing(report), *notes]:
        raise NotResumable(_without_inner_path(losses[0]))
    trial: dict[str, Any] = loaded.pop(VARIABLE)
    for name in user_names(namespace).keys() - loaded.keys():
        del namespace[name]
    namespace.update(loaded)
    return trial
