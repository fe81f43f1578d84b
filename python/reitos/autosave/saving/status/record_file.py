"""The file that holds a run's status, and in which another process can leave a request.

It is rewritten in place, so that an update needs no further disk space. It is not mapped, because a full
copy-on-write file system would then kill the run with SIGBUS.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from typing import Any

from reitos.state.daemon.channel import Descriptor

FOLDER = "run-status"
FILE_BYTES = 32768
REQUEST_BYTES = 16
REQUEST_OFFSET = FILE_BYTES - REQUEST_BYTES
LIFETIME_S = 30 * 86400
SWEEP_INTERVAL_S = 86400

Record = dict[str, Any]


def _parse(data: bytes) -> Record:
    try:
        record = json.loads(data.partition(b"\0")[0])
    except (ValueError, RecursionError):
        return {}
    return record if isinstance(record, dict) else {}


def read(path: str) -> Record:
    """Returns the record of another run, which is empty if the file is missing or damaged."""
    try:
        with open(path, "rb") as file:
            return _parse(file.read(REQUEST_OFFSET))
    except OSError:
        return {}


def send_request(path: str, token: str) -> None:
    """Leaves a request for another run. Raises OSError."""
    assert len(token) == REQUEST_BYTES
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), token.encode(), REQUEST_OFFSET)


def remove_expired(folder: str) -> None:
    """Removes old records, unless that was done recently. Raises OSError."""
    mark = f"{folder}/.swept"
    now = time.time()
    if os.path.exists(mark) and abs(now - os.path.getmtime(mark)) < SWEEP_INTERVAL_S:
        return
    os.close(os.open(mark, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600))
    for name in os.listdir(folder):
        with contextlib.suppress(FileNotFoundError):  # another process was faster
            if os.path.getmtime(f"{folder}/{name}") < now - LIFETIME_S:
                os.unlink(f"{folder}/{name}")


class RecordFile:
    """The file of this process's run. `earlier` is the record that it had. All methods raise OSError."""

    def __init__(self, path: str) -> None:
        self.path = path
        with contextlib.suppress(FileExistsError):
            os.mkdir(os.path.dirname(path), 0o700)
        self._file = Descriptor(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
        try:
            os.ftruncate(self._file.fd, FILE_BYTES)
            self.earlier = _parse(os.pread(self._file.fd, REQUEST_OFFSET, 0))
        except OSError:
            self.close()
            raise

    def is_open(self) -> bool:
        """Returns False once the program has closed the descriptor, whose number may be another file's now."""
        return bool(self._file.ours())

    def write(self, record: Record) -> None:
        """Replaces the record."""
        data = json.dumps(record, ensure_ascii=False).encode("utf-8", "replace")
        os.pwrite(self._file.fd, data[:REQUEST_OFFSET - 1] + b"\0", 0)

    def take_request(self) -> str:
        """Returns and removes the token of a request, or "" if there is none."""
        token = os.pread(self._file.fd, REQUEST_BYTES, REQUEST_OFFSET)
        if len(token) != REQUEST_BYTES or not token.isalnum():
            return ""
        os.pwrite(self._file.fd, bytes(REQUEST_BYTES), REQUEST_OFFSET)
        return token.decode()

    def revert(self) -> None:
        """Returns the file to what it was before this process opened it."""
        if self.earlier:
            self.write(self.earlier)
        else:
            os.unlink(self.path)

    def close(self) -> None:
        self._file.close()
