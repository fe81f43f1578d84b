"""Keras on TensorFlow, with batches from Python: a PyDataset, a generator or a DataLoader.

Keras passes the source to Dataset.from_generator(), which has no checkpoint and reads ahead in a thread. A Pass
stands between the two, and keeps a copy of each batch until the training step takes it. A savepoint stops that
thread between two batches, and holds the source's iterator with the waiting batches. A restore builds Keras's
pipeline again on first use, and feeds it those batches first.

A pass cannot be saved once a graph reads it (steps_per_execution), since its batches are then not counted.
This module imports TensorFlow. Stored states name its classes.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import itertools
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import numpy
import tensorflow
from tensorflow.python.data.ops.iterator_ops import OwnedIterator

from reitos.adapters import Unsaveable
from reitos.state.common import waiting
from reitos.state.common.timers import timers
from reitos.state.objects.column_memory import Call
from reitos.wording.stored_reasons import stored_reason

# The methods of Keras's data adapters that start a pass. Its pipelines look them up for each pass.
SOURCES = {"PyDatasetAdapter": ("_finite_generator", "_infinite_generator", "_finite_enqueuer_generator",
                                "_infinite_enqueuer_generator"),
           "GeneratorDataAdapter": ("generator",), "TorchDataLoaderAdapter": ("get_numpy_iterator",)}

_passes: weakref.WeakSet[Pass] = weakref.WeakSet()  # changed by the threads that call fit()


def _copied(batch: Any) -> Any:
    """A generator may fill the same arrays for its next batch."""
    if type(batch) is numpy.ndarray:
        return batch.copy()
    if type(batch) is dict:
        return {name: _copied(part) for name, part in batch.items()}
    if type(batch) in (tuple, list):
        return type(batch)(map(_copied, batch))
    return batch


class Pass:
    """One iteration over the source. TensorFlow's thread calls next(), and the training's calls the rest."""

    def __init__(self, source: Iterator[Any] | None = None, ahead: Iterable[Any] = (), taken: int = 0) -> None:
        self.source = source  # None until TensorFlow starts it
        self.taken = taken  # by the training
        self.has_workers = False
        self.obstacle = ""  # why its position is unknown
        self.is_held = False
        self.lock = threading.Lock()  # held while the source runs
        self._ahead = collections.deque(ahead)  # restored batches that TensorFlow has yet to read
        self._waiting: collections.deque[Any] = collections.deque()  # bounded by TensorFlow's buffer
        _passes.add(self)

    def start(self, make: Callable[[], Iterable[Any]]) -> Pass:
        with self.lock:
            if self.source is None:
                self.source = itertools.islice(make(), self.taken, None) if self.taken else iter(make())
        return self

    def __iter__(self) -> Pass:
        return self

    def __next__(self) -> Any:
        assert self.source is not None
        with self.lock:
            try:
                batch = self._ahead.popleft() if self._ahead else next(self.source)
            except StopIteration:
                raise
            except BaseException as error:  # the training meets it later; a restored source would just end
                self.obstacle = stored_reason("unsaved-batches-failed", error=type(error).__name__)
                raise
            if not self.obstacle and not self.has_workers:
                self._waiting.append(_copied(batch))
            return batch

    def note_taken(self) -> None:
        self.taken += 1
        if self._waiting:
            self._waiting.popleft()

    def give_up(self, obstacle: str) -> None:
        self.obstacle = obstacle
        self._waiting.clear()

    def __reduce__(self) -> tuple[Any, ...]:
        if self.obstacle:
            raise Unsaveable(self.obstacle)
        if self.has_workers:  # new ones load the finished batches again
            return Pass, (None, (), self.taken)
        if self.source is not None and not self.is_held:
            raise Unsaveable(stored_reason("unsaved-batches-in-use"))
        return Pass, (), {"source": self.source, "taken": self.taken,
                          "_ahead": collections.deque([*self._waiting, *self._ahead])}


def has_passes() -> bool:
    """Returns whether TensorFlow's thread may have read ahead, by a distance that depends on timing."""
    return bool(_passes)


