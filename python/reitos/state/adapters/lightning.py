"""Lightning, as the package `lightning`."""

from __future__ import annotations

from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.objects import findings
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.field_rules import OPAQUE, RECORDER, FieldRule
from reitos.state.pytorch import launchers, lightning_signals
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("lightning", oldest="2.4", tested="2.6")
adapter.needs("lightning.pytorch.utilities.combined_loader", "_ModeIterator")
RANKS = adapter.patch("The launchers of lightning.pytorch and lightning.fabric",
                      "Makes a run of each rank that they start.")
launchers.follow_lightning(adapter, RANKS, "lightning.pytorch")
launchers.follow_lightning(adapter, RANKS, "lightning.fabric")
SIGNALS = adapter.patch("_SignalConnector._register_signal of lightning.pytorch",
                        "In a rank, SIGTERM takes a savepoint instead of running the Trainer's handler.")
lightning_signals.follow(adapter, SIGNALS, "lightning.pytorch")

FIELD_RULES = {
    **dict.fromkeys(["_ResultCollection", "_LoggerConnector", "_BaseProgress", "_SignalConnector"], OPAQUE),
    **dict.fromkeys(["Callback", "Logger", "Profiler", "_EvaluationLoop", "_PredictionLoop"], RECORDER),
    "_FitLoop": FieldRule(traces_of_use=("_combined_loader", "_data_source")),
    "LightningModule": FieldRule(traces_of_use=("_metric_attributes", "_current_fx_name", "_trainer")),
    "Trainer": FieldRule(ignored=("_train_start_time", "_last_val_time"),
                         traces_of_use=("state", "_last_val_time", "_logger_connector", "_signal_connector")),
}


@adapter.attributes("lightning.pytorch.utilities.combined_loader._ModeIterator")
def mode_iterator(iterator: Any) -> dict[str, Any]:
    """Its reducer drops the loaders' iterators."""
    return instance_dict(iterator)


@adapter.attributes("lightning.fabric.loggers.tensorboard.TensorBoardLogger",
                    "lightning.pytorch.loggers.wandb.WandbLogger")
def with_experiment(logger: Any) -> dict[str, Any]:
    """Their reducers drop the writer with its queued events, or start a run to attach to it later."""
    return instance_dict(logger)


@adapter.completion("lightning.pytorch.profilers.advanced.AdvancedProfiler")
def unless_profiling(profiler: Any, reduced: Any) -> Any:
    """Its reducer drops the running profiles, and it raises when it is told to stop one."""
    if findings.are_wanted() and profiler.profiled_actions:
        raise Unsaveable(stored_reason("unsaved-profiler"))
    return reduced


@adapter.progress("lightning.pytorch.trainer.trainer.Trainer")
def epoch_and_step(trainer: Any, variables: dict[str, Any]) -> dict[str, int] | None:
    if trainer.state.fn != "fit":
        return None
    return {"epoch": trainer.current_epoch, "step": trainer.global_step}


@adapter.losses("lightning.pytorch.trainer.trainer.Trainer")
def logged_metrics(trainer: Any, variables: dict[str, Any]) -> dict[str, object]:
    """Returns what the module has logged. The public property would compute metrics and synchronize ranks."""
    return dict(trainer._logger_connector._callback_metrics) if trainer.state.fn == "fit" else {}
