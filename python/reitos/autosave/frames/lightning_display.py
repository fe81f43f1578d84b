"""Restarts the progress bar of a continued Lightning training, which fails without its live display."""

from __future__ import annotations

from typing import Any

from reitos.state.common.reflection import MRO, class_name

PACKAGES = "lightning.pytorch", "pytorch_lightning"
TRAINERS = {(f"{package}.trainer.trainer", "Trainer") for package in PACKAGES}
FIT_LOOPS = {(f"{package}.loops.fit_loop", "_FitLoop") for package in PACKAGES}
# Validation, testing and prediction run below these modules. Their bars cannot be restarted halfway.
EVALUATION_MODULES = tuple(f"{package}.loops.utilities." for package in PACKAGES)


def _instances(values: list[Any], classes: set[tuple[str, str]]) -> list[Any]:
    return [value for value in values if not classes.isdisjoint(map(class_name, MRO(type(value))))]


def stop_rich_bar(values: list[Any]) -> list[Any]:
    """Stops the Rich bar of a set-up that has run again. Returns the values for restart(), if it had one.

    The savepoint's state has no display. Loading it would leave the running one frozen, and in place of stdout.
    """
    for trainer in _instances(values, TRAINERS)[:1]:
        if hasattr(trainer.progress_bar_callback, "_stop_progress"):
            trainer.progress_bar_callback._stop_progress()
            return [trainer, *_instances(values, FIT_LOOPS)]
    return []


def restart(values: list[Any]) -> None:
    """`values`: the local variables of the saved frames. If it raises, the training goes on without its bar."""
    for trainer in _instances(values, TRAINERS)[:1]:
        module, bar = trainer.lightning_module, trainer.progress_bar_callback
        if module is None:
            return
        module.trainer = trainer  # its reducer omits it
        if bar is None:
            return
        if hasattr(bar, "_progress_stopped"):  # the Rich bar's thread has ended
            bar._progress_stopped = True
        if not _instances(values, FIT_LOOPS):  # fit() is preparing, and starts the bar itself
            return
        try:
            bar.on_train_start(trainer, module)
            bar.on_train_epoch_start(trainer, module)
        except Exception:
            trainer.callbacks.remove(bar)  # its next update would fail too
            raise
