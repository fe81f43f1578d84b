"""The scratch process that pair.py starts.

It isolates itself, imports the large libraries, and forks first the control and then the edited side. So the
sides share the imports and the hash seed, and only one set-up is in memory at a time. Both find the same
scratch files under the same paths. The workers of a side are killed when it ends.

If the control has lacked a saved file, the savepoint is the reference, and its time stamps and random draws
differ from any new run's. The edited side then runs once more with other clocks and seeds, which shows them.

The sides do not see the run's own outputs, such as a checkpoint that they would resume from. A control that
fails or is denied something gets a second try with them, since it may need a download or an earlier result.
A job of real_run.py has no sandbox, and runs only one side.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import os
import shutil
from typing import NoReturn

from reitos.autosave.continuing.first_start.first_view import OBSERVED
from reitos.autosave.continuing.setup import job, real_view
from reitos.autosave.continuing.setup.job import Job, Outcome
from reitos.autosave.continuing.setup.limits import Limits
from reitos.autosave.continuing.setup.lone_rank import LoneRank
from reitos.autosave.continuing.setup.noise import Noise
from reitos.autosave.continuing.setup.program import SetUpFailed
from reitos.autosave.continuing.setup.side_run import SideRun, Surroundings
from reitos.autosave.files import journal
from reitos.autosave.files.views import tensorflow_files
from reitos.autosave.files.views.file_calls import FileCalls
from reitos.autosave.files.views.overlay import Overlay
from reitos.autosave.sandbox import devices, offline
from reitos.autosave.sandbox.denials import Denials
from reitos.isolation.confinement import confine
from reitos.scratch import session
from reitos.scratch.supervisor import StartKernel, yield_to_parent
from reitos.state.common import native_files
from reitos.state.common.record import text_of
from reitos.state.process import secret_values
from reitos.wording.messages import message, to_record


class Sides:
    def __init__(self, work: Job, folder: str, start_kernel: StartKernel) -> None:
        self._files = os.path.join(folder, "files")  # all that a side writes
        self._first_files = os.path.join(folder, "first")  # a copy from before the control
        overlay = Overlay(folder, os.path.join(self._files, "upper"))
        if work.real:
            overlay = real_view.RealView(folder, work)
        self._around = Surroundings(folder, work, FileCalls(overlay), Noise(), LoneRank(), start_kernel,
                                    Denials(), work.sees_outputs, work.has_free_gpus)
        if work.known:
            self._around.noise.pid = work.known.pid
            self._around.noise.salt = work.known.salt
            self._around.sees_outputs = work.known.sees_outputs
            self._around.uses_gpus &= work.known.uses_gpus
        elif work.real:  # a server must not get the IDs that every sandbox draws
            self._around.noise.salt = os.urandom(16)
        self._side: SideRun | None = None

    def isolate(self) -> None:
        around = self._around
        secret_values.begin()  # the sandbox cannot reach the shim's files
        native_files.is_trial = True
        os.environ["TMPDIR"] = self._files
        if not around.uses_gpus:
            devices.hide()
        if around.work.real:
            offline.disable_trackers(self._files)
            real_view.guard_programs(around.files)
        else:
            self._enter_sandbox()
        around.files.install()
        tensorflow_files.install(around.files)
        around.noise.install()
        around.rank.install()
        Limits(self._stop_at_limit).install(skips_sleep=not around.work.real)

    def _enter_sandbox(self) -> None:
        around = self._around
        around.denials.install()
        driver_files = devices.list_driver_files() if around.uses_gpus else []
        enforced = confine(around.folder, may_listen=True, devices=driver_files)
        if not enforced.protects_files:
            raise SetUpFailed(message("set-up-unprotected"))
        offline.install(self._files, enforced)

    def _stop_at_limit(self, code: str) -> NoReturn:
        assert self._side is not None
        self._side.stop_at_limit(code)

    def preload(self) -> None:
        gc.disable()  # imports create little garbage
        for name in self._around.work.preload:
            with contextlib.suppress(ImportError):  # the program may yet extend sys.path, or else reports it
                importlib.import_module(name)
        gc.freeze()
        gc.enable()
        if self._around.uses_gpus and not devices.can_start():
            self._around.uses_gpus = False
            devices.hide()
        with self._around.files.plainly():
            shutil.copytree(self._files, self._first_files, symlinks=True)

    def _run_side(self, name: str, control: Outcome | None = None) -> None:
        self._side = SideRun(self._around, name, control)
        pid = os.fork()
        if not pid:
            yield_to_parent()
            if real := self._around.work.real:
                os.environ[journal.VARIABLE] = real.folder + OBSERVED
            self._side.run()
        os.waitpid(pid, 0)
        session.kill(os.getsid(0))
        with self._around.files.plainly():
            shutil.rmtree(self._files, ignore_errors=True)  # a killed worker may still be writing
            shutil.copytree(self._first_files, self._files, symlinks=True, dirs_exist_ok=True)

    def _run_control(self) -> Outcome | None:
        around = self._around
        self._run_side(job.CONTROL)
        first: Outcome | None = job.read(around.folder, job.CONTROL)
        if first is None or not around.work.outputs.origins:
            return first
        if first.failure is None and not first.denied:
            return first
        around.sees_outputs = not first.sees_outputs
        self._run_side(job.CONTROL)
        second: Outcome = job.read(around.folder, job.CONTROL)
        if second.failure is None and not second.denied:
            return second
        around.sees_outputs = first.sees_outputs
        job.write(around.folder, job.CONTROL, first)
        return first

    def run(self) -> None:
        work = self._around.work
        if work.real:
            self._run_side(work.real.name, work.known)
            return
        control = work.known or self._run_control()
        if control is None or not control.is_usable():
            return
        self._run_side(job.EDITED, control)
        if control.lacks_input:
            self._run_side(job.VARIED, control)


def run_job(request: tuple[Job, str], folder: str, start_kernel: StartKernel) -> dict[str, Outcome]:
    """Runs a job in a working directory, and returns the outcome of each side."""
    assert os.getsid(0) == os.getpid(), "it kills the other processes of its session"
    work, directory = request
    why: str = message("set-up-died")
    try:
        os.chdir(directory)
        sides = Sides(work, folder, start_kernel)
        sides.isolate()
        sides.preload()
        sides.run()
    except SetUpFailed as refusal:
        why = refusal.why
    except Exception as error:  # noqa: BLE001 - a library's import may raise anything
        why = message("set-up-raised", error=text_of(error), place="its start")
    unfinished = Outcome(to_record(why))
    return {name: job.read(folder, name) or unfinished for name in (job.CONTROL, job.EDITED, job.VARIED)}
