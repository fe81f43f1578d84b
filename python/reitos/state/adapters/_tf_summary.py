"""TensorFlow's summary writers. A restored one starts a new event file in the same folder on first use.

A savepoint counts an event file among its open ones, so continuing cuts the events that followed the savepoint.
Stored states name restore_writer and restore_defaults.
"""

from __future__ import annotations

import functools
import importlib
import os
from collections.abc import Callable
from typing import Any

from reitos.adapters import Unsaveable
from reitos.patches.patching import Patch
from reitos.state.objects import open_files
from reitos.wording.stored_reasons import stored_reason

MODULE = "tensorflow.python.ops.summary_ops_v2"
DEFAULTS = {"writer": None, "step": None, "is_recording": None}


def _plain(value: Any) -> Any:
    return value.numpy() if hasattr(value, "numpy") else value


def _options_of(initialize: Callable[..., Any]) -> dict[str, Any] | None:
    """The arguments of create_file_writer(), or None for a writer in a graph."""
    if not importlib.import_module("tensorflow").executing_eagerly():
        return None
    options = {name: _plain(value) for name, value in getattr(initialize, "keywords", {}).items()}
    folder = os.fsdecode(options["logdir"])
    return {**options, "logdir": folder if "://" in folder else os.path.abspath(folder)}


def _own_files(folder: str) -> set[str]:
    """Creates the folder through Python, so that the file undo knows it. Names contain the process ID."""
    if "://" in folder:
        return set()
    try:
        os.makedirs(folder, exist_ok=True)
        return {os.path.join(folder, name) for name in os.listdir(folder) if f".{os.getpid()}." in name}
    except OSError:  # TensorFlow reports it
        return set()


def watch_writers(patch: Patch, module: Any) -> None:
    plain = module._ResourceSummaryWriter.__init__

    @functools.wraps(plain)
    def create(writer: Any, create_fn: Any, init_op_fn: Any, mesh: Any = None) -> None:
        options, earlier = None, set()
        with patch.recording(writer):
            options = _options_of(init_op_fn) if mesh is None else None
            earlier = _own_files(options["logdir"]) if options else set()
        plain(writer, create_fn, init_op_fn, mesh)
        if options:
            with patch.recording(writer):
                writer._reitos_options, writer._reitos_files = options, _own_files(options["logdir"]) - earlier

    patch.replace(module._ResourceSummaryWriter, "__init__", create)


def reduce_writer(writer: Any) -> tuple[Any, ...]:
    held = vars(writer)
    if "_reitos_options" not in held:
        raise Unsaveable(stored_reason("unsaved-summary-writer"))
    writer.flush()  # the events of a saved cell must survive a crash too
    if open_files.saved is not None and not writer._closed:
        open_files.saved.update((os.path.realpath(path), False) for path in held.get("_reitos_files", ()))
    return restore_writer, (held["_reitos_options"], writer._closed)


@functools.cache
def _restored_class() -> type:
    module = importlib.import_module(MODULE)
    base = module._ResourceSummaryWriter

    def start(writer: Any, name: str) -> Any:
        if name not in ("_resource", "_init_op"):
            raise AttributeError(name)
        with importlib.import_module("tensorflow").init_scope():
            vars(writer).update(vars(module.create_file_writer_v2(**writer._reitos_options)))
        return vars(writer)[name]

    def flush(writer: Any) -> Any:
        return base.flush(writer) if "_resource" in vars(writer) else None

    return type(base.__name__, (base,), {"__module__": MODULE, "__getattr__": start, "flush": flush})


def restore_writer(options: dict[str, Any], is_closed: bool) -> Any:
    writer: Any = object.__new__(_restored_class())
    vars(writer).update(_reitos_options=options, _closed=is_closed, _mesh=None)
    return writer


def capture_defaults() -> dict[str, Any] | None:
    """What as_default(), set_step() and record_if() have set for the main thread."""
    values = {name: getattr(importlib.import_module(MODULE)._summary_state, name) for name in DEFAULTS}
    return values if any(value is not None for value in values.values()) else None


def restore_defaults(values: dict[str, Any] | None) -> None:
    vars(importlib.import_module(MODULE)._summary_state).update(values or DEFAULTS)
