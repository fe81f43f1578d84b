"""The scratch processes of pair.py."""

from __future__ import annotations

import os
import pickle
import sys
import types
from typing import NoReturn

from reitos import random_generators
from reitos.autosave.settings import differences, outline, scopes
from reitos.autosave.setup import job, runners
from reitos.autosave.setup.follower import Follower
from reitos.autosave.setup.job import Job, Outcome, Side
from reitos.autosave.setup.program import ScriptProgram
from reitos.patches import import_hooks
from reitos.state.common import native_files
from reitos.state.common.record import text_of
from reitos.state.idling.sandbox import Sandbox
from reitos.state.idling.scratch import yield_to_the_kernel
from reitos.state.process import secret_values
from reitos.wording.messages import message, to_record


def _run(folder: str, name: str, side: Side, control: Outcome | None) -> NoReturn:
    def end(outcome: Outcome) -> NoReturn:
        job.write(folder, name, outcome)
        os._exit(0)

    def arrive(frames: list[types.FrameType], iterator: object) -> None:
        found = scopes.from_frames(frames[0].f_globals, frames, iterator)
        result = differences.find(pickle.loads(control.result), found) if control else outline.record(found)
        end(Outcome(result=pickle.dumps(result)))

    try:
        yield_to_the_kernel()
        Sandbox(folder).enter()
        for path, contents in side.inputs.files.items():
            if contents is not None:
                with open(path, "wb") as file:
                    file.write(contents)
        for variable, value in side.inputs.environment.items():
            os.environ.pop(variable, None)
            if value is not None:
                os.environ[variable] = value
        for generator in random_generators.PYTHON, random_generators.NUMPY, random_generators.TORCH:
            import_hooks.when_imported(generator.module, lambda _, generator=generator: generator.seed(1))
        follower = Follower(side.route, arrive)
        if isinstance(side.program, ScriptProgram):
            runners.run_script(side.program, follower)
        else:
            runners.CellRunner(side.image, folder, follower).run(side.program)
    except BaseException as error:
        import traceback
        end(Outcome(to_record(message("set-up-raised", error=text_of(error), place=traceback.format_exc()))))
    end(Outcome(to_record(message("set-up-missed-loop"))))


def main(folder: str) -> NoReturn:
    yield_to_the_kernel()
    work: Job = job.read(folder, job.JOB)
    secret_values.begin()
    native_files.is_trial = True
    sys.path[:] = work.path
    for name, side in (job.CONTROL, work.control), (job.EDITED, work.edited):
        pid = os.fork()
        if not pid:
            _run(folder, name, side, job.read(folder, job.CONTROL))
        os.waitpid(pid, 0)
        for entry in os.scandir(folder):
            if entry.name.startswith("redirected-") and entry.is_file():
                os.unlink(entry)
    os._exit(0)
