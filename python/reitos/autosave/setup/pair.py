"""Starts the scratch processes of a job (scratch.py), and waits for their outcomes.

A set-up may take any time while it computes or reads. It is ended if it does neither for STALL_S, or if memory
runs out. However the wait ends, also by an interrupt, no process or file remains.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile

import reitos
from reitos.autosave.setup import job, session
from reitos.autosave.setup.job import Job, Outcome
from reitos.autosave.setup.program import SetUpFailed
from reitos.state.common import host_memory
from reitos.state.idling.restore_check import FREE_SHARE_MIN, NO_GPU, scratch_environment
from reitos.state.process import environment
from reitos.wording.messages import from_record, message

STALL_S = 300
PROGRESS_CPU_S = 1.0  # idle threads use less in STALL_S
POLL_S = 0.5
EXIT_S = 30
# Importing these starts no work that a fork would break, and reads no variable that changes what they build.
NUMERICAL = "numpy", "pandas", "scipy.stats", "sklearn.base", "torch", "torch._dynamo", "torchvision"
# These read variables, such as the place of their cache, which a program may set before it imports them.
CONFIGURED = "datasets", "transformers.trainer", "lightning.pytorch", "pytorch_lightning"
THEIR_VARIABLES = re.compile("HF_|HUGGING|TRANSFORMERS_|USE_|XDG_|UNSLOTH|RANK|LOCAL_RANK")

START = """import sys
sys.path[:] = filter(None, sys.path)
import runpy
runpy.run_path(sys.argv[2] + "/loader.py")["load_package"]()
sys.modules["reitos"].__path__[:] = sys.argv[2:]
from reitos.autosave.setup import scratch
from reitos.launch.spawned import make_trial_kernel
scratch.main(sys.argv[1], make_trial_kernel)
"""


def choose_preload(changed_variables: list[str]) -> list[str]:
    """Returns the large libraries of this process that both sides can share."""
    names = list(NUMERICAL)
    if not any(map(THEIR_VARIABLES.match, [*changed_variables, *environment.capture_environment()["changed"]])):
        names += CONFIGURED
    return [name for name in names if "-packages/" in str(getattr(sys.modules.get(name), "__file__", ""))]


def _hash_seed() -> str:
    """Returns the seed with which this process has started, so that sets have the saved run's order."""
    with open("/proc/self/environ", "rb") as file:
        found = re.search(rb"(?:^|\0)PYTHONHASHSEED=(\d+)", file.read())
    return found[1].decode() if found else "0"


def _environment(folder: str) -> dict[str, str]:
    """Returns the environment in which the program has started. devices.py hides the GPUs in another way."""
    first = environment.start["environ"]
    variables = {name: value for name, value in scratch_environment(folder).items() if name not in NO_GPU}
    variables |= {name: first[name] for name in NO_GPU if name in first}
    return variables | {"PYTHONHASHSEED": _hash_seed(), "HYDRA_FULL_ERROR": "1"}  # Hydra would hide the error


def _wait(process: subprocess.Popen[bytes]) -> None:
    used_s = 0.0
    idle_polls = 0  # unlike a deadline, they leave out the time for which the job was suspended
    while not _has_exited(process, POLL_S):
        if host_memory.free_share() < FREE_SHARE_MIN:
            raise SetUpFailed(message("set-up-lacks-memory"))
        members = session.members(process.pid)
        now_s = sum(member.cpu_s for member in members)
        idle_polls += 1
        if abs(now_s - used_s) >= PROGRESS_CPU_S or any(member.is_reading for member in members):
            used_s = now_s
            idle_polls = 0
        if idle_polls * POLL_S > STALL_S:
            raise SetUpFailed(message("set-up-stalled", seconds=STALL_S))


def _has_exited(process: subprocess.Popen[bytes], seconds: float) -> bool:
    try:
        process.wait(seconds)
    except subprocess.TimeoutExpired:
        return False
    return True


def run(work: Job, directory: str) -> tuple[Outcome, Outcome]:
    """Runs both sides in `directory`, and returns their outcomes in order. Raises SetUpFailed."""
    with tempfile.TemporaryDirectory(prefix="reitos-", ignore_cleanup_errors=True) as name:
        folder = os.path.realpath(name)
        job.write(folder, job.JOB, work)
        process = subprocess.Popen([sys.executable, "-c", START, folder, *reitos.__path__], cwd=directory,
                                   env=_environment(folder), pass_fds=work.control.image + work.edited.image,
                                   stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                   stderr=subprocess.DEVNULL, start_new_session=True)
        try:
            _wait(process)
        finally:
            session.kill(process.pid)
            _has_exited(process, EXIT_S)
        control: Outcome | None = job.read(folder, job.CONTROL)
        edited: Outcome | None = job.read(folder, job.EDITED)
        varied: Outcome | None = job.read(folder, job.VARIED)
    if control and not control.is_usable():
        raise SetUpFailed(from_record(control.failure))
    if control is None or edited is None:
        raise SetUpFailed(message("set-up-died"))
    if edited.failure:
        raise SetUpFailed(from_record(edited.failure), is_caused_by_edit=True)
    if edited.sent != control.sent:
        raise SetUpFailed(message("set-up-needs-other-ranks"), is_caused_by_edit=True)
    if control.lacks_input:
        if varied is None:
            raise SetUpFailed(message("set-up-died"))
        if varied.failure:
            raise SetUpFailed(from_record(varied.failure))
        edited.varied = varied.differences
    return control, edited
