"""The futures of a context, and the bound on how many are unfinished."""

from __future__ import annotations

import _thread
import collections
import pickle
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from typing import Any

from reitos.contexts import arrays, errors, frames, serialize
from reitos.contexts.backend import Backend
from reitos.contexts.lookahead import Lookahead, RecalledError

PENDING_BYTES_MAX = 256 << 20
SPARE_FILES_MAX = 4  # none are kept unless calls are pending
SHUT_DOWN = "cannot submit to a context that was shut down"

Store = Callable[[Any, bytes], Any]  # takes a reply and its pickle, and returns the result


class _Thread(threading.local):
    is_delivering = False


_current = _Thread()


class _LazyCondition(_thread.RLock):  # type: ignore[misc]
    """As much of threading.Condition as Future uses. Creating a real one costs more than a short call."""

    _real: threading.Condition | None = None

    def wait(self, timeout: float | None = None) -> bool:
        self._real = self._real or threading.Condition(self)
        return self._real.wait(timeout)

    def notify_all(self) -> None:
        if self._real:
            self._real.notify_all()
            self._real = None  # it refers back to this lock


class Call(Future[Any]):
    """A future that receives a backend's replies. `run_seconds` is the time that the worker spent on it."""

    run_seconds: float | None = None
    result_bytes = 0
    is_recalled = False
    items: list[Any]  # only if it is a chunk (mapping.py)
    _request: tuple[bytes, bytes, Store | None, Lookahead] | None = None  # while a map may submit it again
    _file: arrays.MemoryFile | None = None
    _number = 0
    _is_notified = False  # of the start or the cancellation; Future allows that only once

    def __init__(self, pending: PendingCalls | None, store: Store | None) -> None:
        # These replace Future.__init__(), for the sake of the condition.
        self._condition = _LazyCondition()  # type: ignore[assignment]
        self._state, self._result, self._exception = "PENDING", None, None
        self._waiters = []
        self._done_callbacks: list[Callable[[Future[Any]], object]] = []
        self._pending = pending
        self._store = store

    def __reduce__(self) -> tuple[Any, ...]:
        if not self.done():
            raise pickle.PicklingError("the call has not finished")
        return restore_call, (self.cancelled(), self._result, self._exception, self.run_seconds)

    def cancel(self) -> bool:
        pending = self._pending
        if not super().cancel():
            return False
        self.notify_started()  # wakes wait() and as_completed()
        if pending is not None:
            pending.backend.cancel(self._number)
        return True

    def recall(self) -> None:
        """Unless the call has started, it ends with RecalledError, and resubmit() can then replace it."""
        pending = self._pending
        if pending and self._request and not self.is_recalled:
            self.is_recalled = True
            pending.backend.cancel(self._number)

    def resubmit(self, pending: PendingCalls) -> Call:
        """Returns itself unless it has ended with RecalledError."""
        if not self.done() or self.cancelled() or not isinstance(self._exception, RecalledError):
            return self
        assert self._request is not None
        return pending.submit(*self._request)

    def notify_started(self) -> None:
        with self._condition:
            if not self._is_notified:
                self._is_notified = True
                self.set_running_or_notify_cancel()

    def deliver(self, kind: int, value: int, payload: bytes) -> None:
        pending, self._pending = self._pending, None
        assert pending is not None
        was_delivering, _current.is_delivering = _current.is_delivering, True
        try:
            self._settle(kind, value, payload)
        except InvalidStateError:
            assert self.cancelled()
        finally:
            _current.is_delivering = was_delivering
            if self._file and kind == frames.RESULT:  # otherwise a worker or a map may still use it
                pending.spare_files.append(self._file)
            self._store = self._file = None
            pending.remove(self)

    def _settle(self, kind: int, value: int, payload: bytes) -> None:
        if self.is_recalled and (kind, value) == (frames.FAILED, frames.FAIL_CANCELLED):
            self.set_exception(RecalledError())
            return
        parcel = pickle.loads(payload) if self._file and kind == frames.RESULT else None
        if self._request:
            self.result_bytes = len(payload) + (sum(parcel.sizes) if parcel else 0)
            self._request[-1].note_result(self.result_bytes)
            self._request = None
        if kind == frames.FAILED:
            if value != frames.FAIL_CANCELLED or not self.cancel():
                self.set_exception(errors.decode_failure(value, payload))
            return
        self.run_seconds = value / 1e9
        if kind == frames.ERROR:
            self.set_exception(errors.decode(payload))
            return
        try:
            result = parcel.unpack("the result") if parcel else serialize.load(payload, "the result")
        except errors.SerializationError as error:
            self.set_exception(error)
            return
        if self._store is not None:
            result = self._store(result, payload)
        self.set_result(result)


