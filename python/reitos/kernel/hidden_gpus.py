"""Explains results that differ because the gate shows a kernel fewer GPUs than its host has.

The shim says so once, when CUDA is initialized (src/scheduling/gpu/tenant_visibility.c). PyTorch can count GPUs
before that, and a cell that fails much later needs the remedy beside its error.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from typing import TYPE_CHECKING

from reitos.resources import gate
from reitos.wording.messages import message

if TYPE_CHECKING:
    from IPython.core.interactiveshell import ExecutionResult

HOST_GPUS = "REITOS_GATE_HOST_GPUS"
COUNTS = re.compile(r"\bdevice_count\(|\bgetDeviceCount\(")
BAD_ORDINAL = re.compile(r"invalid device (ordinal|id|index|argument)|device_count\(\) is", re.IGNORECASE)


def _depends_on_count(result: ExecutionResult) -> bool:
    arguments = getattr(result.error_in_exec, "args", ())
    if any(isinstance(text, str) and BAD_ORDINAL.search(text) for text in arguments):
        return True
    return bool(COUNTS.search(result.info.raw_cell))


def explain(show: Callable[[str, bool], None], result: ExecutionResult | None) -> None:
    """Call after each cell. show() takes a notice, and whether it is a warning."""
    setting, installed = os.environ.get(gate.VISIBLE, ""), int(os.environ.get(HOST_GPUS, "0"))
    visible = setting.count(",") + 1
    is_gates_choice = setting == gate.placeholder(visible)
    if is_gates_choice and visible < installed and result is not None and _depends_on_count(result):
        show(message("gpu-hidden", visible=visible, installed=installed), not result.success)
