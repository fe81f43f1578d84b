"""Makes the GPU of a future job appear in a process that has none: answers queries, and reports real use.

This is not part of the CUDA gate, because NVIDIA's runtime starts only on a real driver.
"""

from __future__ import annotations

import ctypes
import functools
import os
import sys
from collections.abc import Callable
from typing import Any

from reitos.demand.profile import Profile
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.resources import gate
from reitos.state.common.notices import Notices
from reitos.state.common.user_code import is_users_frame
from reitos.wording.messages import message

DRIVER = "libcuda.so"
UNDETECTED = {"jax": "JAX", "tensorflow": "TensorFlow", "cupy": "CuPy", "numba.cuda": "Numba"}
CAPTURE_CHECKS = "_accelerator_graph_capture_health_check", "_cuda_graph_capture_health_check"

_open_library = vars(ctypes)["_dlopen"]

GPU_USE = Patch("ctypes._dlopen; torch.cuda's queries and initialization",
                "With GPU jobs on demand, detects the first use of a GPU on a host without one.")


@functools.cache
def _has_local_gpu() -> bool:
    try:
        driver = ctypes.CDLL(None, handle=_open_library(f"{DRIVER}.1", ctypes.DEFAULT_MODE))
    except OSError:
        return False
    return bool(driver.cuInit(0) == 0)


def _is_probing() -> bool:
    """Libraries try to load the driver to learn whether there is one."""
    frame = sys._getframe(2)
    while frame.f_back is not None and frame.f_globals.get("__name__") == "ctypes":
        frame = frame.f_back
    return not is_users_frame(frame)


class DeviceProperties:
    """Stands for PyTorch's. It may be saved, and asks the real device for what the profile lacks."""

    def __getattr__(self, name: str) -> object:
        torch = sys.modules.get("torch")
        if torch is None or name.startswith("_") or not hasattr(torch._C._CudaDeviceProperties, name):
            raise AttributeError(name)
        torch.cuda.init()
        return getattr(torch.cuda.get_device_properties(0), name)

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={value!r}" for name, value in {"name": self.name, **vars(self)}.items())
        return f"_CudaDeviceProperties({fields})"


class RemoteGpu:
    """`on_use` is called, on any thread, before a call that needs the GPU. If it returns, that call fails."""

    def __init__(self, profile: Profile, notices: Notices) -> None:
        self._profile, self._notices = profile, notices
        self._visible = os.environ.get(gate.VISIBLE)
        self._reported: set[str] = set()
        self.on_use: Callable[[], None] = lambda: None
        GPU_USE.replace(ctypes, "_dlopen", self._open_library)
        import_hooks.when_imported("torch", self._hook_torch)
        if preloaded := getattr(sys.meta_path[0], "hidden", {}).get("torch"):  # see launch/stash.py
            self._hook_torch(preloaded)

    def applies(self) -> bool:
        """False if this host has a GPU, or the notebook has hidden all GPUs."""
        visible = os.environ.get(gate.VISIBLE)
        return not (visible != self._visible and visible in ("", "-1")) and not _has_local_gpu()

    def report_undetected(self, what: str) -> None:
        if what not in self._reported and self.applies():
            self._reported.add(what)
            self._notices.show(message("job-needs-request", what=what), True)

    def report_undetected_libraries(self) -> None:
        for module in UNDETECTED.keys() & sys.modules.keys():
            self.report_undetected(UNDETECTED[module])

    def _open_library(self, name: object, *mode: int) -> object:
        if mode and mode[0] & os.RTLD_NOLOAD:  # it only asks whether that is loaded, as a run's status does
            return _open_library(name, *mode)
        if str(name).startswith(DRIVER) and not _is_probing() and self.applies():
            self.on_use()
        return _open_library(name, *mode)

    def _replace(self, owner: object, name: str, answer: Callable[..., object]) -> None:
        """answer() gets the original function and its arguments."""
        original = getattr(owner, name, None)
        if original is None:  # in this version of PyTorch
            return

        @functools.wraps(original)
        def call(*args: object, **options: object) -> object:
            if self.applies():
                return answer(original, *args, **options)
            return original(*args, **options)

        GPU_USE.replace(owner, name, call)

    def _hook_torch(self, torch: Any) -> None:
        if not torch.version.cuda:
            return

        def use(original: Callable[..., object], *args: object) -> object:
            self.on_use()
            return original(*args)

        def select(original: Callable[[int], object], index: int) -> None:
            if index != 0:
                use(original, index)

        def describe(original: Callable[[object], object], device: object = None) -> object:
            if torch.cuda._get_device_index(device, optional=True) != 0:
                return original(device)
            properties = DeviceProperties()
            vars(properties).update(self._profile.known())
            return properties

        def start_without_pinning(original: Callable[..., None], iterator: Any, loader: object) -> None:
            original(iterator, loader)
            iterator._pin_memory = False

        # These follow from the request: a kernel moves to a job with a lease of one GPU.
        self._replace(torch._C, "_cuda_getDeviceCount", lambda _: 1)
        self._replace(torch.cuda, "_device_count_nvml", lambda _: 1)
        self._replace(torch.cuda, "current_device", lambda _: 0)
        self._replace(torch._C, "_cuda_setDevice", select)
        self._replace(torch._C, "_cuda_resetPeakMemoryStats", select)
        self._replace(torch.cuda, "get_device_properties", describe)
        self._replace(torch._C, "_cuda_init", use)
        # Work on the CPU would start CUDA for these.
        for name in CAPTURE_CHECKS:
            self._replace(torch.optim.Optimizer, name, lambda *_: None)
        self._replace(torch._C, "_cuda_isCurrentStreamCapturing", lambda _: False)
        self._replace(torch.utils.data.dataloader._BaseDataLoaderIter, "__init__", start_without_pinning)
