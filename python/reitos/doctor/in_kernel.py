"""Functions that the cells of the saving checks call. Only a test kernel or rank imports this module."""

import ctypes
import os
import signal
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

from reitos import _state
from reitos.autosave.saving.timing.schedule import RESUMABLE_SHARE
from reitos.kernel import current
from reitos.state.pytorch import replicas
from reitos.state.pytorch.device_digest import DigestKernel

from . import driver
from .session import require
from .workloads import KILL_STEP, SAVE_STEP

ROUND_S = 60  # for a rank's timer to see a round
STORE_TIMEOUT_S = 3600  # the limit of --timeout, which applies to the whole cell


def _keeper() -> Any:
    require(current.keeper, "the kernel saves no state")
    return current.keeper


def _wait_until_durable() -> None:
    queue = _keeper().queue
    require(queue.wait_until_durable(queue.seq, STORE_TIMEOUT_S), "the daemon does not answer")
    require(not queue.failures, "a save failed: " + "; ".join(reason for _, reason in queue.failures))


def request_savepoint(pauses: list[float] | None = None) -> None:
    """Makes a savepoint due at the loop's next iteration, and appends the seconds that it takes to `pauses`."""
    _wait_until_durable()
    cell, started, is_pending = _keeper().autosave.running, time.perf_counter(), True

    def on_saved() -> None:
        nonlocal is_pending
        if is_pending and pauses is not None:
            pauses.append(time.perf_counter() - started)
        is_pending = False

    cell.saved.subscribe(on_saved)
    cell.schedule.expire()
    cell.watch(library_ready_at=0)


def find_doubts() -> list[str]:
    """Returns why the running cell's last savepoint would not continue exactly. It must have tried one."""
    execution = _keeper().autosave.running.execution
    require(execution.where or execution.obstacle, execution.describe())
    return [str(why) for why in (execution.obstacle, execution.caveat) if why]


def cue(first_pid: int, step: int) -> None:
    """Saves and kills the first process. Its successor only reports its steps."""
    if os.getpid() != first_pid:
        print("continued step", step)
    elif step == SAVE_STEP:
        request_savepoint()
    elif step == KILL_STEP:
        _wait_until_durable()
        execution = _keeper().autosave.running.execution
        require(execution.where, execution.describe())
        os.kill(first_pid, signal.SIGKILL)


def request_round() -> None:
    """Call it on all ranks. They take a savepoint together when this iteration ends."""
    _wait_until_durable()
    cell, barrier = _keeper().autosave.running, sys.modules["torch.distributed"].barrier
    cell.execution.where = None  # so that await_round() cannot take the last savepoint for this one
    barrier()
    cell.schedule.requested, deadline = True, time.monotonic() + ROUND_S
    while not cell.schedule.resumable_is_due():
        require(time.monotonic() < deadline, "the ranks did not agree to take a savepoint")
        time.sleep(0.005)
    cell.schedule.requested = False
    barrier()
    cell.watch(library_ready_at=0)


def await_round() -> None:
    """Returns once the savepoint of request_round() is stored."""
    _wait_until_durable()
    execution = _keeper().autosave.running.execution
    require(execution.where, execution.describe())


def _require_free_buckets() -> None:
    """Fails if reading the layout of DDP's buckets allocates GPU memory."""
    cuda = sys.modules["torch"].cuda
    if not cuda.is_initialized():
        return
    before = cuda.memory_stats()["allocation.all.allocated"]
    for model, wiring in replicas._wirings.items():
        replicas._read_layout(model, wiring)
    require(cuda.memory_stats()["allocation.all.allocated"] == before,
            "reading DDP's buckets allocates memory, so a full GPU would take no savepoint")


def cue_ranks(step: int) -> None:
    """As cue(). It kills rank 1, and torchrun restarts all."""
    if os.environ["TORCHELASTIC_RESTART_COUNT"] != "0":
        os.write(1, f"continued step {step}\n".encode())
    elif step == SAVE_STEP:
        _require_free_buckets()
        request_round()
    elif step == KILL_STEP:
        await_round()
        sys.modules["torch.distributed"].barrier()
        if os.environ["RANK"] == "1":
            os.kill(os.getpid(), signal.SIGKILL)


def savepoint_interval(pause: float) -> float:
    """Seconds between savepoints that each take `pause` seconds."""
    return float(max(_keeper().autosave.interval, pause / RESUMABLE_SHARE))


def measure_rate(mib: int, action: Callable[[], object]) -> float:
    """In GiB/s: the median of three runs."""
    seconds = []
    for _ in range(3):
        started = time.perf_counter()
        action()
        seconds.append(time.perf_counter() - started)
    return mib / 1024 / statistics.median(seconds)


def measure_digests(address: int, mib: int) -> float:
    """Compares the GPU's digests of that memory with the host's. Returns the rate of the former."""
    digests, size = DigestKernel(), mib * driver.MIB
    digests.check()
    host = ctypes.create_string_buffer(size)
    driver.cuda("cuMemcpyDtoH_v2", host, ctypes.c_uint64(address), ctypes.c_size_t(size))
    require(digests.digests([(address, size)]) == [_state.piece_digests(host)],
            "the GPU's digests differ from the host's")
    return measure_rate(mib, lambda: digests.digests([(address, size)]))
