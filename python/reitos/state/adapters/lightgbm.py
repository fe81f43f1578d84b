"""LightGBM. A constructed Dataset is exported in its binary format.

A pickled Booster only predicts. In a running cell, one that is training is therefore rebuilt as `init_model`
would do it: from its trees, and their scores for the raw data, which the booster keeps until its training ends.
The restore compares those scores with the saved ones. Stored states name the restore_ functions.
"""

from __future__ import annotations

import contextlib
import ctypes
import importlib
import os
import re
import tempfile
import types
import weakref
import zlib
from collections.abc import Iterator
from typing import Any

from reitos import _state
from reitos.adapters import Unsaveable
from reitos.state.objects import findings
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("lightgbm", oldest="4.5", tested="4.7")
adapter.needs("lightgbm.basic", "_LIB", "_LOGGER", "_INFO_METHOD_NAME", "_WARNING_METHOD_NAME", "_c_str",
              "_param_dict_to_str", "_safe_call", "Dataset.construct", "Booster.add_valid",
              "Booster.free_dataset")
RAW_DATA = adapter.patch("lightgbm.Dataset.construct; lightgbm.Booster.__init__, add_valid, free_dataset",
                         "Keeps the raw data during training, from which a restore computes the scores.")

UNEXPORTED = "init_score", "position"
# The values with which the trees are all of a booster's state.
STATELESS = {"boosting": "gbdt", "data_sample_strategy": "bagging", "feature_fraction": "1", "extra_trees": "0",
             "feature_fraction_bynode": "1", "use_quantized_grad": "0", "linear_tree": "0",
             "cegb_penalty_feature_lazy": "", "cegb_penalty_feature_coupled": ""}
BAGGING = dict.fromkeys(("bagging_fraction", "pos_bagging_fraction", "neg_bagging_fraction"), "1")

Raw = tuple[Any, Any]  # data, and the rows of a subset or None

_sources: weakref.WeakKeyDictionary[Any, weakref.ref[Any]] = weakref.WeakKeyDictionary()  # by Dataset
_raw: weakref.WeakKeyDictionary[Any, dict[Any, Raw]] = weakref.WeakKeyDictionary()  # by Booster and Dataset


def _basic() -> Any:
    return importlib.import_module("lightgbm.basic")


@contextlib.contextmanager
def _quiet() -> Iterator[Any]:
    """LightGBM reports each file and each new booster, which the notebook has not asked for."""
    basic = _basic()
    logger = basic._LOGGER
    basic._LOGGER = types.SimpleNamespace(**{basic._INFO_METHOD_NAME: str, basic._WARNING_METHOD_NAME: str})
    try:
        yield basic
    finally:
        basic._LOGGER = logger


def _note_source(dataset: Any, data: Any) -> None:
    if type(data).__weakrefoffset__:
        _sources[dataset] = weakref.ref(data)


def _find_raw(dataset: Any) -> Raw:
    if not isinstance(dataset, _basic().Dataset):  # LightGBM reports that
        return None, None
    if dataset.used_indices is not None:
        data, rows = _find_raw(dataset.reference)
        return data if rows is None else None, dataset.used_indices
    return _sources[dataset]() if dataset.data is None and dataset in _sources else dataset.data, None


def _keep_raw(booster: Any, *args: Any, **named: Any) -> None:
    for dataset in *args, *named.values():
        if isinstance(dataset, _basic().Dataset):
            _raw.setdefault(booster, {})[dataset] = _find_raw(dataset)


@adapter.on_import("lightgbm.basic")
def _watch(basic: Any) -> None:
    RAW_DATA.observe(basic.Dataset, "construct", before=lambda dataset: _note_source(dataset, dataset.data))
    RAW_DATA.observe(basic.Booster, "__init__", before=_keep_raw)
    RAW_DATA.observe(basic.Booster, "add_valid", before=_keep_raw)
    RAW_DATA.observe(basic.Booster, "free_dataset", before=lambda booster: _raw.pop(booster, None))


@adapter.reducer("lightgbm.basic.Dataset")
def _reduce_dataset(dataset: Any) -> tuple[Any, ...]:
    attributes = dict(vars(dataset))
    if attributes.pop("_handle") is None:
        return restore_dataset, (type(dataset), None, {}, {}), attributes
    with _quiet(), tempfile.TemporaryDirectory() as folder:  # LightGBM writes only to a new file
        dataset.save_binary(path := os.path.join(folder, "dataset"))
        with open(path, "rb") as file:
            exported = file.read()
    fields = {name: dataset.get_field(name) for name in UNEXPORTED}
    params = {name: value for name, value in (dataset.params or {}).items() if not callable(value)}
    return restore_dataset, (type(dataset), exported, params, fields), attributes


