"""The iterator that StickyContext.map() returns.

A map starts with a future for each call. While the recent calls were quick, it replaces those with chunks of
calls, two for each worker. The calls that a chunk has not answered, because one was slow or its worker died,
are submitted singly. The failure of a call therefore always appears at that call's place.
"""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import pickle
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

from reitos.contexts import arrays, errors, frames, serialize
from reitos.contexts.calls import Call, PendingCalls
from reitos.contexts.lookahead import Lookahead, RecalledError


def open_progress_bar(label: str, total: int | None) -> Any:
    try:
        from tqdm.auto import tqdm
    except ImportError:
        raise ImportError("progress=True needs tqdm; run: pip install tqdm") from None
    return tqdm(desc=label, total=total, unit="call")


class MapResults(Iterator[Any]):
    """Reads its input as results are consumed, at most `lookahead.window` items ahead. One thread.

    Closing or dropping it after the first result, or an exception, cancels the calls that have not started.
    """

    chunked_function = b""  # set it if calls may travel in chunks
    _chunk_size = 0  # unless calls are quick
    _recent_seconds = 0.0  # a decaying sum of the run times, over about `max_pending` calls

    def __init__(
        self,
        pending: PendingCalls,
        lookahead: Lookahead,
        submit: Callable[[tuple[Any, ...]], Future[Any]],
        items: Iterator[tuple[Any, ...]],
        total: int | None,
        timeout: float | None,
        progress_bar: Any,
        unread: set[MapResults],
    ) -> None:
        """It stays in `unread` until its first use, so that its calls run even if the caller drops it."""
        self._pending, self._submit, self._total, self._progress_bar = pending, submit, total, progress_bar
        self._items: Iterator[tuple[Any, ...]] | None = items
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._lookahead, self._futures = lookahead, lookahead.futures
        self._received = collections.deque[Any]()  # the results that precede those of the futures
        self._unread, self._is_started = unread, False
        unread.add(self)

    def __reduce__(self) -> tuple[Any, ...]:
        if self._items is not None or self._futures or self._received:
            raise pickle.PicklingError("the map has results that were not read")
        return iter, ((),)

    def submit_ahead(self) -> None:
        lookahead = self._lookahead
        if lookahead.has_recalled:
            self._resubmit(lookahead.window)
        if not self._chunk_size and self._futures and hasattr(self._futures[-1], "items"):
            return  # chunks still fill the window
        window = lookahead.window // (self._chunk_size or 1)
        while len(self._futures) < window and not (self._futures and self._pending.is_full()):
            if not self._submit_next():
                self._unread.discard(self)
                return

    def _resubmit(self, count: int) -> None:
        """Replaces the recalled calls among the first `count`."""
        self._lookahead.has_recalled = False
        for position, future in enumerate(list(self._futures)):
            if isinstance(future, Call) and future.is_recalled:
                if position >= count:
                    self._lookahead.has_recalled = True
                    return
                self._futures[position] = future.resubmit(self._pending)
                self._lookahead.has_recalled |= not future.done()

    def submit_rest(self) -> None:
        """For a context that is shutting down. An iterator that is being consumed may be endless."""
        self._lookahead.disable()
        concurrent.futures.wait([f for f in self._futures if isinstance(f, Call) and f.is_recalled])
        self._resubmit(len(self._futures))
        # A chunk may leave calls to be submitted, which will not be possible later.
        with contextlib.suppress(Exception):  # the reader meets it again
            while any(hasattr(future, "items") for future in self._futures):
                self._chunk_size = 0
                self._receive_first()
        self._chunk_size = 0
        if self._total is not None or not self._is_started:
            while self._submit_next():
                pass

    def _submit_next(self) -> bool:
        """An error is raised at its place in the results, so that earlier ones are not lost."""
        if self._items is None:
            return False
        try:
            if self._chunk_size > 1:
                self._submit_chunk(self._items)
            else:
                self._futures.append(self._submit(next(self._items)))
            return True
        except StopIteration:
            self._items = None
        except Exception as error:
            self._items = None
            self._futures.append(failed := Future[Any]())
            failed.set_exception(error)
        return False

    def _submit_chunk(self, source: Iterator[tuple[Any, ...]]) -> None:
        """Raises StopIteration or an item's error, after it has submitted the earlier items.

        In a chunk, an item is a tuple of scalars or else the payload that a single call would have.
        """
        items: list[Any] = []
        try:
            for _ in range(self._chunk_size):
                args = next(source)
                is_one_scalar = len(args) == 1 and type(args[0]) in frames.SCALARS  # several times faster
                if is_one_scalar or frames.SCALARS.issuperset(map(type, args)):
                    items.append(args)
                    continue
                items.append(arrays.dump_arguments((args, {})))
                if len(items[-1]) > frames.READ_SIZE:
                    break
        finally:
            if items:
                self._futures.append(chunk := self._pending.submit(self.chunked_function, pickle.dumps(items)))
                chunk.items = items

    def __next__(self) -> Any:
        try:
            while not self._received:
                self._receive_first()
            result = self._received.popleft()
            if type(result) is tuple:
                kind, result = result
                if kind == frames.ERROR:
                    raise errors.decode(result)
                if kind == frames.RESULT:
                    result = serialize.load(result, "the result")
        except BaseException:
            self.close()
            raise
        if self._progress_bar is not None:
            self._progress_bar.update()
        return result

    def _receive_first(self) -> None:
        """Moves the first future's results to `_received`, unless that call or chunk must run again."""
        self._is_started = True
        self._unread.discard(self)
        self.submit_ahead()
        if not self._futures:
            raise StopIteration
        first, timeout = self._futures[0], self._deadline and self._deadline - time.monotonic()
        if hasattr(first, "items"):
            results = [] if first.exception(timeout) else first.result()
            rest = list(map(self._submit_singly, first.items[len(results) :]))
            self._received.extend(results)
            self._futures.popleft()
            self._futures.extendleft(reversed(rest))
        else:
            try:
                self._received.append((None, first.result(timeout)))  # it has been unpickled already
            except RecalledError:
                self._lookahead.has_recalled = True
                return
            self._lookahead.note_read(getattr(self._futures.popleft(), "result_bytes", 0))
        if self.chunked_function and self._received:
            self._recent_seconds *= 1 - len(self._received) / self._pending.limit
            self._recent_seconds += first.run_seconds
            workers = self._pending.backend.count_workers()
            is_quick = self._recent_seconds < workers * frames.CHUNK_S  # a chunk would take half of CHUNK_S
            self._chunk_size = self._lookahead.window // (2 * workers) if is_quick else 0

    def _submit_singly(self, item: Any) -> Call:
        arguments = pickle.dumps((item, {})) if type(item) is tuple else item
        return self._pending.submit(self.chunked_function, arguments, None, self._lookahead)

    def close(self) -> None:
        self._items = None
        self._unread.discard(self)
        self._received.clear()
        while self._futures:
            self._futures.popleft().cancel()
        if self._progress_bar is not None:
            self._progress_bar.close()

    def __del__(self) -> None:
        if self._is_started:
            self.close()
            return
        self._lookahead.disable()  # its calls must still run, and nothing keeps their results
        pending = self._pending
        while self._futures:
            if isinstance(call := self._futures.popleft(), Call) and call.is_recalled:
                call.add_done_callback(lambda done: done.resubmit(pending))  # type: ignore[attr-defined]
