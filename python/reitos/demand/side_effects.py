"""What a cell has done outside its process since a point from which it might be repeated."""

from __future__ import annotations

import contextlib
import os
import re
import sys
import time

from reitos import _state
from reitos.autosave.files import write_counter
from reitos.autosave.files.undo_log import is_log
from reitos.demand.tcp_activity import sent_segments
from reitos.state.common.ignored_paths import is_output
from reitos.state.saving.effects import Watch, effects_of
from reitos.wording.messages import message

SEMAPHORE_BYTES = 32  # sem_open() writes a sem_t, as for the lock of the first tqdm bar
FILE_CLOCK_S = 0.02  # the resolution of time stamps


def _semaphores() -> set[bytes]:
    if "multiprocessing.synchronize" not in sys.modules:
        return set()
    with open("/proc/self/maps", "rb") as file:
        return set(re.findall(rb"/dev/shm/sem\.\S+", file.read()))


def _writable_mappings() -> set[str]:
    """Files that can be written without a system call, as through numpy.memmap."""
    with open("/proc/self/maps", "rb") as file:
        paths = map(os.fsdecode, re.findall(rb" rw.s [^/\n]*(/.*)", file.read()))
    return {path for path in paths if os.path.isfile(path) and is_output(path)}


class SideEffects:
    """Collects audit events in place of `watch`, which gets them at flush(). For the main thread."""

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._notes: dict[tuple[str, object], None] = {}
        self._since, self._written = 0.0, 0
        self._semaphores: set[bytes] = set()
        self._sent: set[tuple[int, int]] = set()
        self._own_mappings = _writable_mappings()
        self.has_read_input = False

    def flush(self) -> None:
        self._watch.notes.update(self._notes)
        self._notes.clear()

    def restart(self) -> None:
        self.flush()
        _state.effects(self._notes)
        self._since, self._written, self.has_read_input = time.time(), write_counter.of_thread(), False
        self._semaphores, self._sent = _semaphores(), sent_segments()

    def describe(self) -> str | None:
        """One of them, to follow "it has"."""
        found, cached_bytes = effects_of(dict(self._notes)), 0
        for path in found.get("files", ()):
            if is_log(path):
                continue
            if is_output(path) and not self._is_old_folder(path):
                return message("gpu-effect-file", path=path)
            with contextlib.suppress(OSError):  # a temporary name
                cached_bytes += os.path.getsize(path) * os.path.isfile(path)
        if "programs" in found:
            return message("gpu-effect-program", program=found["programs"][0])
        if "network" in found:
            return message("gpu-effect-connection", address=found["network"][0])
        if sent_segments() != self._sent:
            return message("gpu-effect-network")
        if mapped := _writable_mappings() - self._own_mappings:
            return message("gpu-effect-mapped-file", path=min(mapped))
        if self.has_read_input:
            return message("gpu-effect-input")
        written = write_counter.of_thread() - self._written
        if written:
            written -= len(_semaphores() - self._semaphores) * (SEMAPHORE_BYTES - write_counter.WAKEUP_BYTES)
        if written > cached_bytes or written and not cached_bytes:
            return message("gpu-effect-write")
        return None

    def _is_old_folder(self, path: str) -> bool:
        """os.makedirs() also tries to create one that exists."""
        return os.path.isdir(path) and os.path.getctime(path) < self._since - FILE_CLOCK_S
