"""Gives a forked trial its new parameters, through the plan that continues an edited run.

The objective runs twice up to its loop, with the old and the new parameters and the same random states. What
the two build differently is then written into the parent's savepoint. For a worker's main thread.
"""

from __future__ import annotations

import sys
import types
from collections.abc import Callable
from typing import Any, NoReturn, TypeVar

from reitos import random_generators
from reitos.autosave import NotResumable
from reitos.autosave.continuing.comparing import differences, outline, scopes
from reitos.autosave.continuing.comparing.differences import Differences
from reitos.autosave.continuing.corrections.running_loops import frame_of
from reitos.autosave.continuing.settings import transplant
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.continuing.setup import loop_stop
from reitos.autosave.continuing.setup.program import SetUpFailed
from reitos.autosave.frames.position import Position
from reitos.autosave.planning.changes import ChangePlan
from reitos.wording.messages import message, reason_of

Result = TypeVar("Result")


class _Arrived(BaseException):
    """Ends a set-up at its loop."""


def _run_set_up(run: Callable[[], object], way: list[RouteStep], namespace: dict[str, Any],
                describe: Callable[[scopes.Scopes], Result]) -> Result:
    """Returns what `describe` makes of the objective's state at its loop."""
    results: list[Result] = []

    def arrive(frames: list[types.FrameType], iterator: object) -> NoReturn:
        results.append(describe(scopes.from_frames(namespace, frames, iterator)))
        raise _Arrived

    states, tracer = random_generators.capture(), sys.gettrace()
    follower = loop_stop.LoopStop(way, arrive, lambda *_: None)
    follower.start()
    try:
        run()
    except _Arrived:
        return results[0]
    finally:
        follower.stop()
        sys.settrace(tracer)
        for module, state in states.items():
            random_generators.GENERATORS[module].restore(state)
    raise NotResumable(message("set-up-missed-loop"))


def find_route(frames: Position) -> list[RouteStep]:
    """Returns the calls that lead to the outermost loop of a savepoint."""
    try:
        return loop_stop.find_route([frame_of(function) for function in frames["functions"]], [])
    except SetUpFailed as error:
        raise NotResumable(reason_of(error)) from error


def compare(way: list[RouteStep], namespace: dict[str, Any], run_parent: Callable[[], object],
            run_fork: Callable[[], object]) -> Differences:
    """Returns how the fork's set-up differs from the parent's. Each function calls the objective."""
    reference = _run_set_up(run_parent, way, namespace, outline.record)
    return _run_set_up(run_fork, way, namespace, lambda state: differences.find(reference, state))


def apply(found: Differences, frames: Position, namespace: dict[str, Any]) -> list[str]:
    """Changes the loaded savepoint. Returns the plan's remarks on what keeps an old value."""
    plan = ChangePlan(0, "", transplant.find_changes([found], scopes.from_position(namespace, frames, "")))
    plan.require_applicable()
    plan.apply()
    return [f"{change.name}: {change.note}" for change in plan.changes if change.apply is None and change.note]
