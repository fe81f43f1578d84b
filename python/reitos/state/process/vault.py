"""The memory file in which the shim keeps a kernel's secrets from one process to the next.

Each line is a JSON array: a key, the secret, and the environment variable that it came from or "". The shim
holds the file open, and copies it to the memory of the kernel's next node (kernel_transfer.c). A process
reaches it through the /proc path in REITOS_VAULT.
"""

from __future__ import annotations

import json
import os
from typing import NamedTuple

BYTES_MAX = 1 << 20


class Secret(NamedTuple):
    key: str  # stands for it in saved state
    value: str
    variable: str


def exists() -> bool:
    """Returns whether there is a vault. A script and a guest kernel have no shim to hold one."""
    return os.path.exists(os.environ.get("REITOS_VAULT", ""))


def read() -> list[Secret]:
    """Empty if there is no vault."""
    try:
        with open(os.environ.get("REITOS_VAULT", ""), "rb") as f:
            lines = f.read(BYTES_MAX).split(b"\n")
    except OSError:
        return []
    return [Secret(*json.loads(line)) for line in lines[:-1]]


def append(secret: Secret) -> bool:
    """False if there is no vault, or it is full."""
    line = json.dumps(secret).encode() + b"\n"
    try:
        fd = os.open(os.environ.get("REITOS_VAULT", ""), os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        end = os.pread(fd, BYTES_MAX, 0).rfind(b"\n") + 1  # a killed process may have left part of a line
        os.ftruncate(fd, end)
        return end + len(line) <= BYTES_MAX and os.pwrite(fd, line, end) == len(line)
    except OSError:
        return False
    finally:
        os.close(fd)
