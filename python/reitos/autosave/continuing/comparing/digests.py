"""Digests of data that are equal in all processes. Each row has its own, so that samples can be traced."""

from __future__ import annotations

import hashlib
import pickle
import sys
import types
from collections.abc import Iterable
from typing import Any

from reitos import random_generators
from reitos.autosave.continuing.comparing import kinds
from reitos.state.objects.weights import is_weight

SIZE = 8  # bytes
DEPTH_MAX = 6  # of the containers in one sample
ROWS_MAX = 2_000_000  # longer arrays get only one digest
TABLE_BYTES_MAX = 64 << 20  # likewise for larger Arrow tables, whose rows are slow to read
SHARED_TEXT_MIN = 2000  # characters; a larger part, such as a vocabulary that all samples hold, is read once

Known = dict[int, tuple[object, str]]  # by id(): such a part, and its digest


class NotData(Exception):
    """The value holds weights, code or deeply nested objects, so it must be compared field by field."""


def of_bytes(data: Any) -> bytes:
    return hashlib.sha1(data, usedforsecurity=False).digest()[:SIZE]


def of_text(text: str) -> bytes:
    return of_bytes(text.encode(errors="backslashreplace"))


def split(rows: bytes) -> list[bytes]:
    return [rows[start:start + SIZE] for start in range(0, len(rows), SIZE)]


def _sample_text(value: Any, depth: int, known: Known) -> str:
    if kinds.is_plain(value):
        return repr(value)
    if id(value) in known:
        return known[id(value)][1]
    text = _compound_text(value, depth, known)
    if len(text) > SHARED_TEXT_MIN or kinds.is_a(value, *kinds.ARRAYS):
        text = of_text(text).hex()
        known[id(value)] = value, text
    return text


def _compound_text(value: Any, depth: int, known: Known) -> str:
    if not depth or callable(value) or is_weight(value):
        raise NotData
    if isinstance(value, (list, tuple)):
        if kinds.SCALARS.issuperset(map(type, value)):
            return repr(value)
        return f"[{','.join(_sample_text(item, depth - 1, known) for item in value)}]"
    if isinstance(value, (set, frozenset)):
        return repr(sorted(_sample_text(item, depth - 1, known) for item in value))
    if isinstance(value, dict):
        return _compound_text([*value, *value.values()], depth, known)
    if kinds.is_a(value, *kinds.ARRAYS):
        return of_array(value, has_rows=False)[0].hex()
    if kinds.is_a(value, "PIL.Image"):
        return of_native(value).hex()
    if hasattr(value, "__dict__") and not kinds.is_a(value, "builtins.module"):
        return type(value).__name__ + _sample_text(vars(value), depth - 1, known)
    raise NotData


def of_samples(samples: Iterable[object]) -> bytes:
    """Returns the digests of the samples, joined. Raises NotData."""
    known: Known = {}
    return b"".join([of_text(_sample_text(sample, DEPTH_MAX, known)) for sample in samples])


def as_numpy(array: Any) -> Any:
    import numpy
    if kinds.is_a(array, "keras.Variable"):
        array = array._value
    if not kinds.is_a(array, "torch.Tensor"):
        return numpy.asarray(array)
    if array.is_meta:
        return numpy.zeros(())
    torch = sys.modules["torch"]
    array = array.detach().cpu()
    if array.layout is not torch.strided:
        array = array.to_sparse_coo().coalesce()
        array = torch.cat([array.indices().flatten().double(), array.values().flatten().double()])
    if array.dtype is torch.bfloat16:
        array = array.view(torch.int16)
    return array.numpy(force=True)


def of_array(value: Any, has_rows: bool) -> tuple[bytes, bytes | None]:
    """Returns the digest of an array or tensor, and those of its rows if they are wanted and affordable."""
    array = as_numpy(value)
    header = f"{array.dtype}{array.shape}".encode()
    if array.dtype.hasobject or array.dtype.kind == "U":
        rows = of_samples(array.tolist() if array.ndim else [array.item()])
        return of_bytes(header + rows), rows
    data = memoryview(array.ravel().view("uint8"))
    if not (has_rows and array.ndim and array.size) or len(array) > ROWS_MAX:
        return of_bytes(header + of_bytes(data)), None
    width = len(data) // len(array)
    rows = b"".join([of_bytes(data[start:start + width]) for start in range(0, len(data), width)])
    return of_bytes(header + rows), rows


def _of_dataset(dataset: Any) -> tuple[bytes, bytes | None]:
    header = repr((dataset.features, dataset._format_type, sorted(dataset._format_columns or ()))).encode()
    if dataset.data.nbytes > TABLE_BYTES_MAX:
        return of_bytes(header + dataset._fingerprint.encode()), None
    rows = b"".join(of_text(repr(row)) for batch in dataset.with_format("arrow").iter(1000)
                    for row in batch.to_pylist())
    return of_bytes(header + rows), rows


def of_table(table: Any) -> tuple[bytes, bytes | None]:
    """Returns the digest of a table of pandas or Datasets, and those of its rows."""
    if kinds.is_a(table, "datasets.Dataset"):
        return _of_dataset(table)
    pandas = sys.modules["pandas"]
    frame = pandas.DataFrame(table)
    try:
        rows = pandas.util.hash_pandas_object(frame, index=False).to_numpy().tobytes()
    except (TypeError, ValueError):  # its cells hold lists or arrays, or it has no columns
        rows = of_samples(frame.itertuples(index=False, name=None))
    index = pandas.util.hash_pandas_object(frame.index).to_numpy().tobytes()
    return of_bytes(repr(list(frame.dtypes.items())).encode() + index + rows), rows


def of_code(code: types.CodeType) -> bytes:
    """Returns a digest that does not depend on where the code is written."""
    constants = [of_code(each) if type(each) is types.CodeType else each for each in code.co_consts]
    ordered = [sorted(map(repr, each)) if type(each) is frozenset else each for each in constants]
    return of_text(repr((code.co_code, code.co_names, ordered)))


def of_global_generators() -> dict[str, bytes]:
    """Returns a digest of the state of each process-wide random generator, by its module."""
    return {module: of_samples([state]) for module, state in random_generators.capture().items()}


def of_native(value: Any) -> bytes:
    """Returns the digest of an object without visible fields. It is empty for a handle, such as a lock."""
    if kinds.is_a(value, "torch.Generator"):
        return of_array(value.get_state(), has_rows=False)[0]
    if kinds.is_a(value, "numpy.Generator"):
        return of_text(repr(value.bit_generator.state))
    try:
        return of_bytes(pickle.dumps(value))
    except Exception:  # each library has its own error for what cannot be pickled
        return b""
