"""Sets up a kernel of an on-demand server, or of one of its jobs."""

from __future__ import annotations

import json
import os
from typing import Any

from reitos.autosave.service import Autosaver
from reitos.demand.in_job import InJob
from reitos.demand.local_files import LocalFiles
from reitos.demand.on_server import OnServer
from reitos.demand.profile import Profile
from reitos.demand.remote_gpu import RemoteGpu
from reitos.demand.repeated_output import RepeatedOutput
from reitos.demand.suspension import Suspension
from reitos.patches.patching import Patch
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.idling.idle import Idle
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.effects import Watch
from reitos.wording import messages

FILES = Patch("IPython's pre_run_cell and post_run_cell",
              "With GPU jobs on demand, notes the local files that must move with the kernel.")


class Demand:
    """Create it before the state of libraries is first recorded, so that its hooks are not saved.

    `folder` has the settings (src/cli/provision/demand_settings.c). Raises OSError or ValueError without them.
    """

    def __init__(self, folder: str, in_job: bool, data: str, shell: Any, watch: Watch,
                 notices: Notices) -> None:
        with open(os.path.join(folder, "on-demand.json"), "rb") as file:
            settings = json.load(file)
        messages.worker = settings.get("worker", "job")
        self._in_job, self._max_jobs, self._notices = in_job, settings["max_jobs"], notices
        self._local_files = LocalFiles(folder, settings, data, in_job, shell, watch, notices)
        self._local_files.unpack()
        self._profile = Profile(folder, settings["job_options"])
        self._output = RepeatedOutput()
        self._gpu: RemoteGpu | None = None
        if not in_job and not settings["explicit_requests"]:
            self._gpu = RemoteGpu(self._profile, notices)

    def start(self, host: Host, autosave: Autosaver, idle: Idle, changes: Changes, cells: CellTracker) -> None:
        """Once the kernel's state is restored."""
        shell = host.ipython
        suspension = Suspension(shell.kernel, idle, cells, autosave.savepoints.files, self._local_files)
        FILES.install(shell.events.register, "pre_run_cell", self._local_files.on_cell_start)
        FILES.install(shell.events.register, "post_run_cell", self._local_files.on_cell_end)
        idle.before_exit.append(self._local_files.before_exit)
        self._output.watch_displays(shell.display_pub)
        if self._in_job:
            autosave.observer = InJob(shell.kernel, suspension, self._profile,
                                      self._output, self._notices, self._max_jobs)
        elif self._gpu is not None:
            autosave.observer = OnServer(host, suspension, self._gpu, self._output, changes, cells,
                                         self._notices)
