"""Top-level calls of a framework's training loop, such as `trainer.train()`."""

from __future__ import annotations

import ast
import copy
import sys
import types
from collections.abc import Callable
from typing import Any

from reitos.autosave import NotResumable
from reitos.autosave.lightning_trainer import LightningTraining
from reitos.autosave.sites import Block, Position, Site, Value, located, method_call
from reitos.autosave.transformers_trainer import TransformersTraining

FRAMEWORKS: dict[str, Any] = {"train": TransformersTraining, "fit": LightningTraining}  # by method


class TrainerSite(Site):
    """While the call runs, an object of its framework's class reports each step to on_step()."""

    @staticmethod
    def matches(statement: ast.stmt) -> bool:
        call: Any = method_call(statement)
        return call is not None and call.func.attr in FRAMEWORKS

    def __init__(self, block: Block, index: int) -> None:
        super().__init__(block, index)
        self._call = self.node.value
        self._framework = FRAMEWORKS[self._call.func.attr]
        self._training: Any = None
        self._caller: types.FrameType | None = None
        self.cell.trainers.append(self)

    def fields(self) -> tuple[str, ...]:
        return ()

    def can_save(self) -> bool:
        return True

    def expressions(self) -> list[ast.expr]:
        return [self._call]

    def instrument(self) -> None:
        function = self._call.func
        function.value = located(self.cell.constants.call(self, "watch", function.value), function.value)

    def watch(self, receiver: Any) -> Any:
        if self._framework.supports(receiver):
            self._prepare(sys._getframe(1))
            self._training = self.cell.guarded(lambda: self._framework(receiver, self))
        return receiver

    def _prepare(self, caller: types.FrameType) -> None:
        for site in self.cell.trainers:
            site.detach()
        self._caller = caller

    def detach(self) -> None:
        if self._training is not None:
            self._training.hooks.remove()
        self._training = self._caller = None

    def is_running(self) -> bool:
        """The hooks outlast the call, and the trainer may be used again elsewhere."""
        frame: types.FrameType | None = sys._getframe()
        while frame is not None and frame is not self._caller:
            frame = frame.f_back
        return frame is not None and self.node.lineno <= frame.f_lineno <= self.node.end_lineno

    def on_step(self, step: int, capture: Callable[[], dict[str, Any]]) -> None:
        """Called between two steps. capture() returns what the framework's resume() needs."""
        def position() -> Position:
            if not self.is_running():
                raise NotResumable("the training was started inside a function")
            self.require_not_excluded()
            return self.block.position(self.index, "call", {**capture(), "trainer": self._training.trainer})

        if self.cell.schedule.resumable_is_due():
            with self._training.hooks.suspended():
                self.cell.offer(position, f"after training step {step}")

    def reenter(self, field: str, state: Any, inner: Position) -> list[ast.stmt]:
        constants, statement = self.cell.constants, copy.copy(self.node)
        statement.value = located(constants.call(self, "resume", constants.attribute(Value(state), "value")),
                                  self._call)
        return [statement]

    def resume(self, state: dict[str, Any]) -> Any:
        self._prepare(sys._getframe(1))
        self._training = self._framework(state["trainer"], self)
        return self._training.resume(state)
