"""FAISS. Its export omits search settings, and copies the indexes that an index is built around."""

from __future__ import annotations

from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.common.errors import restore_notes
from reitos.state.objects import native_properties
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("faiss", tested="1.16")
Reduced = tuple[Any, ...]
Settings = tuple[dict[str, Any], dict[str, Any]]  # an object's properties; {field: the settings of that part}

INNER_INDEXES = "quantizer", "index", "base_index"  # fields that the flag own_fields covers
PARTS = *INNER_INDEXES, "refine_index", "storage", "hnsw", "cp", "pq"
# Functions that write and read each kind.
FORMATS = {"Index": ("write_index", "read_index"), "IndexBinary": ("write_index_binary", "read_index_binary"),
           "VectorTransform": ("write_VectorTransform", "read_VectorTransform"),
           "ProductQuantizer": ("write_ProductQuantizer", "read_ProductQuantizer")}


def _part(v: Any, field: str) -> Any:
    import faiss
    part = getattr(v, field, None)
    return faiss.downcast_index(part) if isinstance(part, faiss.Index) else part


def _settings(v: Any) -> Settings:
    parts = {field: part for field in PARTS if hasattr(part := _part(v, field), "thisown")}
    return native_properties.read(v), {field: _settings(part) for field, part in parts.items()}


def _apply(v: Any, settings: Settings) -> None:
    native_properties.assign(v, settings[0])
    for field, inner in settings[1].items():
        _apply(_part(v, field), inner)
    if "hnsw" in settings[1]:  # each added vector has drawn its level, and the next must continue from there
        draw = v.hnsw.random_level
        for _ in range(v.ntotal):
            draw()


def reduce_exported(v: Any) -> Reduced:
    import faiss
    kind = next(kind for kind in FORMATS if isinstance(v, getattr(faiss, kind)))
    writer = faiss.VectorIOWriter()
    getattr(faiss, FORMATS[kind][0])(v, writer)
    given = {int(x.this): x for x in vars(v).get("referenced_objects", ()) if hasattr(x, "this")}
    inner = {field: given[int(part.this)] for field in INNER_INDEXES
             if hasattr(part := _part(v, field), "this") and int(part.this) in given}
    attributes = {name: x for name, x in vars(v).items() if name not in ("this", "referenced_objects")}
    arguments = kind, faiss.vector_to_array(writer.data), _settings(v), inner, v.thisown
    return read_exported, arguments, attributes or None, None, None, set_attributes


def read_exported(kind: str, data: Any, settings: Settings, inner: dict[str, Any], is_owner: bool) -> Any:
    import faiss
    reader = faiss.VectorIOReader()
    faiss.copy_array_to_vector(data, reader.data)
    v = getattr(faiss, FORMATS[kind][1])(reader)
    _apply(v, settings)
    for field, index in inner.items():
        copy = getattr(v, field)
        setattr(v, field, index)
        v.own_fields, index.thisown, copy.thisown = False, True, True
        v.referenced_objects = [index]
    if not is_owner:
        restore_notes.add(message("faiss-index-copied", kind=type(v).__name__))
    return v


def set_attributes(v: object, attributes: dict[str, Any]) -> None:
    vars(v).update(attributes)


def reduce_search_parameters(parameters: Any) -> Reduced:
    if any(getattr(parameters, field, None) is not None for field in ("sel", "quantizer_params")):
        raise Unsaveable(stored_reason("unsaved-search-parameters"))
    return native_properties.reduce_record(parameters)


@adapter.on_import("faiss")
def register(faiss: Any) -> None:
    module = faiss.Index.__module__  # it depends on the processor
    adapter.reducer(*(f"{module}.{kind}" for kind in FORMATS))(reduce_exported)
    adapter.reducer(f"{module}.ClusteringParameters")(native_properties.reduce_record)
    adapter.reducer(*(f"{module}.SearchParameters{kind}" for kind in ("IVF", "HNSW")))(reduce_search_parameters)
