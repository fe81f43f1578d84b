"""Starts the scratch processes of a job, and waits for their outcomes."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile

import reitos
from reitos.autosave.setup import job
from reitos.autosave.setup.job import Job, Outcome
from reitos.autosave.setup.program import SetUpFailed
from reitos.state.idling.restore_check import scratch_environment
from reitos.wording.messages import from_record, message

START = """import sys
sys.path[:] = filter(None, sys.path)
import runpy
runpy.run_path(sys.argv[2] + "/loader.py")["load_package"]()
sys.modules["reitos"].__path__[:] = sys.argv[2:]
from reitos.autosave.setup import scratch
scratch.main(sys.argv[1])
"""


def run(work: Job, directory: str) -> Outcome:
    """Returns the outcome of the edited side, or raises SetUpFailed. The programs start in `directory`."""
    with tempfile.TemporaryDirectory(prefix="reitos-") as folder:
        job.write(folder, job.JOB, work)
        subprocess.run([sys.executable, "-c", START, folder, *reitos.__path__], cwd=directory, check=False,
                       env=scratch_environment(folder), pass_fds=work.control.image + work.edited.image,
                       stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for name in job.CONTROL, job.EDITED:
            outcome: Outcome | None = job.read(folder, name)
            if outcome is None:
                raise SetUpFailed(message("set-up-died"))
            if outcome.failure:
                raise SetUpFailed(from_record(outcome.failure), name == job.EDITED)
        return outcome
