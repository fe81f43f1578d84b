"""Saves the gzip, bz2 and xz files that a running cell has open for writing.

A compressor has no export, so a savepoint makes it write out all that it holds, up to a point from which a new
one can go on. For gzip that is a full flush. For bz2 and xz it is the end of a stream, which readers join.
The file then decompresses to the same contents as without savepoints, but its bytes differ.

A reopened writer leads nowhere until its file has returned to the savepoint, because freeing it would otherwise
write a trailer into the file. Images call the functions named `reopen_*`.
"""

from __future__ import annotations

import contextlib
import io
import sys
import threading
import time
import weakref
from collections.abc import Iterator
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import class_name
from reitos.state.objects import open_files, substitutes, text_files
from reitos.state.objects.open_files import Reduced
from reitos.wording.stored_reasons import stored_reason

GZIP, BZ2, LZMA = ("gzip", "GzipFile"), ("bz2", "BZ2File"), ("lzma", "LZMAFile")
MODULES = "gzip", "bz2", "lzma"
WRITE_S, POLL_S = 1, 0.001  # for a write that another thread has started
XZ_MAGIC = b"\xfd7zXZ\0"
PROGRESS = {GZIP: ("crc", "size", "offset", "name", "myfileobj"), BZ2: ("_pos", "_closefp"),
            LZMA: ("_pos", "_closefp")}

_prepared: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()  # position at the last flush
_texts: weakref.WeakSet[Any] = weakref.WeakSet()
_waiting: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()  # the files of reopened writers


def is_writer(v: Any) -> bool:
    """Returns whether it is an open compressed file for writing."""
    return class_name(type(v)) in PROGRESS and not v.closed and v.writable()


def _target_name(writer: Any) -> str:
    return "fileobj" if class_name(type(writer)) == GZIP else "_fp"


def target_of(writer: Any) -> Any:
    """Returns the file object that gets the compressed bytes."""
    return _waiting.get(writer) or getattr(writer, _target_name(writer))


def _is_plain(file: Any) -> bool:
    return type(getattr(file, "raw", file)) is io.FileIO and not file.closed and file.seekable()


def _new_compressor(writer: Any) -> Any:
    """Returns one for the next stream, with the block size or the check of the first."""
    with open(open_files.path_of(target_of(writer)), "rb") as file:
        header = file.read(8)
    if header.startswith(b"BZh"):
        return sys.modules["bz2"].BZ2Compressor(int(header[3:4]))
    if header.startswith(XZ_MAGIC):
        return sys.modules["lzma"].LZMACompressor(check=header[7])
    raise Unsaveable(stored_reason("unsaved-open-file"))


def _can_join_streams(writer: Any) -> bool:
    """Returns False for lzma's older and raw formats."""
    if class_name(type(writer)) != LZMA:
        return True
    writer._fp.write(writer._compressor.compress(b""))
    writer._fp.flush()
    with open(open_files.path_of(writer._fp), "rb") as file:
        return file.read(len(XZ_MAGIC)) == XZ_MAGIC


def _is_being_written(writer: Any) -> bool:
    return any(frame.f_globals.get("__name__") in MODULES and frame.f_locals.get("self") is writer
               for frame in sys._current_frames().values())


@contextlib.contextmanager
def _without_other_threads(writer: Any) -> Iterator[None]:
    """Holds back their writes, whose bytes could otherwise reach the file in the wrong order."""
    is_free, owner = threading.Event(), threading.get_ident()

    def write(data: Any) -> Any:
        if threading.get_ident() != owner:
            is_free.wait()
        return type(writer).write(writer, data)

    writer.write = write
    try:
        deadline = time.monotonic() + WRITE_S
        while _is_being_written(writer):
            if time.monotonic() > deadline:
                raise Unsaveable(stored_reason("unsaved-open-file"))
            time.sleep(POLL_S)
        yield
    finally:
        del writer.write
        is_free.set()


def prepare(writer: Any) -> None:
    """Writes out all that the compressor holds. Raises Unsaveable if no other could go on from there."""
    with _without_other_threads(writer):
        _flush(writer)


