"""CatBoost. A Pool has no complete export, and is made again from its arguments.

A model's own pickle drops its number of features, and changes the last digit of recorded metrics.

fit() is a resumable call, which continues from a snapshot of CatBoost's own. CatBoost offers no way to ask for
one, and each is written at the start of an iteration.
"""

from __future__ import annotations

import contextlib
import copy
import copyreg
import functools
import importlib
import inspect
import json
import os
from collections.abc import Callable, Collection
from typing import Any

from reitos.adapters import Adapter
from reitos.state.common import resumable_calls
from reitos.state.objects import call_journal

adapter = Adapter("catboost", tested="1.2")
adapter.needs("catboost.core", "_CatBoostBase._train", "_CatBoost._get_metrics_evals",
              "_CatBoost._get_best_score", "CatBoost._fit", "_TrainCallbacksWrapper")
adapter.process_state("catboost.core._custom_loggers_stack")  # it lists the running calls of one thread
POOLS = adapter.patch("catboost.Pool", "Records the calls that make and change a Pool, which has no export.")
TRAINING = adapter.patch("catboost.CatBoost._fit, _train",
                         "Has CatBoost write snapshots to a temporary folder, and resume from them.")
DEFAULTS = {"save_snapshot": False, "snapshot_file": "experiment.cbsnapshot", "snapshot_interval": 600,
            "allow_writing_files": True, "train_dir": "catboost_info"}
REFUSAL = "Can't load progress from snapshot"
SCORES = "_get_metrics_evals", "_get_best_score"  # methods of the native model


def is_file(function: str, position: object, value: object) -> bool:
    return isinstance(value, (str, os.PathLike)) and function == "Pool" and position != "delimiter"


@adapter.on_import("catboost.core")
def record_pools(core: Any) -> None:
    call_journal.watch(POOLS, core, "Pool", repeats="set_.*|quantize", freeze=call_journal.with_inputs(is_file))


@adapter.reducer("catboost.core._CatBoostBase")
def reduce_model(model: Any) -> tuple[Any, ...]:
    attributes = {name: value for name, value in vars(model).items() if name != "_object"}
    scores = {name: getattr(model._object, name)() for name in SCORES if model.is_fitted()}
    state = model.__getstate__(), attributes, scores
    return vars(copyreg)["__newobj__"], (type(model),), state, None, None, restore_model


@functools.cache
def native_subclass() -> type:
    """Its instances can have attributes."""
    return type("_CatBoost", (importlib.import_module("catboost.core")._CatBoost,), {})


def exact_until_changed(read: Callable[[], object], loaded: str, saved: object) -> object:
    """The native scores have no setter. Fitting or loading another model replaces them."""
    current = read()
    return copy.deepcopy(saved) if repr(current) == loaded else current


def restore_model(model: Any, state: tuple[dict[str, Any], dict[str, Any], dict[str, object]]) -> None:
    pickled, attributes, scores = state
    native = model._object = native_subclass()()
    model.__setstate__(pickled)
    vars(model).update(attributes)
    for name, saved in scores.items():
        read = getattr(native, name)
        setattr(native, name, functools.partial(exact_until_changed, read, repr(read()), saved))


# ---- continuing a training ----


def fit(*args: Any, **named: Any) -> Any:
    """Runs the original CatBoost._fit(). Savepoints name this function."""
    return inspect.unwrap(importlib.import_module("catboost.core").CatBoost._fit)(*args, **named)


def _can_resume(params: dict[str, Any], init_model: object) -> bool:
    """Returns whether a training from a snapshot is known to equal an undisturbed one."""
    if params.get("save_snapshot") or init_model is not None or params.get("task_type", "CPU") != "CPU":
        return False
    # An object of Python may have state, which would be ahead of the snapshot.
    return all(isinstance(params.get(name, ""), str) for name in ("loss_function", "objective", "eval_metric"))


class SavingCallback:
    """Precedes the user's callbacks, whose state then fits the snapshot from the start of the iteration."""

    def __init__(self, snapshots: resumable_calls.Snapshots) -> None:
        self._snapshots = snapshots

    def after_iteration(self, info: object) -> bool:
        self._snapshots.poll()
        return True


def _snapshot_options(params: dict[str, Any], snapshots: resumable_calls.Snapshots) -> dict[str, Any]:
    options = {"save_snapshot": True, "snapshot_file": snapshots.path, "snapshot_interval": snapshots.interval}
    if not params.get("allow_writing_files", True):  # CatBoost then refuses snapshots
        options.update(allow_writing_files=True, train_dir=snapshots.folder)
    return options


def _forget_options(model: Any, params: dict[str, Any], added: Collection[str]) -> None:
    """Takes our options out of the model's metadata, from which a loaded model would get them."""
    metadata = model.get_metadata()
    recorded, output = json.loads(metadata["params"]), json.loads(metadata["output_options"])
    for name in added:
        recorded["flat_params"].pop(name, None)
        if name in params:
            recorded["flat_params"][name] = params[name]
        output[name] = params.get(name, DEFAULTS[name])
    for key, value in ("params", recorded), ("output_options", output):
        metadata[key] = json.dumps(value, separators=(",", ":"), ensure_ascii=False)


@adapter.on_import("catboost.core")
def resume_training(core: Any) -> None:
    plain = core._CatBoostBase._train

    @functools.wraps(plain)
    def train(model: Any, train_pool: Any, test_pool: Any, params: dict[str, Any], allow_clear_pool: bool,
              init_model: Any) -> None:
        context = resumable_calls.snapshots() if _can_resume(params, init_model) else contextlib.nullcontext()
        with context as snapshots:
            if snapshots is None:
                plain(model, train_pool, test_pool, params, allow_clear_pool, init_model)
                return
            added = _snapshot_options(params, snapshots)
            options = params | added
            if "callbacks" in params:
                callbacks = SavingCallback(snapshots), params["callbacks"]
                options["callbacks"] = core._TrainCallbacksWrapper(callbacks)
            else:  # any callback makes CatBoost copy all past metrics in each iteration
                snapshots.poll_in(plain.__code__)
            is_resumed = os.path.exists(snapshots.path)
            try:
                plain(model, train_pool, test_pool, options, allow_clear_pool, init_model)
            except core.CatBoostError as error:
                if is_resumed and REFUSAL in str(error):
                    raise resumable_calls.SnapshotRefused(str(error).rpartition(": ")[2]) from error
                raise
        with TRAINING.recording():
            _forget_options(model, params, added)

    TRAINING.replace(core._CatBoostBase, "_train", train)
    resumable_calls.wrap(TRAINING, core.CatBoost, "_fit", "CatBoost's fit()", fit)
