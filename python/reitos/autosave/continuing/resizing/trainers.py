"""Moves the counters of Transformers, Lightning and Accelerate to the new job's batches and steps."""

from __future__ import annotations

import re
import types
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.rebuild.frames import write_variables
from reitos.autosave.continuing.resizing.slots import Slot
from reitos.autosave.frames import progress
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.walk.graph import SavedState
from reitos.state.process import library_state

ACCUMULATION = re.compile(r"(?i)(accum(?!ulated|ulator)\w*|update_freq|plugin_kwargs\.num_steps)$")
GRADIENT_STATE = f"{library_state.STATE}accelerate.state.GradientState._shared_state"


def is_launcher(code: types.CodeType) -> bool:
    """Returns whether it is a function through which Lightning goes in another way if it has one process."""
    return code.co_name in ("_call_and_handle_interrupt", "launch") and "lightning" in code.co_filename


def read_accumulation(saved: SavedState, walked: list[Slot]) -> tuple[int, int]:
    """Returns the old and the new number of batches in a step, from the nearest setting with such a name."""
    for slot in walked:
        if ACCUMULATION.search(slot.path) and type(slot.saved) is type(slot.fresh) is int and not slot.changes:
            old = slot.saved
            if slot.key == "num_steps" and GRADIENT_STATE in saved.variables:  # its class has the saved value
                old = dict(saved.variables[GRADIENT_STATE][3])["plugin_kwargs"].get("num_steps", 1)
            if old * slot.fresh > 1:
                return old, slot.fresh
    return 1, 1


def _follow_transformers(trainer: Any, level: Level, done: int) -> None:
    """`global_step` counts on, so that no checkpoint's name is used twice. The end and the schedule move."""
    write_variables(level.frame, {"step": done - 1})
    variables, state = progress.variables_of(level.frame), trainer.state
    if trainer.args.max_steps <= 0:
        earlier: Any = variables["epoch"]
        step = earlier * variables["num_update_steps_per_epoch"]
        step += done // trainer.args.gradient_accumulation_steps
        state.max_steps += state.global_step - step
        if kinds.is_a(trainer.lr_scheduler, "torch.LambdaLR"):
            trainer.lr_scheduler.last_epoch = step


def follow(walked: list[Slot], level: Level, done: int | None, scale: float) -> None:
    """`level` is the loop's frame, and `done` the batches of its pass that count as taken, if it has one.

    `scale` is the old number of one rank's samples in a step, divided by the new one.
    """
    for each in {id(slot.fresh): slot.fresh for slot in walked if slot.is_searched}.values():
        if kinds.is_a(each, "accelerate.AcceleratedScheduler") and kinds.is_a(each.scheduler, "torch.LambdaLR"):
            if each.step_with_optimizer and not each.split_batches:  # it steps once for each rank
                each.scheduler.last_epoch = round(each.scheduler.last_epoch * scale)
        elif done is None:
            continue
        elif kinds.is_a(each, "accelerate.Accelerator"):
            each.step = done
        elif kinds.is_a(each, "transformers.Trainer") and level.frame.f_code.co_name == "_run_epoch":
            _follow_transformers(each, level, done)
        elif kinds.is_a(each, "lightning._TrainingEpochLoop"):
            counters = each.batch_progress.current
            vars(counters).update(dict.fromkeys(vars(counters), done))
