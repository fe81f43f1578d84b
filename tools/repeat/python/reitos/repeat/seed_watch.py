"""Observes how a cell seeds random generators: with a value, or from the system's entropy."""

from __future__ import annotations

import functools
import random
import sys
import tempfile
import traceback
import weakref
from collections.abc import Callable
from types import ModuleType

from reitos.analysis.names import is_top_level
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.repro.seeding import SeededEntropy

UNHELD_REFERENCES = 2  # to an item of a list: the list's, and the argument of getrefcount()

SEEDS = Patch("seed and setstate of random and numpy.random; randbits",
              "Under reitos repeat, notes which generators are seeded.")


class SeedWatch:
    """One per kernel. Create it before the audit, so that its hooks do not count as the notebook's."""

    def __init__(self, libraries: tuple[str, ...]) -> None:
        self._libraries = libraries
        self._streams: dict[str, bool] = {}
        self._unseeded: weakref.WeakValueDictionary[int, random.Random] = weakref.WeakValueDictionary()
        self._entropy: list[int] = []  # a NumPy generator refers to its entropy until it is given a seed
        self._get_seeds: dict[str, Callable[[], object]] = {}  # for seeding that no hook sees
        self._seeds: dict[str, object] = {}
        self._hook_python("seed")
        self._hook_python("setstate")
        import_hooks.when_imported("numpy.random", self._watch_numpy)
        import_hooks.when_imported("torch", lambda torch: self._poll("random:torch", torch.initial_seed))

    def begin_cell(self) -> None:
        self._streams.clear()
        self._unseeded.clear()
        self._entropy.clear()
        self._seeds = {key: get_seed() for key, get_seed in self._get_seeds.items()}

    def forget(self, key: str) -> None:
        """Disregards what has happened to a global stream of NumPy or PyTorch so far."""
        self._streams.pop(key, None)
        self._seeds[key] = self._get_seeds[key]()

    def find_seeded_streams(self) -> dict[str, bool]:
        """The global streams that the cell has seeded or set, and whether that is known to be from entropy."""
        polled = {key: False for key, get_seed in self._get_seeds.items() if get_seed() != self._seeds[key]}
        return polled | self._streams

    def has_unseeded_object(self) -> bool:
        """Whether a generator object that the cell has seeded from entropy still exists."""
        return bool(self._unseeded) or max(map(sys.getrefcount, self._entropy), default=0) > UNHELD_REFERENCES

    def _poll(self, key: str, get_seed: Callable[[], object]) -> None:
        self._seeds[key], self._get_seeds[key] = get_seed(), get_seed

    def _is_for_library(self) -> bool:
        """Whether the generator that is being seeded belongs to an installed module."""
        for frame, _ in traceback.walk_stack(sys._getframe()):
            if is_top_level(frame.f_code) or frame.f_code.co_filename == tempfile.__file__:
                return frame.f_code.co_filename.startswith(self._libraries)
        return False

    def _hook_python(self, name: str) -> None:
        plain, shared = getattr(random.Random, name), vars(random)["_inst"]

        @functools.wraps(plain)
        def hook(generator: random.Random, *args: object, **options: object) -> None:
            plain(generator, *args, **options)
            from_entropy = all(value is None for value in (*args[:1], options.get("a"), options.get("state")))
            if generator is shared:
                self._streams["random:python"] = from_entropy
            elif from_entropy and not self._is_for_library():
                self._unseeded[id(generator)] = generator
            else:
                self._unseeded.pop(id(generator), None)

        SEEDS.replace(random.Random, name, hook)
        SEEDS.replace(random, name, getattr(shared, name))

    def _hook_numpy(self, module: ModuleType, name: str) -> None:
        plain = getattr(module, name)

        @functools.wraps(plain)
        def hook(*args: object, **options: object) -> None:
            plain(*args, **options)
            self._streams["random:numpy"] = all(value is None for value in (*args, *options.values()))

        hook.__module__, hook.__qualname__ = module.__name__, name  # so that it is pickled by this name
        SEEDS.replace(module, name, hook)

    def _watch_numpy(self, module: ModuleType) -> None:
        self._hook_numpy(module, "seed")
        self._hook_numpy(module, "set_state")
        self._poll("random:numpy", lambda: module.mtrand._rand._bit_generator._seed_seq)
        plain: Callable[[int], int] = module.bit_generator.randbits

        def randbits(bits: int) -> int:
            entropy = plain(bits)
            if not self._is_for_library():
                if list(map(sys.getrefcount, self._entropy[-1:])) == [UNHELD_REFERENCES + 1]:  # and the slice
                    del self._entropy[-1:]
                self._entropy.append(entropy)
            return entropy

        if not isinstance(plain, SeededEntropy):
            SEEDS.replace(module.bit_generator, "randbits", randbits)
