"""Saves the iterator of a DataLoader that has worker processes.

New workers get the same seed and repeat the finished tasks, which brings their random number generators to the
same state. Each repeated batch is compared with the original. If the workers may need more than that, as when
the __iter__() of a subclass has prepared their data set, their first batches show which way to start them.

If a batch differs, or repeating takes too long (common/replays.py), the finished tasks are skipped instead. The
rest of the pass then has the saved samples, with other random augmentations. A stream has no such tasks. It
goes on from where the repetition has ended, for as many batches as its length leaves.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import itertools
import operator
import sys
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

from reitos import random_generators
from reitos.analysis.names import codes
from reitos.state.common import deviations, replays
from reitos.state.common.errors import Unsaveable
from reitos.state.common.mark import import_module
from reitos.state.pytorch import loader_passes, loader_steps, worker_random
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

STREAM = 1  # PyTorch's _DatasetKind of an IterableDataset


class _Started(BaseException):
    """Ends the program's __iter__() when it asks for the first batch."""


class Tasks:
    """The recorded tasks, followed by the rest of the sampler."""

    def __init__(self, recorded: list[object], sampler: Iterator[object]) -> None:
        self._recorded, self._sampler = collections.deque(recorded), sampler

    def __iter__(self) -> Tasks:
        return self

    def __next__(self) -> object:
        if self._recorded:
            return self._recorded.popleft()
        return next(self._sampler)


class FinishedPass:
    """Stands for an iterator whose workers have stopped. It keeps its numbers, such as `_num_yielded`."""

    def __iter__(self) -> FinishedPass:
        return self

    def __next__(self) -> NoReturn:
        raise StopIteration

    def _shutdown_workers(self) -> None:
        """They have stopped already."""


@functools.cache
def _list_private_names() -> set[str]:
    """Returns those that the code of PyTorch's iterators uses, which differ between its versions."""
    code = import_module(loader_passes.MODULE).__loader__.get_code(loader_passes.MODULE)
    return {name for each in codes(code) for name in each.co_names if name[0] == "_" and name[-1] != "_"}


