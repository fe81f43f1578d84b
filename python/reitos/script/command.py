"""The entry point; src/cli/commands/notebooks/run_script.c passes the arguments."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from types import CodeType
from typing import TYPE_CHECKING, NoReturn

from reitos import programs
from reitos.script import Refused, report
from reitos.script.back import fork_request, of_job
from reitos.script.common import callers, dry_run, launch, preload, runs
from reitos.script.common.job import Attempt
from reitos.script.common.notify import notify, notify_in_background
from reitos.script.common.origin import Origin
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.script.common.step import Step
from reitos.script.recovery import fallback
from reitos.script.running import in_cell
from reitos.script.stepping import seat as seats
from reitos.wording import messages
from reitos.wording.messages import message, reason_of, render

if TYPE_CHECKING:
    from reitos.script.running.run import Run

FROM_VARIABLE = "REITOS_FROM"  # set by run_script.c
LOADING_VARIABLE = "REITOS_STORE_LOADING"  # likewise; a process that starts itself again does not have it


def _provide_extension() -> None:
    try:
        programs.provide_extension()
    except ImportError as error:
        raise Refused(message("python-cannot-save", python=sys.executable, why=error)) from error


def _modules_of_python() -> set[str]:
    """Those that it imports before a script. `site` is the last to finish."""
    names = list(sys.modules)
    return set(names[:names.index("site") + 1])


def _leave_to_python(script: Script, is_fork: bool = False) -> NoReturn:
    """It has its own words for a script that does not compile."""
    if dry_run.is_requested() or is_fork:
        raise Refused(message("cannot-continue", why=script.problem))
    if isinstance(script.problem, RecursionError):
        print("reitos:", message("script-nested-too-deeply", program=script.name), file=sys.stderr)
    os.execv(sys.executable, [sys.executable, *script.command_line[1:]])


def _notify_at_end(run: Run, script: Script, command: str, after_s: int, data: str, started: float) -> None:
    def on_end(has_succeeded: bool) -> None:
        seconds = int(time.monotonic() - started)
        if seconds >= after_s and (has_succeeded or run.error):
            notify(command, data, script.path, seconds, run.error)

    run.ended.subscribe(on_end)


def _prepare(run: Run, file: RunFile, seat: seats.Seat | None) -> CodeType:
    """Returns the code to run. A script that has stepped aside continues as saved. Raises Refused."""
    if seat is None:
        return run.prepare()
    from reitos.autosave.saving.stopping import preemption, shown_warnings
    shown_warnings.omit(seat.handover.warnings if seat.handover else [])
    if seat.handover is None:
        return run.prepare()
    run.note_return(seat.handover.count, seat.handover.left_ns)
    with contextlib.suppress(OSError):  # a full disk must not keep the run from continuing
        preemption.bar(file.key)  # it stays if the process crashes; see Leaving
    try:
        with seat.returning():
            return run.prepare()
    except (Refused, OSError) as error:
        raise Refused(message("script-not-returned", why=error)) from error


def _read_script(name: str, arguments: list[str], step: Step | None, handover: seats.Handover | None) -> Script:
    text = handover.source if handover else None
    if step:
        return Script(name, arguments, step.module, step.command_line, text)
    return Script(name, arguments, text=text)


def _take_from_option(step: Step | None, handover: seats.Handover | None) -> int:
    """Returns the savepoint that --from has chosen, or 0. The script's own programs do not inherit it."""
    text = os.environ.pop(FROM_VARIABLE, "")
    if handover:  # it went back before it stepped aside
        return 0
    if step:
        return step.from_version
    return int(text) if text.isdecimal() else 0


def _exit_unfinished(run: Run | None, status: int) -> NoReturn:
    """Exits without the exit handlers that a savepoint has restored, which belong to the script's real end."""
    if run is None:
        sys.exit(status)
    run.end_now()
    for stream in filter(None, (sys.__stdout__, sys.__stderr__)):
        stream.flush()
    os._exit(status)


