"""ONNX Runtime. A session is made again from its model, and no inference is repeated."""

from __future__ import annotations

import os
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.common.reflection import class_name, is_a
from reitos.state.objects import call_arguments, call_journal
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("onnxruntime", tested="1.32")
SESSIONS = adapter.patch("onnxruntime.InferenceSession and SessionOptions, with their setters",
                         "Records the model and options of a session, which has no export.")
EXTERNAL_DATA = ".data", "_data"  # the suffixes that the exporters of PyTorch and Optimum use


def _model_files(path: str) -> list[str]:
    return [path, *filter(os.path.exists, (path + suffix for suffix in EXTERNAL_DATA))]


def freeze(function: str, position: object, value: Any) -> Any:
    is_model = function == "InferenceSession" and position in (0, "path_or_bytes")
    if is_model and is_a(value, (str, os.PathLike)):
        return call_arguments.freeze_input(value, _model_files)
    if class_name(type(value))[1] == "SessionOptions":
        if value.optimized_model_filepath or value.enable_profiling:
            raise Unsaveable(stored_reason("unsaved-writing-options"))
    return call_arguments.freeze(value)


@adapter.on_import("onnxruntime")
def record_sessions(onnxruntime: Any) -> None:
    call_journal.watch(SESSIONS, onnxruntime, "SessionOptions",
                       repeats="add_(session_config_entry|free_dimension_override_.*)",
                       spoils="add_(external_)?initializer.*|add_provider.*|set_.*|register_.*")
    call_journal.watch(SESSIONS, onnxruntime, "InferenceSession", repeats="set_.*|(en|dis)able_fallback",
                       freeze=freeze, skips_own=False)
