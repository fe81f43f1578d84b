"""Reads the values of one step. The recorder and the verifier share this, so that both read alike."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterable

from reitos.autosave.checking.witness.probes import Probe, Reader
from reitos.autosave.checking.witness.samples import Fingerprint
from reitos.autosave.frames import loss
from reitos.autosave.frames.call_stack import Level
from reitos.resources import gate
from reitos.state.common.reflection import class_name
from reitos.state.objects import built_in
from reitos.state.pytorch import device_barrier

# The threads of these packages change no value that a probe leads to.
SERVICE_PACKAGES = ("reitos.", "ipykernel.", "IPython.", "tqdm.", "multiprocessing.", "torch.", "wandb.",
                    "tensorboard", "debugpy.", "_pydev", "pydevd")
NUMERIC_PACKAGES = "torch", "jax", "tensorflow", "numpy"


def await_devices() -> bool:
    """Waits for the GPUs, whose other streams may be writing a value. Returns False if they cannot be read."""
    return device_barrier.wait() is device_barrier.Outcome.QUIET


def describe_platform() -> dict[str, str]:
    """Returns the GPU's model and the versions of the numeric libraries, which decide how floats are rounded.

    The number of multiprocessors also decides which random numbers a GPU draws. Call await_devices() first.
    """
    found = {}
    for module in () if gate.released() else device_barrier.accelerators():
        if hasattr(module, "get_device_properties"):
            with gate.copying_state():
                gpu = module.get_device_properties(module.current_device())
            found["the GPU"] = f"{gpu.name} ({getattr(gpu, 'multi_processor_count', '?')} multiprocessors)"
    for name in NUMERIC_PACKAGES:
        if version := getattr(sys.modules.get(name), "__version__", None):
            found[name] = str(version)
    return found


def read_values(levels: list[Level], probes: list[Probe], indices: Iterable[int]) -> dict[int, Fingerprint]:
    """Returns the fingerprints of those of the chosen probes that lead to a value."""
    reader = Reader(levels)
    found = {index: reader.read(probes[index]) for index in indices}
    return {index: value for index, value in found.items() if value is not None}


def read_loss(levels: list[Level], name: str) -> tuple[str, float | None]:
    """Returns the name and the value of the loss. With a name, no other variable counts."""
    found = loss.find(levels, name)
    if found is None:
        return name, None
    return found["name"], float(found["value"])


def has_own_threads() -> bool:
    """Returns whether the program has threads that may load batches or draw random numbers."""
    threads = threading.enumerate() if "threading" in sys.modules else []
    for thread in threads:
        if thread is threading.main_thread() or class_name(type(thread))[1] == "_DummyThread":
            continue
        module = getattr(vars(thread).get("_target"), "__module__", None) or class_name(type(thread))[0]
        if not f"{module}.".startswith(SERVICE_PACKAGES):
            return True
    return built_in.has_native_threads()