def restore_dataset(cls: type, exported: bytes | None, params: dict[str, Any], fields: dict[str, Any]) -> Any:
    dataset: Any = object.__new__(cls)
    dataset._handle, dataset.version = None, 0
    if exported is None:
        return dataset
    with _quiet() as basic, open(_state.memory_file("lightgbm"), "wb") as file:
        file.write(exported)
        file.flush()
        path, handle = basic._c_str(f"/proc/self/fd/{file.fileno()}"), ctypes.c_void_p()
        basic._safe_call(basic._LIB.LGBM_DatasetCreateFromFile(
            path, basic._c_str(basic._param_dict_to_str(params)), None, ctypes.byref(handle)))
        dataset._handle = handle
        for name, values in fields.items():
            if values is not None:
                dataset.set_field(name, values)
    return dataset


@adapter.reducer("lightgbm.basic._InnerPredictor")
def _reduce_predictor(predictor: Any) -> tuple[Any, ...]:
    """It may outlive the booster whose handle it has, so the handle cannot be read."""
    raise Unsaveable(stored_reason("unsaved-init-model"))


def _score_checksums(booster: Any) -> list[int]:
    basic, checksums = _basic(), []
    for index, dataset in enumerate([booster.train_set, *booster.valid_sets]):
        scores = (ctypes.c_double * (dataset.num_data() * booster.num_model_per_iteration()))()
        basic._safe_call(basic._LIB.LGBM_BoosterGetPredict(
            booster._handle, index, ctypes.byref(ctypes.c_int64()), scores))
        checksums.append(zlib.crc32(scores))
    return checksums


def _check_settings(booster: Any, model: str) -> None:
    settings = dict(re.findall(r"^\[(\w+): (.*)\]$", model.rpartition("\nparameters:")[2], re.M))
    if settings["boosting"] == "rf" or booster._network:
        raise Unsaveable(stored_reason("unsaved-model-in-training"))
    expected = STATELESS | (BAGGING if settings["bagging_freq"] != "0" else {})
    names = [name for name, value in expected.items() if settings.get(name, value) != value]
    names += ["rank_xendcg"] * (settings["objective"] == "rank_xendcg")
    names += [name for name in UNEXPORTED if booster.train_set.get_field(name) is not None]
    if names:
        findings.report_inexact(booster, f"loses the state of {', '.join(names)}")


@adapter.completion("lightgbm.basic.Booster")
def _complete_booster(booster: Any, reduced: Any) -> Any:
    if not findings.are_wanted() or "train_set" not in vars(booster):
        return reduced
    datasets = [booster.train_set, *booster.valid_sets]
    raw = [_raw.get(booster, {}).get(dataset, (None, None)) for dataset in datasets]
    if any(data is None for data, _ in raw):
        raise Unsaveable(stored_reason("unsaved-raw-data-freed"))
    attributes, model = dict(vars(booster)), reduced[2]["_handle"]
    del attributes["_handle"]
    _check_settings(booster, model)
    arguments = model, dict(booster.params), datasets, raw, _score_checksums(booster)
    return restore_booster, arguments, attributes, None, None, restore_attributes


@contextlib.contextmanager
def _starting_at(dataset: Any, scores: Any) -> Iterator[None]:
    own, version = dataset.get_field("init_score"), dataset.version
    dataset.set_field("init_score", scores if own is None else own + scores)
    try:
        yield
    finally:
        dataset.set_field("init_score", own)
        dataset.version = version


def restore_booster(model: str, params: dict[str, Any], datasets: list[Any], raw: list[Raw],
                    checksums: list[int]) -> Any:
    with _quiet() as basic, contextlib.ExitStack() as stack:
        trees, sources = basic.Booster(model_str=model), dict(zip(datasets, raw, strict=True))
        for dataset, (data, rows) in sources.items():
            _note_source(dataset if rows is None else dataset.reference, data)
            if trees.num_trees():
                scores = trees.predict(data, raw_score=True)
                stack.enter_context(_starting_at(dataset, scores if rows is None else scores[rows]))
        booster = basic.Booster(params, datasets[0])
        basic._safe_call(basic._LIB.LGBM_BoosterMerge(booster._handle, trees._handle))
        for dataset in datasets[1:]:
            booster.add_valid(dataset, "")
    _raw[booster] = sources
    if _score_checksums(booster) != checksums:
        findings.report_inexact(booster, "gives other scores for its raw data than it had")
    return booster


def restore_attributes(booster: Any, attributes: dict[str, Any]) -> None:
    vars(booster).update(attributes)
