"""Stops a test's job in a chosen batch, and logs the samples that reach an optimizer step. The ranks import it.

STOP is "KIND COUNT": the launcher gets SIGTERM in the process's COUNT-th batch of that kind.
"""

import collections
import os
import signal
import sys
import time

import torch

_passed = collections.Counter()
_pending = []


def _wait(condition):
    """Without a loop at which the rank could be saved."""
    list(iter(lambda: time.sleep(0.005) or bool(condition()), True))


def note(kind, numbers=()):
    """Call it in each batch."""
    _pending.extend(map(int, numbers))
    _passed[kind] += 1
    service = sys.modules.get("reitos.autosave.service")
    if service and os.environ.get("RANK", "0") == "0":
        service.observe_optimizer_steps()  # with real timers, rank 0 does so long before the first savepoint
    if os.environ.get("STOP") != f"{kind} {_passed[kind]}":
        return
    cell = service._active
    sys.modules["reitos.state.common.timers"].timers.set(further_steps_s=0)
    if torch.distributed.is_initialized():
        torch.distributed.barrier()
    if not cell.ranks or cell.ranks.job.task_port:  # Lightning, or a shell, would take the signal for itself
        keeper = sys.modules["reitos.kernel.current"].keeper
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        keeper.catch_sigterm()
        keeper.request_stop()
    elif os.environ["RANK"] == "0":
        os.kill(os.getppid(), signal.SIGTERM)
    await_stop()


def await_stop(gets_signal=True):
    """Returns once SIGTERM has arrived, at this rank or another, so that all save at their next boundary."""
    cell = sys.modules["reitos.autosave.service"]._active
    sys.modules["reitos.state.common.timers"].timers.set(further_steps_s=0)
    os.makedirs(".cache/waiting", exist_ok=True)
    _wait(lambda: (cell.schedule.urgent or not gets_signal) and (not cell.ranks or cell.ranks._is_open))
    if torch.distributed.is_initialized():
        torch.distributed.barrier()
    cell.watch(library_ready_at=0)
    # The timer has watched a library's frames first, with a delay that outlasts several of these steps.
    [vars(offsets).update(ready_at=0) for offsets in cell._boundaries._watcher.values()]


class Adam(torch.optim.Adam):
    def step(self, closure=None):
        loss = super().step(closure)
        os.write(1, f"used {_pending}\n".encode())
        _pending.clear()
        return loss
