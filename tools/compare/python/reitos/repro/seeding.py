"""Seeds and deterministic modes of Python, NumPy, PyTorch and TensorFlow.

DataLoader workers need nothing here: PyTorch seeds `random`, NumPy and itself in each worker from a number
that it draws from its own generator.
"""

from __future__ import annotations

import functools
import importlib
import os
import random
import sys
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.random_generators import GENERATORS, NUMPY, GlobalGenerator

ENTROPY = Patch("numpy.random.bit_generator.randbits, os.register_at_fork",
                "In a run with a fixed seed, also seeds generators that are created without one.")


class SeededEntropy:
    """Replaces the system's entropy for generators created without a seed, such as default_rng()."""

    def __init__(self, seed: int) -> None:
        self._stream, self._forks = f"entropy/{seed}", 0
        self._generator = random.Random(self._stream)
        ENTROPY.install(os.register_at_fork, before=self._count_fork, after_in_child=self._start_child_stream)

    def _count_fork(self) -> None:
        self._forks += 1

    def _start_child_stream(self) -> None:
        """Otherwise all workers would draw the same numbers."""
        self._stream += f"/{self._forks}"
        self._generator.seed(self._stream)

    def __call__(self, bits: int) -> int:
        return self._generator.getrandbits(bits)


def capture_entropy() -> object:
    """The position of the seeded entropy, or None while the system's is in use."""
    entropy = getattr(sys.modules.get("numpy.random.bit_generator"), "randbits", None)
    return (entropy._forks, entropy._generator.getstate()) if isinstance(entropy, SeededEntropy) else None


def restore_entropy(position: tuple[int, Any]) -> None:
    entropy = importlib.import_module("numpy.random").bit_generator.randbits
    entropy._forks = position[0]
    entropy._generator.setstate(position[1])


def seed_libraries(seed: int) -> None:
    def seed_module(generator: GlobalGenerator, module: Any) -> None:
        generator.seed(seed)
        if generator is NUMPY:
            ENTROPY.replace(module.bit_generator, "randbits", SeededEntropy(seed))

    for name, generator in GENERATORS.items():
        if generator.seed_function is not None:
            import_hooks.when_imported(name, functools.partial(seed_module, generator))


def make_torch_deterministic(torch: Any) -> None:
    torch.use_deterministic_algorithms(True)
    torch.backends.cudnn.benchmark = False
    torch.backends.cudnn.deterministic = True


def make_tensorflow_deterministic(tensorflow: Any) -> None:
    threads = os.environ["OMP_NUM_THREADS"].partition(",")[0].strip()
    tensorflow.config.experimental.enable_op_determinism()
    tensorflow.config.threading.set_inter_op_parallelism_threads(1)
    tensorflow.config.threading.set_intra_op_parallelism_threads(int(threads) if threads.isdigit() else 1)


def enable_determinism() -> None:
    """The runner has set the thread counts of other libraries in the environment."""
    import_hooks.when_imported("torch", make_torch_deterministic)
    import_hooks.when_imported("tensorflow", make_tensorflow_deterministic)
