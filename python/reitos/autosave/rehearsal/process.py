"""Starts the supervisor of one rehearsal, and reads its result. This is the run's side.

The supervisor is no child of the run (reitos_state/detached.c). They share one memory file, which has first the
job and then the result.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import signal
import sys
import threading
from typing import TYPE_CHECKING

import reitos
from reitos import _state
from reitos.autosave.rehearsal.job import Job, birth_of
from reitos.autosave.verdict import UNCHECKED, Verdict
from reitos.state.common import host_memory
from reitos.state.daemon import sender
from reitos.state.daemon.channel import Descriptor, close_all, memory_file
from reitos.state.idling.restore_check import has_gpu_driver, scratch_environment
from reitos.state.process import environment
from reitos.state.saving.saver import Saver
from reitos.wording.messages import from_record, message

if TYPE_CHECKING:
    from reitos.autosave.running_cell import RunningCell

IMPORTS_MIB = 1024  # allowed for a framework's modules
COPIED_SHARE = 0.1  # of the run's memory, allowed for the objects that are not mapped

START = """import sys
sys.path[:] = filter(None, sys.path)
import runpy
runpy.run_path(sys.argv[2] + "/loader.py")["load_package"]()
sys.modules["reitos"].__path__[:] = sys.argv[2:]
from reitos.autosave.rehearsal import supervisor
from reitos.launch.spawned import make_trial_kernel
supervisor.main(int(sys.argv[1]), make_trial_kernel)
"""


class Postponed(Exception):
    """A rehearsal cannot start now. Its message completes "not checked, because"."""


class Rehearsal:
    """A supervisor that has been started. For any thread."""

    def __init__(self, pid: int, file: int, where: str, version: int) -> None:
        self._pid = pid
        self._birth = birth_of(pid)
        self._file = Descriptor(file)
        self._closing = threading.Lock()
        self._where = where
        self._version = version
        self.cost = "its cost is unknown"
        self.cpu_s = 0.0
        self.classes: list[str] = []  # of the objects that it has loaded
        self.was_cut_short = True  # another attempt may get further

    def _is_running(self) -> bool:
        return self._birth is not None and birth_of(self._pid) == self._birth

    def poll(self) -> Verdict | None:
        """Returns the outcome, once the supervisor has ended."""
        if self._is_running():
            return None
        if os.getpid() == 1:  # a container's first process adopts every orphan
            with contextlib.suppress(ChildProcessError):
                os.waitpid(self._pid, os.WNOHANG)
        result = {}
        with self._closing, contextlib.suppress(ValueError):  # it was killed while it wrote
            if self._file.ours():
                result = json.loads(os.pread(self._file.fd, os.fstat(self._file.fd).st_size, 0))
        if "state" not in result:
            return Verdict(UNCHECKED, message("check-died"), self._where, self._version)
        self.cost = f"{result['cpu_s']:.2f} CPU-seconds, {result['bytes'] >> 20} MiB"
        self.cpu_s = result["cpu_s"]
        self.classes = result.get("classes", [])
        self.was_cut_short = result["was_cut_short"]
        return Verdict(result["state"], from_record(result["why"]), self._where, self._version)

    def close(self) -> None:
        if self._is_running():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGTERM)
        with self._closing:
            self._file.close()


def _require_spare_memory() -> None:
    """The supervisor lets a rehearsal have half of the spare memory."""
    own_mib = host_memory.own_mib()
    expected_mib = min(own_mib, IMPORTS_MIB + COPIED_SHARE * own_mib)
    if host_memory.available(all_cache=True) >> 20 < 2 * expected_mib:
        raise Postponed(message("check-lacks-memory"))


def _spawn(job: Job, file: int) -> int:
    """Returns the supervisor's ID. Our variables go in the job, because they mark a process as the user's."""
    variables = scratch_environment(job.folder)
    ours = {name: variables.pop(name) for name in list(variables) if environment.OURS.fullmatch(name)}
    os.write(file, json.dumps(job._replace(variables=ours)._asdict()).encode())
    arguments = sys.executable, "-c", START, str(file), *reitos.__path__
    entries = (f"{name}={value}" for name, value in variables.items())
    pid: int = _state.spawn_detached(tuple(map(os.fsencode, arguments)), tuple(map(os.fsencode, entries)),
                                     (file, job.lock, *job.image))
    return pid


def start(cell: RunningCell, saver: Saver, unsaved: list[str], local_classes: dict[str, str],
          began: float) -> Rehearsal:
    """Starts to rehearse the last savepoint. Raises Postponed, Refusal, Closed or OSError."""
    execution = cell.execution
    folder = os.path.realpath(os.path.join(cell.files.data, "run", "rehearsal"))
    _require_spare_memory()
    with contextlib.ExitStack() as cleanup:
        with cell.files.unobserved():
            lock = os.open(f"{folder}.lock", os.O_RDWR | os.O_CREAT, 0o600)
        cleanup.callback(os.close, lock)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Postponed(message("check-awaits-turn")) from None
        if cell.durability.holds_exact:  # a question to the store would stall the loop until it is written
            sender.write_deferred()
            raise Postponed(message("check-pending"))
        version = saver.ask("log", limit=0)[0]["autosaves"][execution.last_name]
        image = saver.ask("checkout", version=version)[1]
        cleanup.callback(close_all, image)
        file = memory_file("rehearsal")
        cleanup.callback(os.close, file)
        job = Job(run_pid=os.getpid(), run_birth=birth_of(os.getpid()), image=image, lock=lock, folder=folder,
                  path=environment.start["path"], variables={},
                  script=cell.source if cell.host.is_script else None,
                  file=str(cell.namespace.get("__file__")), argv=list(map(str, sys.argv)), began=began,
                  unsaved=unsaved, local_classes=local_classes, writable=execution.writable_files,
                  lacks_surroundings=has_gpu_driver() or cell.ranks is not None or cell.host.is_guest)
        return Rehearsal(_spawn(job, file), os.dup(file), execution.where or "", version)
