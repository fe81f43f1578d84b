"""Tells whether a task depends on the global random generators.

A task that seeds a generator before drawing from it does not. Seeding is observed only in worker processes,
because the hooks would become part of a kernel's saved state.
"""

from __future__ import annotations

import functools
import multiprocessing
import sys
import threading
from typing import Any

from reitos.patches.patching import Patch
from reitos.random_generators import GENERATORS, NUMPY, TORCH
from reitos.tasks.fingerprint import Uncacheable

_task = threading.local()
_hooked: set[str] = set()

SEEDS = Patch("The seed functions of random, NumPy and PyTorch",
              "With a task cache, notes whether a task seeds a generator before using it.")


def _get_state(name: str) -> Any:
    """In the form that the cache stores, which can be compared with ==."""
    generator = GENERATORS[name]
    module = generator.load()
    state = generator.get_state(module)
    if generator is TORCH:
        devices = module.cuda.get_rng_state_all() if module.cuda.is_initialized() else []
        return [state, *(bytes(device.tolist()) for device in devices)]
    if generator is NUMPY:
        algorithm, key, *rest = state
        return algorithm, key.tolist(), *rest
    return state


def restore(states: dict[str, Any]) -> None:
    for name, state in states.items():
        if name == TORCH.module:
            torch = TORCH.load()
            TORCH.restore(state[0])
            torch.cuda.set_rng_state_all([torch.ByteTensor(list(data)) for data in state[1:]])
        elif state is not None:
            GENERATORS[name].restore(state)


def _hook_seeding(name: str) -> None:
    path = GENERATORS[name].seed_function
    if path is None:
        return
    *parents, attribute = path.split(".")
    owner = functools.reduce(getattr, parents, sys.modules[name])
    original = getattr(owner, attribute)

    @functools.wraps(original)
    def seed(*args: Any, **kwargs: Any) -> Any:
        watch = getattr(_task, "watch", None)
        if watch and watch.before.get(name) == _get_state(name):
            watch.seeded.add(name)
        return original(*args, **kwargs)

    _hooked.add(name)
    SEEDS.replace(owner, attribute, seed)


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
        return {name: _get_state(name) for name in GENERATORS if GENERATORS[name].package in sys.modules}

    def finish(self) -> dict[str, Any]:
        """Returns the states that a reuse must restore. Raises Uncacheable."""
        after = self._capture()
        for name in self.before.keys() - self.seeded:
            if after[name] != self.before[name]:
                raise Uncacheable(f"draws from the global generator of {name}")
        if after.keys() != self.before.keys():
            raise Uncacheable("is the first in its worker to import a library such as NumPy or PyTorch")
        return {name: after[name] for name in self.seeded}
