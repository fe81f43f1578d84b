"""Tests that the saved state can replace the running process, before the kernel exits voluntarily.

A scratch process (scratch.py) restores the current version, and its variables are compared with the kernel's.
That takes as long as a restore, so it runs in the background while the shim keeps asking. The verdict is kept
for that version. Everything here runs on the kernel's loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import re
import shutil
import time
from typing import Any

from reitos.scratch.process import POLL_S, ScratchProcess, has_gpu_driver
from reitos.scratch.supervisor import Ending, Limits, Report
from reitos.state.common.event_loop import runs_on
from reitos.state.common.mark import Mark
from reitos.state.common.names import user_names
from reitos.state.common.notices import Notices
from reitos.state.common.restored import shown
from reitos.state.daemon.channel import Closed, close_all
from reitos.state.daemon.link import Link, Refusal
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.objects.fingerprint import Fingerprint, first_difference, library_globals
from reitos.state.process import environment
from reitos.state.saving.saver import Saver

TIMEOUT_S = 900  # for the checks of other kernels, and again for this one
RETRY_S = 300  # a failure may have been caused by something outside the state
TURN_POLL_S = 0.5  # a whole class may be waiting, and must leave the CPU to the check that runs
PATHS_MAX = 200_000  # of all fingerprints together; further variables only have to load
REASONS_MAX = 5
NEEDS_GPU = re.compile(r"cuda|gpu|nvidia|\bhip\b|rocm", re.I)


def describe_failure(report: Report) -> str:
    if report.ending is Ending.STALLED:
        return f"it did not finish within {TIMEOUT_S} s"
    if report.ending is Ending.LACKED_MEMORY:
        return "there is not enough free memory for it"
    if report.status < 0:
        return f"its process was killed by signal {-report.status}"
    return f"its process exited with status {report.status}"


def judge(result: dict[str, Any], fingerprints: dict[str, Fingerprint]) -> list[str]:
    if "error" in result:
        return [f"a trial restore failed: {result['error']}"]
    failures = dict(result["missing"])
    if has_gpu_driver():  # objects such as a CUDA generator cannot be tested without a GPU
        failures = {name: why for name, why in failures.items() if not NEEDS_GPU.search(why)}
    reasons = [f"{name} could not be restored: {why}" for name, why in failures.items() if shown(name)]
    for name, restored in result["fingerprints"].items():
        if difference := first_difference(fingerprints[name].tables(), restored):
            reasons.append(f"after a restore, {difference}")
    return reasons[:REASONS_MAX]


async def wait_for_lock(path: str) -> int:
    """Returns a descriptor that holds the lock. The caller closes it before it awaits anything, because a cell
    could block the loop for hours."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with open(os.open(path, os.O_RDONLY | os.O_CREAT, 0o600), "rb") as file:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return os.dup(file.fileno())
        await asyncio.sleep(TURN_POLL_S)
    raise TimeoutError(f"those of other kernels took more than {TIMEOUT_S} s")


class RestoreCheck:
    def __init__(self, shell: Any, loop: asyncio.AbstractEventLoop, link: Link, queue: SaveQueue, mark: Mark,
                 notices: Notices, saver: Saver) -> None:
        self._shell, self._loop, self._link = shell, loop, link
        self._queue, self._mark, self._notices = queue, mark, notices
        self._saver = saver
        self.task: asyncio.Task[None] | None = None
        self.process: ScratchProcess | None = None
        self.urgent = False
        self.version: int | None = None  # that `reasons` is about
        self.reasons: list[str] = []
        self.expires = 0.0

    def failures(self) -> list[str]:
        """Reasons to stay awake, if the current version has failed recently."""
        return self.reasons if self.version == self._queue.version and time.monotonic() < self.expires else []

    def has_passed(self) -> bool:
        """Also true while there is no version, because nothing has run."""
        return self.version == self._queue.version and not self.reasons

    def is_running(self, urgent: bool) -> bool:
        if urgent and not self.urgent and self.process is None:
            self.cancel()  # it may be waiting for its turn
        return self.task is not None

    def start(self, urgent: bool) -> None:
        """The current state must be durable. Unless `urgent`, kernels take turns, so that their checks do not
        add up to a shortage of memory."""
        assert self.task is None
        self.urgent = urgent
        self.task = self._loop.create_task(self.run(self._queue.version, urgent))

    def on_pre_execute(self) -> None:
        if runs_on(self._loop):
            self.cancel()

    def cancel(self) -> None:
        """Before the notebook runs code, which would outdate the result."""
        if self.task is not None:
            self.task.cancel()
            self.task = None
        self.stop_process()

    def stop_process(self) -> None:
        process, self.process = self.process, None
        if process is not None:
            process.close()

    def run_now(self, version: int, compares: bool) -> list[str]:
        """Blocks, for a request that occupies the loop, and returns the failures.

        compares: the variables are still those of `version`. Otherwise they only have to load.
        """
        self.cancel()
        if version != self.version or self.reasons:
            try:
                with contextlib.suppress(StopIteration):  # without a task, pause() never yields
                    self.run(version, True, compares).send(None)
            finally:
                self.stop_process()
        return self.reasons

    async def pause(self, seconds: float) -> None:
        if self.task is None:
            time.sleep(seconds)
        else:
            await asyncio.sleep(seconds)

    async def run(self, version: int | None, urgent: bool, compares: bool = True) -> None:
        try:
            fingerprints = {}
            if compares:
                fingerprints = await self.take_fingerprints()
            skipped = {name: found.skipped for name, found in fingerprints.items()}
            failures = judge(await self.restore(version, skipped, urgent), fingerprints)
        except (Refusal, Closed, OSError) as e:
            failures = [f"a trial restore failed: {e}"]
        except Exception as e:  # noqa: BLE001 - the kernel stays awake, and the log has the traceback
            self._notices.log_error("cannot check the saved state")
            failures = [f"a trial restore failed: {type(e).__name__}: {e}"]
        self.version, self.reasons, self.expires = version, failures, time.monotonic() + RETRY_S
        self.task = None

    async def take_fingerprints(self) -> dict[str, Fingerprint]:
        shell, found, paths = self._shell, {}, 0
        shared = library_globals()  # a new process has its own
        for name in list(filter(shown, user_names(shell.user_ns, shell))):
            if paths < PATHS_MAX and name in shell.user_ns:
                found[name] = Fingerprint(name, shell.user_ns[name], skip=lambda _, value: id(value) in shared)
                paths += len(found[name].exact)
                await self.pause(0)
        return found

    async def restore(self, version: int | None, names: dict[str, list[str]], urgent: bool) -> dict[str, Any]:
        """`names`: the variables to describe, each with the paths to skip."""
        lock_path = os.path.join(os.path.dirname(self._link.path), "trial-restore.lock")
        with contextlib.ExitStack() as cleanup:
            folder = os.path.join(os.path.dirname(self._mark.path), "trial")
            os.makedirs(folder, 0o700, exist_ok=True)
            cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
            with contextlib.ExitStack() as inherited:
                lock = None
                if not urgent:
                    lock = await wait_for_lock(lock_path)
                    inherited.callback(os.close, lock)
                image = self._saver.ask("checkout", version=version)[1]
                inherited.callback(close_all, image)
                job = {"image": image, "names": names, "path": environment.start["path"]}
                process = self.process = ScratchProcess("reitos.state.idling.scratch", job, folder,
                                                        Limits(TIMEOUT_S, TIMEOUT_S), files=image, lock=lock)
            while process.is_running():
                await self.pause(POLL_S)
            report, result = process.finish()
            self.stop_process()
            return result or {"error": describe_failure(report)}
