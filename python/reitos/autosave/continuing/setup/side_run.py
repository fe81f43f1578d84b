"""One run of a set-up, in a process that scratch.py has forked.

The process ends as soon as its Outcome is written: at the loop, at an error, or at a limit. It never unwinds
from the loop, so the program's `finally` blocks and exit handlers do not run.
"""

from __future__ import annotations

import gc
import os
import pickle
import sys
import traceback
import types
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NoReturn

from reitos.autosave.continuing.comparing import differences, digests, kinds, outline, scopes
from reitos.autosave.continuing.corrections import own_modules
from reitos.autosave.continuing.setup import job, library_options, runners
from reitos.autosave.continuing.setup.loop_stop import LoopStop
from reitos.autosave.continuing.setup.job import Job, Outcome
from reitos.autosave.continuing.setup.lone_rank import LoneRank
from reitos.autosave.continuing.setup.noise import Noise
from reitos.autosave.continuing.setup.program import ScriptProgram
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.files.views.file_calls import FileCalls
from reitos.autosave.sandbox import devices, offline
from reitos.autosave.sandbox.denials import Denials, place_in
from reitos.patches.patching import Patch
from reitos.state.common.record import text_of
from reitos.state.idling.scratch import kernel_arguments
from reitos.state.process import ambient, secret_values
from reitos.wording.messages import message, to_record

VARIABLES = Patch("os.environ.__getitem__", "Only while a set-up runs again: notes what it reads.")


@dataclass
class Surroundings:
    """What the sides of a job inherit."""

    folder: str
    work: Job
    files: FileCalls
    noise: Noise
    rank: LoneRank
    start_kernel: Callable[[list[str]], Any]
    denials: Denials
    sees_outputs: bool
    uses_gpus: bool = False


def _has_secret(outcome: Outcome) -> bool:
    """Returns whether the outcome may have a secret, including one that only this process has read."""
    if any(secret_values.is_secret_variable(*variable) for variable in outcome.environment.items()):
        return True
    if len(outcome.outline) + sum(map(len, outcome.differences)) > job.KEPT_BYTES_MAX:  # it is not searched
        return True
    text = os.fsdecode(pickle.dumps(outcome))
    return secret_values.masked_text(text) != text


def _drop_event_files() -> None:
    """Makes TensorBoard's writers look as in a savepoint, so that only their folders differ.

    A saved writer has no file, and starts one in its folder with its next event.
    """
    if "tensorboard" not in sys.modules and "tensorboardX" not in sys.modules:
        return
    for value in gc.get_objects():
        if kinds.is_a(value, "torch.SummaryWriter", "tensorboardX.SummaryWriter"):
            value.file_writer = value.all_writers = None


