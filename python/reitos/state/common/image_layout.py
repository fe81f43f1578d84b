"""Reads the table of contents of a state image (docs/internals/formats.md)."""

from __future__ import annotations

import struct
from dataclasses import dataclass


@dataclass
class Segment:
    """One variable's records, and the numbers of the segments and buffers that they refer to."""

    name: str
    offset: int
    objects: int
    imports: list[int]
    buffers: list[int]


class Cursor:
    """Reads the numbers and texts of an image in order."""

    def __init__(self, data: bytes, position: int = 0) -> None:
        self.data, self.position = data, position

    def take(self, count: int) -> bytes:
        """Returns the next `count` bytes."""
        self.position += count
        return self.data[self.position - count : self.position]

    def varint(self) -> int:
        """Returns the next variable-length number."""
        byte = self.data[self.position]
        self.position += 1
        return byte if byte < 128 else byte - 128 + (self.varint() << 7)

    def text(self) -> bytes:
        """Returns the next bytes that follow their length."""
        return self.take(self.varint())

    def numbers(self) -> list[int]:
        """Returns the next numbers that follow their count."""
        return [self.varint() for _ in range(self.varint())]


class Contents:
    """An image's table of contents, which begins at offset `start`. `buffers` has offsets and lengths."""

    def __init__(self, image: memoryview) -> None:
        self.start: int = struct.unpack_from("<Q", image, 24)[0]
        table = Cursor(bytes(image[self.start :]))
        self.buffers = [(table.varint(), table.varint(), table.varint())[:2] for _ in range(table.varint())]
        self.libraries = {(table.text(), table.text())[0].decode() for _ in range(table.varint())}
        self.segments: list[Segment] = []
        for _ in range(table.varint()):
            _, name, _, _ = table.varint(), table.text(), table.text(), table.text()
            offset, _, objects, _, _ = (table.varint() for _ in range(5))
            self.segments.append(Segment(name.decode(), offset, objects, table.numbers(), table.numbers()))
