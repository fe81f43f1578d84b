"""Saves groups of variables as state images (docs/internals/formats.md) and identifies them by content."""

from __future__ import annotations

import contextlib
import hashlib
import marshal
import mmap
import os
from collections.abc import Iterable, Iterator
from types import CodeType
from typing import Any

from reitos import _state
from reitos.audit.cache import Cache, Json, digest
from reitos.repeat import frames, identities, open_logs, secret_references
from reitos.repeat.object_graph import Reader, TooLarge
from reitos.state.common.image_layout import Contents
from reitos.state.objects import placeholders
from reitos.state.process import library_state
from reitos.state.pytorch import autograd

HEADER_BYTES = 64
# How an image names the random generators of Python, NumPy and PyTorch.
GENERATOR_MARKERS = b"\x06random\x06Random", b"numpy.random._pickle", b"\x0cSeedSequence", b"\x1d\x09generator"
Values = dict[str, Any]


class RestoreError(Exception):
    """A reused cell's state cannot be recreated in this process."""


@contextlib.contextmanager
def memory_file() -> Iterator[int]:
    fd = _state.memory_file("reitos-repeat")
    try:
        yield fd
    finally:
        os.close(fd)


def encoder_options(namespace: Values, buffers: object, info: Values) -> Values:
    secrets = secret_references.encoder_option(namespace)
    return {"globals": namespace, "buffers": buffers, "info": info, "secrets": secrets}


def describe(values: Values, namespace: Values, buffers: object, omit_columns: bool = False) -> Values:
    """The encoder's `info` (python/reitos_state/enc.h), without writing an image."""
    info: Values = {}
    options = {"check": lambda: False, "omit_columns": omit_columns}
    _state.encode(values, -1, {**encoder_options(namespace, buffers, info), **options})
    return info


def find_components(names: Iterable[str], links: Iterable[tuple[str, str]]) -> list[list[str]]:
    groups = {name: {name} for name in sorted(names)}
    for first, second in links:
        merged = groups[first] | groups[second]
        groups.update(dict.fromkeys(merged, merged))
    return [sorted(group) for name, group in groups.items() if name == min(group)]


def partition(values: Values, namespace: Values) -> list[list[str]]:
    """Splits variables into sorted groups that share no mutable object."""
    info = describe(values, namespace, _state.buffers(False), omit_columns=True) if len(values) > 1 else {}
    groups = []
    for names in find_components(values, ((name, other) for name in info for other in info[name][2])):
        links = frames.find_links({name: values[name] for name in names})
        groups += [names] if links is None else find_components(names, links)
    return groups


def encode_varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + encode_varint(value >> 7)


def without_positions(code: CodeType) -> CodeType:
    constants = tuple(without_positions(c) if isinstance(c, CodeType) else c for c in code.co_consts)
    return code.replace(co_filename="", co_firstlineno=1, co_linetable=b"", co_consts=constants)


class Snapshot:
    """A group's content at one time. It holds no reference to the values.

    With a `cache`, the image is stored and `token` is set, as is `identities` (identities.py) if the
    variables can be told apart. `found` has the `markers` that the image contains.
    """

    def __init__(self, values: Values, namespace: Values, markers: list[str], cache: Cache | None) -> None:
        self.names = list(values)
        self.token = ""
        self.identities: Json | None = None
        self.pieces: list[str] = []
        self._namespace, self._buffers = namespace, _state.buffers(False)
        self._info: Values = {}
        autograd.saved_live.clear()
        open_logs.saved.clear()
        with memory_file() as fd, placeholders.collecting() as hidden:
            report = _state.encode(values, fd, encoder_options(namespace, self._buffers, self._info))
            image = memoryview(mmap.mmap(fd, 0, prot=mmap.PROT_READ))
        self.logs = sorted(open_logs.saved)
        self.has_graph = bool(autograd.saved_live)
        reasons = [reason for _, reason in report.values() if reason]
        if hidden:
            found = placeholders.find_hidden(hidden, values).values()
            reasons += [f"{path}: {why}" for parts in found for path, why in parts.items()]
        self.unsaveable: str = next(iter(reasons), "")
        self.codes: list[CodeType] = [code for entry in self._info.values() for code in entry[5] or ()]
        contents = Contents(image)
        self.libraries = contents.libraries
        records = bytes(image[: min((offset for offset, _ in contents.buffers), default=contents.start)])
        substitutes = self._find_code_substitutes()
        plain = records[HEADER_BYTES:]
        for code, substitute in substitutes.items():
            plain = plain.replace(encode_varint(len(code)) + code, substitute)
        self.found = {marker for marker in markers if os.fsencode(marker) in plain}
        self.has_generator = any(marker in plain for marker in GENERATOR_MARKERS) or any(
            library_state.is_entry(name) and entry[2] == "random" for name, entry in values.items()
        )
        if cache is None or self.unsaveable:
            return
        buffers = self._store(image, contents, cache)
        try:
            self._identify(Reader(records, [name.encode() for name in buffers], substitutes), contents)
        except TooLarge:
            imports = [(name, entry[2]) for name, entry in self._info.items()]
            self.token = digest(hashlib.sha256(plain.rstrip(b"\0")).hexdigest(), buffers, imports)

    def _store(self, image: memoryview, contents: Contents, cache: Cache) -> list[str]:
        """Stores the image as `pieces`, and returns a digest of each of its buffers."""
        digests, position = {}, 0
        # Each buffer has pieces of its own, so that an array is stored once however its group changes.
        for offset, length in sorted(contents.buffers):
            self.pieces += cache.put(image[position:offset])
            position = offset + length
            pieces = cache.put(image[offset:position])
            self.pieces += pieces
            digests[offset, length] = digest(pieces)
        self.pieces += cache.put(image[position:])
        return [digests[buffer] for buffer in contents.buffers]

    def _identify(self, reader: Reader, contents: Contents) -> None:
        """Sets `token` and `identities` from the graph of the image's objects. Raises TooLarge."""
        roots = dict(sorted(reader.read(contents.segments).items()))
        self.token = digest(list(roots), identities.identify(list(roots.values()), {}))
        # A cell can use state in modules, and the subclasses of a class, without naming them.
        if all(map(str.isidentifier, roots)) and not reader.has_subclass():
            self.identities = identities.describe_members(roots)

    def _find_code_substitutes(self) -> dict[bytes, bytes]:
        """Maps each saved code object to bytes that are the same wherever in a cell it was compiled."""
        substitutes = {}
        for code in self.codes:
            with contextlib.suppress(ValueError):  # it needs a newer marshal format; keep its positions
                substitutes[marshal.dumps(code, 2)] = marshal.dumps(without_positions(code), 2)
        return substitutes

    def matches(self, values: Values) -> bool:
        if list(values) != self.names:
            return False
        info = describe(values, self._namespace, self._buffers)
        return all(entry[:4] == self._info[name][:4] and not entry[4] for name, entry in info.items())


def load(cache: Cache, pieces: list[str], namespace: Values) -> Values:
    """Raises RestoreError or DamagedObject."""
    values: Values = {}
    with memory_file() as fd:
        with open(fd, "wb", closefd=False) as file:
            file.writelines(map(cache.get, pieces))
        report = _state.decode(fd, values, {"globals": namespace})
    for name, (_, reason) in report.items():
        if reason:
            raise RestoreError(f"{name} cannot be restored ({reason})")
    return values
