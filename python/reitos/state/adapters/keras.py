"""Keras."""

from __future__ import annotations

import collections
import concurrent.futures
import importlib
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.common import waiting
from reitos.state.common.timers import timers
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.column_memory import Call
from reitos.state.objects.field_rules import OPAQUE, RECORDER, FieldRule
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("keras", tested="3.16")
adapter.needs("keras.src.ops.function", "make_node_key")
PY_DATASETS = "keras.src.trainers.data_adapters.py_dataset_adapter"
BATCHES = "reitos.state.adapters._keras_batches"
adapter.needs(PY_DATASETS, "PyDatasetAdapter._finite_generator", "PyDatasetAdapter._finite_enqueuer_generator")
adapter.needs("keras.src.backend.tensorflow.trainer", "TFEpochIterator._get_iterator")
EPOCHS = adapter.patch("keras.src.backend.tensorflow.trainer.TFEpochIterator.__init__",
                       "Keeps the batches from Python that TensorFlow has read ahead.")

adapter.process_state(f"{PY_DATASETS}._*")  # the pools of workers

# Its reducer builds new parts, so the parts that other variables hold would no longer belong to it.
adapter.ignore_reducer("keras.src.saving.keras_saveable.KerasSaveable")

# A model makes these on first use, or they have the id() of its parts.
CACHES = ("train_function", "test_function", "predict_function", "_eval_epoch_iterator", "_nodes",
          "_jit_compile", "_called",
          "_trainable_variables_indices", "_weight_decay_by_var_key",
          "_self_unconditional_checkpoint_dependencies", "_self_unconditional_dependency_names")
FIELD_RULES = {
    **dict.fromkeys(["Node", "KerasTensor"], OPAQUE),
    "Tracker": FieldRule(is_opaque=True, traces_of_use=("stored_ids",)),
    "KerasSaveable": FieldRule(ignored=("name", "_path", "_parent_path", "_nodes", "_self_tracked_trackables",
                                        "_auto_config", "_batch_shape", "_build_shapes_dict", "output_names"),
                               traces_of_use=CACHES),
    "Metric": RECORDER,
    "SeedGenerator": RECORDER,
    "TFEpochIterator": FieldRule(ignored=("_distributed_dataset",)),
}


@adapter.trimmed("keras.src.ops.function.Function")
def with_portable_nodes(model: Any) -> dict[str, Any]:
    """A functional model knows its nodes by strings that contain the id() of their layers."""
    held = dict(vars(model))
    if held.get("_nodes"):
        nodes = [(layer, i) for layer in held["_operations"] for i in range(len(layer._inbound_nodes))]
        held["_nodes"] = Call(node_keys, ([node for node in nodes if node_keys([node]) <= held["_nodes"]],))
    return held


def node_keys(nodes: list[tuple[Any, int]]) -> set[str]:
    return {importlib.import_module("keras.src.ops.function").make_node_key(*node) for node in nodes}


@adapter.on_import("keras.src.backend.tensorflow.trainer")
def follow_batches(module: Any) -> None:
    batches = importlib.import_module(BATCHES)
    EPOCHS.observe(module.TFEpochIterator, "__init__", after=lambda _, epochs, *a, **k: batches.follow(epochs))
    adapter.around_savepoints(batches.holding_passes)
    adapter.native_threads(batches.has_passes)
    adapter.trimmed(f"{PY_DATASETS}.PyDatasetAdapter")(batches.with_new_workers)
    adapter.reducer(f"{BATCHES}.BatchIterator")(batches.BatchIterator.__reduce__)


@adapter.trimmed("keras.src.callbacks.callback_list.CallbackList")
def with_finished_calls(callbacks: Any) -> dict[str, Any]:
    """Keras calls on_train_batch_end() in a pool of threads, if all callbacks allow it."""
    held = dict(vars(callbacks))
    if not waiting.poll(lambda: all(future.done() for future in held.get("_futures", ())), timers.flush_s):
        raise Unsaveable(stored_reason("unsaved-callbacks-running", seconds=timers.flush_s))
    if held.get("_executor") is not None:
        held["_executor"] = Call(concurrent.futures.ThreadPoolExecutor, ())
        held["_futures"] = [future for future in held["_futures"] if future.exception()]
    return held


@adapter.trimmed("keras.src.callbacks.tensorboard.TensorBoard")
def unless_profiling(board: Any) -> dict[str, Any]:
    if vars(board).get("_is_tracing"):
        raise Unsaveable(stored_reason("unsaved-profiling-callback"))
    return dict(vars(board))


@adapter.progress("keras.src.models.model.Model")
def epoch_and_step(model: Any, variables: dict[str, Any]) -> dict[str, int] | None:
    """Keras shows both from 1, and counts the steps of each epoch."""
    if "initial_epoch" not in variables or "epoch" not in variables:  # it is not the loop of fit()
        return None
    step = variables.get("end_step", variables.get("step", -1))
    return {"epoch": variables["epoch"] + 1, "step": step + 1}


@adapter.losses("keras.src.models.model.Model")
def shown_loss(model: Any, variables: dict[str, Any]) -> dict[str, object]:
    """Returns the loss of the progress bar, which is the mean of the epoch so far."""
    logs = variables.get("logs")
    if "initial_epoch" not in variables or not isinstance(logs, dict):
        return {}
    return {"loss": logs.get("loss")}


# ---- settings: parts of the ambient state in older images ----


def of_keras() -> Any:
    return importlib.import_module("keras.src.backend.common.global_state")


def restore_keras(numbers: dict[str, int]) -> None:
    of_keras().set_global_attribute("object_name_uids", collections.defaultdict(int, numbers))


def restore_keras_precision(name: str | None) -> None:
    keras = importlib.import_module("keras")
    keras.config.set_dtype_policy(name) if name else of_keras().set_global_attribute("dtype_policy", None)
