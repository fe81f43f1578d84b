"""Finds the tensors in model caches that a save may contain, for the daemon to compare
(src/saving/state/matcher.h).

Libraries read weights in native code and copy them to GPUs, so a tensor's origin is unknown. Every cached
tensor that has the size of a changed buffer is therefore a candidate.
"""

from __future__ import annotations

import glob
import io
import itertools
import os
import stat
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol, TypedDict

from reitos.state.common import model_caches
from reitos.state.common.model_caches import FileVersion

if TYPE_CHECKING:
    from reitos.state.saving.weight_files import Extent

SUFFIXES = ".safetensors", ".bin", ".pt", ".pth", ".ckpt"
TENSOR_MIN, PIECE = 1 << 20, 32 << 10  # as STATE_BUFFER_MIN and STATE_PIECE
SAMPLE_BYTES, VARIETY_MIN = 256, 16  # a sample with fewer distinct bytes, such as padding, identifies nothing
FOLDERS_MAX, FILES_MAX, RANGES_MAX = 10_000, 1000, 40_000
READ_S = 5  # for new files in one save, plus the time that copying would take
COPY_BYTES_PER_S = 100 << 20
FEW_FILES = 8  # are listed again for every save
REST_FACTOR = 50  # slow listings for small saves take at most 2% of the time

Range = tuple[int, int, int]  # the first 8 bytes as a signed number, the offset, and the end


class OfferedFile(TypedDict):
    path: str
    name: str
    model: str
    ranges: list[Range]


class Readable(Protocol):
    def read(self, offset: int, length: int, /) -> memoryview: ...


def _read_sample(source: memoryview | Readable, position: int) -> bytes:
    if isinstance(source, memoryview):
        return bytes(source[position:position + SAMPLE_BYTES])
    return bytes(source.read(position, SAMPLE_BYTES))


@dataclass
class ModelFile:
    path: str
    name: str  # below its cache
    tensors: list[Extent] | None = None
    ranges: dict[Extent, Range | None] = field(default_factory=dict)
    samples: dict[int, dict[int, set[bytes]]] = field(default_factory=dict)  # by tensor size and position

    def _find_range(self, fd: int, offset: int, size: int) -> Range | None:
        for start in range(offset, offset + TENSOR_MIN, PIECE):
            sample = os.pread(fd, SAMPLE_BYTES, start)
            if len(set(sample)) >= VARIETY_MIN:
                self.samples.setdefault(size, {}).setdefault(start - offset, set()).add(sample)
                return int.from_bytes(sample[:8], "little", signed=True), start, offset + size
        return None

    def model(self) -> str:
        for part in self.name.split("/"):
            if part.startswith("models--"):
                return part.removeprefix("models--").replace("--", "/")
        return os.path.dirname(self.name) or os.path.splitext(self.name)[0]

    def read(self, sizes: set[int]) -> None:
        """Finds the ranges of the tensors with these sizes. Raises OSError."""
        from reitos.state.saving import weight_files
        if self.tensors is None:
            with io.BufferedReader(io.FileIO(self.path)) as file:  # the notebook may wrap open()
                self.tensors = weight_files.list_tensors(file, TENSOR_MIN)
        if unread := [extent for extent in self.tensors if extent[1] in sizes and extent not in self.ranges]:
            with io.FileIO(self.path) as raw:
                self.ranges.update((extent, self._find_range(raw.fileno(), *extent)) for extent in unread)


def _walk(cache: str, top: str) -> Iterator[tuple[str, os.stat_result]]:
    inside = os.path.join(os.path.realpath(cache), ""), os.path.join(os.path.realpath(top + "/../blobs"), "")
    for folder, _, names in itertools.islice(os.walk(top), FOLDERS_MAX):
        for path in (os.path.join(folder, name) for name in names if name.endswith(SUFFIXES)):
            try:
                status = os.stat(path)
            except OSError:
                continue  # such as a link whose blob was deleted
            is_large = stat.S_ISREG(status.st_mode) and status.st_size >= TENSOR_MIN
            # A link that leaves the cache may lead to a checkpoint of the user's.
            if is_large and path.isprintable() and os.path.realpath(path).startswith(inside):
                yield path, status


def _list_files() -> list[tuple[FileVersion, str]]:
    """Each with its name. The most recently used come first, because they are the likeliest."""
    tops = [(cache, top) for cache in model_caches.hub_caches()
            for top in sorted(glob.glob(glob.escape(cache) + "/models--*/snapshots"))]
    tops += [(folder, folder) for folder in model_caches.plain_folders()]
    found = {}
    for cache, top in tops:
        for path, status in _walk(cache, top):
            used = max(status.st_atime, status.st_mtime)
            found[status.st_dev, status.st_ino] = -used, FileVersion.of(path, status), cache
    return [(version, os.path.relpath(version.path, cache)) for _, version, cache in sorted(found.values())]


class ModelCatalog:
    """Remembers what it has read of each file until that changes."""

    def __init__(self, log: Callable[[str], None]) -> None:
        self._log = log
        self._files: dict[FileVersion, ModelFile] = {}
        self._listed_at, self._listing_s = 0.0, 0.0

    def _refresh(self, copy_s: float) -> None:
        started = time.monotonic()
        is_slow = len(self._files) > FEW_FILES and self._listing_s > copy_s
        if is_slow and started < self._listed_at + REST_FACTOR * self._listing_s:
            return
        self._files = {version: self._files.get(version) or ModelFile(version.path, name)
                       for version, name in _list_files()}
        self._listed_at, self._listing_s = started, time.monotonic() - started

    def seems_cached(self, size: int, source: memoryview | Readable) -> bool:
        """Whether a sample of a buffer equals that of a tensor which find() has read."""
        found: dict[int, bytes] = {}
        for file in self._files.values():
            for position, samples in file.samples.get(size, {}).items():
                if position not in found:
                    found[position] = _read_sample(source, position)
                if found[position] in samples:
                    return True
        return False

    def find(self, sizes: set[int], total: int) -> list[OfferedFile]:
        """The candidates for buffers of these sizes, in which `total` bytes have changed."""
        copy_s = total / COPY_BYTES_PER_S
        self._refresh(copy_s)
        deadline, ranges_left = time.monotonic() + READ_S + copy_s, RANGES_MAX
        offered = []
        for file in self._files.values():
            try:
                if time.monotonic() < deadline:
                    file.read(sizes)
            except OSError as error:
                self._log(f"cannot read the model file {file.path}: {error}")
                file.tensors = []
            ranges = [found for (_, size), found in file.ranges.items() if found and size in sizes]
            if 0 < len(ranges) <= ranges_left:
                ranges_left -= len(ranges)
                offered.append(OfferedFile(path=file.path, name=file.name, model=file.model(), ranges=ranges))
        return offered[:FILES_MAX]
