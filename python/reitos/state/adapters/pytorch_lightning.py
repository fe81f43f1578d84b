"""Lightning, as the package `pytorch_lightning`."""

from reitos.state.adapters import _lightning
from reitos.state.objects.built_in import BuiltIn
from reitos.state.pytorch import launchers, lightning_signals

adapter = BuiltIn("pytorch_lightning", oldest="2.4", tested="2.6")
adapter.needs("pytorch_lightning.utilities.combined_loader", "_ModeIterator")
RANKS = adapter.patch("The launchers of pytorch_lightning and lightning_fabric",
                      "Makes a run of each rank that they start.")
launchers.follow_lightning(adapter, RANKS, "pytorch_lightning")
launchers.follow_lightning(adapter, RANKS, "lightning_fabric")
SIGNALS = adapter.patch("_SignalConnector._register_signal of pytorch_lightning",
                        "In a rank, SIGTERM takes a savepoint instead of running the Trainer's handler.")
lightning_signals.follow(adapter, SIGNALS, "pytorch_lightning")
_lightning.add_rules(adapter, "pytorch_lightning", "pytorch_lightning.loggers.tensorboard.TensorBoardLogger")
