"""A run's data order: gzip-compressed JSON lines (docs/internals/formats.md)."""

from __future__ import annotations

import gzip
import json
import os
import zlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

FORMAT = 1
BUFFER_BYTES = 1 << 20
LINE_BYTES_MAX = 1 << 28
TEXT_BYTES_MAX = 1 << 32


@dataclass
class RecordedPass:
    """One iteration over a DataLoader. Batches stay encoded, which takes a fifth of the memory."""

    samples: int | None
    batch_size: int | None
    batches: list[bytes] = field(default_factory=list)


def encode_index(value: Any) -> Any:
    if not hasattr(value, "tolist"):  # arrays, tensors and their scalars have it
        raise TypeError(f"cannot record a sample index of type {type(value).__name__}")
    return value.tolist()


def encode(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":"), default=encode_index).encode()


class OrderWriter:
    """Creates the file with the first entry. It is closed between writes, so workers do not inherit it."""

    def __init__(self, path: Path, run: str) -> None:
        self.path, self.created = path, False
        self._header = encode({"format": FORMAT, "run": run}) + b"\n"
        self._buffer = bytearray()

    def add(self, line: bytes) -> None:
        self._buffer += line + b"\n"
        if len(self._buffer) >= BUFFER_BYTES:
            self.flush()

    def flush(self) -> None:
        if not self._buffer:
            return
        with gzip.open(self.path, "ab" if self.created else "wb", compresslevel=1) as file:
            file.write(self._buffer if self.created else self._header + self._buffer)
        self.created = True
        self._buffer.clear()


def read_entries(file: gzip.GzipFile) -> list[RecordedPass]:
    passes: list[RecordedPass] = []
    while line := file.readline(LINE_BYTES_MAX):
        if not line.endswith(b"\n") or file.tell() > TEXT_BYTES_MAX:
            raise ValueError("it is truncated or too large")
        if line.startswith(b"{"):
            entry = json.loads(line)
            passes.append(RecordedPass(entry["samples"], entry["batch_size"]))
        else:
            passes[int(line[1:line.index(b",")])].batches.append(line)
    return passes


def read_passes(path: str, run: str) -> list[RecordedPass]:
    """Raises ValueError, naming the file, unless it is the intact order file of `run`."""
    try:
        with gzip.GzipFile(path) as file:
            header = json.loads(file.readline(LINE_BYTES_MAX))
            if header["format"] != FORMAT:
                raise ValueError("a newer release of REITOS wrote it")
            if header["run"] != run:
                raise ValueError("a later run has overwritten it")
            return read_entries(file)
    except (OSError, EOFError, zlib.error, ValueError, LookupError, TypeError) as error:
        raise ValueError(f"Cannot replay the data order in {os.path.basename(path)}: {error}") from None
