"""Each worker of a context with `gpu=` is a background job in the GPU queue (src/scheduling/gpu/gpu_job.c)."""

from __future__ import annotations

import ctypes
import os
import subprocess
import time

from reitos.contexts.errors import SetupError
from reitos.programs import find_program
from reitos.resources import gate

POLL_S = 0.05
RETRY_S = 1.0  # after a restore was denied
CHECK_TIMEOUT_S = 60
SOCKET_VARIABLE, TENANT_VARIABLE = "REITOS_GATE_SOCKET", "REITOS_GATE_TENANT"
BACKGROUND_PREFIX = "exec:sticky:"
YIELD_NONE, YIELD_PAUSE, YIELD_EXIT = range(3)  # enum gate_yield


def command_prefix(gpus: int) -> list[str]:
    """What to put before a worker's command so that it runs under the gate. Raises SetupError."""
    if not gpus or os.environ.get(SOCKET_VARIABLE):
        return []
    prefix = [find_program("reitos"), "exec", "--gpus", str(gpus), "--"]
    check = subprocess.run([*prefix, "true"], capture_output=True, text=True, timeout=CHECK_TIMEOUT_S)
    if check.returncode:
        raise SetupError(
            f"cannot request gpu={gpus}: {check.stderr.strip()}\n"
            "Without gpu=, workers use the GPUs that this process sees."
        )
    return prefix


class Lease:
    """Create it in the worker, before CUDA is initialized."""

    def __init__(self, gpus: int) -> None:
        os.environ[TENANT_VARIABLE] = f"{BACKGROUND_PREFIX}{os.getpid()}"
        os.environ[gate.VISIBLE] = gate.placeholder(gpus)
        self._yield_request = getattr(ctypes.CDLL(None), "reitos_gate_yield_request", lambda: YIELD_NONE)

    def must_pause(self) -> bool:
        return self._yield_request() != YIELD_NONE or gate.released()

    def must_exit(self) -> bool:
        return self._yield_request() == YIELD_EXIT

    def yield_and_resume(self) -> bool:
        """Stays off the GPU while others need it, then queues for it. Returns False if it must exit."""
        while self.must_pause():
            if self.must_exit():
                return False
            if gate.released():
                self._await_restore()
            else:
                time.sleep(POLL_S)
        return True

    def _await_restore(self) -> None:
        gate.request_restore(True)
        while gate.released() and gate.restore_requested():
            time.sleep(POLL_S)
        gate.request_restore(False)
        if gate.released():
            time.sleep(RETRY_S)
