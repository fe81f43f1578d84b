"""Saves open files, CSV readers and writers, and writable memory maps in the savepoint of a running cell.

Loading changes no file. A file is reopened for writing only for a cell that continues, and reitos.autosave then
returns its content to the savepoint. Images call the functions whose names start with `reopen`.
"""

from __future__ import annotations

import csv
import gc
import io
import mmap
import os
import types
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.state.common import file_prefix, held_files
from reitos.state.common.errors import Unsaveable, restore_notes
from reitos.state.common.reflection import MRO, class_name
from reitos.state.common.user_code import is_own
from reitos.state.objects import outside, substitutes, text_files
from reitos.state.process import moved_folder
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

Reduced = tuple[Any, ...]
Content = tuple[str, int, str, int]  # path, size, file_prefix.digest(), modification time in ns
DIALECT = "delimiter", "doublequote", "escapechar", "lineterminator", "quotechar", "quoting", \
    "skipinitialspace", "strict"
SKIPPED_ROWS = 100_000  # at a time


@dataclass
class Reopened:
    content: Content  # at the savepoint
    opened: str  # the path that it had when the savepoint was loaded
    file: io.FileIO | None  # None for a memory map
    writes: bool
    appends: bool


@dataclass
class Reopening:
    locate: Callable[[Content], str]  # finds a file that the cell has renamed or deleted since
    files: list[Reopened] = field(default_factory=list)
    temporary_folders: set[str] = field(default_factory=set)  # missing ones, which the undo may bring back
    locate_writable: Callable[[Content], str] | None = None  # a fork must not open the original's files

    def find_writable(self, content: Content) -> str:
        """Returns the path at which to open a file that will be written."""
        return (self.locate_writable or self.locate)(content)


# Set by reitos.autosave, on the main thread.
saved: dict[str, bool] | None = None  # during a savepoint: the writable files, and whether written in place
reopening: Reopening | None = None  # while a savepoint is loaded to continue from it
between_cells: dict[type, Callable[[Any], Reduced | None]] = {}  # reducers that reitos.repeat adds


def reducer_for(tp: type) -> Callable[[Any], Reduced | None] | None:
    """The reducer returns None for an object that is saved as it is between cells."""
    if saved is None:
        return between_cells.get(tp)
    if _is_own_stream(tp):
        return lambda stream: (reopen_own_stream, (tp,), dict(vars(stream)))
    return REDUCERS.get(class_name(tp))


def _is_own_stream(tp: type) -> bool:
    """Whether it is the user's subclass of io.TextIOBase, such as a tee. Its attributes are all its state."""
    native_bases = [name for module, name in map(class_name, MRO(tp)) if module == "_io"]
    return is_own(tp) and native_bases == ["_TextIOBase", "_IOBase"]


def reopen_own_stream(cls: type[io.TextIOBase]) -> io.TextIOBase:
    return io.TextIOBase.__new__(cls)


def path_of(file: Any) -> str:
    return path_of_descriptor(file.fileno())


def path_of_descriptor(descriptor: int) -> str:
    path = os.readlink(f"/proc/self/fd/{descriptor}")
    if not os.path.isfile(path) and path != os.devnull:
        raise Unsaveable(stored_reason("unsaved-temporary-file"))
    return path


def content_of(path: str) -> Content:
    found = os.stat(path)
    return path, found.st_size, file_prefix.digest(path, found.st_size), found.st_mtime_ns


def _note_writer(path: str, in_place: bool) -> None:
    assert saved is not None
    if in_place and os.path.getsize(path) > file_prefix.COPY_BYTES_MAX:
        raise Unsaveable(stored_reason("unsaved-written-in-place", mib=file_prefix.COPY_BYTES_MAX >> 20))
    saved[path] = in_place or saved.get(path, False)


def _after_arrival(content: Content) -> Content:
    return moved_folder.after_arrival(content[0]), *content[1:]


