"""Saves pyarrow's arrays and tables, and the pandas arrays around them, without copying their buffers.

pyarrow's reducers give the exact structure of every type. Only those of a buffer and of pandas copy data.
"""

from __future__ import annotations

import copyreg
from typing import TYPE_CHECKING

from reitos.state.common.errors import Unsaveable
from reitos.state.objects.column_memory import ColumnMemory
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    import pyarrow

Reduced = tuple[object, ...]


def reduce_buffer(buffer: pyarrow.Buffer, memory: ColumnMemory) -> Reduced:
    if not buffer.is_cpu:
        raise Unsaveable(stored_reason("unsaved-device-buffer"))
    return arrow_buffer, (memory.describe(buffer.address, buffer.size, buffer), buffer.is_mutable)


def reduce_array(array: pyarrow.Array) -> Reduced:
    """Arrow counts a slice's nulls on first use, which must not look like a change."""
    _ = array.null_count
    return tuple(array.__reduce__())


def reduce_chunks(column: pyarrow.ChunkedArray) -> Reduced:
    return arrow_chunks, (column.chunks, column.type, column._name)


def reduce_table(table: pyarrow.Table | pyarrow.RecordBatch) -> Reduced:
    if table.num_columns == 0:  # its reducer would lose the number of rows
        return arrow_rows, (type(table), table.num_rows, table.schema.metadata)
    return tuple(table.__reduce__())


def reduce_pandas_array(array: object) -> Reduced:
    attributes = dict(vars(array))
    if "_cache" in attributes:
        attributes["_cache"] = {}
    return vars(copyreg)["__newobj__"], (type(array),), attributes, None, None, set_attributes


# ---- called by images ----


def arrow_buffer(memory: memoryview, mutable: bool) -> pyarrow.Buffer:
    import pyarrow
    if not mutable:
        memory = memoryview(memory).toreadonly()
    return pyarrow.py_buffer(memory)


def arrow_chunks(chunks: list[pyarrow.Array], kind: pyarrow.DataType, name: str | None) -> pyarrow.ChunkedArray:
    import pyarrow
    column = pyarrow.chunked_array(chunks, kind)
    if name is None:
        return column
    return pyarrow.Table.from_arrays([column], [name]).column(0)  # to_pandas() uses the name


def arrow_rows(cls: type[pyarrow.Table], rows: int, metadata: dict[bytes, bytes] | None) -> pyarrow.Table:
    import pyarrow
    return cls.from_arrays([pyarrow.nulls(rows)], ["rows"], metadata=metadata).select([])


def set_attributes(array: object, attributes: dict[str, object]) -> None:
    vars(array).update(attributes)
