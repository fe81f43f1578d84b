"""XGBoost. A DMatrix is exported. A QuantileDMatrix has no export, and is made again from its source data.

It exists to save memory, so it refers to that data only weakly. Stored states name the restore_ functions.
"""

from __future__ import annotations

import importlib
import inspect
import json
import weakref
from collections.abc import Iterator
from typing import Any, NamedTuple

from reitos import _state
from reitos.adapters import Unsaveable
from reitos.state.objects import findings
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.call_arguments import ARRAY_PACKAGES, Checksum
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("xgboost", oldest="2.1", tested="3.2")
adapter.needs("xgboost.core", "QuantileDMatrix", "Booster.update")
SOURCES = adapter.patch("xgboost.QuantileDMatrix.__init__", "Records the source data, as there is no export.")
TRAINING = adapter.patch("xgboost.Booster.update, boost, reset",
                         "Notes which boosters are training, because their random state is not saved.")

FIELDS = "label", "weight", "base_margin", "label_lower_bound", "label_upper_bound", "feature_weights"
OPTIONS = "missing", "nthread", "max_bin", "enable_categorical", "feature_types"
OF_REFERENCE = "reference"  # stands for the native categories of the training matrix
# The values with which training draws no random numbers.
DETERMINISTIC = {"subsample": "1", "colsample_bytree": "1", "colsample_bylevel": "1", "colsample_bynode": "1",
                 "rate_drop": "0", "one_drop": "0", "feature_selector": "cyclic",
                 "lambdarank_pair_method": "topk"}


class Source(NamedTuple):
    data: weakref.ref[Any]
    checksum: int
    options: dict[str, Any]  # the other arguments that decide the bins


_sources: weakref.WeakKeyDictionary[Any, Source | str] = weakref.WeakKeyDictionary()  # str: why it has none
_training: weakref.WeakSet[Any] = weakref.WeakSet()  # boosters


def _checksum(data: Any) -> int:
    """Reading a frame may change its internal layout, but not its columns."""
    if type(data).__module__.startswith("pandas") and data.ndim == 2:
        data = [column.values for _, column in data.items()]
    elif hasattr(data, "indptr"):
        data = data.data, data.indices, data.indptr
    return Checksum(data).value


def _read_fields(matrix: Any) -> dict[str, Any]:
    fields = {name: matrix.get_float_info(name) for name in FIELDS} | {"group": matrix.get_group()}
    for name in "label", "base_margin":
        if fields[name].size > matrix.num_row():
            fields[name] = fields[name].reshape(matrix.num_row(), -1)
    return {name: values.copy() for name, values in fields.items() if values.size}


def _record_source(matrix: Any, given: dict[str, Any]) -> None:
    data = given["data"]
    if type(data).__module__.partition(".")[0] not in (*ARRAY_PACKAGES, "polars"):
        _sources[matrix] = f"made from a {type(data).__name__}"
        return
    try:
        options: dict[str, Any] = {name: given[name] for name in OPTIONS if name in given}
        options.update((name, v) for name, v in _read_fields(matrix).items() if name in ("weight", "group"))
        if given.get("ref") is not None:
            options["ref"] = weakref.ref(given["ref"])
            if type(options.get("feature_types")).__name__ == "Categories":
                options["feature_types"] = OF_REFERENCE
        _sources[matrix] = Source(weakref.ref(data), _checksum(data), options)
    except Exception as error:  # the next save reports it
        _sources[matrix] = f"whose data could not be read ({error})"


@adapter.on_import("xgboost.core")
def _watch(core: Any) -> None:
    parameters = list(inspect.signature(core.QuantileDMatrix.__init__).parameters)[1:]

    def note_source(_: None, matrix: Any, *args: Any, **named: Any) -> None:
        _record_source(matrix, dict(zip(parameters, args, strict=False), **named))

    def note_training(booster: Any, *args: Any, **named: Any) -> None:
        _training.add(booster)

    SOURCES.observe(core.QuantileDMatrix, "__init__", after=note_source)
    for name, note in ("update", note_training), ("boost", note_training), ("reset", _training.discard):
        if hasattr(core.Booster, name):
            TRAINING.observe(core.Booster, name, before=note)


def _random_settings(config: Any) -> Iterator[str]:
    for name, value in config.items() if type(config) is dict else ():
        if DETERMINISTIC.get(name, value) != value:
            yield name
        yield from _random_settings(value)


@adapter.completion("xgboost.core.Booster")
def _check_booster(booster: Any, reduced: Any) -> Any:
    is_training = findings.are_wanted() and booster in _training
    if is_training and (names := sorted(set(_random_settings(json.loads(booster.save_config()))))):
        findings.report_inexact(booster, f"loses the random state of {', '.join(names)}")
    return reduced


def _attributes(matrix: Any) -> dict[str, Any]:
    return {name: value for name, value in vars(matrix).items() if name not in ("handle", "_ref")}


@adapter.exact_reducer("xgboost.core.DMatrix")
def _reduce_matrix(matrix: Any) -> tuple[Any, ...]:
    with open(_state.memory_file("xgboost"), "rb") as file:
        matrix.save_binary(f"/proc/self/fd/{file.fileno()}")
        return restore_matrix, (file.read(), matrix.nthread), _attributes(matrix)


def restore_matrix(exported: bytes, threads: int) -> Any:
    with open(_state.memory_file("xgboost"), "wb") as file:
        file.write(exported)
        file.flush()
        path = f"/proc/self/fd/{file.fileno()}"
        return importlib.import_module("xgboost").DMatrix(path, silent=True, nthread=threads)


@adapter.exact_reducer("xgboost.core.QuantileDMatrix")
def _reduce_quantiles(matrix: Any) -> tuple[Any, ...]:
    source = _sources.get(matrix, "of unknown origin")
    if isinstance(source, str):
        raise Unsaveable(stored_reason("unsaved-quantile-matrix", source=source))
    data, options = source.data(), dict(source.options)
    if "ref" in options:
        options["ref"] = options["ref"]()
    if data is None or options.get("ref", matrix) is None or _checksum(data) != source.checksum:
        raise Unsaveable(stored_reason("unsaved-quantile-source-changed"))
    fields = {**_read_fields(matrix), "feature_names": matrix.feature_names}
    return restore_quantiles, (data, options, fields), _attributes(matrix)


def restore_quantiles(data: Any, options: dict[str, Any], fields: dict[str, Any]) -> Any:
    if options.get("feature_types") == OF_REFERENCE:
        options = {**options, "feature_types": options["ref"].get_categories()}
    matrix = importlib.import_module("xgboost").QuantileDMatrix(data, **options)
    matrix.set_info(**fields)
    return matrix
