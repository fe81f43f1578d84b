"""Takes the fingerprint of one number, array or random generator, without running any of the user's code.

The elements that are read depend only on an array's shape. In host memory, up to HOST_ELEMENTS are spread over
the array. On a device, a few neighbouring ones are copied, which needs no kernel and no device memory.
"""

from __future__ import annotations

import array
import contextlib
import enum
import itertools
import math
import operator
import random
import sys
import zlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from reitos.resources import gate
from reitos.state.common.reflection import class_name, is_a, is_ndarray, lookup
from reitos.state.objects import attributes, weights
from reitos.state.pytorch import cuda_random, device_barrier

HOST_ELEMENTS = 512
DEVICE_ELEMENTS_MIN = 8
DEVICE_ELEMENTS_MAX = 64
DEVICE_SHARE = 1 / 16384  # of an array's elements, within those bounds
WHOLE_COPY_ELEMENTS = 1024  # JAX and TensorFlow would compile or launch a kernel to take a part
SUMS = 4
# The factors of a sum's terms. A plain sum would miss changes that cancel, such as the gradient of a softmax.
FACTORS = [1 - index * math.sqrt(0.5) % 0.5 for index in range(HOST_ELEMENTS // SUMS)]
ROUNDING_ULPS = 8
ROUNDING_MAX = 2.0 ** -7  # relative; ROUNDING_ULPS of bfloat16 would be a real difference
EPSILONS = {1: 2.0 ** -3, 2: 2.0 ** -8, 4: 2.0 ** -23, 8: 2.0 ** -52}  # by the bytes of a float
FOREIGN_ARRAYS = {("jaxlib", "ArrayImpl"), ("tensorflow", "EagerTensor"), ("tensorflow", "ResourceVariable"),
                  ("cupy", "ndarray")}


class Kind(enum.Enum):
    NUMBER = enum.auto()  # also an array with one element, and a list or dict of numbers
    ARRAY = enum.auto()
    PARAMETER = enum.auto()  # a trainable weight (state/objects/weights.py)
    GENERATOR = enum.auto()


class Fingerprint(NamedTuple):
    """`digest` tells whether two values are equal, and `sums` how far apart they are."""

    digest: int
    sums: list[float]  # of interleaved parts of the elements that were read, times FACTORS
    rounding: float  # by how much rounding alone may change a sum; 0 for integers and generators
    is_on_device: bool = False


def _summarize(numbers: list[Any], shape: tuple[int, ...], epsilon: float,
               is_on_device: bool = False) -> Fingerprint:
    values = array.array("d", numbers)
    digest = zlib.crc32(values, zlib.crc32(repr(shape).encode()))
    if not epsilon:
        digest = zlib.crc32(repr(numbers[:SUMS]).encode(), digest)  # a double drops the last bits of a hash
    sums = [sum(map(operator.mul, values[start::SUMS], FACTORS)) for start in range(min(SUMS, len(values)))]
    rounding = 0.0
    if epsilon:
        largest = max(max(values, default=0), -min(values, default=0), sys.float_info.min)
        rounding = min(ROUNDING_ULPS * epsilon, ROUNDING_MAX) * largest * math.sqrt(max(1, len(values) / SUMS))
    return Fingerprint(digest, sums, rounding, is_on_device)


def _stride(size: int) -> int:
    """Returns the distance between elements. It is odd, so that they lie in different columns."""
    return 1 if size <= HOST_ELEMENTS else math.ceil(size / HOST_ELEMENTS) | 1


def _window(shape: tuple[int, ...]) -> tuple[int | slice, ...]:
    """Returns the index of the elements that are read on a device."""
    if not shape:
        return ()
    count = min(max(int(math.prod(shape) * DEVICE_SHARE), DEVICE_ELEMENTS_MIN), DEVICE_ELEMENTS_MAX)
    start = max(0, shape[-1] - count) // 3
    return *(length // 2 for length in shape[:-1]), slice(start, start + count)


# ---- Python and NumPy ----

def _as_number(value: Any) -> int | float | None:
    kind = type(value)
    if kind is float or kind is bool:
        return float(value) if kind is float else int(value)
    if kind is int:
        return int(value) if value.bit_length() < 64 else int(value % (1 << 61) - 1)
    numpy = sys.modules.get("numpy")
    if is_a(value, getattr(numpy, "generic", ())) and value.dtype.kind in "fiub":
        return float(value) if value.dtype.kind == "f" else int(value)
    return None


def _is_series(value: Any) -> bool:
    """Returns whether the value is a sequence of numbers, or a table of them whose keys are no names."""
    if type(value) in (list, tuple):
        return bool(value) and _as_number(value[0]) is not None and _as_number(value[-1]) is not None
    if is_a(value, dict) and dict.__len__(value):
        key, first = next(iter(dict.items(value)))
        return type(key) is not str and _as_number(first) is not None
    return False


def _of_numbers(items: list[Any], shape: tuple[int, ...]) -> Fingerprint:
    numbers = [number for number in map(_as_number, items) if number is not None]
    floats = [number for number in numbers if type(number) is float]
    if not floats:
        return _summarize(numbers, shape, 0)
    is_single = array.array("f", floats).tolist() == floats  # as after tensor.item()
    return _summarize(numbers, shape, EPSILONS[4 if is_single else 8])


def _of_series(value: Any) -> Fingerprint:
    if is_a(value, dict):
        return _of_numbers(list(itertools.islice(dict.values(value), HOST_ELEMENTS)), (dict.__len__(value),))
    return _of_numbers(list(value[::-_stride(len(value))]), (len(value),))


def _of_ndarray(value: Any, is_on_device: bool = False) -> Fingerprint | None:
    is_float = value.dtype.kind == "f" or value.dtype.name == "bfloat16"
    if not is_float and value.dtype.kind not in "iub":
        return None
    part = value.flat[::_stride(value.size)]
    if is_float:
        epsilon = EPSILONS.get(value.dtype.itemsize, EPSILONS[8])
        return _summarize(part.astype("float64").tolist(), value.shape, epsilon, is_on_device)
    return _summarize(part.tolist(), value.shape, 0, is_on_device)


# ---- other libraries' arrays ----

@contextlib.contextmanager
def _without_modes(torch: Any) -> Iterator[None]:
    with torch._C.DisableTorchFunction(), torch._C._DisableTorchDispatch():
        yield


def _plain_tensor(value: Any) -> Any:
    """Returns a tensor that has its own elements: the value, this rank's shard of it, or None."""
    torch = sys.modules.get("torch")
    if not is_a(value, getattr(torch, "Tensor", ())):
        return None
    assert torch is not None
    value = attributes.instance_dict(value).get("_local_tensor", value)
    if lookup(type(value), "__torch_dispatch__") is not lookup(torch.Tensor, "__torch_dispatch__"):
        return None
    with _without_modes(torch):
        if value.layout is not torch.strided or value.is_nested or value.is_quantized or value.is_complex():
            return None
        if value.is_meta or not torch._C._has_storage(value) or not value.numel():
            return None
        return value if value.untyped_storage().nbytes() else None  # FSDP frees it between steps


def _of_tensor(tensor: Any) -> Fingerprint | None:
    torch = sys.modules["torch"]
    with _without_modes(torch):
        tensor = tensor.detach()
        shape = tuple(tensor.shape)
        size = tensor.numel()
        epsilon = EPSILONS[tensor.element_size()] if tensor.is_floating_point() else 0
        if not tensor.is_cpu:
            part = tensor[_window(shape)]
            if not part.is_contiguous() or gate.released():
                return None
            with gate.copying_state():
                return _summarize(part.cpu().view(-1).tolist(), shape, epsilon, is_on_device=True)
        if tensor.is_contiguous():
            part = tensor.view(-1)[::_stride(size)]
        else:
            part = torch.take(tensor, torch.arange(0, size, _stride(size), device="cpu"))
        return _summarize(part.tolist(), shape, epsilon)


def _library_of(value: object) -> str:
    """Returns the name of the library if the value is one of FOREIGN_ARRAYS, or else ""."""
    module, name = class_name(type(value))
    package = str(module).partition(".")[0]
    return package if (package, name) in FOREIGN_ARRAYS else ""


def _of_foreign_array(value: Any, library: str) -> Fingerprint | None:
    numpy = sys.modules["numpy"]
    if library == "jaxlib":
        if value.is_deleted() or len(value.devices()) != 1:
            return None
        is_on_device = next(iter(value.devices())).platform != "cpu"
    else:
        is_on_device = library == "cupy" or "CPU" not in value.device
    if library == "jaxlib" and not is_on_device:
        return _of_ndarray(numpy.asarray(value))  # this copies nothing
    shape = tuple(value.shape)
    if None in shape or math.prod(shape) > WHOLE_COPY_ELEMENTS or gate.released():
        return None
    with gate.copying_state():
        if library == "cupy":
            return _of_ndarray(value.get(), True) if value.flags.c_contiguous else None
        if library == "tensorflow" and value.dtype.name in ("resource", "variant"):
            return None
        return _of_ndarray(numpy.asarray(value), is_on_device)


# ---- random generators ----

def _generator_classes() -> tuple[type, ...]:
    numpy_random = sys.modules.get("numpy.random")
    found = [getattr(numpy_random, "Generator", None), getattr(numpy_random, "RandomState", None),
             getattr(sys.modules.get("torch"), "Generator", None)]
    return random.Random, *filter(None, found)


def _flatten(state: Any) -> bytes:
    """Returns the bytes of a NumPy generator's state."""
    if type(state) is dict:
        return b"".join(_flatten(state[key]) for key in sorted(state))
    return bytes(state.tobytes()) if hasattr(state, "tobytes") else repr(state).encode()


def _of_generator(generator: Any) -> Fingerprint | None:
    is_on_cpu = True
    if type(generator) is random.Random:
        state = array.array("Q", generator.getstate()[1]).tobytes()
    elif class_name(type(generator))[0].startswith("torch"):
        if generator.device.type != "cpu" and gate.released():
            return None
        with _without_modes(sys.modules["torch"]):
            is_on_cpu = generator.device.type == "cpu"
            state = bytes(generator.get_state().tolist()) if is_on_cpu else cuda_random.read_state(generator)
    elif hasattr(generator, "bit_generator"):
        state = _flatten(generator.bit_generator.state)
    else:
        state = _flatten(generator.get_state(legacy=False))
    return Fingerprint(zlib.crc32(state), [], 0, not is_on_cpu)


def global_generators() -> dict[str, object]:
    """Returns the libraries' own generators, by the names that a notice shows."""
    found: dict[str, object] = {"random": getattr(random.random, "__self__", None)}
    if legacy := sys.modules.get("numpy.random.mtrand"):
        found["numpy.random"] = getattr(legacy, "_rand", None)
    if torch := sys.modules.get("torch"):
        found["torch.random"] = getattr(torch, "default_generator", None)
    for module in device_barrier.accelerators():
        for index, generator in enumerate(getattr(module, "default_generators", ())):
            found[f"{module.__name__}.default_generators[{index}]"] = generator
    return found


# ---- any value ----

def classify(value: Any) -> Kind | None:
    """Returns what kind of fingerprint the value has, if any."""
    if _as_number(value) is not None or _is_series(value):
        return Kind.NUMBER
    if type(value) in _generator_classes():
        return Kind.GENERATOR
    if (tensor := _plain_tensor(value)) is not None:
        with _without_modes(sys.modules["torch"]):
            if weights.is_trainable(value):
                return Kind.PARAMETER
            return Kind.ARRAY if tensor.numel() > 1 else Kind.NUMBER
    if weights.is_keras_variable(value) and weights.is_trainable(value):
        return Kind.PARAMETER
    if is_ndarray(value) or _library_of(value):  # not a memmap, which would read its file
        shape = tuple(value.shape)
        return Kind.NUMBER if shape in ((), (1,)) else Kind.ARRAY
    return None


def take(value: Any) -> Fingerprint | None:
    """Returns the fingerprint of a value, or None if it has none. The caller has waited for the devices."""
    if weights.is_keras_variable(value):
        value = value._value  # the back end's array; None while fit() has passed it to JAX
    if (number := _as_number(value)) is not None:
        return _of_numbers([number], ())
    if _is_series(value):
        return _of_series(value)
    if type(value) in _generator_classes():
        return _of_generator(value)
    if (tensor := _plain_tensor(value)) is not None:
        return _of_tensor(tensor)
    if is_ndarray(value):
        return _of_ndarray(value)
    if library := _library_of(value):
        return _of_foreign_array(value, library)
    return None
