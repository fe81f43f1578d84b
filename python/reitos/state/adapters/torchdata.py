"""TorchData. A StatefulDataLoader's workers repeat their pass, as in pytorch/loader_iterators.py.

Its own state_dict() lacks the workers' random generators. Stored states name RestoredIterator.
"""

from __future__ import annotations

import collections
import functools
import importlib
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.objects.attributes import instance_dict
from reitos.state.pytorch import loader_iterators, loader_passes, worker_random
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("torchdata", tested="0.11")
adapter.needs("torchdata.stateful_dataloader.stateful_dataloader",
              "_StatefulMultiProcessingDataLoaderIter._get_main_state",
              "_StatefulMultiProcessingDataLoaderIter._restore_main_state")
PASSES = adapter.patch("torchdata's _StatefulMultiProcessingDataLoaderIter._reset, _next_index, "
                       "_process_data, _get_main_state, _restore_main_state",
                       "Records a pass, as for PyTorch, and keeps our queries of workers out of state_dict().")

MODULE = "torchdata.stateful_dataloader.stateful_dataloader"
WITH_WORKERS = "_StatefulMultiProcessingDataLoaderIter"

adapter.attributes(f"{MODULE}._StatefulSingleProcessDataLoaderIter")(instance_dict)


class RestoredIterator(loader_iterators.RestoredLoaderIterator):
    _ARGUMENTS = (None,)  # no state to load
    _state: dict[str, Any]
    _main_snapshots: dict[int, Any]  # the sampler's state at each task that was outstanding
    _has_ended = False

    @staticmethod
    def _kind() -> Any:
        return getattr(importlib.import_module(MODULE), WITH_WORKERS)

    @property
    def _finished(self) -> bool:
        return bool(self.state_dict()["_iterator_finished"])

    def __next__(self) -> object:
        if self._has_ended:
            raise StopIteration
        return super().__next__()

    def state_dict(self) -> Any:
        return self._state if self._live is None else self._live.state_dict()

    def _repeat_finished_tasks(self, iterator: Any) -> None:
        super()._repeat_finished_tasks(iterator)
        iterator._sampler_iter, iterator._snapshot = self._sampler, self._state[iterator._SNAPSHOT]
        iterator._main_snapshots = collections.deque(
            (index, self._main_snapshots.get(index) or iterator._get_main_state())
            for index, _ in iterator._main_snapshots)


@adapter.on_import(MODULE)
def _watch(module: Any) -> None:
    kind = getattr(module, WITH_WORKERS)
    loader_passes.record(PASSES, kind)
    plain_get = kind._get_main_state

    @functools.wraps(plain_get)
    def get_main_state(iterator: Any) -> Any:
        state = plain_get(iterator)
        with PASSES.recording(iterator):
            state = {key: None if worker_random.is_query(v) else v for key, v in state.items()}
        return state

    def forget_pass(iterator: Any, state: Any) -> None:
        setattr(iterator, loader_passes.ATTRIBUTE, None)  # this pass does not start at its first batch

    PASSES.replace(kind, "_get_main_state", get_main_state)
    PASSES.observe(kind, "_restore_main_state", before=forget_pass)


@adapter.reducer(f"{MODULE}.{WITH_WORKERS}")
def _reduce(iterator: Any) -> tuple[Any, ...]:
    if not getattr(iterator, "_in_order", True):
        raise Unsaveable(stored_reason("unsaved-loader-iterator"))
    if iterator._shutdown:
        return RestoredIterator, (), {"_state": iterator.state_dict(), "_has_ended": True}
    attributes: Any = loader_iterators.reduce_with_workers(iterator)[2]
    return RestoredIterator, (), {**attributes, "_state": iterator.state_dict(),
                                  "_main_snapshots": dict(iterator._main_snapshots)}