@contextlib.contextmanager
def holding_passes() -> Iterator[None]:
    """No source runs meanwhile, so its state and the random generators agree with the waiting batches."""
    held = []
    try:
        for each in list(_passes):
            if each.has_workers:
                continue
            if waiting.wait(functools.partial(each.lock.acquire, True), timers.batch_s):
                held.append(each)
                each.is_held = True
        yield
    finally:
        for each in held:
            each.is_held = False
            each.lock.release()


class Feed:
    """Gives TensorFlow the pass of the latest iterator. Keras never returns to one that it has not started."""

    def __init__(self) -> None:
        self.next_pass: Pass | None = None

    def start(self, make: Callable[[], Iterable[Any]]) -> Iterable[Any]:
        started, self.next_pass = self.next_pass, None
        return make() if started is None else started.start(make)

    def __reduce__(self) -> tuple[Any, ...]:
        return Feed, ()


class Batches:
    """Takes the place of the data set in Keras's TFEpochIterator."""

    def __init__(self, data: Any, feed: Feed, has_short_epochs: bool, dataset: Any = None) -> None:
        self._data, self._feed, self._has_short_epochs = data, feed, has_short_epochs
        self._dataset = dataset

    def open(self, position: Pass) -> Any:
        """Returns the data set, whose next iterator reads `position`."""
        if self._dataset is None:
            self._dataset = self._data.get_tf_dataset()
        position.has_workers = getattr(self._data, "enqueuer", None) is not None
        if position.has_workers and (self._has_short_epochs or self._data.num_batches is None):
            position.give_up("PyDataset with workers, and with steps_per_epoch or without a length")
        self._feed.next_pass = position
        return self._dataset

    def __iter__(self) -> BatchIterator:
        return BatchIterator(self, Pass()).opened()

    def __reduce__(self) -> tuple[Any, ...]:
        return Batches, (None, self._feed, self._has_short_epochs), {"_data": self._data}


class BatchIterator(OwnedIterator):
    """Counts the batches that it returns. A restored one starts TensorFlow's iterator on first use."""

    def __init__(self, batches: Batches, position: Pass) -> None:
        self._batches, self._position, self._is_open = batches, position, False

    def opened(self) -> BatchIterator:
        if not self._is_open:
            with tensorflow.init_scope():
                OwnedIterator.__init__(self, self._batches.open(self._position))
            self._is_open = True
        return self

    def _take(self, read: Callable[[Any], Any]) -> Any:
        result = read(self.opened())
        self._position.note_taken()
        return result

    def _next_internal(self) -> Any:
        return self._take(OwnedIterator._next_internal)

    def get_next_as_optional(self) -> Any:
        return self._take(OwnedIterator.get_next_as_optional)

    @property
    def element_spec(self) -> Any:
        return self.opened()._element_spec

    @property
    def _type_spec(self) -> Any:
        """TensorFlow asks for it when the iterator is passed to a tf.function."""
        self._position.give_up("batches from Python that a graph reads, as with steps_per_execution")
        return super()._type_spec

    def __reduce__(self) -> tuple[Any, ...]:
        return BatchIterator, (self._batches, self._position)


def follow(epochs: Any) -> None:
    """Called with a new TFEpochIterator. One under a distribution strategy has no plain data set."""
    data, dataset, feed = epochs.data_adapter, epochs._distributed_dataset, Feed()
    names = SOURCES.get(type(data).__name__)
    if names is None or not isinstance(dataset, tensorflow.data.Dataset):
        return
    for name in names:
        make = vars(data).get(name) or functools.partial(getattr(type(data), name), data)
        setattr(data, name, functools.partial(feed.start, make))
    epochs._distributed_dataset = Batches(data, feed, bool(epochs.steps_per_epoch), dataset)


def with_new_workers(data: Any) -> dict[str, Any]:
    """The attributes of a PyDatasetAdapter. Its enqueuer starts when a pass does."""
    held, source = dict(vars(data)), data.py_dataset
    if data.enqueuer is not None and SOURCES["PyDatasetAdapter"][0] in held:
        held["enqueuer"] = Call(type(data.enqueuer), (source, source.workers, source.use_multiprocessing,
                                                      source.max_queue_size, data.shuffle))
    return held
