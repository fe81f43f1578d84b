"""Deals the samples that the old ranks had left in their running pass to the new ranks.

Those samples are read from the saved samplers' iterators, so neither the seed nor the kind of sampler matters.
Batches that had not reached an optimizer step count as left (state/pytorch/loader_steps.py).

The new pass is as long as the fresh loader says. It starts with filler batches of one sample, which are taken
and dropped. That brings enumerate(), progress bars and trainers to the right count by their own means.
"""

from __future__ import annotations

import contextlib
import gc
import itertools
import operator
from collections.abc import Iterable
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.resizing.slots import Slot, fields_of
from reitos.autosave.walk.graph import SavedState, children_of
from reitos.autosave.walk.loading import Loader
from reitos.autosave.walk.pairing import Pairing
from reitos.state.common.reach import VISITS_MAX, Traversal
from reitos.state.frames import reentry
from reitos.state.pytorch import loader_passes, loader_remainder, loader_steps

DEPTH_MAX = 9  # of references from a loop's iterator to its loader
REGULAR_SAMPLERS = "torch.BatchSampler", "accelerate.BatchSamplerShard"
OPAQUE = ("builtins.type", "builtins.module", "builtins.function", "builtins.method", "torch.Module",
          "torch.Dataset", *kinds.PASSES)


def _is_base(value: object) -> bool:
    """Returns whether it is a DataLoader other than Accelerate's wrapper of one."""
    return kinds.is_a(value, kinds.LOADER) and "base_dataloader" not in vars(value)


def list_sources(iterator: object) -> list[Any]:
    """Returns the loaders, and their iterators, from which an iterator takes its items."""
    def parts_of(value: object) -> Iterable[object]:
        is_globals = type(value) is dict and "__builtins__" in value
        return () if is_globals or _is_base(value) or kinds.is_a(value, *OPAQUE) else gc.get_referents(value)

    reached = Traversal(parts_of, VISITS_MAX).visit(iterator, depth=DEPTH_MAX)
    return [value for value in reached if _is_base(value) or kinds.is_a(value, *kinds.PASSES)]


def list_loaders(walked: list[Slot]) -> list[Slot]:
    return [slot for slot in walked if _is_base(slot.fresh)]


