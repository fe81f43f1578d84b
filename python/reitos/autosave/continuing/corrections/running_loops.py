"""Lists the running loops of a savepoint, and chooses the one at which the program's set-up ends.

That is the outermost loop, unless it only repeats a training, and so builds the objects in its body:

    for fold in range(5):          # the set-up skips the finished folds,
        model = build()
        for epoch in range(9):     # and ends here

The *depth* of a line is the number of running loops around it, including those of its callers. A loop
repeats a training if the loop within it trains only objects that the running iteration has built. If the
savepoint's values do not show that, the plan says what the running iteration keeps.
"""

from __future__ import annotations

import ast
import itertools
import pathlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from reitos.autosave.continuing.corrections import edits, trained_objects
from reitos.autosave.continuing.corrections.frames import values_of
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.position import Position
from reitos.state.common.host import Host
from reitos.state.frames import definitions, liveness
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.frames.syntax import Body, Point

TOP_LEVEL = "<module>"
DISPATCHERS = {"fire.core"}  # these modules call the main function once, from a loop over the arguments
INDEXED_ITERATORS = type(iter([0])), type(iter((0,)))
RANGE_ITERATOR: Any = type(iter(range(0)))


@dataclass(eq=False)
class SavedFrame:
    """A frame of a position, with its syntax."""

    name: str
    text: str  # of its function; empty at the top level
    body: Body
    point: Point
    stack: list[Any]
    namespace: dict[str, Any]  # its globals
    variables: dict[str, Any]  # at the top level, its globals
    is_library: bool = False

    @property
    def path(self) -> tuple[ast.AST, ...]:
        return self.body.paths[self.point[1]]

    def values(self, names: set[str]) -> list[Any]:
        """Returns what these names mean in the frame, with None for each that has no value."""
        return [self.variables.get(name, self.namespace.get(name)) for name in sorted(names)]

    def loops(self) -> list[ast.For | ast.While]:
        """Returns the running loops, from the outermost."""
        if self.namespace.get("__name__") in DISPATCHERS:
            return []
        return edits.running_loops(self.path, self.point)


@dataclass
class RunningLoop:
    frame: SavedFrame
    node: ast.For | ast.While
    iterator: Any  # None for a `while` loop


def frame_of(saved: SavedFunction) -> SavedFrame:
    code = saved["function"].__code__
    body = definitions.from_text(code, saved["text"]).body
    return SavedFrame(code.co_name, saved["text"], body, saved["point"], saved["stack"],
                      saved["function"].__globals__, values_of(saved), call_stack.is_library(code))


def frames_of(position: Position, source: str, host: Host) -> list[SavedFrame]:
    """Returns the frames from the outermost. `source` is the cell or script into which the position points."""
    frames = []
    namespace = host.namespace
    for level in position["top_levels"]:
        if script := level.get("script"):
            namespace = script["owner"].__globals__
            tree = ast.parse(script.get("text") or pathlib.Path(script["path"]).read_bytes())
        else:
            tree = host.transform_tree(ast.parse(host.to_python(source)))
        body = Body(tree.body)
        frames.append(SavedFrame(TOP_LEVEL, "", body, level["point"], level["stack"], namespace, namespace))
        call = getattr(frames[-1].path[-1], "value", frames[-1].path[-1])
        if isinstance(call, ast.Call) and call.args:  # if it is a magic, this is the next level's source
            source = str(getattr(call.args[-1], "value", ""))
    return frames + list(map(frame_of, position["functions"]))


def loops_of(frames: list[SavedFrame]) -> list[RunningLoop]:
    """Returns the running loops, from the outermost."""
    loops = []
    for frame in frames:
        iterators = (value for value in frame.stack if hasattr(type(value), "__next__"))
        for node in frame.loops():
            loops.append(RunningLoop(frame, node, next(iterators, None) if isinstance(node, ast.For) else None))
    return loops


def progress_of(iterator: Any) -> int | None:
    """Returns a number that grows by one with each item taken, or None if the iterator does not show one."""
    if type(iterator) is enumerate:
        return int(iterator.__reduce__()[1][1])
    if type(iterator) is zip:
        return next(map(progress_of, iterator.__reduce__()[1]), None)
    if type(iterator) in INDEXED_ITERATORS:
        return next(iter(iterator.__reduce__()[2:]), None)
    if type(iterator) is RANGE_ITERATOR:
        _, (numbers,), index = iterator.__reduce__()
        return int(numbers.start // numbers.step + (index or 0))  # from Python 3.12, the start moves instead
    return None


def skip_to(iterator: Any, saved: int) -> bool:
    """Makes the item that was running at progress `saved` the next one. Returns False if that is impossible."""
    progress = progress_of(iterator)
    if progress is None or progress >= saved:
        return False
    count = saved - progress - 1
    next(itertools.islice(iterator, count, count), None)
    return True


def _older_values(loop: RunningLoop, frames: list[SavedFrame]) -> list[Any]:
    """Returns the values of the variables around a loop, except those that each iteration assigns afresh."""
    fresh = set(edits.bindings(loop.node)) - liveness.live_variables([loop.node])
    values = []
    for scope in loop.frame.variables, *(frame.namespace for frame in frames if not frame.is_library):
        values += [value for name, value in scope.items()
                   if scope is not loop.frame.variables or name not in fresh]
    return values


def _repeats_training(loop: RunningLoop, inner: RunningLoop, frames: list[SavedFrame]) -> bool:
    """Returns whether each iteration of `loop` builds all that the `inner` loop trains."""
    if loop.frame.is_library:
        return False
    values = inner.frame.values(liveness.live_variables(inner.node.body))
    used = trained_objects.held_by(values, follows_code=True)
    trained = trained_objects.weights_among(used)
    if not trained:
        if liveness.live_variables([loop.node]).intersection(edits.bindings(loop.node)):
            return False  # it may carry the model in a variable, as in `state = train_epoch(state)`
        trained = trained_objects.own_instances_among(used)
    if not trained:
        return False
    return trained.isdisjoint(trained_objects.held_by(_older_values(loop, frames)))


def outer_progress(frames: list[SavedFrame]) -> list[int]:
    """Returns progress_of() for each loop that belongs to the set-up, from the outermost."""
    loops = loops_of(frames)
    found = []
    for loop, inner in itertools.pairwise(loops):
        progress = progress_of(loop.iterator)
        if progress is None or not _repeats_training(loop, inner, frames):
            break
        found.append(progress)
    return found


def lines_behind(frames: list[SavedFrame]) -> Iterator[tuple[edits.Line, int]]:
    """Yields each of the user's lines that the running calls and iterations have passed, with its depth."""
    outer = 0
    for frame in frames:
        if not frame.is_library:
            regions = edits.Regions(frame.body, frame.point)
            for line in regions.passed + regions.repeating:
                if line.is_behind:
                    yield line, outer + line.loops
        outer += len(frame.loops())
