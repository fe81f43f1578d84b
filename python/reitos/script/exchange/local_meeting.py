"""Ranks that their parent has started (script/children) have no launcher's store, so they meet in a file."""

from __future__ import annotations

import fcntl
import functools
import itertools
import marshal
import os
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.script.common.launch import Job
from reitos.state.common import descriptor_origins
from reitos.wording.messages import message

LOCK_S, POLL_S = 20, 0.0005

RENDEZVOUS = Patch("torch.distributed.distributed_c10d.rendezvous",
                   "In a rank that continues without torchrun: replaces the port or file of the killed job.")


class FileStore:
    """Implements store.Store. It opens no file later, because an audit event could wait for the file undo."""

    def __init__(self, folder: str) -> None:
        self._fd = os.open(f"{folder}/store", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        descriptor_origins.declare(self._fd)

    def swap(self, key: str, expected: bytes, desired: bytes) -> bytes:
        self._lock()
        try:
            data = os.pread(self._fd, os.fstat(self._fd).st_size, 0)
            values = marshal.loads(data) if data else {}  # noqa: S302
            present: bytes = values.get(key, b"")
            if present != expected:
                return present if key in values else expected
            if desired != present:
                data = marshal.dumps({**values, key: desired})
                if os.pwrite(self._fd, data, 0) != len(data):
                    raise OSError("the disk is full")
            return desired
        except (EOFError, ValueError, TypeError) as error:
            raise OSError("a rank was killed while it wrote to the store") from error
        finally:
            fcntl.flock(self._fd, fcntl.LOCK_UN)

    def _lock(self) -> None:
        deadline = time.monotonic() + LOCK_S
        while time.monotonic() < deadline:
            try:
                fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                time.sleep(POLL_S)
            else:
                return
        raise TimeoutError("another rank keeps the store locked")


_follow: Callable[[str, int, int], tuple[str, int, int]] | None = None


def _wrap(c10d: Any) -> None:
    plain = c10d.rendezvous

    @functools.wraps(plain)
    def rendezvous(url: str, rank: int = -1, world_size: int = -1, **options: Any) -> Any:
        assert _follow is not None
        return plain(*_follow(url, rank, world_size), **options)

    RENDEZVOUS.replace(c10d, "rendezvous", rendezvous)


def given_number(name: str, value: int, url: str) -> int:
    """Returns the "rank" or "world_size" of a rendezvous from its argument, URL or environment, or else -1."""
    if value >= 0:
        return value
    query = dict(urllib.parse.parse_qsl(urllib.parse.urlparse(url).query))
    text = query.get(name, os.environ.get(name.upper(), ""))
    return int(text) if text.isdecimal() else -1


def follow_rendezvous(job: Job, ignore: Callable[[str], None], stop_saving: Callable[[str], None]) -> None:
    """The saved port may be taken by now, and a rendezvous file has the addresses of dead ranks.

    ignore() keeps a file out of the undo.
    """
    global _follow
    numbers = itertools.count()

    def follow(url: str, rank: int, world_size: int) -> tuple[str, int, int]:
        parts = urllib.parse.urlparse(url)
        if parts.scheme == "file":
            ignore(os.path.realpath(parts.path))
        if given_number("world_size", world_size, url) != job.size:
            stop_saving(message("process-group-differs"))
        elif job.is_repeated:
            own = f"/proc/self/fd/{os.open(job.folder, os.O_PATH | os.O_CLOEXEC)}"  # a URL cannot hold any path
            return f"file://{own}/rendezvous{next(numbers)}", given_number("rank", rank, url), job.size
        return url, rank, world_size

    if _follow is None:
        import_hooks.when_imported("torch.distributed.distributed_c10d", _wrap)
    _follow = follow
