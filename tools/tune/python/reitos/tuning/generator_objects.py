"""Random number generators that an objective has in variables, as in `rng = np.random.default_rng(0)`.

Every worker gets a copy in the same state, so their trials would draw the same numbers.
"""

from __future__ import annotations

import gc
import pickle
import random
import sys
import types
from collections.abc import Iterable
from typing import Any

from reitos.tuning.process_state import derive_seed

OBJECTS_MAX = 100_000  # that are searched in the result of a set-up
ITEMS_MAX = 1000  # a longer container holds data


def _is_a(value: object, module: str, name: str) -> bool:
    return issubclass(type(value), getattr(sys.modules.get(module), name, ()))


def _read_state(value: Any) -> bytes | None:
    """None if `value` is not a generator with a state."""
    if _is_a(value, "random", "Random"):
        return None if isinstance(value, random.SystemRandom) else pickle.dumps(value.getstate())
    if _is_a(value, "numpy.random", "Generator"):
        return pickle.dumps(value.bit_generator.state)
    if _is_a(value, "numpy.random", "RandomState"):
        return pickle.dumps(value.get_state(legacy=False))
    if _is_a(value, "torch", "Generator"):
        return bytes(value.get_state().tolist())
    return None


def _seed(generator: Any, seed: int) -> None:
    if _is_a(generator, "numpy.random", "Generator"):
        seeded = type(generator.bit_generator)(seed)
        generator.bit_generator.__setstate__(seeded.__getstate__())  # with the seed sequence, for spawn()
    elif _is_a(generator, "torch", "Generator"):
        generator.manual_seed(seed)
    else:
        generator.seed(seed)


def find_reachable(root: Any) -> list[Any]:
    """What `root` holds, nearest first. Code is not followed, because it leads to the whole process.

    It cannot use state/common/reach.py: importing reitos.state installs hooks, and this may be Dask's process.
    """
    found, seen = [root], {id(root)}
    for value in found:
        is_code = issubclass(type(value), type | types.ModuleType | types.FunctionType)
        if is_code or (type(value) in (list, tuple, dict, set) and len(value) > ITEMS_MAX):
            continue
        for held in gc.get_referents(value):
            if id(held) not in seen and len(found) < OBJECTS_MAX:
                seen.add(id(held))
                found.append(held)
    return found


class GeneratorObjects:
    def __init__(self, values: Iterable[Any]) -> None:
        """Ignores the values that are not generators."""
        distinct = {id(value): value for value in values}.values()
        self._initial = [(value, state) for value in distinct if (state := _read_state(value)) is not None]

    def seed(self, number: int) -> None:
        """Gives trial `number` streams that depend on the caller's states, but not on the worker."""
        for generator, state in self._initial:
            _seed(generator, derive_seed(state, number))
