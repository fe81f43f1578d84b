"""The registry of process-wide random generators, for saving, savepoints, the task cache, tuning and seeding.

States are plain data or NumPy arrays. They are stored, as are the names here, so neither may change. PyTorch's
CUDA generators need the gate, and are in state/pytorch/cuda_random.py.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import importlib
import sys
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any, NamedTuple


class GlobalGenerator(NamedTuple):
    """Each function takes `module` as its first argument."""

    module: str
    image_key: str
    get_state: Callable[[ModuleType], Any]
    set_state: Callable[[ModuleType, Any], object]
    seed_function: str | None = None  # its path in the module
    draw: Callable[[ModuleType], object] | None = None

    @property
    def package(self) -> str:
        return self.module.partition(".")[0]

    def capture(self) -> Any:
        """None if the library is not completely imported, or has no state yet."""
        module = sys.modules.get(self.module)
        if module is None or getattr(getattr(module, "__spec__", None), "_initializing", False):
            return None
        return self.get_state(module)

    def load(self) -> ModuleType:
        """Imports the module, or waits for the thread that is doing so."""
        return importlib.import_module(self.module)

    def restore(self, state: Any) -> None:
        self.set_state(self.load(), state)

    def seed(self, seed: int) -> None:
        assert self.seed_function is not None
        function: Any = sys.modules.get(self.module) or self.load()  # an import hook may be the caller
        for name in self.seed_function.split("."):
            function = getattr(function, name)
        function(seed)


def _fields_in_c(value: object) -> bytes:
    return ctypes.string_at(id(value) + object.__basicsize__, type(value).__basicsize__ - object.__basicsize__)


@functools.lru_cache(1)
def _numpy_state(get_state: Callable[[], object], fields: bytes) -> object:
    return get_state()


def _get_numpy(random: ModuleType) -> object:
    """get_state() takes 0.1 ms, twice per cell. The default generator's whole state lies in two structs."""
    owner = getattr(random.get_state, "__self__", None)
    bits = getattr(owner, "_bit_generator", None)
    if bits is None or type(bits) is not random.MT19937:
        return random.get_state()
    return _numpy_state(random.get_state, _fields_in_c(owner) + _fields_in_c(bits))


def _get_torch(torch: ModuleType) -> bytes:
    state = torch.get_rng_state()
    return ctypes.string_at(state.data_ptr(), state.numel())


def _set_torch(torch: ModuleType, state: bytes) -> None:
    torch.set_rng_state(torch.frombuffer(bytearray(state), dtype=torch.uint8))


def _get_tensorflow(_: ModuleType) -> tuple[int, object] | None:
    context = getattr(sys.modules.get("tensorflow.python.eager.context"), "_context", None)
    if context is None or context._seed is None:
        return None
    return context._seed, context._rng.getstate()


def _set_tensorflow(_: ModuleType, state: tuple[int, object]) -> None:
    context = importlib.import_module("tensorflow.python.eager.context").context()
    context._set_global_seed(state[0])
    context._rng.setstate(state[1])


class _NumbaState(ctypes.Structure):
    """The start of rnd_state_t. Numba's own accessors drop the second number of a Gaussian pair."""

    _fields_ = (
        ("index", ctypes.c_int),
        ("key", ctypes.c_uint * 624),
        ("has_gauss", ctypes.c_int),
        ("gauss", ctypes.c_double),
    )


def _numba_states(helpers: ModuleType) -> list[_NumbaState]:
    """Compiled code has its own `random` and `numpy.random` in each thread; these are the caller's."""
    states = []
    for address in helpers.rnd_get_py_state_ptr(), helpers.rnd_get_np_state_ptr():
        state = _NumbaState.from_address(address)
        if (state.index, state.key[:]) != helpers.rnd_get_state(address) or state.has_gauss not in (0, 1):
            raise RuntimeError("this version of Numba is not supported")
        states.append(state)
    return states


def _get_numba(helpers: ModuleType) -> list[bytes]:
    return [bytes(state) for state in _numba_states(helpers)]


def _set_numba(helpers: ModuleType, saved: list[bytes]) -> None:
    for state, data in zip(_numba_states(helpers), saved, strict=True):
        ctypes.pointer(state)[0] = _NumbaState.from_buffer_copy(data)


PYTHON = GlobalGenerator(
    "random", "random", lambda m: m.getstate(), lambda m, state: m.setstate(state), "seed", lambda m: m.random()
)
NUMPY = GlobalGenerator(
    "numpy.random",
    "numpy_random",
    _get_numpy,
    lambda m, state: m.set_state(state),
    "seed",
    lambda m: m.random(),
)
TORCH = GlobalGenerator(
    "torch", "torch_random", _get_torch, _set_torch, "manual_seed", lambda m: m.rand(1, device="cpu")
)
TENSORFLOW = GlobalGenerator(
    "tensorflow", "tensorflow_random", _get_tensorflow, _set_tensorflow, "random.set_seed"
)
NUMBA = GlobalGenerator("numba._helperlib", "numba_random", _get_numba, _set_numba)

GENERATORS = {generator.module: generator for generator in (PYTHON, NUMPY, TORCH, TENSORFLOW, NUMBA)}


@contextlib.contextmanager
def preserved() -> Iterator[None]:
    """Undoes what the block draws from the generators of Python, NumPy and PyTorch."""
    with contextlib.ExitStack() as stack:
        for generator in PYTHON, NUMPY, TORCH:
            if module := sys.modules.get(generator.module):
                stack.callback(generator.set_state, module, generator.get_state(module))
        yield


def capture() -> dict[str, Any]:
    """The states of the imported libraries, by module."""
    states = {name: generator.capture() for name, generator in GENERATORS.items()}
    return {name: state for name, state in states.items() if state is not None}
