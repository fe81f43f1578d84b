"""`%reitos restart`: a new process, which imports packages again, takes over the variables.

The cell's reply gets a payload. The shim then holds back the queued cells, and puts the kernel to sleep for an
instant (idle.py), which waits until the state is on disk. If saving fails by then, the process stays, the next
cell says so, and the queued cells run in it. The next request starts the new process, so `%reitos release`
frees a GPU in the same way.
"""

from __future__ import annotations

from asyncio import AbstractEventLoop
from collections.abc import Callable
from typing import Any

from reitos.ipython_api import UsageError
from reitos.patches.patching import Patch
from reitos.state.common.event_loop import runs_on
from reitos.state.idling.idle import Idle, StateGaps
from reitos.state.pytorch import device_memory
from reitos.state.saving.cell_tracker import CellTracker
from reitos.wording.messages import message

PAYLOAD = {"source": "reitos_restart"}  # as in src/kernels/shim/kernel_sleep.c

SHUTDOWN = Patch("kernel.do_shutdown", "Keeps the variables when a cell restarts its own kernel.")


def request(shell: Any, idle: Idle, save: Callable[[], object], is_forced: bool) -> None:
    """From a cell. `save` brings the saved state up to date. Raises UsageError if something would be lost."""
    if not runs_on(idle.activity.loop):
        raise UsageError("a subshell cannot restart the kernel")
    idle.is_releasing = False
    device_memory.lift_limits()
    if not idle.recovery.deferred:
        save()
    if faults := list(idle.gaps.saving_faults()):
        device_memory.reset_limits()
        raise UsageError(f"the kernel was not restarted, because its variables cannot be kept: {faults[0]}")
    if not is_forced and (losses := [*idle.gaps.unsaved(), *idle.activity.losses()]):
        device_memory.reset_limits()
        raise UsageError(message("restart-would-lose", losses="".join(f"\n  {loss}" for loss in losses)))
    shell.payload_manager.write_payload(PAYLOAD)


def release(shell: Any, idle: Idle, save: Callable[[], int | None]) -> None:
    """As request(), but nothing may be lost or in doubt, and the restore is tried first."""
    device_memory.lift_limits()
    version = None if idle.recovery.deferred else save()
    losses = idle.reasons()
    if version and not losses:
        losses = idle.check.run_now(version, True)
    if losses:
        device_memory.reset_limits()
        raise UsageError(message("release-would-lose", losses="".join(f"\n  {loss}" for loss in losses)))
    request(shell, idle, save, False)
    idle.is_releasing = True


def follow_do_shutdown(shell: Any, loop: AbstractEventLoop, cells: CellTracker, gaps: StateGaps) -> None:
    """Notebooks call kernel.do_shutdown(True) after installing a package. Its exit would count as a crash."""
    plain = shell.kernel.do_shutdown

    def do_shutdown(restart: bool) -> Any:
        is_cell = runs_on(loop) and cells.busy
        if not restart or not is_cell or any(gaps.saving_faults()):
            return plain(restart)
        device_memory.lift_limits()
        shell.payload_manager.write_payload(PAYLOAD)
        return {"status": "ok", "restart": True}

    SHUTDOWN.replace(shell.kernel, "do_shutdown", do_shutdown)
