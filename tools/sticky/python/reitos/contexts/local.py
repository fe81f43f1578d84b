"""Runs calls on this host, through a dispatcher process (tools/sticky/dispatcher) that this module starts and
owns."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import math
import os
import pickle
import queue
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable

import reitos
from reitos.contexts import errors, eviction, frames, gpu, output
from reitos.contexts.backend import Receiver, Settings, Status
from reitos.programs import find_library, find_program

ROTATING_SLOTS = 32  # for submitted functions; the others are for exposed ones
FUNCTION_BYTES_MAX = 64 << 20  # beyond this total, a new function replaces the oldest
SOCKET_FOLDER_LENGTH_MAX = 70
WRITE_SIZE = 1 << 20
EXIT_TIMEOUT_S = 30
THREAD_VARIABLES = "OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"

# Loads this installation of the package, which need not be on sys.path. The worker restarts itself with the
# audit library, to keep that out of the dispatcher. If it cannot, it reports that to cached maps.
WORKER_PROGRAM = """# reitos.sticky worker
def start():
    import os, sys
    gpus, audit, package = int(sys.argv[1]), sys.argv[2], sys.argv[3].split("\\n")
    preloaded = os.environ.get("LD_PRELOAD", "")
    with open("/proc/self/maps", "rb") as maps:  # a loaded library leaves LD_PRELOAD
        has_tried = b"libreitos-audit" in maps.read() or "libreitos-audit" in preloaded
    if os.path.isfile(audit) and not {" ", ":"} & set(audit) and not has_tried:
        os.environ["LD_PRELOAD"] = f"{preloaded}:{audit}".lstrip(":")
        os.execv(sys.executable, sys.orig_argv)
    import importlib.util
    sys.path[:], sys.argv[1:] = sys.argv[4:], []
    spec = importlib.util.spec_from_file_location(
        "reitos", package[0] + "/__init__.py", submodule_search_locations=package)
    sys.modules["reitos"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["reitos"])
    del globals()["start"]
    importlib.import_module("reitos.contexts.worker").main(gpus, bool(audit))
