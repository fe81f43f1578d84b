"""Writes a value in the format that the ending of a name promises, with that format's own library."""

from __future__ import annotations

import json
import mimetypes
import pickle
import re
import warnings
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from reitos.exporting import shards
from reitos.exporting.models import is_tensor, read_state
from reitos.wording.messages import message

WRITTEN = r"\.(pth?|safetensors|np[yz]|json)"
# Endings that promise a format which is not written, besides those of Python's own table of media types.
FOREIGN = r"""(?x)\.(
    7z|arff|arrow|avro|bz2|caffemodel|cbm|ckpt|db|distcp|duckdb|engine|feather|fits|flax|ggml|gguf|gz|hdf5?
    |ini|ipynb|jit|jsonl|keras|lz4|mar|mat|md|mlmodel|mlpackage|model|msgpack|ndjson|nemo|nii|onnx|orc|ort
    |params|parquet|pb|pbtxt|pdparams|plan|pmml|pq|pt2|pt[el]|rdata|rds|safetensor|sft|skops|sqlite3?|t7
    |tflite|tfrecords?|tgz|toml|torchscript|trt|ts|ubj|webp|weights|xlsx|xz|ya?ml|zarr|zst)"""


def _to_array(value: Any) -> Any:
    """Returns an array that numpy.load() reads without pickle. Floats that NumPy lacks become float32."""
    import numpy
    # NumPy would write JAX's bfloat16 as raw bytes.
    if re.search("bfloat|float[468]_", kind := str(getattr(value, "dtype", ""))):
        warnings.warn(message("export-widened", kind=kind), stacklevel=1)
        value = value.float() if is_tensor(value) else value.astype("float32")
    array = numpy.asarray(value.numpy(force=True) if is_tensor(value) else value, order="C")
    if array.dtype.hasobject:
        raise TypeError(message("export-not-array", kind=type(value).__name__))
    return array


def _flatten(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yields the leaves of nested mappings, each with the keys that lead to it, which dots join."""
    if isinstance(value, Mapping):
        for key, part in value.items():
            yield from _flatten(part, f"{path}.{key}")
    else:
        yield path[1:], value


def _write_arrays(state: Any, name: str, path: Path) -> None:
    """Writes .npz or .safetensors. A single array gets the variable's name."""
    leaves: dict[str, Any] = {}
    for key, leaf in _flatten(state):
        if key in leaves or key == "allow_pickle":  # numpy.savez() would take that for its option
            raise ValueError(message("export-name-taken", key=key))
        leaves[key or name] = leaf
    if path.suffix == ".safetensors" and all(map(is_tensor, leaves.values())):
        import safetensors.torch
        storages = set()
        for key, tensor in leaves.items():
            # The format has no shared memory. A copy for each name of a tied weight suits load_state_dict().
            if (address := tensor.untyped_storage().data_ptr()) in storages:
                tensor = tensor.clone()
            storages.add(address)
            leaves[key] = tensor.resolve_conj().contiguous()
        safetensors.torch.save_file(leaves, path, {"format": "pt"})
        return
    arrays = {key: _to_array(leaf) for key, leaf in leaves.items()}
    if path.suffix == ".npz":
        import numpy
        numpy.savez(path, **arrays)
    else:
        import safetensors.numpy
        safetensors.numpy.save_file(arrays, path)


def _to_list(value: Any) -> Any:
    """Returns an array or a tensor in a form that JSON has."""
    if not hasattr(value, "tolist"):
        raise TypeError(message("export-not-array", kind=type(value).__name__))
    return value.tolist()


def read_ending(path: str) -> str:
    """Returns the ending in lower case, or "" for a name such as `llama-3.2`. Raises ValueError."""
    ending: str = re.findall(r"\.(?:7z|[a-z][a-z0-9]*)$|$", path.lower())[0]
    if not re.fullmatch(WRITTEN, ending) and (ending in mimetypes.types_map or re.fullmatch(FOREIGN, ending)):
        raise ValueError(message("export-unknown-format", ending=ending))
    return ending


def write_file(value: Any, name: str, path: Path) -> None:
    """Writes the variable `name`, as a pickle if the ending names no format. It may raise anything."""
    ending = path.suffix
    if re.fullmatch(WRITTEN, ending):
        value = read_state(value)
    shards.require_whole(value)
    if ending in (".pt", ".pth"):
        import torch
        torch.save(value, path)
    elif ending == ".npy":
        import numpy
        numpy.save(path, _to_array(value))
    elif ending in (".npz", ".safetensors"):
        _write_arrays(value, name, path)
    elif ending == ".json":
        path.write_text(json.dumps(value, default=_to_list) + "\n")
    else:
        with path.open("wb") as file:
            pickle.dump(value, file)
        if ending != ".pkl":
            warnings.warn(message("export-pickled"), stacklevel=1)
