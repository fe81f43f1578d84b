"""Lightning, as the package `lightning`."""

from reitos.state.adapters import _lightning
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.field_rules import OPAQUE, RECORDER, FieldRule
from reitos.state.pytorch import launchers, lightning_signals

adapter = BuiltIn("lightning", oldest="2.4", tested="2.6")
adapter.needs("lightning.pytorch.utilities.combined_loader", "_ModeIterator")
RANKS = adapter.patch("The launchers of lightning.pytorch and lightning.fabric",
                      "Makes a run of each rank that they start.")
launchers.follow_lightning(adapter, RANKS, "lightning.pytorch")
launchers.follow_lightning(adapter, RANKS, "lightning.fabric")
SIGNALS = adapter.patch("_SignalConnector._register_signal of lightning.pytorch",
                        "In a rank, SIGTERM takes a savepoint instead of running the Trainer's handler.")
lightning_signals.follow(adapter, SIGNALS, "lightning.pytorch")
_lightning.add_rules(adapter, "lightning.pytorch", "lightning.fabric.loggers.tensorboard.TensorBoardLogger")

FIELD_RULES = {
    **dict.fromkeys(["_ResultCollection", "_LoggerConnector", "_BaseProgress", "_SignalConnector"], OPAQUE),
    **dict.fromkeys(["Callback", "Logger", "Profiler", "_EvaluationLoop", "_PredictionLoop"], RECORDER),
    "_FitLoop": FieldRule(traces_of_use=("_combined_loader", "_data_source")),
    "LightningModule": FieldRule(traces_of_use=("_metric_attributes", "_current_fx_name", "_trainer")),
    "Trainer": FieldRule(ignored=("_train_start_time", "_last_val_time"),
                         traces_of_use=("state", "_last_val_time", "_logger_connector", "_signal_connector")),
}
