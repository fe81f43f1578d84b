"""Lets a DataLoader's workers outlast a SIGTERM to the whole job, so that the loop reaches its savepoint.

A scheduler signals every process. Under PyTorch's handler a worker dies at once, and the loop raises. Ours
replaces that handler (reitos_state/termination.h). A spawned worker has not imported REITOS and may be unable
to, so it runs this file by path; the file therefore imports nothing of ours at its top.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import importlib.util
import os
from collections.abc import Callable
from types import ModuleType
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from reitos.patches.patching import Patch

MODULE = "torch.utils.data._utils.worker"
DEFAULT_S, JOB_NOTICE_MAX_S, MAX_S = 30, 900, 86400  # as in kernel/final_save.py
IN_SPAWNED_WORKER = "__import__('runpy').run_path(path)['prepare_spawned'](extension, pid)"


def _grace_seconds() -> int:
    """At least as long as the loader's process may take to save."""
    timeout = os.environ.get("REITOS_STOP_TIMEOUT", "")
    is_in_job = "SLURM_JOB_END_TIME" in os.environ or "SLURM_JOB_ID" in os.environ
    least = JOB_NOTICE_MAX_S if is_in_job else DEFAULT_S
    return min(max(least, int(timeout) if timeout.isdecimal() else 0), MAX_S)


def _then_outlast(plain: Callable[[], None], extension: Any, find_pid: Callable[[], int]) -> Callable[[], None]:
    def set_handlers() -> None:
        plain()
        with contextlib.suppress(OSError):  # no timer is left, so PyTorch's handler stays
            extension.outlast_termination(find_pid(), _grace_seconds())

    return set_handlers


def prepare_spawned(extension_path: str, pid: int) -> Any:
    """Runs in a spawned worker, while it unpickles its target. Returns that target."""
    module = importlib.import_module(MODULE)
    spec = importlib.util.spec_from_file_location("reitos._state", extension_path)
    assert spec is not None
    handling = module.signal_handling
    handling._set_worker_signal_handlers = _then_outlast(
        handling._set_worker_signal_handlers, importlib.util.module_from_spec(spec), lambda: pid)
    return module._worker_loop


class WorkerLoop(functools.partial[None]):
    """PyTorch's function, except in how it is pickled."""

    def __reduce__(self) -> tuple[Any, ...]:
        from reitos import _state
        return eval, (IN_SPAWNED_WORKER, {"path": __file__, "extension": _state.__file__, "pid": os.getpid()})


def install(patch: Patch, module: ModuleType) -> None:
    from reitos import _state
    handling = module.signal_handling
    patch.replace(handling, "_set_worker_signal_handlers",
                  _then_outlast(handling._set_worker_signal_handlers, _state, os.getppid))
    patch.replace(module, "_worker_loop", functools.wraps(module._worker_loop)(WorkerLoop(module._worker_loop)))
