"""An array on the mock GPU, through CUDA's driver API. REITOS intercepts these calls as it does PyTorch's."""

import ctypes

import numpy as np
from numpy.typing import NDArray

MOCK_NAME = b"NVIDIA Double"
CU_MEM_ATTACH_GLOBAL = 1


def call(name: str, *arguments: object) -> None:
    error = getattr(ctypes.CDLL("libcuda.so.1"), name)(*arguments)
    if error:
        raise RuntimeError(f"{name} failed with CUDA error {error}")


def open_gpu() -> None:
    name, context = ctypes.create_string_buffer(100), ctypes.c_void_p()
    call("cuInit", 0)
    call("cuDeviceGetName", name, len(name), 0)
    if name.value != MOCK_NAME:
        raise RuntimeError(f"{name.value.decode()} is not the mock GPU; run this notebook with `make demo`")
    call("cuDevicePrimaryCtxRetain", ctypes.byref(context), 0)
    call("cuCtxSetCurrent", context)


def random_values(seed: int, mib: int) -> NDArray[np.uint32]:
    return np.random.default_rng(seed).integers(2**31, size=mib * 2**20 // 4, dtype=np.uint32)


class Array:
    """Keeps no copy of its values on the host."""

    def __init__(self, values: NDArray[np.uint32]) -> None:
        open_gpu()
        address = ctypes.c_uint64()
        call("cuMemAlloc_v2", ctypes.byref(address), ctypes.c_size_t(values.nbytes))
        self.address, self.size = address.value, values.size
        self.write(values)

    def write(self, values: NDArray[np.uint32]) -> None:
        assert values.size <= self.size
        call("cuMemcpyHtoD_v2", ctypes.c_uint64(self.address), values.ctypes, ctypes.c_size_t(values.nbytes))

    def read(self) -> NDArray[np.uint32]:
        values = np.empty(self.size, np.uint32)
        call("cuMemcpyDtoH_v2", values.ctypes, ctypes.c_uint64(self.address), ctypes.c_size_t(values.nbytes))
        return values


class Model:
    """Weights that can be saved, as tensors can. Restored ones return to the GPU at their first use.

    Like a paged optimizer, it also has managed memory, which keeps the driver from checkpointing the process.
    """

    def __init__(self, values: NDArray[np.uint32]) -> None:
        self._weights: Array | NDArray[np.uint32] = values

    def on_gpu(self) -> Array:
        if not isinstance(self._weights, Array):
            self._weights = Array(self._weights)
            address = ctypes.c_uint64()
            call("cuMemAllocManaged", ctypes.byref(address), ctypes.c_size_t(4096), CU_MEM_ATTACH_GLOBAL)
        return self._weights

    def __reduce__(self) -> tuple[type, tuple[NDArray[np.uint32]]]:
        values = self._weights.read() if isinstance(self._weights, Array) else self._weights
        return Model, (values,)
