"""Reports PyTorch's private memory pools to the gate; src/scheduling/gate/own_cache.h has the reason.

`use_mem_pool()` and the CUDA graphs of `torch.compile` allocate to such pools.
"""

from __future__ import annotations

import ctypes
import functools
from collections.abc import Callable
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch

ALWAYS_RETRIES = (2, 16)  # the first version that is known to

POOLS = Patch("torch._C._cuda_beginAllocate*",
              "With shared GPUs and PyTorch before 2.16, reports private memory pools to the gate.")


def _reporting(begin: Callable[..., object]) -> Callable[..., object]:
    @functools.wraps(begin)
    def report_and_begin(*args: object) -> object:
        ctypes.CDLL(None).reitos_gate_note_private_pool()
        return begin(*args)

    return report_and_begin


def _wrap(torch: Any) -> None:
    if not hasattr(torch, "_C") or torch.__version__ >= ALWAYS_RETRIES:
        return
    for module in torch._C, torch.cuda.memory:
        for name in dir(module):
            if name.startswith("_cuda_beginAllocate"):
                POOLS.replace(module, name, _reporting(getattr(module, name)))


def report_to_gate() -> None:
    import_hooks.when_imported("torch", _wrap)
