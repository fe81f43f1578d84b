"""IPython's input history, in a form whose cost per save does not grow with its length.

Recent inputs are a list, which every save encodes. Older inputs are appended to an archive: a buffer
large enough that a save writes only its changed pieces. src/saving/state/forget_inputs.c also reads the
archive; docs/internals/formats.md specifies it.
"""

from __future__ import annotations

import itertools
import struct
from typing import Any

from reitos.resources import known_keys

MAGIC = b"RTINPUT\n"
LENGTH = struct.Struct("<I")
RECENT_MAX = 8 << 10  # characters
CAPACITY_MIN = 1 << 20  # bytes; the encoder treats smaller buffers as ordinary records


class Archive:
    def __init__(self) -> None:
        self.inputs: list[str] = []
        self.buffer = bytearray(MAGIC)
        self.used = len(MAGIC)

    def extend(self, inputs: list[str]) -> None:
        texts = [known_keys.hide_source(source).encode(errors="surrogatepass") for source in inputs]
        data = b"".join(LENGTH.pack(len(text)) + text for text in texts)
        end = self.used + len(data)
        if end > len(self.buffer):
            self.buffer = self.buffer.ljust(max(CAPACITY_MIN, 2 * end), b"\0")
        self.buffer[self.used:end] = data
        self.used, self.inputs = end, self.inputs + inputs


_archive = Archive()


def capture(inputs: list[Any]) -> dict[str, Any]:
    """Returns the entries of the shell's saved state that hold `inputs`."""
    global _archive
    if inputs[:len(_archive.inputs)] != _archive.inputs:  # after %reset or `%reitos forget --sources`
        _archive = Archive()
    recent = inputs[len(_archive.inputs):]
    if set(map(type, recent)) != {str}:
        recent = list(itertools.takewhile(lambda source: type(source) is str, recent))
    if sum(map(len, recent)) > RECENT_MAX:
        _archive.extend(recent)
    count = len(_archive.inputs)
    hidden = [known_keys.hide_source(source) if type(source) is str else source for source in inputs[count:]]
    return {"archived": (count, _archive.buffer), "in": hidden} if count else {"in": hidden}


def read(state: dict[str, Any]) -> list[Any]:
    """The inverse of capture()."""
    count, buffer = state.get("archived", (0, MAGIC))
    inputs, offset = [], len(MAGIC)
    for _ in range(count):
        start = offset + LENGTH.size
        offset = start + LENGTH.unpack_from(buffer, offset)[0]
        inputs.append(buffer[start:offset].decode(errors="surrogatepass"))
    return [known_keys.show(source) if type(source) is str else source for source in [*inputs, *state["in"]]]
