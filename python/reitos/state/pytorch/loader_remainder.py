"""Reads how far a DataLoader's pass has come, and lets it go on with a loader whose settings have changed.

The iterator is changed in place, since enumerate(), a progress bar or a trainer may hold it.
"""

from __future__ import annotations

import gc
import itertools
import operator
import sys
import types
from collections.abc import Iterator
from typing import Any

from reitos.state.pytorch import loader_passes
from reitos.state.pytorch.loader_iterators import RestoredLoaderIterator, Tasks

# Each of these yields from one list or range, in which the samples before its position can be looked up.
LISTED_SAMPLERS = {"SequentialSampler", "RandomSampler", "SeedableRandomSampler", "DistributedSampler"}


class RemainingBatches:
    """Takes the place of a sampler's iterator for the rest of one pass. Stored states name this class."""

    def __init__(self, batches: list[Any], samples_before: int) -> None:
        self.batches = batches
        self.samples_before = samples_before
        self.taken = 0

    def __iter__(self) -> RemainingBatches:
        return self

    def __next__(self) -> object:
        if self.taken == len(self.batches):
            raise StopIteration
        self.taken += 1
        return self.batches[self.taken - 1]


def _count(batches: list[Any]) -> int:
    return sum(operator.length_hint(batch, 1) for batch in batches)


def _held_iterators(generator: Any) -> list[Any]:
    held = gc.get_referents(generator)
    held += gc.get_referents(*(each for each in held if type(each) is types.FrameType))  # before Python 3.11
    found = [getattr(each, "iterator", each) for each in held if hasattr(type(each), "__next__")]
    return [each for each in found if each is not None]


class Progress:
    """The position of a single-process iterator, or of a RestoredLoaderIterator that has not started."""

    def __init__(self, iterator: Any) -> None:
        self.iterator = iterator
        self._delivered: list[Any] | None = None  # the indices of each batch, if they are known
        self._requested: list[Any] = []  # likewise for those that workers were loading
        if isinstance(iterator, RestoredLoaderIterator):
            self.index_sampler = iterator._loader._index_sampler
            self.dataset = iterator._loader.dataset
            self.batches = iterator.count_batches()
            if not iterator._forgotten:
                self._delivered = iterator._tasks[:self.batches]
            self._requested = iterator._tasks[len(iterator._fingerprints):]
            self.source: Any = iterator._sampler
        else:
            self.index_sampler = iterator._index_sampler
            self.dataset = iterator._dataset
            self.batches = iterator._num_yielded
            self.source = iterator._sampler_iter
        while isinstance(self.source, Tasks):
            self._requested.extend(self.source._recorded)
            self.source = self.source._sampler
        if self._delivered is None and isinstance(self.source, RemainingBatches):
            self._delivered = self.source.batches[:self.source.taken]

    def has_started(self) -> bool:
        return bool(self.batches or self._requested or isinstance(self.source, RemainingBatches))

    def samples(self) -> int:
        """Returns how many samples the pass has delivered."""
        if self._delivered is not None:
            return int(getattr(self.source, "samples_before", 0)) + _count(self._delivered)
        count = int(self.batches * getattr(self.index_sampler, "batch_size", 1))
        return min(count, operator.length_hint(getattr(self.index_sampler, "sampler", None), count))

    def _sample_iterator(self) -> Any:
        """Returns the iterator from which PyTorch's own BatchSampler takes single indices, or None."""
        is_plain = type(self.index_sampler) is sys.modules["torch.utils.data"].BatchSampler
        if not is_plain or type(self.source) is not types.GeneratorType:
            return None
        for inner in _held_iterators(self.source):
            return inner.__reduce__()[1][0] if type(inner) is zip else inner
        return None

    def last_batch(self) -> list[int] | None:
        """Returns the indices of the batch that was delivered last, if they can be found."""
        if self._delivered:
            return list(self._delivered[-1])
        inner = self._sample_iterator()
        if inner is None or type(self.index_sampler.sampler).__name__ not in LISTED_SAMPLERS:
            return None
        size = self.index_sampler.batch_size
        if type(self.index_sampler.sampler).__name__ == "SequentialSampler":
            return list(range((self.batches - 1) * size, self.samples()))
        while type(inner) is types.GeneratorType:
            inner = next(reversed(_held_iterators(inner)), None)
        if type(inner) is not type(iter([])):
            return None
        reduced: Any = inner.__reduce__()
        _, (order,), *position = reduced
        if position != [self.batches * size]:
            return None
        return list(order[position[0] - size:position[0]])

    def drain(self) -> list[Any]:
        """Returns the indices of the batches that are left, including a last one that would be dropped."""
        inner = self._sample_iterator()
        if inner is None:
            return [*self._requested, *self.source]
        size = self.index_sampler.batch_size
        return [*self._requested, *iter(lambda: list(itertools.islice(inner, size)), [])]


def restart(iterator: Any, loader: Any, batches: Iterator[object], samples_before: int) -> None:
    """Makes the iterator load `batches` with the loader's present settings. It draws no random numbers."""
    seed = iterator._seed if isinstance(iterator, RestoredLoaderIterator) else iterator._base_seed
    copy = loader_passes.copy_of(loader)
    if loader.num_workers:
        iterator.__class__ = RestoredLoaderIterator
        # With the same seed, the new workers would repeat the random augmentations of the first batches.
        iterator.__dict__ = {"_loader": copy, "_seed": seed + samples_before, "_tasks": [], "_sampler": batches,
                             "_fingerprints": []}
        return
    vars(copy).update(generator=sys.modules["torch"].Generator(), sampler=())
    if copy.batch_sampler is not None:
        vars(copy)["batch_sampler"] = ()
    fresh = sys.modules[loader_passes.MODULE]._SingleProcessDataLoaderIter(copy)
    iterator.__class__ = type(fresh)
    iterator.__dict__ = vars(fresh) | {"_base_seed": seed, "_sampler_iter": batches,
                                       "_index_sampler": loader._index_sampler}
