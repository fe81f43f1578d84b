"""What a TextIOWrapper does not expose: its newline mode, its decoder, and its position in a loop over lines.

The object's memory is only read. A probe finds the fields, and a pointer counts only if the garbage collector
lists its target.
"""

from __future__ import annotations

import codecs
import functools
import gc
import io
import os
import re
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.wording.stored_reasons import stored_reason

LINE_END = "\r\n|\r|\n"
BYTES_PER_CHARACTER = 4  # at most
MARGIN_BYTES = 1024  # for the previous line's end, and for bytes that the decoder ignores

ReadAhead = tuple[str, tuple[bytes, int], Any]  # decoded text, the decoder's state, and `file.newlines`


def _fields(file: io.TextIOWrapper) -> list[str | int]:
    """Each machine word of the object, or the string that it points to."""
    import ctypes
    strings = {id(held): held for held in gc.get_referents(file) if type(held) is str}
    words = memoryview(ctypes.string_at(id(file), io.TextIOWrapper.__basicsize__)).cast("P")
    return [strings.get(word, word) for word in words]


@functools.cache
def _layout() -> tuple[int, int]:
    """The indexes of the newline mode and of the decoded text, which the count of used characters follows."""
    text = "first\r\nsecond"
    probe = io.TextIOWrapper(io.BytesIO(text.encode()), "ascii", newline="\r\n")
    used, fields = len(next(probe)), _fields(probe)
    if "\r\n" not in fields or text not in fields or fields[fields.index(text) + 1] != used:
        raise Unsaveable(stored_reason("unsaved-text-file-unsupported"))
    return fields.index("\r\n"), fields.index(text)


def newline_mode(file: io.TextIOWrapper) -> str | None:
    mode = _fields(file)[_layout()[0]]
    return mode if isinstance(mode, str) else None


def set_newlines(file: io.TextIOWrapper, seen: str | tuple[str, ...] | None) -> None:
    """Sets `file.newlines`, which only decoding does."""
    if seen is None or seen == file.newlines:
        return
    [decoder] = (held for held in gc.get_referents(file) if type(held) is io.IncrementalNewlineDecoder)
    state = decoder.getstate()
    decoder.reset()
    decoder.decode((seen if isinstance(seen, str) else " ".join(seen)).encode(file.encoding), True)
    decoder.setstate(state)


def tell(file: io.TextIOWrapper) -> int:
    """TextIOWrapper.tell() may reset the decoder, which then forgets the line ends that it has seen."""
    seen, offset = file.newlines, file.tell()
    set_newlines(file, seen)
    return offset


def position(file: io.TextIOWrapper) -> int:
    """An argument for seek(). Flushes the file."""
    try:
        return tell(file)
    except OSError:
        if file.writable():
            raise Unsaveable(stored_reason("unsaved-writable-file-in-loop")) from None
    return _next_line_offset(file)


def _unread(file: io.TextIOWrapper[Any]) -> str:
    decoded, used = _fields(file)[_layout()[1]:][:2]
    return decoded[int(used):] if isinstance(decoded, str) else ""


def _decoder(file: io.TextIOWrapper[Any]) -> Any:
    kinds = io.IncrementalNewlineDecoder, codecs.IncrementalDecoder
    [decoder] = (held for held in gc.get_referents(file) if isinstance(held, kinds))
    return decoder


def read_ahead(file: io.TextIOWrapper[Any]) -> ReadAhead:
    """What the file has taken from its buffer and not yet returned."""
    decoder, unread = _decoder(file), _unread(file)
    undecoded, flags = decoder.getstate()
    if type(decoder) is io.IncrementalNewlineDecoder:  # the lowest bit stands for a CR that it holds back
        unread, flags = unread + "\r" * (flags & 1), flags >> 1
    return unread, (undecoded, flags), file.newlines


def set_read_ahead(file: io.TextIOWrapper[Any], ahead: ReadAhead) -> None:
    """For a new file. Its decoder is made to return one line more than that text, and the line is read."""
    unread, state, newlines = ahead
    decoder, mode = _decoder(file), newline_mode(file)
    if type(decoder) is io.IncrementalNewlineDecoder:
        outer, decoder = decoder, codecs.getincrementaldecoder(file.encoding)(file.errors or "strict")
        io.IncrementalNewlineDecoder.__init__(outer, decoder, mode is None)

    def decode_once(data: bytes, final: bool = False) -> str:
        del decoder.decode
        return f"{mode or chr(10)}{unread}{decoder.decode(data, final)}"

    decoder.setstate(state)
    decoder.decode = decode_once
    chunk_size, file._CHUNK_SIZE = file._CHUNK_SIZE, 1  # type: ignore[attr-defined]
    next(file)
    file._CHUNK_SIZE = chunk_size  # type: ignore[attr-defined]
    set_newlines(file, newlines)


def _next_line_offset(file: io.TextIOWrapper[Any]) -> int:
    unread = _unread(file)
    end, mode = file.buffer.tell(), newline_mode(file)
    start = max(0, end - BYTES_PER_CHARACTER * len(unread) - MARGIN_BYTES)
    data = os.pread(file.fileno(), end - start, start)
    line_starts = [match.end() for match in re.finditer((mode or LINE_END).encode(), data)]
    unread_lines = len(re.findall(mode or LINE_END, unread))
    # One line more comes first, because the decoder holds back a final CR. The last line may have no end.
    for offset in [*line_starts[-unread_lines - 2:][:2], len(data)]:
        decoder = codecs.getincrementaldecoder(file.encoding)(file.errors or "strict")
        try:
            text = decoder.decode(data[offset:])
        except UnicodeError:
            continue
        if not mode:
            text = io.IncrementalNewlineDecoder(None, mode is None).decode(text)
        if text == unread:
            return start + offset
    raise Unsaveable(stored_reason("unsaved-text-position", encoding=file.encoding))
