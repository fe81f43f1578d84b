"""The iterator that StickyContext.map() returns."""

from __future__ import annotations

import collections
import pickle
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

from reitos.contexts.calls import PendingCalls


def open_progress_bar(label: str, total: int | None) -> Any:
    try:
        from tqdm.auto import tqdm
    except ImportError:
        raise ImportError("progress=True needs tqdm; run: pip install tqdm") from None
    return tqdm(desc=label, total=total, unit="call")


class MapResults(Iterator[Any]):
    """Reads its input as results are consumed, at most `pending.limit` items ahead. One thread.

    Closing or dropping it after the first result, or an exception, cancels the calls that have not started.
    """

    def __init__(
        self,
        pending: PendingCalls,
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
        self._futures = collections.deque[Future[Any]]()
        self._unread, self._is_started = unread, False
        unread.add(self)

    def __reduce__(self) -> tuple[Any, ...]:
        if self._items is not None or self._futures:
            raise pickle.PicklingError("the map has results that were not read")
        return iter, ((),)

    def submit_ahead(self) -> None:
        while len(self._futures) < self._pending.limit and not (self._futures and self._pending.is_full()):
            if not self._submit_next():
                self._unread.discard(self)
                return

    def submit_rest(self) -> None:
        """For a context that is shutting down. An iterator that is being consumed may be endless."""
        if self._total is not None or not self._is_started:
            while self._submit_next():
                pass

    def _submit_next(self) -> bool:
        """An error is raised at its place in the results, so that earlier ones are not lost."""
        if self._items is None:
            return False
        try:
            self._futures.append(self._submit(next(self._items)))
            return True
        except StopIteration:
            self._items = None
        except Exception as error:
            self._items = None
            self._futures.append(failed := Future[Any]())
            failed.set_exception(error)
        return False

    def __next__(self) -> Any:
        try:
            if not self._is_started:
                self._is_started = True
                self._unread.discard(self)
            self.submit_ahead()
            if not self._futures:
                raise StopIteration
            result = self._futures[0].result(self._deadline and self._deadline - time.monotonic())
        except BaseException:
            self.close()
            raise
        self._futures.popleft()
        if self._progress_bar is not None:
            self._progress_bar.update()
        return result

    def close(self) -> None:
        self._items = None
        self._unread.discard(self)
        while self._futures:
            self._futures.popleft().cancel()
        if self._progress_bar is not None:
            self._progress_bar.close()

    def __del__(self) -> None:
        if self._is_started:
            self.close()
