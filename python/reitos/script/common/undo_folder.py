"""Keeps a run's undo logs beside its run file, where the next node of a cluster finds them.

The mirror takes savepoints to that node, but no undo logs, and a shared working folder still has whatever the
run wrote after its savepoint. The place is chosen when a run starts, and stays the same until it ends. If the
folder cannot be made, the logs are in the data folder. A job on several hosts has its own (ranks/hosts.py).
"""

from __future__ import annotations

import os
import shutil

from reitos import script
from reitos.kernel.keeper import Keeper
from reitos.resources import job_values
from reitos.script.common import dry_run
from reitos.script.common.run_file import RunFile

SUFFIX = ".undo.resume.d"  # its ending keeps the folder out of the undo and the mirror


def path_of(file: RunFile) -> str:
    return file.path.removesuffix(".resume") + SUFFIX


def _may_change_nodes(keeper: Keeper, file: RunFile) -> bool:
    """Returns whether the run may continue with this run file, but with another data folder."""
    if keeper.carrier is None or script.notices_file:  # it has no mirror, or belongs to a cell
        return False
    return job_values.is_batch_job() or keeper.carrier.rules.is_shared(os.path.realpath(file.path))


def choose(keeper: Keeper, file: RunFile, goes_back: bool) -> None:
    """Decides where the run's undo logs are. Call it before any of them is read."""
    folder = path_of(file)
    if file.earlier:
        if os.path.isdir(folder):
            keeper.files.keep_logs_in(folder)
        return
    if dry_run.is_requested():
        return
    if goes_back and os.path.isdir(f"{keeper.files.data}/undo/{keeper.files.lineage}"):
        return  # the finished run has left its logs there
    shutil.rmtree(folder, ignore_errors=True)  # the user may have deleted a run file to start over
    if _may_change_nodes(keeper, file):
        try:
            keeper.files.keep_logs_in(folder)
        except OSError:
            keeper.notices.log_error(f"cannot keep the undo logs in {folder}")


def remove_if_unused(file: RunFile) -> None:
    """Removes the logs of a run whose run file is gone. The next run removes whatever remains."""
    if not os.path.exists(file.path):
        shutil.rmtree(path_of(file), ignore_errors=True)
