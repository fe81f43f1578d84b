"""Prepares an attempt of a job that may have unfinished ones. run_job.c calls main() before the command."""

from __future__ import annotations

import contextlib
import glob
import os
import sys

from reitos import programs
from reitos.script.common import job
from reitos.script.common.earlier_attempts import EarlierAttempts, first_start
from reitos.script.common.job import Attempt
from reitos.wording.messages import message


def _find_starts(attempt: Attempt) -> list[int]:
    """Returns when the job's unfinished runs started, with any arguments, and its killed attempts."""
    folder = glob.escape(attempt.folder)
    starts = [first_start(record) for record in map(job.read_json, glob.glob(f"{folder}/*.resume")) if record]
    for path in glob.glob(f"{folder}/attempt-*/job"):
        with contextlib.suppress(FileNotFoundError):  # it has just ended
            if os.path.dirname(path) != attempt.path:
                starts.append(os.stat(path).st_mtime_ns)
    return starts


def main() -> None:
    attempt = Attempt(sys.argv[1])
    period = EarlierAttempts(attempt.settings["data"], attempt.folder).begin(_find_starts(attempt))
    if period is None:
        return
    job.write_json(f"{attempt.path}/earlier", period._asdict())
    try:
        programs.provide_extension()
    except ImportError as error:
        sys.exit(f"reitos run: {message('python-cannot-save', python=sys.executable, why=error)}")
    from reitos.script.steps import command_files  # it needs the extension
    journal = command_files.journal_of(attempt)
    journal.configure(journal.keeping)
