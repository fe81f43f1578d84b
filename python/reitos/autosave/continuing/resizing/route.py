"""Decides at which loop the set-up of a resized job ends, and brings that loop to its place.

| The savepoint was taken                              | The job continues                                   |
| In or below the loop that takes the batches          | At the next iteration of that loop                  |
| In another loop without a step, such as a validation | At that loop's first iteration, with its fresh sums |
| In any other loop                                    | At the same iteration                               |

The first rule cuts the saved route short, because the loops below would work on a batch of the old job.
"""

from __future__ import annotations

import ast
import math
import types
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.corrections.running_loops import RANGE_ITERATOR, progress_of
from reitos.autosave.continuing.following.follower import Visit
from reitos.autosave.continuing.rebuild.floor_route import FloorFollower
from reitos.autosave.continuing.resizing import passes, trainers
from reitos.autosave.frames import loop_counts
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.watcher import Offsets
from reitos.state.frames import frame_reader
from reitos.state.pytorch import loader_steps


def _list_names(*loops: ast.stmt) -> set[str]:
    return {node.id for loop in loops for node in ast.walk(loop) if isinstance(node, ast.Name)}


def list_holders(level: Level) -> dict[str, Any]:
    """Returns the iterators through which the level's innermost running loop takes a DataLoader's batches.

    Their keys are those of loop_counts.list_iterators().
    """
    loop, stack = level.map.body.loop_at(level.point), level.stack().values
    found = {str(len(stack) - 1): stack[-1]} if isinstance(loop, ast.For) else {}
    found |= {name: frame_reader.value_of(level.frame, name) for name in sorted(_list_names(loop))}
    return {key: each for key, each in found.items() if kinds.is_iterator(each) and passes.list_sources(each)}


def follow_pass(level: Level, running: passes.Pass, accumulation: int) -> list[object]:
    """Starts the rest of the pass, and returns the iterators that are thereby in their place.

    A range that counts the steps or the batches of one pass is among them.
    """
    running.start()
    settled = [*list_holders(level).values()]
    for counter in level.stack().values[-1:]:
        for unit in (accumulation, 1) if type(counter) is RANGE_ITERATOR else ():
            if not progress_of(counter) and counter.__length_hint__() == math.ceil(running.length / unit):
                counter.__setstate__(running.done // unit)
                return [*settled, counter]
    return settled


def list_restarted(level: Level) -> list[object]:
    """Returns the iterators of a loop that starts again."""
    own = level.stack().values[-1:] if isinstance(level.path[-1], ast.For) else []
    return own + [each for key, each in loop_counts.list_iterators(level).items() if not key.isdecimal()]


class ResizeFollower(FloorFollower):
    def _on_call(self, frame: types.FrameType) -> None:
        if trainers.is_launcher(frame.f_code):
            self._watcher[frame] = Offsets((), 0.0)  # only a watched frame reports its calls
        else:
            super()._on_call(frame)

    def _enter_loop(self, visit: Visit, loop: ast.stmt) -> None:
        if list_holders(visit.level).keys() - _list_names(*visit.ahead[1:]):
            self._offer(None)
        else:
            loader_steps.shorten_passes(True)  # on the way to a validation, it would train for a whole epoch
            super()._enter_loop(visit, loop)
