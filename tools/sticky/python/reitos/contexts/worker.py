"""The main program of a worker process. tools/sticky/dispatcher/worker.h describes its side of the protocol."""

from __future__ import annotations

import contextlib
import ctypes
import functools
import mmap
import os
import pickle
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from reitos.contexts import arrays, errors, frames, gpu, output, serialize
from reitos.tasks import worker_reads

CHANNEL_FD, RECALL_FD = 3, 4
PR_SET_PDEATHSIG = 1

_dump_result = functools.partial(serialize.dump, what="the result", is_reply=True, copies_views=True)


def encode_exception(error: BaseException) -> bytes:
    """Omits this module's frame from the traceback."""
    if error.__traceback__ is not None:
        error.__traceback__ = error.__traceback__.tb_next
    try:
        pickled = serialize.dump(errors.make_portable(error), "the exception", is_reply=True)
    except errors.SerializationError:
        pickled = b""  # the caller raises RemoteError with the same text
    return errors.encode(error, pickled if len(pickled) < frames.PAYLOAD_MAX // 2 else b"")


class Worker:
    def __init__(self, lease: gpu.Lease | None) -> None:
        self._channel = socket.socket(fileno=CHANNEL_FD)
        self._channel.set_inheritable(False)
        self._recalled = memoryview(mmap.mmap(RECALL_FD, 8)).cast("Q")
        os.close(RECALL_FD)
        self._lease = lease
        self._pid = os.getpid()
        self._send_lock = threading.RLock()  # any thread may log
        self._is_sending = False
        self._output: output.Forwarding | None = None
        self._state: Any = None
        self._definitions: dict[int, bytes] = {}
        self._functions: dict[int, tuple[Callable[..., Any], bool]] = {}  # loaded at their first call
        self._main_names: dict[int, dict[str, Any]] = {}  # each function has its own copies of them
        self._last_slot: int | None = None
        self._pausing = False  # calls are discarded until the dispatcher confirms it
        # A call's fork must not run the rest of the chunk, and getpid() costs more than a quick call.
        os.register_at_fork(after_in_child=lambda: setattr(self, "_deadline", 0))

    def serve(self) -> None:
        """Returns when the worker should exit."""
        reader = frames.FrameReader(self._channel)
        try:
            while self._await_frames():
                for frame in reader.read():
                    if not self._handle(*frame):
                        return
        except (EOFError, ConnectionError):
            return

    def _await_frames(self) -> bool:
        while self._lease and not select.select([self._channel], [], [], gpu.POLL_S)[0]:
            if self._lease.must_exit():
                self._send(frames.PAUSED)  # a call that is on its way is not to blame
                return False
        return True

    def _send(self, kind: int, number: int = 0, value: int = 0, payload: bytes = b"") -> None:
        with self._send_lock:
            if self._is_sending:  # a signal handler or finalizer logs in the middle of a frame
                return
            self._is_sending = True
            try:
                for part in frames.pack_parts(kind, number, value, payload):
                    self._channel.sendall(part, socket.MSG_NOSIGNAL)
            finally:
                self._is_sending = False

    def _send_output(self, payload: bytes) -> None:
        if os.getpid() != self._pid:  # a fork must not write to the channel
            output.print_locally(payload)
        elif len(payload) <= frames.PAYLOAD_MAX:
            with contextlib.suppress(ConnectionError):  # the context is closing
                self._send(frames.OUTPUT, payload=payload)

    def _handle(self, kind: int, number: int, slot: int, payload: bytes) -> bool:
        if kind == frames.SETUP:
            return self._build_state(payload)
        if kind == frames.DEFINE:
            assert self._output is not None
            self._output.prepare(payload)
            self._definitions[slot] = payload
            self._functions.pop(slot, None)
        elif kind == frames.PAUSED:
            assert self._lease is not None
            if not self._lease.yield_and_resume():
                return False
            self._pausing = False
            self._send(frames.READY)
        elif self._pausing:
            assert kind == frames.CALL
        elif number <= self._recalled[0]:
            self._send(frames.SKIPPED, number)
        elif self._lease and self._lease.must_pause():
            self._pausing = True
            self._send(frames.PAUSED)
        else:
            self._run_call(number, slot, payload)
        return True

    def _build_state(self, payload: bytes) -> bool:
        started = time.perf_counter_ns()
        configuration, setup = pickle.loads(payload)
        self._output = output.Forwarding(configuration, self._send_output)
        self._output.prepare(setup)
        try:
            self._state = serialize.load(setup, "the set-up function")()
        except BaseException as error:
            self._send(frames.SETUP_FAILED, payload=encode_exception(error))
            return False
        self._send(frames.READY, value=time.perf_counter_ns() - started)
        return True

    def _run_call(self, number: int, slot: int, payload: bytes) -> None:
        started = time.perf_counter_ns()
        try:
            if slot not in self._functions:
                self._functions[slot] = serialize.load(self._definitions[slot], "the function")
                self._main_names[slot] = dict(serialize.main_names.defined)
            elif slot != self._last_slot:
                serialize.main_names.define(self._main_names[slot])
            self._last_slot = slot
            function, is_raw = self._functions[slot]
            if is_raw:
                reply = _as_bytes(function(self._state, payload))
            elif type(request := serialize.load(payload, "the arguments")) is list:
                reply = _dump_result(self._run_chunk(function, request))
            elif type(request) is arrays.Parcel:
                # Opened first: once the caller has given up on the call, the path may name another file.
                with open(request.path, "r+b") as file:
                    args, kwargs = request.unpack("the arguments")
                    found = serialize.LargeArrays()
                    data = _dump_result(function(self._state, *args, **kwargs), arrays=found)
                    self._exit_if_forked()
                    file.seek(sum(request.sizes))
                    reply = arrays.pack(file, data, found)
            else:
                reply = _dump_result(function(self._state, *request[0], **request[1]))
            kind = frames.RESULT
        except BaseException as error:
            kind, reply = frames.ERROR, encode_exception(error)
        self._exit_if_forked()
        self._send(kind, number, time.perf_counter_ns() - started, reply)

    def _run_chunk(self, function: Callable[..., Any], items: list[Any]) -> list[Any]:
        """Returns a scalar, or a frame's type and payload, for each of the first calls.

        It stops after a slow call or a large result, so that other workers can take the remaining calls.
        """
        self._deadline, results = time.monotonic() + frames.CHUNK_S, []
        for item in items:
            try:
                args = item if type(item) is tuple else serialize.load(item, "the arguments")[0]
                result = function(self._state, *args)
                if type(result) not in frames.SCALARS:
                    result = frames.RESULT, _dump_result(result)
            except BaseException as error:
                result = frames.ERROR, encode_exception(error)
            results.append(result)
            if time.monotonic() > self._deadline:
                break
            if type(result) is tuple and len(result[1]) > frames.READ_SIZE:
                break
        return results

    def _exit_if_forked(self) -> None:
        """Ends a child that a call has forked, and that has returned from the call."""
        if os.getpid() != self._pid:
            os._exit(0)


def _as_bytes(result: Any) -> bytes:
    data = b"" if result is None else bytes(memoryview(result))
    if len(data) > frames.PAYLOAD_MAX:
        raise errors.SerializationError(f"the result exceeds {frames.PAYLOAD_MAX >> 20} MiB")
    return data


def main(gpus: int, audit: bool) -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    for stream in sys.stdout, sys.stderr:
        if reconfigure := getattr(stream, "reconfigure", None):
            reconfigure(line_buffering=True)
    serialize.main_names.is_enabled = True
    if audit:
        worker_reads.start()
    Worker(gpu.Lease(gpus) if gpus else None).serve()
