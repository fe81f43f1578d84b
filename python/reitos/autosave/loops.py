"""`for` and `while` loops at the top level of a cell."""

from __future__ import annotations

import ast
import time
from typing import Any

from reitos import _state
from reitos.autosave import NotResumable, random_state, replay
from reitos.autosave.sites import Block, Position, Site, Value, located

SEQUENCES = list, tuple, range, str
CONTAINERS = *SEQUENCES, dict, set
# A loop that starts so often that tracking costs more than this share of the time is too short to resume.
TRACKING_SHARE, TRACKING_TRIALS = 0.005, 20


class LoopSite(Site):
    def __init__(self, block: Block, index: int) -> None:
        super().__init__(block, index)
        self.probe = _state.LoopProbe(self)
        self.cell.loops.append(self)

    def can_save(self) -> bool:
        return True

    def is_running(self) -> bool:
        """True if that is unknown."""
        return True

    def finish_iteration(self, inner: Position, loop: ast.stmt) -> ast.stmt:
        """Runs the rest of the body and then `loop`. A loop of one iteration gives `break` its meaning."""
        target = self.cell.constants.attribute(Value(), "value", ast.Store())
        once = ast.Tuple([ast.Constant(0)], ast.Load())
        return located(ast.For(target, once, self.rest_of("body", inner), [loop]), self.node)


class WhileSite(LoopSite):
    def instrument(self) -> None:
        constants = self.cell.constants
        check = ast.If(constants.attribute(self.probe, "due"), [ast.Expr(constants.call(self, "on_due"))], [])
        # Python 3.11 optimizes a loop, and with it this check, only if it has an unconditional backward jump.
        jump = located(ast.Continue(), self.node)
        self.node.body = [located(check, self.node.body[0]), *self.node.body, jump]

    def on_due(self) -> None:
        self.probe.due = False
        self.cell.offer(lambda: self.blocks["body"].position(0), f"in the loop on line {self.node.lineno}")

    def reenter(self, field: str, state: Any, inner: Position) -> list[ast.stmt]:
        return [self.finish_iteration(inner, self.node)]


class ForSite(LoopSite):
    """The handler of its probe; see python/reitos_state/loop_probe.h."""

    def __init__(self, block: Block, index: int) -> None:
        super().__init__(block, index)
        self.iterable: ast.expr = self.node.iter
        self.probe.tracked = True
        self._entries, self._tracking_time, self._first_entry = 0, 0.0, 0.0

    def expressions(self) -> list[ast.expr]:
        return [self.iterable]

    def is_running(self) -> bool:
        return self.probe.iteration is not None

    def instrument(self) -> None:
        constants = self.cell.constants
        call = constants.call(self.probe, "enter", constants.attribute(self.probe, "mark"), self.iterable)
        self.node.iter = located(call, self.iterable)

    # ---- called by the probe ----

    def mark(self) -> dict[str, Any] | None:
        started = time.monotonic()
        origin = self.cell.guarded(self._find_origin)
        self._entries, self._first_entry = self._entries + 1, self._first_entry or started
        self._charge(started)
        return origin

    def _find_origin(self) -> dict[str, Any] | None:
        inputs = replay.inputs_of(self.iterable, self.cell.namespace)
        if inputs is None:
            return None
        if isinstance(self.iterable, ast.Name) and type(inputs.get(self.iterable.id)) in CONTAINERS:
            return None
        return {**replay.origin_of(inputs.values()), "inputs": inputs}

    def _charge(self, started: float) -> None:
        now = time.monotonic()
        self._tracking_time += now - started
        budget = TRACKING_SHARE * (now - self._first_entry)
        if self._entries >= TRACKING_TRIALS and self._tracking_time > budget:
            self.probe.tracked = False

    def on_enter(self, origin: dict[str, Any] | None, iterable: Any, iterator: Any) -> dict[str, Any] | None:
        return self.cell.guarded(lambda: self._complete_origin(origin, iterable, iterator))

    def _complete_origin(self, origin: dict[str, Any] | None, iterable: Any, iterator: Any) -> Any:
        is_unnamed_bar = isinstance(self.iterable, ast.Call) and replay.is_progress_bar(iterable)
        if is_unnamed_bar and type(iterable.iterable) in SEQUENCES:
            options = {"desc": getattr(iterable, "desc", None), "leave": getattr(iterable, "leave", True),
                       "disable": iterable.disable}
            return {"sequence": iterable.iterable, "bar": (type(iterable), options)}
        if replay.can_be_saved(iterator):
            self.probe.tracked = False
            return None
        return origin

    def on_first_item(self, origin: dict[str, Any], item: Any) -> None:
        started = time.monotonic()
        origin["first"] = self.cell.guarded(lambda: replay.fingerprint(item))
        self._charge(started)

    def on_boundary(self) -> None:
        body = self.blocks["body"]
        self.cell.offer(lambda: body.position(len(body.statements)), self._progress())

    def _progress(self) -> str:
        """Names the iteration of the outermost loop, which usually counts epochs."""
        outermost, site = self, self.block.parent
        while site is not None:
            outermost, site = site if isinstance(site, ForSite) else outermost, site.block.parent
        word = "after" if outermost is self else "in"
        return f"{word} iteration {outermost.probe.iteration.count} of the loop on line {outermost.node.lineno}"

    # ---- saving and continuing ----

    def capture(self) -> Any:
        iteration, line = self.probe.iteration, self.node.lineno
        if iteration.origin is None:
            if not replay.can_be_saved(iteration.iterator):
                raise NotResumable(f"the iterator of the loop on line {line} can be neither saved nor rebuilt")
            return {"count": iteration.count, "iterator": iteration.iterator}
        inputs = iteration.origin.get("inputs", {})
        for name, value in inputs.items():
            if self.cell.namespace.get(name) is not value:
                raise NotResumable(f"{name} has changed since the loop on line {line} started")
        return {"count": iteration.count, "origin": {**iteration.origin, "inputs": list(inputs)},
                "ahead": replay.fetched_ahead(iteration.iterator)}

    def reenter(self, field: str, state: Any, inner: Position) -> list[ast.stmt]:
        constants, resumed = self.cell.constants, ResumedLoop(self, state)
        if "random" in state.get("origin", ()):
            rebuild = constants.call(resumed, "fast_forward", constants.call(resumed, "rewind"), self.iterable)
        else:
            rebuild = constants.call(resumed, "restore")
        rest = ast.For(self.node.target, constants.call(resumed, "take"), self.node.body, self.node.orelse)
        return [located(ast.Expr(rebuild), self.iterable),
                self.finish_iteration(inner, located(rest, self.node))]


