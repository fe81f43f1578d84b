"""Starts a scratch process under its supervisor, and reads the outcome. This is the owner's side.

The supervisor is no child of the owner (reitos_state/detached.c), so the user's os.wait() never meets it.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import re
import signal
import sys
import threading
import time
from typing import Any

import reitos
from reitos import _state
from reitos.resources import known_keys
from reitos.scratch.session import birth_of
from reitos.scratch.supervisor import RESULT_OFFSET, Ending, Limits, Report, Request
from reitos.state.daemon.channel import Descriptor, memory_file
from reitos.state.process import environment

POLL_S = 0.02
EXIT_S = 30
NO_GPU = {"CUDA_VISIBLE_DEVICES": "", "HIP_VISIBLE_DEVICES": "", "ROCR_VISIBLE_DEVICES": "",
          "JAX_PLATFORMS": "cpu"}
GPU_DRIVERS = re.compile(rb"/lib(cuda|amdhip64)\.so")
GATE_PREFIX = "REITOS_GATE_"

START = """import sys
sys.path[:] = filter(None, sys.path)
import runpy
runpy.run_path(sys.argv[2] + "/loader.py")["load_package"]()
sys.modules["reitos"].__path__[:] = sys.argv[2:]
from reitos.launch.spawned import make_trial_kernel
from reitos.scratch import supervisor
supervisor.main(int(sys.argv[1]), make_trial_kernel)
"""


def has_gpu_driver() -> bool:
    with open("/proc/self/maps", "rb") as f:
        return bool(GPU_DRIVERS.search(f.read()))


def scratch_environment(folder: str) -> dict[str, str]:
    """Returns this process's first environment, without GPUs, the CUDA gate or a connection to the daemon."""
    env = {name: value for name, value in environment.start["environ"].items()
           if not name.startswith((GATE_PREFIX, "JPY_PARENT_"))}
    libraries = re.findall("[^: ]+", env.pop("LD_PRELOAD", ""))
    if preload := [path for path in libraries if "libreitos-gate" not in path]:
        env["LD_PRELOAD"] = ":".join(preload)
    if "REITOS_GATE_SOCKET" in os.environ:
        env["REITOS_GATE_INHERIT"] = "off"  # or the gate would put itself back
    return {**env, **NO_GPU, "TMPDIR": folder, "PYTHONDONTWRITEBYTECODE": "1"}


class ScratchProcess:
    """A job that has been started. For any thread. The owner must call close()."""

    def __init__(self, module: str, job: object, folder: str, limits: Limits, *, files: list[int],
                 lock: int | None = None, variables: dict[str, str] | None = None) -> None:
        """Starts the job; Request describes the arguments. Raises OSError.

        The caller keeps its descriptors. `variables` replaces scratch_environment().
        """
        variables = {**(variables or scratch_environment(folder)),
                     known_keys.FOLDER_VARIABLE: known_keys.folder}
        # In /proc, these would mark the supervisor as a process of the user's.
        ours = {name: value for name, value in variables.items()
                if environment.OURS.fullmatch(name) and not name.startswith(GATE_PREFIX)}
        entries = [f"{name}={value}" for name, value in variables.items() if name not in ours]
        ours.pop("REITOS_WRITES", None)
        entries.append("REITOS_WRITES=")  # its writes are not the run's
        request = Request(os.getpid(), birth_of(os.getpid()), module, pickle.dumps(job), folder, files, lock,
                          ours, limits)
        with open(memory_file("scratch"), "r+b") as file:
            file.write(pickle.dumps(Report(Ending.DIED)))  # stays if the supervisor is killed
            file.seek(RESULT_OFFSET)
            pickle.dump(request, file)
            file.flush()
            arguments = sys.executable, "-c", START, str(file.fileno()), *reitos.__path__
            inherited = tuple(fd for fd in (file.fileno(), lock, *files) if fd is not None)
            self.pid: int = _state.spawn_detached(tuple(map(os.fsencode, arguments)),
                                                  tuple(map(os.fsencode, entries)), inherited)
            self._file = Descriptor(os.dup(file.fileno()))
        self._birth = birth_of(self.pid)
        self._closing = threading.Lock()

    def is_running(self) -> bool:
        if self._birth is not None and birth_of(self.pid) == self._birth:
            return True
        if os.getpid() == 1:  # a container's first process adopts every orphan
            with contextlib.suppress(ChildProcessError):
                os.waitpid(self.pid, os.WNOHANG)
        return False

    def finish(self) -> tuple[Report, Any]:
        """Waits within the job's limits. Returns the report, and the result if the job has finished."""
        while self.is_running():
            time.sleep(POLL_S)
        with self._closing:
            if not self._file.ours():  # the user's code or close() has closed it
                return Report(Ending.DIED), None
            with open(self._file.fd, "rb", closefd=False) as file:
                file.seek(0)
                report = pickle.load(file)  # noqa: S301 - from our own process
                if report.ending is not Ending.FINISHED:
                    return report, None
                file.seek(RESULT_OFFSET)
                return report, pickle.load(file)  # noqa: S301

    def close(self, wait_s: float = EXIT_S) -> None:
        """Cancels the job if it still runs, and waits up to `wait_s` for its processes and files to go."""
        if self.is_running():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGTERM)
        with self._closing:
            self._file.close()
        deadline = time.monotonic() + wait_s
        while self.is_running() and time.monotonic() < deadline:
            time.sleep(POLL_S)