class RestoredLoaderIterator:
    """Starts the workers when the next batch is requested, or at replay()."""

    _ARGUMENTS: tuple[object, ...] = ()  # of the real iterator, after the loader
    _loader: Any
    _seed: int
    _tasks: list[object]
    _sampler: Iterator[object]
    _fingerprints: list[int]
    _random_states: worker_random.States | None = None
    _forgotten = 0  # this and the next are as in loader_passes.Pass; older savepoints lack them
    _is_prepared = False
    _live: Any = None

    def __iter__(self) -> RestoredLoaderIterator:
        return self

    def __len__(self) -> int:
        if self._live is not None:
            return len(self._live)
        return len(self._loader._index_sampler)

    def __next__(self) -> object:
        return next(self._started())

    def count_batches(self) -> int:
        """Returns how many batches the pass has delivered, also before the savepoint."""
        return self._forgotten + len(self._fingerprints) if self._live is None else int(self._live._num_yielded)

    @property
    def _num_yielded(self) -> int:
        """Programs read this field of PyTorch's iterator for their own checkpoints."""
        return self.count_batches()

    def __getattr__(self, name: str) -> Any:
        """Gives programs the other parts of PyTorch's iterator. A probe for another name starts no workers."""
        if name not in _list_private_names():
            raise AttributeError(name)
        return getattr(self._started(), name)

    def replay(self) -> None:
        """Repeats the finished tasks now, if there are any left to repeat."""
        if self.count_batches():
            self._started()

    def _reset(self, loader: Any) -> None:
        """A loader with persistent workers starts its next pass."""
        loader._iterator = self._started()
        loader._iterator._reset(loader)

    def _started(self) -> Any:
        if self._live is None:
            iterator = self._choose_start()()
            try:
                self._repeat_finished_tasks(iterator)
            except Exception:
                iterator._shutdown_workers()
                raise
            self.__dict__ = {"_live": iterator}
        return self._live

    @staticmethod
    def _kind() -> Any:
        return import_module(loader_passes.MODULE)._MultiProcessingDataLoaderIter

    def _choose_start(self) -> Callable[[], Any]:
        """Returns the first way to start the workers in which they give the saved batches, or else the last."""
        ways = [self._start_workers, self._start_in_own_iter] if self._is_prepared else [self._start_workers]
        starts = [functools.partial(way, states)
                  for states in worker_random.list_variants(self._random_states or {}) for way in ways]
        if not self.count_batches():  # there is nothing to compare, and a trial would use up the sampler
            return starts[0]
        return next(filter(self._gives_saved_batches, starts[:-1]), starts[-1])

    def _gives_saved_batches(self, start: Callable[[], Any]) -> bool:
        if self._forgotten:
            return False
        iterator = start()
        try:
            return all(loader_passes.fingerprint(next(iterator)) == expected
                       for expected in self._fingerprints[:self._loader.num_workers])
        except Exception:  # noqa: BLE001 - the last way is not tried, so its error reaches the program
            return False
        finally:
            iterator._shutdown_workers()

    def _start_in_own_iter(self, states: worker_random.States) -> Any:
        """Calls the program's iter(loader), and starts the workers when that asks PyTorch for an iterator."""
        def stop() -> NoReturn:
            raise _Started

        def get_iterator() -> Iterator[object]:
            started.append(self._start_workers(states))
            return iter(stop, None)

        started: list[Any] = []
        loader = loader_passes.copy_of(self._loader)
        loader._get_iterator = get_iterator
        attributes = getattr(loader.dataset, "__dict__", {})
        before = dict(attributes)
        # Its code may also fail on what get_iterator() returns. If the workers lack something, they raise.
        with random_generators.preserved(), contextlib.suppress(_Started, Exception):
            next(iter(loader))  # it may be a generator
        attributes.update(before)  # they have what the first call has left, such as a count of the passes
        return started[0] if started else self._start_workers(states)

    def _start_workers(self, states: worker_random.States) -> Any:
        kind = self._kind()
        fixed = {"_base_seed": self._seed, "_index_sampler": Tasks(self._tasks, self._sampler)}

        def set_attribute(iterator: object, name: str, value: object) -> None:
            vars(iterator)[name] = fixed.get(name, value)

        loader = loader_passes.copy_of(self._loader)
        loader.generator = sys.modules["torch"].Generator()  # the constructor draws a seed from it
        if states:
            loader.worker_init_fn = worker_random.make_initializer(loader.worker_init_fn, states)
        iterator = type(kind.__name__, (kind,), {"__setattr__": set_attribute})(loader, *self._ARGUMENTS)
        object.__setattr__(iterator, "__class__", kind)
        iterator._index_sampler = self._loader._index_sampler
        current = getattr(iterator, loader_passes.ATTRIBUTE)
        current.loader, current.random_states, current.is_prepared = self._loader, states, self._is_prepared
        return iterator

    def _repeat_finished_tasks(self, iterator: Any) -> None:
        is_stream = iterator._dataset_kind == STREAM
        # A stream's tasks are all alike, so it can also repeat those that are forgotten.
        expected = [None] * (self._forgotten * is_stream) + self._fingerprints
        differs = False
        for number in replays.affordable(len(expected) if is_stream or not self._forgotten else 0):
            found = loader_passes.fingerprint(next(iterator, None))
            if not differs and expected[number] not in (None, found):
                differs = True
                replays.report_difference(message("batch-differs", number=number + 1), message("other-batches"))
            if differs and not is_stream:  # only a stream's place depends on the rest
                break
        if len(expected) > iterator._num_yielded or (self._forgotten and not is_stream):
            self._skip(iterator, max(0, len(expected) - iterator._num_yielded), is_stream)
            if not differs:
                deviations.report(message("stream-starts-again" if is_stream else "loader-skips"))

    def _skip(self, iterator: Any, count: int, is_stream: bool) -> None:
        """Leaves out `count` tasks, so that the pass ends after as many steps as it would have."""
        current, tasks = getattr(iterator, loader_passes.ATTRIBUTE), iterator._sampler_iter
        requested = iterator._send_idx - iterator._rcvd_idx
        if not is_stream:
            for _ in range(count - requested):
                next(tasks)
            for _ in range(min(count, requested)):
                next(iterator)
        elif length := operator.length_hint(self._loader):
            left = length - self.count_batches() - requested
            iterator._sampler_iter = itertools.islice(tasks, max(0, left))
        current.forget_delivered()
        current.forgotten = iterator._num_yielded = self.count_batches()


def is_repeatable(iterator: Any) -> bool:
    if type(iterator) is RestoredLoaderIterator:
        return iterator._live is None or is_repeatable(iterator._live)
    current = getattr(iterator, loader_passes.ATTRIBUTE, None)
    is_ordered = getattr(iterator, "_in_order", True) and getattr(iterator, "_shared_seed", None) is None
    return current is not None and is_ordered


def reduce_with_workers(iterator: Any) -> tuple[object, ...]:
    if not is_repeatable(iterator):
        raise Unsaveable(stored_reason("unsaved-loader-iterator"))
    if iterator._shutdown:
        return FinishedPass, (), {name: value for name, value in vars(iterator).items()
                                  if isinstance(value, int)}
    current = getattr(iterator, loader_passes.ATTRIBUTE)
    return RestoredLoaderIterator, (), {
        "_loader": current.loader, "_seed": iterator._base_seed, "_tasks": current.tasks,
        "_sampler": iterator._sampler_iter, "_fingerprints": current.fingerprints,
        "_random_states": current.random_states, "_forgotten": current.forgotten,
        "_is_prepared": current.is_prepared, **loader_steps.describe(iterator)}