start()
"""


def _dispatcher_command(address: str, settings: Settings) -> list[str]:
    limits = [str(math.ceil((seconds or 0) * 1e6)) for seconds in (settings.timeout, settings.setup_timeout)]
    options = str(settings.gpus), find_library("libreitos-audit.so") if settings.audit else ""
    worker = [sys.executable, "-c", WORKER_PROGRAM, *options, "\n".join(reitos.__path__)]
    return [
        *(find_program("reitos-dispatcher"), address, str(settings.retries), *limits),
        *(*gpu.command_prefix(settings.gpus), *worker, *map(str, sys.path)),
    ]


def _worker_environment(workers: int) -> dict[str, str]:
    """Divides the cores, because numerical libraries would each start a thread for every one."""
    if any(name in os.environ for name in THREAD_VARIABLES):
        return dict(os.environ)
    threads = max(1, len(os.sched_getaffinity(0)) // max(workers, 1))
    return {**os.environ, **dict.fromkeys(THREAD_VARIABLES, str(threads))}


class Reply(threading.Event):
    """A receiver for a thread that waits. Every call is answered, at the latest when its backend ends."""

    def notify_started(self) -> None:
        """Only the final reply matters."""

    def deliver(self, *frame: object) -> None:
        self.set()


class LocalBackend:
    """One thread writes frames, many at a time, and another reads replies and delivers them."""

    def __init__(self, settings: Settings, receive_output: Callable[[bytes], None] = output.receive) -> None:
        self._receive_output = receive_output
        short = len(os.fsencode(tempfile.gettempdir())) <= SOCKET_FOLDER_LENGTH_MAX
        self._folder = tempfile.mkdtemp(prefix="reitos-sticky-", dir=None if short else "/tmp")
        self.address = os.path.join(self._folder, "socket")
        self._connection, theirs = socket.socketpair()
        try:
            with theirs:
                self._process = subprocess.Popen(
                    _dispatcher_command(self.address, settings),
                    stdin=theirs.fileno(),
                    env=_worker_environment(settings.workers),
                    start_new_session=True,  # Ctrl-C and kernel interrupts are for the caller alone
                )
        except BaseException:
            self._connection.close()
            os.rmdir(self._folder)
            raise
        self._pid = os.getpid()
        self._outbox = queue.SimpleQueue[tuple[bytes, ...] | None]()  # the parts of each frame
        self._numbers = itertools.count(1)
        self._lock = threading.RLock()  # for all below
        self._changed = threading.Condition(self._lock)
        self._receivers: dict[int, Receiver] = {}
        self._slots: dict[bytes, int] = {}  # oldest first
        self._next_exposed_slot = ROTATING_SLOTS
        self._build_seconds: dict[int, float] = {}  # by the process ID of each worker that has the state
        self._paused: set[int] = set()
        self._evicted: set[int] = set()
        self._status = Status()
        self._target = 0
        self._setup_failure: bytes | None = None
        self._has_warned = self._closing = False
        self._ended: tuple[int, bytes] | None = None  # how calls fail now that the dispatcher has gone
        self.last_used = eviction.clock()
        self._send(frames.SETUP, payload=pickle.dumps((settings.output, settings.setup)))
        self.resize(settings.workers)
        self._writer = threading.Thread(target=self._write_frames, name="reitos-sticky-writer", daemon=True)
        self._reader = threading.Thread(target=self._read_frames, name="reitos-sticky-reader", daemon=True)
        eviction.register(self)
        self._writer.start()
        self._reader.start()

    def submit(self, function: bytes, arguments: bytes, receiver: Receiver) -> int:
        number = next(self._numbers)
        with self._lock:
            if not (ended := self._ended):
                if (slot := self._slots.get(function)) is None:
                    slot = self._define(function)
                frame = frames.pack_parts(frames.CALL, number, slot, arguments)
                self._receivers[number] = receiver
                self._outbox.put(frame)
        if ended:
            receiver.deliver(frames.FAILED, *ended)
        return number

    def _define(self, function: bytes) -> int:
        taken = set(self._slots.values())
        free = [slot for slot in range(ROTATING_SLOTS) if slot not in taken]
        held = sum(map(len, self._slots)) + len(function)
        if not free or (self._slots and held > FUNCTION_BYTES_MAX):
            free = [self._slots.pop(next(iter(self._slots)))]
        self._send(frames.DEFINE, value=free[0], payload=function)
        self._slots[function] = free[0]
        return free[0]

    def expose(self, function: bytes) -> int:
        with self._lock:
            slot = self._next_exposed_slot
            if slot == frames.SLOTS:
                raise ValueError(f"a context can expose at most {frames.SLOTS - ROTATING_SLOTS} functions")
            self._next_exposed_slot += 1
            self._send(frames.DEFINE, value=slot, payload=function)
            if self._ended:
                raise errors.decode_failure(*self._ended)
            # The reply to a call of a slot that cannot exist shows that the definition has arrived.
            number, arrived = next(self._numbers), Reply()
            self._receivers[number] = arrived
            self._send(frames.CALL, number, frames.SLOTS)
        arrived.wait()
        return slot

    def cancel(self, number: int) -> None:
        self._send(frames.CANCEL, number)

    def resize(self, workers: int) -> None:
        with self._lock:
            self._target, self._setup_failure, self._has_warned = workers, None, False
            self._send(frames.RESIZE, value=workers)
            self._changed.notify_all()

    def count_workers(self) -> int:
        return self._target

    def check_setup(self, starts_workers: bool) -> bool | bytes:
        """Whether all workers have the state, or else why none could build it."""
        with self._lock:
            if self._ended:
                return False
            if len(self._build_seconds) >= self._target:
                return bool(self._target) or self._setup_failure or False
            if starts_workers:
                self._send(frames.START)
            return False

    def _send(self, kind: int, number: int = 0, value: int = 0, payload: bytes = b"") -> None:
        self._outbox.put(frames.pack_parts(kind, number, value, payload))

    def wait_ready(self, timeout: float | None) -> None:
        def is_settled() -> bool:
            if self._ended or len(self._build_seconds) >= self._target:
                return True
            self._send(frames.START)
            return False

        with self._lock:
            if not self._changed.wait_for(is_settled, timeout):
                raise TimeoutError(f"{len(self._build_seconds)} of {self._target} workers are ready")
            if self._ended:
                raise errors.decode_failure(*self._ended)
            if self._setup_failure and not self._target:
                raise errors.decode_failure(frames.FAIL_SETUP, self._setup_failure)

    def has_lost_dispatcher(self) -> bool:
        return self._ended is not None and not self._closing

    def status(self) -> Status:
        with self._lock:
            ready = tuple(pid for pid in self._build_seconds if pid not in self._paused)
            return dataclasses.replace(self._status, workers=ready)

    def resident_workers(self) -> dict[int, float]:
        with self._lock:
            return dict(self._build_seconds)

    def evict_if_idle(self) -> bool:
        with self._lock:
            if self._receivers:
                return False
            self._send(frames.EVICT)
            if self._build_seconds.keys() - self._evicted:  # otherwise they are still exiting
                self._evicted = set(self._build_seconds)
                self._status = dataclasses.replace(self._status, evictions=self._status.evictions + 1)
            return True

    def close(self) -> None:
        if os.getpid() != self._pid:  # a fork shares the socket
            return
        self._closing = True
        with contextlib.suppress(OSError):  # the reader has closed it
            self._connection.shutdown(socket.SHUT_RDWR)
        if threading.current_thread() not in (self._reader, self._writer):
            self._reader.join(EXIT_TIMEOUT_S)

    def _write_frames(self) -> None:
        with contextlib.suppress(OSError):  # the reader reports that the dispatcher has gone
            while parts := self._outbox.get():
                batch = bytearray(parts[0])
                while len(parts) == 1 and len(batch) < WRITE_SIZE and not self._outbox.empty():
                    if not (parts := self._outbox.get()):
                        return
                    batch += parts[0]
                self._connection.sendall(batch, socket.MSG_NOSIGNAL)
                if len(parts) > 1:
                    self._connection.sendall(parts[1], socket.MSG_NOSIGNAL)
                del batch, parts  # they may be large

    def _read_frames(self) -> None:
        reader = frames.FrameReader(self._connection)
        try:
            while True:
                self._deliver(reader.read())
        except (EOFError, ConnectionError):
            return
        finally:
            self._finish()

    def _deliver(self, received: list[frames.Frame]) -> None:
        self.last_used = eviction.clock()
        for kind, number, value, payload in received:
            if kind < frames.STARTED:
                self._receivers.pop(number).deliver(kind, value, payload)
            elif kind == frames.STARTED:
                self._receivers[number].notify_started()
            elif kind == frames.OUTPUT:
                self._receive_output(payload)
            else:
                self._record_worker_event(kind, number, value, payload)

    def _record_worker_event(self, kind: int, pid: int, value: int, payload: bytes) -> None:
        with self._lock:
            status = self._status
            self._paused.discard(pid)
            if kind == frames.READY and value:
                self._build_seconds[pid] = value / 1e9
                self._status = dataclasses.replace(
                    status, builds=status.builds + 1, build_seconds=status.build_seconds + value / 1e9
                )
            elif kind == frames.PAUSED:
                self._paused.add(pid)
            elif kind == frames.EXITED:
                self._build_seconds.pop(pid, None)
                self._status = dataclasses.replace(status, lost_workers=status.lost_workers + value)
            elif kind == frames.SETUP_FAILED:
                self._target, self._setup_failure = max(self._target - 1, 0), payload
            failure = self._setup_failure if self._build_seconds and not self._has_warned else None
            self._has_warned |= failure is not None
            self._changed.notify_all()
        if kind == frames.READY and value:
            eviction.enforce_limit(self)
        if failure:
            errors.warn_of_failed_setup(failure)

    def _finish(self) -> None:
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)
        self._outbox.put(None)
        self._writer.join(EXIT_TIMEOUT_S)
        self._connection.close()
        try:
            code = self._process.wait(EXIT_TIMEOUT_S / 2)
        except subprocess.TimeoutExpired:
            self._process.kill()
            code = self._process.wait()
        shutil.rmtree(self._folder, ignore_errors=True)  # the dispatcher does it unless it was killed
        ended = frames.FAIL_CANCELLED, b"the context was closed"
        if not self._closing:
            ended = frames.FAIL_WORKER_LOST, f"the dispatcher exited ({code}); create a new context".encode()
        with self._lock:
            self._ended, receivers, self._receivers = ended, self._receivers, {}
            self._build_seconds.clear()
            self._changed.notify_all()
        for receiver in receivers.values():
            receiver.deliver(frames.FAILED, *ended)