def restore_call(is_cancelled: bool, result: Any, error: BaseException | None, seconds: float | None) -> Call:
    """Saved versions refer to this function by name."""
    call = Call(None, None)
    call.run_seconds = seconds
    if is_cancelled:
        call.cancel()
    elif error is not None:
        call.set_exception(error)
    else:
        call.set_result(result)
    return call


class PendingCalls:
    """The calls that a backend has not answered. Any thread."""

    def __init__(self, backend: Backend, limit: int) -> None:
        self.backend, self.limit = backend, limit
        self.spare_files = collections.deque[arrays.MemoryFile](maxlen=SPARE_FILES_MAX)
        self._lock = threading.RLock()  # garbage collection may abandon a context at any time
        self._changed = threading.Condition(self._lock)
        self._calls: dict[Call, int] = {}  # the size of each, oldest first
        self._bytes = 0
        self._is_awaited = False
        self._accepting = True
        self._close_when_empty = False

    def is_finished(self) -> bool:
        return not self._accepting and not self._calls

    def is_full(self) -> bool:
        return len(self._calls) >= self.limit or self._bytes >= PENDING_BYTES_MAX

    def submit(
        self, function: bytes, arguments: bytes, store: Store | None = None, lookahead: Lookahead | None = None
    ) -> Call:
        """Blocks while it is full, except in a callback, which would be waiting for its own thread."""
        call, size = Call(self, store), len(arguments)
        if type(arguments) is arrays.Arguments:
            call._file = arguments.file
            size += arguments.array_bytes
        if lookahead:
            call._request = function, arguments, store, lookahead
        with self._lock:
            if self.is_full() and not _current.is_delivering:
                self._wait_for(lambda: not self._accepting or not self.is_full())
            if not self._accepting:
                raise RuntimeError(SHUT_DOWN)
            self._calls[call] = size
            self._bytes += size
        try:
            call._number = self.backend.submit(function, arguments, call)
        except BaseException:  # an interrupt
            self.remove(call)
            raise
        return call

    def remove(self, call: Call) -> None:
        with self._lock:
            self._bytes -= self._calls.pop(call, 0)  # absent if its submission was interrupted
            if not self._calls:
                self.spare_files.clear()
            if self._is_awaited:
                self._is_awaited = False
                self._changed.notify_all()
            must_close = self._close_when_empty and not self._calls
        if must_close:
            self.backend.close()

    def _wait_for(self, predicate: Callable[[], bool]) -> None:
        while not predicate():
            self._is_awaited = True
            self._changed.wait()

    def shut_down(self, wait: bool, cancel: bool = False) -> None:
        """The backend is closed once all calls have been answered."""
        wait = wait and not _current.is_delivering
        with self._lock:
            self._accepting, calls = False, list(self._calls)
            self._close_when_empty |= not wait
            self._changed.notify_all()
        if cancel:
            for call in calls:
                call.cancel()
        if wait:
            with self._lock:
                self._wait_for(lambda: not self._calls)
        if wait or not calls:
            self.backend.close()