def _flush(writer: Any) -> None:
    if class_name(type(writer)) == GZIP:
        writer.flush(sys.modules["zlib"].Z_FULL_FLUSH)
    elif _prepared.get(writer) != writer._pos:
        if not _can_join_streams(writer):
            raise Unsaveable(stored_reason("unsaved-open-file"))
        writer._fp.write(writer._compressor.flush())
        writer._fp.flush()
        writer._compressor = _new_compressor(writer)
    _prepared[writer] = writer.tell()


def prepare_known() -> None:
    """Prepares the writers that earlier savepoints have met, before this one reaches their files."""
    for file in [*_texts, *_prepared]:
        with contextlib.suppress(OSError, ValueError, Unsaveable):  # it is closed, or its reducer reports it
            if file in _texts:
                file.flush()
            elif file not in _waiting and not file.closed:
                prepare(file)


def paths() -> set[str]:
    """Returns the files of the writers that can go on after a savepoint."""
    return {open_files.path_of(target_of(writer)) for writer in list(_prepared) if not writer.closed}


def _prepare_for_savepoint(writer: Any, text: Any = None) -> None:
    assert open_files.saved is not None
    target = target_of(writer)
    size = target.tell()
    if text is not None:
        _texts.add(text)
        text.flush()
    prepare(writer)
    if target.tell() != size and open_files.path_of(target) in open_files.saved:
        raise Unsaveable(stored_reason("unsaved-open-file"))  # its old size is saved; see prepare_known()


def reduce(file: Any) -> Reduced | None:
    """Returns None unless a savepoint is being taken, and this is such a writer or its text wrapper."""
    writer = file.buffer if type(file) is io.TextIOWrapper else file
    if open_files.saved is None or not is_writer(writer) or not _is_plain(target_of(writer)):
        return None
    if writer is file:
        _prepare_for_savepoint(writer)
        progress = {name: getattr(writer, name) for name in PROGRESS[class_name(type(writer))]}
        return reopen_compressed_log, (type(writer), target_of(writer), progress)
    _prepare_for_savepoint(writer, file)
    options = file.encoding, file.errors, text_files.newline_mode(file), file.line_buffering, file.write_through
    return reopen_text_log, (writer, options, dict(vars(file)))


def reopen_compressed_log(cls: type, target: Any, progress: dict[str, Any]) -> Any:
    if type(target) is substitutes.Lost:
        return target
    writer = cls(fileobj=io.BytesIO(), mode="wb") if class_name(cls) == GZIP else cls(io.BytesIO(), "wb")
    _take_over(writer, target, progress)
    if class_name(cls) != GZIP:
        writer._compressor = _new_compressor(writer)
    return writer


def reopen_text_log(writer: Any, options: tuple[Any, ...], attributes: dict[str, Any]) -> Any:
    if type(writer) is substitutes.Lost:
        return writer
    file = io.TextIOWrapper(writer, *options)
    continue_text(file)
    vars(file).update(attributes)
    return file


def continue_text(file: Any) -> None:
    """Takes the flushed wrapper of a writer that goes on, and keeps it from repeating a byte order mark."""
    _texts.add(file)
    if file.buffer.tell():
        file.buffer.write = len
        file.write("")
        file.flush()
        del file.buffer.write


def _take_over(writer: Any, target: Any, progress: dict[str, Any]) -> None:
    vars(writer).update(progress)
    setattr(writer, _target_name(writer), io.BytesIO())
    _waiting[writer] = target
    _prepared[writer] = writer.tell()


def continue_writer(writer: Any, progress: dict[str, Any]) -> None:
    """Makes a prepared writer go on where a saved one has stopped. Its file must have moved there too."""
    counters = {name: value for name, value in progress.items() if name not in ("myfileobj", "_closefp")}
    _take_over(writer, target_of(writer), counters)


def resume() -> None:
    """Connects the reopened writers to their files. Call it once those have returned to the savepoint."""
    for writer, target in list(_waiting.items()):
        if not writer.closed:
            setattr(writer, _target_name(writer), target)
    _waiting.clear()
