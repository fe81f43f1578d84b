"""Splits an image into its segments, and joins them again (docs/internals/formats.md).

A *state* is a dict of segments by name, where the ambient state is named None. Buffers are not supported, so a
program's arrays must stay below 1 MiB.
"""

import io
import struct
from dataclasses import dataclass, field, replace

HEADER = struct.Struct("<8s4Q24x")
VARIABLE, AMBIENT, MISSING, UNCHANGED = 1, 2, 3, 4


@dataclass(frozen=True)
class Segment:
    """Two segments are equal if the daemon's store would give them the same content."""

    kind: int
    name: bytes
    reason: bytes
    records: bytes
    imports: tuple  # the names of the segments that it refers to
    openers: tuple = field(compare=False)  # likewise; at most one
    type: bytes = field(compare=False)
    objects: int = field(compare=False)
    position: int = field(compare=False)


class Reader(io.BytesIO):
    def number(self):
        [byte] = self.read(1)
        return byte if byte < 128 else byte - 128 + 128 * self.number()

    def text(self):
        return self.read(self.number())

    def numbers(self):
        return tuple(self.number() for _ in range(self.number()))


def encode(*values):
    """Returns numbers as varints, and bytes as texts."""
    data = bytearray()
    for value in values:
        if isinstance(value, bytes):
            data += encode(len(value)) + value
            continue
        while value >= 128:
            data.append(value % 128 + 128)
            value //= 128
        data.append(value)
    return data


def _read_segment(table, image):
    """Returns the next segment of a table of contents, with numbers in place of the other segments' names."""
    kind, name, type_name, reason = table.number(), table.text(), table.text(), table.text()
    offset, length, objects, position, opener = (table.number() for _ in range(5))
    imports = table.numbers()
    table.numbers()  # its buffers
    openers = (opener - 1,) if opener else ()
    return Segment(kind, name, reason, image[offset:offset + length], imports, openers, type_name, objects,
                   position)


def read(image, base):
    """Returns the libraries and the state of an image, which may be a delta of the state `base`."""
    table = Reader(image[HEADER.unpack_from(image)[3]:])
    assert table.number() == 0, "the image has a buffer"
    libraries = {table.text(): table.text() for _ in range(table.number())}
    segments = [_read_segment(table, image) for _ in range(table.number())]
    names = [None if segment.kind == AMBIENT else segment.name.decode() for segment in segments]
    state = {}
    for name, segment in zip(names, segments, strict=True):
        if segment.kind == UNCHANGED:
            state[name] = replace(base[name], position=segment.position)
        else:
            state[name] = replace(segment, imports=tuple(names[number] for number in segment.imports),
                                  openers=tuple(names[number] for number in segment.openers))
    return libraries, state


def write(libraries, state):
    """Returns a complete image."""
    def depth(name):
        return sum(1 + depth(opener) for opener in state[name].openers if opener in state)

    names = sorted(state, key=depth)  # an opener must precede the segments that it has opened
    body = bytearray()
    table = encode(0, len(libraries), *(text for pair in libraries.items() for text in pair), len(names))
    for segment in map(state.get, names):
        opener = sum(names.index(name) + 1 for name in segment.openers if name in state)
        table += encode(segment.kind, segment.name, segment.type, segment.reason, HEADER.size + len(body),
                        len(segment.records), segment.objects, segment.position, opener,
                        len(segment.imports), *map(names.index, segment.imports), 0)
        body += segment.records
    offset = HEADER.size + len(body)
    return HEADER.pack(b"RTSTATE\n", 1, offset + len(table), offset, len(table)) + body + table
