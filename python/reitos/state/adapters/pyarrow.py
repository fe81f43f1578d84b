"""PyArrow. Arrays and tables are saved without copying their buffers, and readers by their calls."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Any

from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.adapters import Unsaveable
from reitos.state.common.reflection import class_name, is_a
from reitos.state.objects import arrow_objects, call_arguments, call_journal, open_files, stream_readers
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

adapter = BuiltIn("pyarrow", tested="27.0")
READERS = adapter.patch("pyarrow's ParquetFile, IPC readers and Dataset.to_batches()",
                        "Records how a reader or a generator of batches was made.")
LOCAL_FILES = ("pyarrow.lib", "OSFile"), ("pyarrow.lib", "MemoryMappedFile")
LOCAL_SYSTEM = "pyarrow._fs", "LocalFileSystem"

call_arguments.immutable.update({LOCAL_SYSTEM, ("pyarrow._compute", "Expression"), ("pyarrow.lib", "DataType"),
                                 ("pyarrow._parquet", "FileMetaData")})

adapter.reducer("pyarrow.lib.Array")(arrow_objects.reduce_array)
adapter.reducer("pyarrow.lib.ChunkedArray")(arrow_objects.reduce_chunks)
adapter.reducer("pyarrow.lib._Tabular")(arrow_objects.reduce_table)


@adapter.handler("pyarrow.lib.Buffer")
def buffer(save: Handlers, v: Any) -> How:
    return AS_REDUCE, arrow_objects.reduce_buffer(v, save.column_memory)


# ---- readers ----


@adapter.reducer(*map(".".join, LOCAL_FILES))
def reduce_file(file: Any) -> tuple[Any, ...]:
    if file.closed or file.writable():
        raise Unsaveable(stored_reason("unsaved-open-file"))
    path = open_files.path_of(file)
    is_mapped = class_name(type(file))[1] == "MemoryMappedFile"
    return reopen_file, (is_mapped, call_arguments.checked(call_arguments.freeze_input(path)), file.tell())


def reopen_file(is_mapped: bool, path: str, position: int) -> Any:
    import pyarrow
    file = pyarrow.memory_map(path) if is_mapped else pyarrow.OSFile(path)
    return call_arguments.rewound(file, position)


def freeze(function: str, position: object, value: Any) -> Any:
    if position not in (0, "source"):
        return call_arguments.freeze(value)
    if is_a(value, (str, os.PathLike)):
        return call_arguments.freeze_input(value)
    if class_name(type(value)) not in LOCAL_FILES:
        stream_readers.require_source(value)
    return call_arguments.Source(value, 0)


def _is_local(value: object) -> bool:
    return class_name(type(value)) == LOCAL_SYSTEM


@adapter.on_import("pyarrow.parquet.core")
def record_parquet(core: Any) -> None:
    call_journal.watch(READERS, core, "ParquetFile", repeats=call_journal.NOTHING, freeze=freeze,
                       skips_own=False)
    call_journal.watch_generator(READERS, core.ParquetFile, "iter_batches")


def _offset_in_source(reader: Any) -> int | None:
    [(_, args, named)] = call_journal.journal_of(reader).steps.values()
    source = args[0] if args else named["source"]
    return source.file.tell() if type(source) is call_arguments.Source else None


def reduce_stream(reader: Any) -> tuple[Any, ...]:
    reduced = call_journal.reduce(reader)
    return *reduced[:2], (reader.stats.num_record_batches, _offset_in_source(reader)), None, None, advance


def advance(reader: Any, position: tuple[int, int | None]) -> None:
    call_journal.skip(reader, position[0])
    if _offset_in_source(reader) != position[1]:
        raise ValueError("the Arrow stream does not start at the beginning of its file")


@adapter.on_import("pyarrow.ipc")
def record_ipc(ipc: Any) -> None:
    for name, reducer in ("RecordBatchFileReader", None), ("RecordBatchStreamReader", reduce_stream):
        call_journal.watch(READERS, ipc, name, repeats=call_journal.NOTHING, freeze=freeze, reducer=reducer,
                           skips_own=False)


def dataset_and_files(dataset: Any) -> list[Any]:
    if type(dataset) is not sys.modules["pyarrow._dataset"].FileSystemDataset:
        raise Unsaveable(stored_reason("unsaved-dataset-not-files"))
    if not _is_local(dataset.filesystem):
        raise Unsaveable(stored_reason("unsaved-dataset-remote"))
    if dataset._scan_options:  # its reducer omits them
        raise Unsaveable(stored_reason("unsaved-dataset-filtered"))
    return [dataset, *map(call_arguments.freeze_input, dataset.files)]


@adapter.on_import("pyarrow._dataset")
def record_scans(module: Any) -> None:
    call_journal.watch_generator(READERS, module.Dataset, "to_batches", dataset_and_files)