class ResumedLoop:
    """Rebuilds a loop's iterator, and holds it while the interrupted iteration finishes."""

    def __init__(self, site: ForSite, state: dict[str, Any]) -> None:
        self._site, self._state = site, state
        self._iteration: Any = None

    def restore(self) -> None:
        count, origin = self._state["count"], self._state.get("origin")
        if origin is None:
            self._adopt(self._state["iterator"], None)
            return
        (bar, options), items = origin["bar"], iter(origin["sequence"])
        replay.skip(items, count)
        self._adopt(bar(items, initial=count, total=len(origin["sequence"]), **options), origin)

    def rewind(self) -> random_state.States:
        origin = self._state["origin"]
        present = random_state.recapture(origin["random"])
        replay.rewind(origin)
        inputs = [self._site.cell.namespace[name] for name in origin["inputs"]]
        for bar in filter(replay.is_progress_bar, inputs):
            bar.n = bar.last_print_n = 0
        return present

    def fast_forward(self, present: random_state.States, iterable: Any) -> None:
        origin, cell = self._state["origin"], self._site.cell
        try:
            iterator = iter(iterable)
            first = replay.fingerprint(next(iterator, None))
            replay.skip(iterator, self._state["count"] - 1)
        finally:
            random_state.restore(present)
        # These were fetched between two steps, which used the same generators.
        for batch, saved in zip(replay.fetched_ahead(iterator), self._state["ahead"]):
            replay.overwrite_batch(batch, saved)
        if origin.get("first") not in (first, None):
            cell.warn(f"Loop on line {self._site.node.lineno}: {replay.ORDER_DIFFERS}")
        self._adopt(iterator, {**origin, "inputs": {name: cell.namespace[name] for name in origin["inputs"]}})

    def _adopt(self, iterable: Any, origin: dict[str, Any] | None) -> None:
        probe = self._site.probe
        tracked, probe.tracked = probe.tracked, False
        self._iteration = probe.enter(None, iterable)
        probe.tracked, self._iteration.count, self._iteration.origin = tracked, self._state["count"], origin
        self._state = {}

    def take(self) -> Any:
        iteration, self._iteration = self._iteration, None
        return iteration
