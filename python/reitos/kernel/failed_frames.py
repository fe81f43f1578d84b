"""Frees the GPU memory that the traceback of an out-of-memory error holds, when the next cell starts.

IPython keeps the last error for %debug, and with it every local variable of the failed calls. After a batch
that was too large, those fill the GPU, so that a smaller batch would fail too. Other errors stay as they are.
"""

from __future__ import annotations

import gc
import re
import sys
from typing import Any

from reitos.state.restoring import placement

ERROR_CLASSES = "OutOfMemoryError", "ResourceExhaustedError"  # of PyTorch and CuPy; of TensorFlow
ERROR_TEXT = re.compile(r"(CUDA|HIP)\b.*out of memory|CUDA_ERROR_OUT_OF_MEMORY|_STATUS_ALLOC_FAILED"
                        r"|RESOURCE_EXHAUSTED")
DEBUGS = re.compile(r"^\s*%?(debug|tb)\s*$|%(debug|tb)\b|\b(pm|post_mortem)\(|\blast_(traceback|value|exc)\b",
                    re.MULTILINE)
LAST_ERROR = "last_type", "last_value", "last_traceback", "last_exc"  # attributes of sys


def _list_causes(last: BaseException) -> list[BaseException]:
    """Returns the error and those that have led to it."""
    errors = [last]
    for error in errors:
        for cause in error.__cause__, error.__context__:
            if cause is not None and not any(cause is known for known in errors):
                errors.append(cause)
    return errors


def _is_out_of_gpu_memory(error: BaseException) -> bool:
    if any(cls.__name__ in ERROR_CLASSES for cls in type(error).__mro__):
        return True
    return any(ERROR_TEXT.search(text) for text in error.args if type(text) is str)


def are_held() -> bool:
    """Returns whether the last error is one that release() forgets."""
    last = getattr(sys, "last_value", None)
    return isinstance(last, BaseException) and any(map(_is_out_of_gpu_memory, _list_causes(last)))


def release(shell: Any, source: str) -> None:
    """Forgets the last error if a GPU ran out of memory, unless the cell with this source debugs it."""
    if not are_held() or DEBUGS.search(source):
        return
    errors = _list_causes(vars(sys)["last_value"])
    placement.drop_locals_of_last_error()
    # A cleared frame still refers to its function, and so to the variables of a closure.
    for error in errors:
        error.__traceback__ = None
    for name in LAST_ERROR:
        vars(sys).pop(name, None)
    shell.InteractiveTB.tb = None
    gc.collect()
