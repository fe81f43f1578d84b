"""The rules that the packages `lightning` and `pytorch_lightning` share."""

from __future__ import annotations

from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.objects import findings
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason


def add_rules(adapter: BuiltIn, package: str, tensorboard_logger: str) -> None:
    """Registers the rules for the classes in `package`, and for the TensorBoard logger, given by full name."""

    @adapter.attributes(f"{package}.utilities.combined_loader._ModeIterator")
    def mode_iterator(iterator: Any) -> dict[str, Any]:
        """Its reducer drops the loaders' iterators."""
        return instance_dict(iterator)

    @adapter.attributes(tensorboard_logger, f"{package}.loggers.wandb.WandbLogger")
    def with_experiment(logger: Any) -> dict[str, Any]:
        """Their reducers drop the writer with its queued events, or start a run to attach to it later."""
        return instance_dict(logger)

    @adapter.completion(f"{package}.profilers.advanced.AdvancedProfiler")
    def unless_profiling(profiler: Any, reduced: Any) -> Any:
        """Its reducer drops the running profiles, and it raises when it is told to stop one."""
        if findings.are_wanted() and profiler.profiled_actions:
            raise Unsaveable(stored_reason("unsaved-profiler"))
        return reduced

    @adapter.progress(f"{package}.trainer.trainer.Trainer")
    def epoch_and_step(trainer: Any, variables: dict[str, Any]) -> dict[str, int] | None:
        if trainer.state.fn != "fit":
            return None
        return {"epoch": trainer.current_epoch, "step": trainer.global_step}

    @adapter.losses(f"{package}.trainer.trainer.Trainer")
    def logged_metrics(trainer: Any, variables: dict[str, Any]) -> dict[str, object]:
        """Returns what the module has logged.

        The public property would compute metrics and synchronize ranks.
        """
        return dict(trainer._logger_connector._callback_metrics) if trainer.state.fn == "fit" else {}
