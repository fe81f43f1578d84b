"""Reads and sets what persistent DataLoader workers keep between passes: generators and their data set."""

from __future__ import annotations

import contextlib
import functools
import random
import sys
from collections.abc import Callable, Iterator
from typing import Any, Protocol

# By worker: the states of random, NumPy and PyTorch, and that of the data set, which older savepoints lack.
States = dict[int, tuple[Any, ...]]
REPORT = "_reitos_report"  # an iterator's attribute

# Source, because a spawned worker may be unable to import this package.
READ = """(lambda m: (m['torch'].utils.data.get_worker_info().id, (
    m['random'].getstate(), m.get('numpy') and m['numpy'].random.get_state(False),
    m['torch'].get_rng_state().tolist(), report and report())))(__import__('sys').modules)"""
START = "__import__('functools').partial(__import__('runpy').run_path(path)['_start_worker'], *arguments)"


class DatasetStates(Protocol):
    """Makes calls that can be pickled, and are to run in a worker (autosave/saving/workers)."""

    def prepare_report(self, loader: Any) -> Callable[[], object]:
        """The call returns what the worker has changed in the loader's present data set, or None."""

    def prepare_load(self, saved: Any) -> Callable[[], object]:
        """The call makes those changes again."""


dataset_states: DatasetStates | None = None  # set in a process that takes savepoints


class _Query:
    """Becomes its answer when a worker unpickles it."""

    def __init__(self, report: Callable[[], object] | None) -> None:
        self._report = report

    def __reduce__(self) -> tuple[object, ...]:
        return eval, (READ, {"report": self._report})


def note_start(iterator: Any, loader: Any) -> None:
    """Call it when an iterator has started its workers."""
    if dataset_states and loader.persistent_workers:
        setattr(iterator, REPORT, dataset_states.prepare_report(loader))


def is_query(seed: object) -> bool:
    return type(seed) is _Query


@contextlib.contextmanager
def reading(iterator: Any, states: States) -> Iterator[None]:
    """Fills `states` while the iterator starts another pass.

    It then sends each worker a message, which the worker returns. Its seed is unused, except by DataPipes.
    """
    if getattr(iterator, "_shared_seed", 0) is not None:
        yield
        return

    def get_data() -> object:
        received = type(iterator)._get_data(iterator)
        if answer := getattr(received[0], "seed", None):
            states.update([answer])
        return received

    iterator._shared_seed, iterator._get_data = _Query(getattr(iterator, REPORT, None)), get_data
    try:
        yield
    finally:
        iterator._shared_seed = None
        del iterator._get_data


def list_variants(states: States) -> list[States]:
    """Returns `states`, and then a cautious variant if a worker has saved only a part of its changes.

    The saved part may claim that the rest is there, as the number of an open shard does.
    """
    cautious = {worker: (*state[:3], {**state[3], "paths": state[3]["generators"]})
                for worker, state in states.items() if any(state[3:]) and "generators" in state[3]}
    return [states, states | cautious] if cautious else [states]


def make_initializer(initialize: Callable[[int], object] | None, states: States) -> Callable[[int], None]:
    """Returns a worker_init_fn that calls `initialize`, and then gives the new worker its saved state."""
    loads = {worker: dataset_states.prepare_load(state[3]) for worker, state in states.items()
             if dataset_states and any(state[3:])}
    generators = {worker: state[:3] for worker, state in states.items()}
    return _Initializer(_start_worker, initialize, generators, loads)


class _Initializer(functools.partial[None]):
    """A spawned worker that unpickles it runs this file by path."""

    def __reduce__(self) -> tuple[Any, ...]:
        return eval, (START, {"path": __file__, "arguments": self.args})


def _start_worker(initialize: Callable[[int], object] | None, states: States,
                  loads: dict[int, Callable[[], object]], worker: int) -> None:
    if initialize is not None:
        initialize(worker)
    if worker in loads:
        loads[worker]()
    torch = sys.modules["torch"]
    python_state, numpy_state, torch_state = states[worker]
    random.setstate(python_state)
    if numpy_state is not None:
        sys.modules["numpy"].random.set_state(numpy_state)
    torch.set_rng_state(torch.tensor(torch_state, dtype=torch.uint8, device="cpu"))