class SideRun:
    """Runs the control, or the edited side if `control` is given. `name` is that of its outcome's file."""

    def __init__(self, around: Surroundings, name: str, control: Outcome | None) -> None:
        assert (control is None) == (name == job.CONTROL)
        self._name = name
        self._around = around
        self._control = control
        self._side = around.work.edited if control else around.work.control
        self._variables_read: set[str] = set()
        self._environment: dict[str, str] = {}  # at the program's start

    def run(self) -> NoReturn:
        try:
            self._run_program()
        except BaseException as error:  # noqa: BLE001 - the program may raise anything
            self._fail_with(error)
        self._end(Outcome(to_record(message("set-up-missed-loop"))))

    def stop_at_limit(self, code: str) -> NoReturn:
        self._end(Outcome(to_record(message(code, place=place_in(traceback.walk_stack(sys._getframe()))))))

    def _fail_with(self, error: BaseException) -> NoReturn:
        stack = list(traceback.walk_tb(error.__traceback__))[::-1]
        self._around.denials.note_error(error, stack)
        place = place_in(stack)
        self._end(Outcome(to_record(message("set-up-raised", error=text_of(error), place=place))))

    def _run_program(self) -> None:
        around = self._around
        side = self._side
        with around.files.plainly():
            self._show_files()
        if not around.work.real:
            around.denials.begin()
        for name, value in side.inputs.environment.items():
            os.environ.pop(name, None)
            if value is not None:
                os.environ[name] = value
        VARIABLES.observe(type(os.environ), "__getitem__",  # os.environb has the same class
                          before=lambda _, key: self._variables_read.add(os.fsdecode(key)))
        follower = LoopStop(side.route, self._arrive, around.denials.trace)
        if isinstance(side.program, ScriptProgram):
            self._begin_process()
            self._begin_program()
            runners.run_script(side.program, follower)
            return
        shell = around.start_kernel(kernel_arguments(os.environ["TMPDIR"])).shell
        self._begin_process()
        runner = runners.CellRunner(shell, side.image, follower)
        own_modules.update_restored(around.work.control.inputs.files)
        self._begin_program()
        runner.run(side.program)

    def _show_files(self) -> None:
        """Shows the files as at the run's first start, with this side's inputs."""
        work = self._around.work
        overlay = self._around.files.overlay
        if not self._around.sees_outputs:
            overlay.show_saved(ChangedInputs(files=work.first_contents))
            if not work.real:  # that view hides them by itself
                overlay.hide_outputs(work.outputs.list_created())
                offline.skipping.subscribe(overlay.veiled.clear)
        overlay.show_saved(self._side.inputs)

    def _begin_process(self) -> None:
        sys.path[:] = self._around.work.path
        for name in [name for name in sys.modules if name.partition(".")[0] in self._around.work.own_modules]:
            del sys.modules[name]
        ambient.begin()
        if self._name == job.VARIED:
            self._around.noise.vary()
            self._around.noise.begin(None)
        else:
            self._around.noise.begin(self._control.readings if self._control else None)

    def _begin_program(self) -> None:
        os.environ.update(offline.VARIABLES)  # a stored version has its own
        if not self._around.work.real:
            os.environ.update(offline.HUB_VARIABLES)
        if not self._around.uses_gpus:
            devices.simulate(self._around.work.gpus)
        self._environment = dict(os.environ)
        self._variables_read.clear()

    def _arrive(self, frames: list[types.FrameType], iterator: object) -> NoReturn:
        try:
            if self._around.work.is_fork:
                _drop_event_files()
            top_levels = [frame for frame in frames if frame.f_locals is frame.f_globals]
            self._end(self._describe(scopes.from_frames(top_levels[-1].f_globals, frames, iterator)))
        except BaseException as error:  # noqa: BLE001 - the program must not catch it, and go on
            self._fail_with(error)

    def _describe(self, state: scopes.Scopes) -> Outcome:
        inputs = self._around.work.control.inputs
        read = self._around.files.overlay.read
        outcome = Outcome(unread=[path for path in inputs.files if os.path.realpath(path) not in read])
        # Native code may have read such a file, and then got its present contents.
        outcome.lacks_input = any(map(os.path.getsize, filter(os.path.isfile, outcome.unread)))
        outcome.unread += [f"${name}" for name in inputs.environment if name not in self._variables_read]
        outcome.variables = set(self._variables_read)
        outcome.environment = dict(os.environ.items() - self._environment.items())
        outcome.draws = digests.of_global_generators()
        outcome.options = library_options.capture()
        if self._control is None:
            outcome.outline = pickle.dumps(outline.record(state))
            return outcome
        references = [self._control.outline]
        if self._control.lacks_input:
            references.insert(0, self._around.work.reference)
        for reference in filter(None, references):
            outcome.differences.append(pickle.dumps(differences.find(pickle.loads(reference), state)))  # noqa: S301
        return outcome

    def _describe_effects(self, outcome: Outcome) -> None:
        """Adds what the side has done outside its variables, whether or not it has reached the loop."""
        around = self._around
        overlay = around.files.overlay
        outcome.unknown = sorted(overlay.unknown & overlay.read)
        outcome.lacks_input |= bool(outcome.unknown)
        outcome.read = set(overlay.read)
        outcome.probed = set(overlay.probed)
        outcome.folders = set(filter(os.path.isdir, overlay.made))
        with around.files.plainly():
            outcome.written = overlay.checksums(is_result)
            if self._control and around.work.is_fork:
                new = outcome.written.keys() - self._control.written.keys()
                outcome.contents = overlay.read_contents(new, job.CONTENTS_BYTES_MAX)
        outcome.skipped = offline.skipped
        for process, place in offline.queries:
            outcome.queries[str(process.args)] = place
            if process.poll():
                around.denials.note(place)
        outcome.denied = around.denials.list_places()
        outcome.sent = around.rank.sent.digest()

    def _end(self, outcome: Outcome) -> NoReturn:
        around = self._around
        try:
            self._describe_effects(outcome)
            outcome.readings = around.noise.readings
            outcome.folder = around.folder
            outcome.pid = around.noise.pid
            outcome.salt = around.noise.salt
            outcome.sees_outputs = around.sees_outputs
            outcome.uses_gpus = around.uses_gpus
            outcome.has_secret = _has_secret(outcome)
            job.write(around.folder, self._name, outcome)
        finally:
            os._exit(0)
