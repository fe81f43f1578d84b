"""A second reader of images, written from docs/internals/formats.md alone."""

import struct

PIECE = 32 << 10


class Image:
    def __init__(self, data):
        magic, version, length, toc, toc_len = struct.unpack_from("<8s4Q", data)
        assert magic == b"RTSTATE\n" and version == 1 and length == len(data) and toc + toc_len == length
        self.data, self.at = data, toc
        self.buffers = [self.a_buffer() for _ in range(self.number())]
        self.libraries = [(self.text(), self.text()) for _ in range(self.number())]
        self.segments = [self.segment() for _ in range(self.number())]
        assert self.at == length

    def number(self):
        value = shift = 0
        while True:
            byte = self.data[self.at]
            self.at += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value

    def text(self):
        n = self.number()
        self.at += n
        return self.data[self.at - n:self.at].decode()

    def a_buffer(self):
        """(offset, length, None or (name or None, index, [piece]))"""
        offset, length, edited = self.number(), self.number(), self.number()
        if not edited:
            return offset, length, None
        name, index = self.text(), self.number()
        end, pieces, at = self.number(), [], 0
        end += self.at
        while self.at < end:
            at += self.number()
            n = self.number()
            pieces += range(at, at + n)
            at += n
        return offset, length, (None if edited == 2 else name, index, pieces)

    def segment(self):
        kind = ("", "name", "ambient", "missing", "kept")[self.number()]
        s = {"kind": kind, "name": self.text(), "type": self.text(), "reason": self.text()}
        s.update((k, self.number()) for k in ("offset", "length", "objects", "order", "opener"))
        s["imports"] = [self.number() for _ in range(self.number())]
        s["buffers"] = [self.number() for _ in range(self.number())]
        return s

    def records(self, name):
        s = next(s for s in self.segments if s["name"] == name)
        return self.data[s["offset"]:s["offset"] + s["length"]]

    def buffer(self, i):
        offset, length, _ = self.buffers[i]
        return self.data[offset:offset + length]

    def state(self, base=None):
        """{name: (kind, type, reason, records, names referred to, buffers)}, the ambient state as None.
        `base`: that of the image that this one differs from."""
        found = {}
        for s in sorted(self.segments, key=lambda s: s["order"]):
            name = None if s["kind"] == "ambient" else s["name"]
            if s["kind"] == "kept":
                found[name] = base[name]
                continue
            imports = [self.segments[i] for i in s["imports"]]
            found[name] = (s["kind"], s["type"], s["reason"],
                           self.data[s["offset"]:s["offset"] + s["length"]],
                           [None if i["kind"] == "ambient" else i["name"] for i in imports],
                           [self.whole(i, base) for i in s["buffers"]])
        return found

    def whole(self, i, base):
        offset, length, edit = self.buffers[i]
        if edit is None:
            return self.buffer(i)
        name, index, pieces = edit
        data = bytearray(base[name][5][index])
        assert len(data) == length
        for piece in pieces:
            at = piece * PIECE
            n = min(PIECE, length - at)
            data[at:at + n] = self.data[offset:offset + n]
            offset += n
        return bytes(data)
