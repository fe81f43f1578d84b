"""Short digests of a file's content, which hold on another machine. A modification time would not."""

from __future__ import annotations

import hashlib
import os

from reitos.autosave.checks.outputs import read

UNKNOWN = ""  # matches no file
WHOLE, SAMPLED = "whole", "sampled"
BLOCK_BYTES = 1 << 20
SAMPLES, SAMPLE_BYTES = 16, 4096
DIGITS = 8  # so few that they do not give away a password in the file


def of_text(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:DIGITS]


def of_file(path: str, method: str) -> str:
    """Returns "METHOD SIZE DIGEST", or UNKNOWN if the file cannot be read."""
    digest = hashlib.sha256()
    try:
        size = os.path.getsize(path)
        if method == WHOLE or size <= SAMPLES * SAMPLE_BYTES:
            for offset in range(0, size, BLOCK_BYTES):
                digest.update(read(path, offset, min(size, offset + BLOCK_BYTES)))
        else:
            for index in range(SAMPLES):
                offset = (size - SAMPLE_BYTES) * index // (SAMPLES - 1)
                digest.update(read(path, offset, offset + SAMPLE_BYTES))
    except OSError:
        return UNKNOWN
    return f"{method} {size} {digest.hexdigest()[:DIGITS]}"


def matches(path: str, fingerprint: str) -> bool:
    if fingerprint == UNKNOWN:
        return False
    return of_file(path, fingerprint.partition(" ")[0]) == fingerprint
