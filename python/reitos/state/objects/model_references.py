"""Loads the buffers of an image that refer to model files (src/saving/state/reference.h). The decoder calls
load().

Every byte is verified. The data is read into private memory, so that overwriting the file later cannot change a
variable. A kernel maps the file instead if memory is short, and warns if it is then overwritten.
"""

from __future__ import annotations

import binascii
import contextlib
import json
import os
from collections.abc import Iterator
from typing import NamedTuple

from reitos import _state
from reitos.state.common import host_memory, model_caches
from reitos.state.common.errors import restore_notes
from reitos.state.common.model_caches import FileVersion
from reitos.wording.messages import message

ALIGNMENT = 8  # that mapped elements need

may_map = False  # true in a kernel, which watches mapped_files
mapped_files: dict[FileVersion, str] = {}  # each with its model


class ModelFileError(Exception):
    pass


class Reference(NamedTuple):
    position: int  # in the buffer
    offset: int  # in the file
    size: int
    digests: str  # in base64
    file: dict[str, str]

    def part_of(self, buffer: memoryview) -> memoryview:
        return buffer[self.position:self.position + self.size]

    def matches(self, buffer: memoryview) -> bool:
        return bool(_state.reference_digests(self.part_of(buffer)) == binascii.a2b_base64(self.digests))


def _candidates(file: dict[str, str]) -> Iterator[str]:
    yield file.get("link", "")
    yield file["path"]
    for folder in (*model_caches.hub_caches(), *model_caches.plain_folders()):  # the cache may have moved
        yield os.path.join(folder, file["name"])
        # A new download gets the latest revision, which often has the same weights.
        repository, _, rest = file["name"].partition("/snapshots/")
        snapshots = os.path.join(folder, repository, "snapshots")
        if rest and os.access(snapshots, os.R_OK):
            for revision in os.listdir(snapshots):
                yield os.path.join(snapshots, revision, rest.partition("/")[2])


@contextlib.contextmanager
def _opened(path: str) -> Iterator[tuple[int, FileVersion]]:
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        yield fd, FileVersion.of(path, os.fstat(fd))
    finally:
        os.close(fd)


def _depend_on(version: FileVersion, file: dict[str, str]) -> None:
    model_caches.depend_on(version)
    if version.path == file.get("link") and not os.path.exists(file["path"]):
        restore_notes.add(message("model-kept-outside-cache", model=file["model"], mib=version.size >> 20,
                                  path=version.path))


def _read(reference: Reference, buffer: memoryview) -> None:
    problem = "is missing"
    for path in _candidates(reference.file):
        try:
            with _opened(path) as (fd, version):
                os.preadv(fd, [reference.part_of(buffer)], reference.offset)
        except FileNotFoundError:
            continue
        except OSError as error:
            problem = f"cannot be read ({error.strerror})"
            continue
        if reference.matches(buffer):
            _depend_on(version, reference.file)
            return
        problem = "has changed"
    model, path = reference.file["model"], reference.file["path"]
    restore_notes.add(message("model-file-unusable", path=path, model=model, problem=problem))
    raise ModelFileError(f"the model {model} {problem}: {path}")


def _fill_gaps(references: list[Reference], stored: memoryview, buffer: memoryview) -> None:
    done = 0
    for reference in references:
        buffer[done:reference.position] = stored[done:reference.position]
        done = reference.position + reference.size
    buffer[done:] = stored[done:]


def _copy(references: list[Reference], stored: memoryview) -> object:
    mapping, buffer = _state.private_memory(len(stored))
    with buffer:
        for reference in references:
            _read(reference, buffer)
        _fill_gaps(references, stored, buffer)
    return mapping


def _map(references: list[Reference], stored: memoryview) -> object | None:
    """None unless one aligned range of a file has all the referenced pieces."""
    first = references[0]
    start = first.offset - first.position
    if start < 0 or start % ALIGNMENT or any(reference.file != first.file for reference in references):
        return None
    for path in _candidates(first.file):
        try:
            with _opened(path) as (fd, version):
                if start + len(stored) > version.size:
                    continue
                mapping, buffer = _state.private_memory(len(stored), fd, start)
        except OSError:
            continue  # _read() reports it
        with buffer:
            if all(reference.matches(buffer) for reference in references):
                _fill_gaps(references, stored, buffer)
                _depend_on(version, first.file)
                mapped_files[version] = first.file["model"]
                return mapping
    return None


def load(text: bytes, stored: memoryview, total: int) -> object:
    """Returns a mapping with the buffer's content. Raises ModelFileError.

    stored: the buffer without the referenced pieces. total: the bytes of all such buffers in the image.
    """
    with stored:
        references = [Reference(*fields) for fields in json.loads(text)]
        if may_map and total > host_memory.available() // 2:
            return _map(references, stored) or _copy(references, stored)
        return _copy(references, stored)