def find_input(content: Content) -> str:
    path, size, digest, modified = content
    if path == os.devnull:
        return path
    found = reopening.locate(content) if reopening else path
    if not file_prefix.matches(found, size, digest):
        raise ValueError(f"{path} was changed or removed after the savepoint")
    if found == path and os.stat(path).st_mtime_ns != modified:
        restore_notes.add(message("open-file-modified", path=path))
    return found


def find_stream_input(content: Content) -> str:
    """As find_input(), for a caller that only opens the path: it may get a file that has no name any more."""
    held = held_files.locate(content[0])
    return find_input(content) if held == content[0] else held


# ---- files ----


def _binary(file: Any) -> Reduced | None:
    raw = getattr(file, "raw", file)
    if type(raw) is not io.FileIO or raw.closed:
        return None
    path = path_of(raw)
    if raw.writable():
        file.flush()
    content, position = content_of(path), file.tell()
    in_place = "a" not in raw.mode and (raw.readable() or position != content[1])
    if raw.writable():
        _note_writer(path, in_place)
    name = path if isinstance(raw.name, int) else os.fspath(raw.name)
    return reopen_binary, (type(file).__name__, name, raw.mode, content, position, in_place)


def reopen_binary(kind: str, name: str, mode: str, content: Content, position: int, in_place: bool) -> Any:
    content = _after_arrival(content)
    path = content[0]
    if mode == "rb":
        found = find_stream_input(content)
    elif reopening is None:
        return substitutes.restore_lost(path, stored_reason("unsaved-open-file"))
    else:
        found = reopening.find_writable(content)
    destructive = os.O_CREAT | os.O_EXCL | os.O_TRUNC
    raw = io.FileIO(found, mode, opener=lambda _, flags: os.open(found, flags & ~destructive))
    raw.name = name
    raw.seek(position)
    is_held = mode == "rb" and held_files.locate(path) != path  # the undo must not move it to the new file
    if reopening is not None and path != os.devnull and not is_held:
        reopening.files.append(Reopened(content, found, raw, raw.writable(), raw.writable() and not in_place))
    return raw if kind == "FileIO" else outside.BUFFERS[kind](raw)


def _text(file: io.TextIOWrapper[Any]) -> Reduced | None:
    is_plain = type(file.buffer) in outside.BUFFERS.values()
    if not is_plain or file.closed or not file.seekable():
        return None
    if outside.stream_name(file) and file.fileno() <= 2:
        return None
    if _binary(file.buffer) is None:
        return None
    options = (file.encoding, file.errors, text_files.newline_mode(file), file.line_buffering,
               file.write_through)
    return reopen_text, (file.buffer, options, text_files.position(file), dict(vars(file)), file.newlines)


def reopen_text(buffer: Any, options: tuple[Any, ...], position: int, attributes: dict[str, Any],
                newlines: str | tuple[str, ...] | None = None) -> Any:
    if type(buffer) is substitutes.Lost:
        return buffer
    file = io.TextIOWrapper(buffer, *options)
    file.seek(position)
    text_files.set_newlines(file, newlines)
    vars(file).update(attributes)
    return file


# ---- CSV ----


class _PaddedLines:
    """Starts with empty lines, because only reading sets a reader's `line_num`."""

    def __init__(self, lines: Iterator[str], padding: int) -> None:
        self.lines, self._padding = lines, padding

    def __iter__(self) -> _PaddedLines:
        return self

    def __next__(self) -> str:
        if self._padding:
            self._padding -= 1
            return ""
        return next(self.lines)


def csv_parts(owner: Any) -> tuple[Any, dict[str, Any]]:
    """A reader's iterator or a writer's write(), and the dialect."""
    held = [x for x in gc.get_referents(owner) if x is not owner.dialect and not isinstance(x, (type, list))]
    if len(held) != 1:
        raise Unsaveable(stored_reason("unsaved-csv-file-unknown"))
    return held[0], {name: getattr(owner.dialect, name) for name in DIALECT}


def _csv_writer(writer: Any) -> Reduced:
    if substitutes.is_closed(writer):
        return substitutes.closed_handle(writer, "a CSV writer")
    return reopen_csv_writer, csv_parts(writer)


