"""Tells whether a task depends on the global random generators.

A task that seeds a generator before drawing from it does not. Seeding is observed only in worker processes,
because the hooks would become part of a kernel's saved state.
"""

from __future__ import annotations

import functools
import importlib
import multiprocessing
import sys
import threading
from typing import Any

from reitos.tasks.fingerprint import Uncacheable

SEED_FUNCTIONS = {"random": "seed", "numpy.random": "seed", "torch": "manual_seed"}

_task = threading.local()
_hooked: set[str] = set()


def _get_state(name: str) -> Any:
    module = importlib.import_module(name)  # waits if another thread is importing it
    if name == "torch":
        devices = module.cuda.get_rng_state_all() if module.cuda.is_initialized() else []
        return [bytes(state.tolist()) for state in (module.get_rng_state(), *devices)]
    if name == "random":
        return module.getstate()
    algorithm, key, *rest = module.get_state()
    return algorithm, key.tolist(), *rest


def restore(states: dict[str, Any]) -> None:
    for name, state in states.items():
        module = importlib.import_module(name)
        if name == "torch":
            host, *devices = (module.ByteTensor(list(data)) for data in state)
            module.set_rng_state(host)
            module.cuda.set_rng_state_all(devices)
        else:
            (module.setstate if name == "random" else module.set_state)(state)


def _hook_seeding(name: str) -> None:
    original = getattr(sys.modules[name], SEED_FUNCTIONS[name])

    @functools.wraps(original)
    def seed(*args: Any, **kwargs: Any) -> Any:
        watch = getattr(_task, "watch", None)
        if watch and watch.before.get(name) == _get_state(name):
            watch.seeded.add(name)
        return original(*args, **kwargs)

    _hooked.add(name)
    setattr(sys.modules[name], SEED_FUNCTIONS[name], seed)


class RandomWatch:
    """Create it in the task's thread, just before the task runs."""

    def __init__(self) -> None:
        self.before = self._capture()
        self.seeded: set[str] = set()
        if multiprocessing.parent_process():
            for name in self.before.keys() - _hooked:
                _hook_seeding(name)
        _task.watch = self

    def _capture(self) -> dict[str, Any]:
        return {name: _get_state(name) for name in SEED_FUNCTIONS if name.partition(".")[0] in sys.modules}

    def finish(self) -> dict[str, Any]:
        """Returns the states that a reuse must restore. Raises Uncacheable."""
        after = self._capture()
        for name in self.before.keys() - self.seeded:
            if after[name] != self.before[name]:
                raise Uncacheable(f"draws from the global generator of {name}")
        if after.keys() != self.before.keys():
            raise Uncacheable("is the first in its worker to import NumPy or PyTorch")
        return {name: after[name] for name in self.seeded}