def read_batch_size(sampler: dict[str, Any]) -> int:
    """Returns the samples in one rank's batch, given the attributes of a batch sampler, or 0."""
    parts = sampler["num_processes"] if sampler.get("split_batches") else 1
    return int((sampler.get("batch_size") or 0) // parts)


def _find_saved_pass(saved: Any) -> dict[str, Any]:
    """Returns the attributes of the nearest iterator of a DataLoader in a part of a graph, or none."""
    parts = map(fields_of, Traversal(children_of).visit(saved))
    return next((fields for fields in parts if "_sampler_iter" in fields or "_fingerprints" in fields), {})


def is_under_way(saved: SavedState) -> bool:
    """Returns whether the savepoint has any pass."""
    return bool(_find_saved_pass(saved.variables))


class Pass:
    """The pass from which the training's loop takes its batches. `holder` is the fresh iterator around it."""

    def __init__(self, holder: Any, loader: Any) -> None:
        self._holder = holder
        self.loader = loader
        self.length = count_batches(loader)
        self._left: list[list[Any]] = []  # for each old rank, the indices of each batch
        self._returned = 0  # how many of each old rank's last requests count as left
        self._batches: list[Any] = []  # this rank's
        self.has_returned_batches = False  # some that the loop had taken are among them
        self.done = 0  # the fresh batches that count as taken
        self.samples = 0  # that are left for all ranks

    @classmethod
    def find(cls, holders: list[Any], walked: list[Slot]) -> Pass | None:
        """Returns None unless the iterators lead to exactly one loader, whose batches are lists of indices."""
        samplers = {id(source._index_sampler) for holder in holders for source in list_sources(holder)}
        for slot in list_loaders(walked):
            is_indexed = not kinds.is_a(slot.fresh.dataset, "torch.IterableDataset")
            if samplers == {id(slot.fresh.batch_sampler)} and is_indexed:
                return cls(holders[0], slot.fresh)
        return None

    def survey(self, saved: Any, walked: list[Slot], namespace: dict[str, Any], is_in_step: object) -> bool:
        """Reads one old rank's part from the nodes of the holders, and returns whether that was possible.

        `is_in_step` says that a pass without any step so far is in its first one, and so is no evaluation.
        """
        pairing, loaders, fields = Pairing(), list_loaders(walked), _find_saved_pass(saved)
        for slot in loaders:
            pairing.identify(fields_of(slot.saved).get("dataset"), slot.fresh.dataset)
        is_ahead = any(slot.fresh is self.loader and slot.key == "base_dataloader" for slot in loaders)
        if not fields or (is_ahead and loader_steps.FIELD not in fields):
            return False
        if not 0 < self.length <= loader_passes.INDICES_MAX:
            return False
        builder = Loader(pairing, namespace)
        with builder.loading():
            stepped, *taken = builder.value(fields.get(loader_steps.FIELD, [None]))
            requested = builder.value(fields.get("_tasks", []))[len(fields.get("_fingerprints", ())):]
            source = builder.value(fields.get("_sampler_iter", fields.get("_sampler")))
        if not self._left:  # only rank 0 is sure to have observed the steps, and all have taken as many batches
            self._returned = len(taken) + is_ahead if is_in_step or stepped is not None else int(is_ahead)
        taken = [batch for batch in [stepped, *taken][-self._returned:] if batch] if self._returned else []
        self.has_returned_batches = len(taken) > is_ahead  # Accelerate loads one batch in advance
        self._left.append([*taken, *requested, *source])
        return True

    def deal(self, rank: int, size: int) -> bool:
        """Chooses this rank's batches. Returns False if the ranks do not share one data set."""
        order = [batch for step in itertools.zip_longest(*self._left) for batch in step if batch is not None]
        indices = [index for batch in order for index in batch]
        self.samples = len(indices)
        sampler = self.loader.batch_sampler
        batch_size = read_batch_size(vars(sampler))
        if size > 1 and batch_size * self.length >= len(self.loader.dataset) > batch_size:
            return False  # each rank has a data set of its own, or reads all of one
        if f"{kinds.package_of(type(sampler))}.{type(sampler).__name__}" in REGULAR_SAMPLERS:
            if sampler.drop_last:
                del indices[len(indices) - len(indices) % (batch_size * size):]
            own = _pad(indices, size)[rank::size]
            batches = [own[start:start + batch_size] for start in range(0, len(own), batch_size)]
        else:  # it may group similar samples, so its batches stay whole
            batches = _pad(order, size)[rank::size]
        if len(batches) > self.length + 1 or any(index >= len(self.loader.dataset) for index in indices
                                                 if type(index) is int):
            return False
        self.done = max(0, self.length - len(batches))
        self._batches = batches[:self.length]
        return True

    def start(self) -> None:
        """Makes the holder yield those batches next. All ranks must call it."""
        loader, batches = self.loader, self._batches
        filler = list(batches[0] if batches else next(iter(loader.batch_sampler)))[:1]

        def redirect(iterator: Any) -> Any:
            getattr(iterator, "_shutdown_workers", bool)()
            remaining = loader_remainder.RemainingBatches([filler] * self.done + batches, 0)
            loader_remainder.restart(iterator, loader, remaining, 0)
            return iterator

        def get_iterator() -> Any:
            del loader._get_iterator
            return redirect(loader._get_iterator())

        running = [source for source in list_sources(self._holder) if not _is_base(source)]
        if running or loader._iterator:
            redirect(next(iter(running), loader._iterator))
        if not running:  # a generator starts its pass when it is first asked
            loader._iterator, loader._get_iterator = None, get_iterator
        with contextlib.redirect_stdout(None):  # a generator may print its progress
            next(itertools.islice(reentry.Started(self._holder), self.done, self.done), None)
        loader_steps.note_step()


def _pad(items: list[Any], size: int) -> list[Any]:
    """Repeats the first items, as DistributedSampler does, so that no rank waits for another's last step."""
    return [*items, *itertools.islice(itertools.cycle(items), -len(items) % size)]


def count_batches(loader: Any) -> int:
    """Returns the length of a loader, or 0 for a stream without one."""
    return operator.length_hint(loader)