def reopen_csv_writer(write: Callable[[str], object], dialect: dict[str, Any]) -> Any:
    return csv.writer(types.SimpleNamespace(write=write), **dialect)


def _csv_reader(reader: Any) -> Reduced:
    lines, dialect = csv_parts(reader)
    if type(lines) is _PaddedLines:
        lines = lines.lines
    if substitutes.is_closed(lines):
        return substitutes.closed_handle(reader, "a CSV reader")
    return reopen_csv_reader, (lines, dialect, reader.line_num)


def reopen_csv_reader(lines: Iterator[str], dialect: dict[str, Any], line_number: int) -> Any:
    reader = csv.reader(_PaddedLines(lines, line_number), **dialect)
    for _ in range(line_number):
        next(reader)
    return reader


def _chunked_reader(reader: Any) -> Reduced:
    """The parser of pandas is native, so the finished rows are parsed again."""
    handles, options = reader.handles, reader.orig_options
    if handles is not None and substitutes.is_closed(handles.handle):
        return substitutes.closed_handle(reader, "a CSV reader")
    if handles is None or len(handles.created_handles) <= int(handles.is_wrapped):
        raise Unsaveable(stored_reason("unsaved-reader-without-path"))
    if options.get("converters") or any(isinstance(v, types.FunctionType) for v in options.values()):
        raise Unsaveable(stored_reason("unsaved-reader-with-function"))
    try:
        path = path_of(handles.handle)
    except (OSError, AttributeError):
        raise Unsaveable(stored_reason("unsaved-reader-source")) from None
    options = {**options, "engine": reader.engine, "compression": handles.compression}
    return reopen_chunked_reader, (type(reader), content_of(path), options, reader._currow)


def reopen_chunked_reader(cls: type, content: Content, options: dict[str, Any], rows: int) -> Any:
    reader = cls(find_stream_input(_after_arrival(content)), **options)
    while reader._currow < rows:
        reader.read(min(rows - reader._currow, reader.chunksize or SKIPPED_ROWS))
    return reader


# ---- memory maps ----


def _memory_map(array: Any) -> Reduced | None:
    if array._mmap is None or array.mode not in ("r+", "w+"):
        return None
    read_only = array.view()
    read_only.mode = "r"
    path, _, _, start, dtype, shape, strides, name, offset = outside.map_parts(read_only)
    path = os.path.realpath(path)
    _note_writer(path, True)
    array.flush()
    attributes = {"mode": array.mode, "filename": name, "offset": offset}
    return reopen_memory_map, (content_of(path), shape, dtype, start, strides, attributes)


def reopen_memory_map(content: Content, shape: tuple[int, ...], dtype: Any, start: int,
                      strides: tuple[int, ...], attributes: dict[str, Any]) -> Any:
    import numpy
    content = _after_arrival(content)
    if reopening is None:
        return substitutes.restore_lost(content[0], "memory map")
    found = reopening.find_writable(content)
    with open(found, "r+b") as file:
        memory = mmap.mmap(file.fileno(), 0)
    array = numpy.ndarray.__new__(numpy.memmap, shape, dtype, memory, start, strides)
    vars(array).update(attributes, _mmap=memory)
    reopening.files.append(Reopened(content, found, None, True, False))
    return array


def _shared_block(block: Any) -> Reduced:
    """Its reducer opens it by name. A block that this process has made ends with it, or has later contents."""
    if block._flags & os.O_CREAT and block.buf is not None:
        raise Unsaveable(stored_reason("unsaved-memory-map"))
    return tuple(block.__reduce__())


REDUCERS: dict[tuple[str, str], Callable[[Any], Reduced | None]] = {
    **{("_io", name): _binary for name in ("FileIO", *outside.BUFFERS)},
    ("_io", "TextIOWrapper"): _text,
    ("_csv", "writer"): _csv_writer,
    ("_csv", "reader"): _csv_reader,
    ("pandas.io.parsers.readers", "TextFileReader"): _chunked_reader,
    ("numpy", "memmap"): _memory_map,
    ("multiprocessing.shared_memory", "SharedMemory"): _shared_block,
}