def main() -> None:
    data, kernel, control, run_name, run_fd, interval, seeded, *rest = sys.argv[1:]
    notify_command, notify_after, mirror, name, *arguments = rest
    is_store_loading = bool(os.environ.pop(LOADING_VARIABLE, ""))
    forked = fork_request.take(run_name, int(run_fd), bool(seeded), data, mirror)
    failures = fallback.take_failures()
    seat = seats.take()
    origin = seat.origin if seat else Origin()
    callers.take_launch()
    handover = seat.handover if seat else None
    started = seat.started if seat else time.monotonic()
    os.set_inheritable(int(control), False)
    os.environ.pop(fork_request.VARIABLE, None)
    if dry_run.is_requested():
        dry_run.reserve_output()
    if seeded:
        del os.environ["PYTHONHASHSEED"]
    step, at_start = Step.from_environment(), _modules_of_python()
    script = _read_script(name, arguments, step, handover)
    of_cell, is_new = in_cell.find_attempt(step), os.fstat(int(run_fd)).st_size == 0
    from_version = _take_from_option(step, handover)
    run = None
    try:
        file = RunFile(run_name, int(run_fd))
        if script.problem and not file.earlier:
            file.remove()
        if script.problem:
            _leave_to_python(script, bool(forked) or "fork" in file.record)
        _provide_extension()
        preload.import_for_start()
        if file.earlier or seat or from_version or forked:
            preload.import_for_continuing()
        from reitos.script import dry_job
        from reitos.script.children import child_programs
        from reitos.script.common import run_identity
        from reitos.script.front_ends.front_end import FrontEnd
        from reitos.script.running import store_process
        from reitos.script.running.run import Run
        from reitos.script.running.step_watch import StepWatch
        from reitos.script.steps import step_files
        if seat:  # now, while no module beside the script can hide one of Python's
            from reitos.script.stepping.leaving import Leaving
            from reitos.state.common import descriptor_origins
            descriptor_origins.declare(seat.link.socket.fileno())
        if is_store_loading:
            store_process.await_loading(int(control))
        options = runs.beside(file.path, file.name, data, mirror or "none").options
        child_programs.install()
        run = Run(script, file, data, kernel, int(control), options, interval, step.rank if step else None)
        if step and step.is_discarded:
            if step.seals:
                step_files.seal(step.path, Attempt(step.attempt))
            runs.beside(file.path, file.name, data, mirror).release(lambda name: True)
            run.discard(step)
            return
        if step:
            of_job.require_fitting(step, script.path)
            run.job_attempt = step.attempt
            run.step = step
        run.choice.request(from_version, step)
        run.fork.requested, run.fork.is_seeded = forked, bool(seeded)
        run.fallback.origin = origin
        run.fallback.failures = failures
        watch = None
        with contextlib.suppress(FileNotFoundError):  # the command has ended, and left it in the background
            watch = StepWatch(step, script, run) if step else None
        if not run.rank:
            child_programs.parent_run = run
            runs.of_script = runs.beside(file.path, file.name, data, mirror)
        if of_cell:
            in_cell.attach(run, of_cell)
        # A cell's kernel sends the files of its commands, and a parent those of the ranks that it has started.
        is_own_command = step is None or bool(watch and step.member)
        if is_own_command and not of_cell and not dry_run.is_requested() and run.return_result(step):
            if watch:
                watch.on_returned()
            return
        script.extend_path(at_start)
        start = dry_job.describe_start(step)
        if notify_command:
            run.drifted.subscribe(lambda text: notify(notify_command, data, script.path, 0, text, "drifted"))
            run.alerted.subscribe(lambda event, text: notify_in_background(
                notify_command, data, script.path, int(time.monotonic() - started), text, event))
        front_end = FrontEnd(run, file, step)
        with front_end.loading():
            code = _prepare(run, file, seat)
        if start:
            file.update(start=start)
        if step and not handover:
            run_identity.note_command(file, step, run.has_continued)
        if watch:
            watch.start()
        if step:
            run.ended.subscribe(step.clean_up_if_left)
        elif notify_command:
            _notify_at_end(run, script, notify_command, int(notify_after), data, started)
        if seat and run.cell:
            Leaving(seat, run, run.cell)
            front_end.leave_queue = seat.link.disconnect
    except (Refused, OSError) as error:
        if dry_run.is_requested():
            dry_run.show_without_plan("impossible", reason_of(error))
            _exit_unfinished(run, 0)
        if of_cell and step and is_new and step.size == 1 and not forked:  # nobody has asked for savepoints
            report(message("command-unprotected", why=error))
            _leave_to_python(script)
        launched = run.ranks.job if run and run.ranks else None
        if step is None or step.size == 1 or launch.is_first_to_refuse(step, launched):
            if of_cell:
                report(message("run-refused", why=error))
            else:
                print("reitos run:", render(reason_of(error), messages.SCRIPT), file=sys.stderr)
        if handover and notify_command and not step:  # a job notifies at its own end
            notify(notify_command, data, script.path, int(time.monotonic() - started), str(error))
        _exit_unfinished(run, 2)
    run.execute(code)
