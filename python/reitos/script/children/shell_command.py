"""Lets a cell continue inside `!python train.py`.

IPython runs the command as usual, but its shell gets the environment of a job (script/common/job.py), so that
each Python program becomes a run. Whenever one has taken a savepoint, the waiting cell takes one too, in which
a Repeat stands for the call. A command that takes none costs the cell no save.

| The command                  | The cell                                                                    |
| Finishes after a savepoint   | Takes another just after the call, so that the command is not repeated.     |
| Ends, and leaves a run file  | Takes another, runs on, and is unfinished unless it takes a later one.      |
| Cannot be prepared           | Runs it without savepoints, and keeps the reason.                           |

All of it runs on the main thread, except the timer, which uses ipykernel's output thread.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
import types
from collections.abc import Callable
from dataclasses import dataclass, replace

from reitos import _state
from reitos.autosave import service
from reitos.autosave.checking.run_warnings import RunWarnings
from reitos.autosave.frames.position import RepeatedCommand
from reitos.autosave.saving.running_cell import RunningCell
from reitos.ipython_api import UsageError
from reitos.kernel.hosted_commands import HostedCommands
from reitos.patches.patching import Patch
from reitos.script.common import command_line, job, runs
from reitos.script.common.command_line import ParsedLine
from reitos.script.common.job import Attempt
from reitos.script.common.step_command import digest
from reitos.script.running import in_cell
from reitos.state.common import continue_options
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.process import ambient, secret_values
from reitos.wording.losses import code_of
from reitos.wording.messages import message

FIELD = re.compile(r"\{[^}]*|\$\w+")  # what IPython expands in a command
POLL_S = 0.2
STOP_S = 900  # the kernel's own deadline comes first

FORK = Patch("os.register_at_fork", "Gives the shell of a `!command` the environment for savepoints.")

_starting: dict[int, dict[str, str]] = {}  # for the shell that a thread is about to fork, by its ID


def _set_environment() -> None:
    """In the forked process, so that the kernel's own environment never changes."""
    os.environ.update(_starting.pop(threading.get_ident(), {}))


FORK.install(os.register_at_fork, after_in_child=_set_environment,
             after_in_parent=lambda: _starting.pop(threading.get_ident(), None))


def _with_exports(line: str) -> str:
    """Moves the environment into the line, for a host that starts its shell without os.fork()."""
    settings = [f"{name}={value}" for name, value in _starting.pop(threading.get_ident()).items()]
    return f"export {shlex.join(settings)}; {line}"


@dataclass
class Repeat(RepeatedCommand):
    """Stored in savepoints. The continued cell calls it in place of `get_ipython().system()`."""

    title: str
    line: str  # with its variables expanded
    folder: str
    token: str
    ended_ns: int = 0  # if it has ended, so that the cell may have run on and changed files
    exit_code: int | None = None  # if it has also finished
    template: str = ""  # the line before its expansion; older savepoints lack it
    values: str = ""  # a digest of the plain variables that the template names

    def _updated(self, caller: types.FrameType) -> Repeat:
        """Returns a copy with the user's changes to the line and its variables. Raises UsageError.

        A call in the line, as in `{time.time()}`, is not made again unless something has changed.
        """
        template = self.edited or self.template
        if not template or continue_options.AS_SAVED in continue_options.chosen():
            return replace(self)
        values = _digest_values(template, caller)
        has_calls = any("(" in field for field in FIELD.findall(template))
        if has_calls and (template, values) == (self.template, self.values):
            return replace(self)
        formatter = sys.modules["IPython.utils.text"].DollarFormatter()
        try:
            line = formatter.vformat(template, args=[], kwargs=_variables(caller))
        except Exception:  # noqa: BLE001 - IPython leaves such a line as it is, for the shell
            line = template if self.edited else self.line
        parsed = command_line.parse(line)
        obstacle = parsed.obstacle if parsed else message("not-own-program")
        if line != self.line and (why := obstacle or _find_private(template, line)):
            raise UsageError(message("command-cannot-continue", program=self.title, why=why))
        return replace(self, line=line, template=template, values=values)

    def __call__(self) -> None:
        autosaver = service.installed
        assert autosaver is not None and autosaver.running is not None
        cell, code = autosaver.running, self.exit_code
        if code is None:
            command = Command(cell, sys._getframe(), self._updated(sys._getframe(1)), True)
            code = command.run(autosaver.run_plainly)
        cell.host.namespace["_exit_code"] = code
        if getattr(cell.host.ipython, "system_raise_on_error", False) and code != 0:
            raise subprocess.CalledProcessError(code, self.line)


def _names_in(template: str) -> set[str]:
    return set(re.findall(r"\w+", " ".join(FIELD.findall(template))))


def _variables(caller: types.FrameType) -> dict[str, object]:
    return {**caller.f_globals, **caller.f_locals}


def _digest_values(template: str, caller: types.FrameType) -> str:
    variables = _variables(caller)
    values = [variables.get(name) for name in sorted(_names_in(template))]
    return digest([value for value in values if type(value) in (bool, int, float, str)])


def _find_private(template: str, line: str) -> str:
    """A secret or an excluded variable must not reach the disk as part of a command."""
    if secret_values.contains_secret(os.path.expandvars(line)):
        return message("command-has-secret")
    names = _names_in(template) & set(ambient.excluded)
    return message("variable-excluded", name=min(names)) if names else ""


def run(cell: RunningCell, call: types.FrameType, line: str, plainly: Callable[[str], int]) -> int:
    """`call`: the frame of the shell's system(). Returns the exit code."""
    parsed = command_line.parse(line)
    if parsed is None:
        return plainly(line)
    if parsed.script and command_line.is_loop_free(parsed.script):
        parsed.obstacle = message("program-has-no-loop", program=parsed.title)
    template = str(call.f_locals.get("cmd", ""))
    if obstacle := parsed.obstacle or _find_private(template, line):
        with cell.waiting(obstacle):
            return plainly(line)
    repeat = Repeat(parsed.title, line, "", "", template=template,
                    values=_digest_values(template, call.f_back or call))
    return Command(cell, call, repeat, False).run(plainly)


def sweep(cell: RunningCell, needed: runs.Keys) -> None:
    """After a cell. Releases the runs of commands to which no savepoint leads any more."""
    try:
        runs.sweep(cell.files.data, cell.files.lineage, needed)
    except (OSError, subprocess.SubprocessError, Refusal, Closed):
        cell.notices.log_error("cannot release the savepoints of a cell's commands")


def _outermost(attempt: Attempt) -> list[job.Member]:
    """Returns the command's running programs, without those that a launcher among them has started."""
    running = [member for member in attempt.members() if member.is_running_here()]
    names = {member.name for member in running}
    return [member for member in running if member.launcher not in names]


class Command:
    """One attempt to run a command."""

    def __init__(self, cell: RunningCell, call: types.FrameType, repeat: Repeat,
                 is_continued: bool) -> None:
        self._cell, self._timer, self._call, self._repeat = cell, cell.host.timer, call, repeat
        self._is_continued = self._has_savepoint = is_continued
        self._attempt: Attempt | None = None  # while the command runs
        self._is_polled = self._is_busy = False
        self._answered = b""  # the children's last savepoint that the cell has followed
        self._at_interrupt: bytes | None = None  # their last savepoint at an interrupt
        self._has_had_time_to_exit = False  # after the savepoint that the interrupt has caused
        self._notices_read = 0
        self._warnings = RunWarnings(cell.host)
        self._refusal = ""
        self._has_stopped_early = False  # a run has said so, as one does that handles SIGTERM
        self._parsed = command_line.parse(repeat.line) or ParsedLine("", continuation=repeat.line)

    def run(self, plainly: Callable[[str], int]) -> int:
        cell = self._cell
        with contextlib.ExitStack() as stack:
            try:
                line = self._prepare(stack)
            except OSError as error:
                if self._is_continued:
                    raise UsageError(message("command-cannot-continue", program=self._repeat.title,
                                             why=error)) from None
                with cell.waiting(message("command-has-no-folder", why=error)):
                    return plainly(self._repeat.line)
            if isinstance(plainly, HostedCommands):
                line = _with_exports(line)
            attempt, obstacle = self._attempt, ""
            assert attempt is not None
            if not self._is_continued:
                obstacle = message("program-not-saved-yet", program=self._repeat.title)
            try:
                with cell.interruption.passing_to(self), cell.waiting(obstacle, self._stop):
                    cell.protection.list_programs = self._list_runs
                    self._timer.schedule(self._on_timer)
                    code = plainly(line)
            finally:
                self._attempt = None
                _starting.clear()
                cell.protection.list_programs = list
            self._guarded(lambda: self._end(attempt, code))
        if self._refusal:  # the lines that follow would use unfinished work
            raise UsageError(message("command-cannot-continue", program=self._repeat.title, why=self._refusal))
        return code

    def _prepare(self, stack: contextlib.ExitStack) -> str:
        """Returns the line to run."""
        cell, repeat = self._cell, self._repeat
        if self._is_continued and cell.files.is_mirrored:
            runs.recreate_folder(cell, repeat.folder, repeat.token)
        is_ours = self._is_continued and runs.token_of(repeat.folder) == repeat.token
        if not is_ours:
            repeat.folder = runs.new_folder(cell)
            repeat.token = runs.token_of(repeat.folder)
        stack.enter_context(runs.in_use(repeat.folder))
        line, parsed = repeat.line, self._parsed
        ended_ns, repeat.ended_ns = repeat.ended_ns, 0
        if self._is_continued:
            if runs.end_leftovers(repeat.folder):
                ended_ns = 0
            if runs.run_files(repeat.folder):
                line = parsed.continuation
                if parsed.logs:
                    cell.notices.show(message("command-output-repeated", files=", ".join(parsed.logs)), True)
            elif cell.files.is_mirrored:
                cell.notices.show(message("command-may-start-over", program=repeat.title), False)
            else:
                cell.notices.show(message("command-starts-over", program=repeat.title), True)
        hooked = command_line.with_hook(line, job.HOOK)
        settings = {"logs": "\n".join(parsed.logs), "ended_ns": str(ended_ns)}
        if hooked != line:  # the hook then removes its entry, as from any value that it has extended
            settings["pythonpath"] = job.HOOK
        self._attempt = runs.begin_attempt(repeat.folder, cell.files.data, **settings)
        self._attempt.is_first("unsupported")  # an old Python prints nothing
        python_path = ":".join(filter(None, [job.HOOK, os.environ.get("PYTHONPATH")]))
        _starting[threading.get_ident()] = {"PYTHONPATH": python_path, job.VARIABLE: self._attempt.path,
                                            in_cell.INTERVAL: repr(cell.schedule.interval).replace("inf", "0")}
        return hooked

    def _guarded(self, action: Callable[[], object]) -> None:
        """A failure here must not end the command."""
        if self._is_busy:
            return
        self._is_busy = True
        try:
            action()
        except (OSError, subprocess.SubprocessError):
            self._cell.notices.log_error(f"cannot follow {self._repeat.title}")
        finally:
            self._is_busy = False

    # ---- while it runs ----

    def _list_runs(self) -> list[str]:
        """Returns the keys of the command's unfinished runs. For the timer's thread."""
        keys = []
        for path in runs.run_files(self._repeat.folder):
            # The file of a run that is starting or ending may be empty or gone.
            with contextlib.suppress(OSError, ValueError, KeyError), open(path, "rb") as file:
                keys.append(json.load(file)["reitos_run"])
        return keys

    def _on_timer(self) -> None:
        if self._attempt is None:
            return
        self._timer.call_later(POLL_S, self._on_timer)
        if not self._is_polled:
            self._is_polled = True
            if not _state.call_in_main_thread(self._on_poll):
                self._is_polled = False

    def _on_poll(self) -> None:
        self._is_polled = False
        if (attempt := self._attempt) and not self._cell.saving:
            self._guarded(lambda: self._follow(attempt))

    def _follow(self, attempt: Attempt) -> None:
        self._show_notices(attempt)
        latest = in_cell.read_savepoint(attempt)
        if latest == self._answered or self._at_interrupt is not None:  # then _end() saves
            return
        if not self._answered and not self._has_savepoint or self._cell.schedule.is_affordable():
            self._answered = latest
            self._save(self._repeat)

    def _save(self, repeat: Repeat) -> None:
        where = f"in {repeat.title}" if repeat.exit_code is None else f"after {repeat.title}"
        if self._cell.save_in_call(self._call, repeat, where):
            self._has_savepoint = True

    def _show_notices(self, attempt: Attempt) -> None:
        notes = in_cell.read_notices(attempt)[self._notices_read:]
        self._notices_read += len(notes)
        for note in notes:
            code = code_of(note)
            text = in_cell.for_cell(note, bool(self._parsed.logs))
            if code == "command-continues":
                self._has_stopped_early = True
            elif code == "run-refused":
                self._refusal = text
            elif text:
                notice = message("command-notice", program=self._repeat.title, text=text)
                if code in in_cell.PROTECTION_CODES:
                    self._warnings.show(notice, notice)
                else:
                    self._cell.notices.show(notice, loud=code not in in_cell.ROUTINE_CODES)

    def interrupt(self) -> bool:
        """Signals the command as its terminal would, and returns True, if it has unfinished runs."""
        attempt = self._attempt
        if attempt is None or not self._list_runs():
            return False
        self._at_interrupt = in_cell.read_savepoint(attempt)
        groups = {os.getpgid(member.pid) for member in _outermost(attempt)}
        for group in groups - {os.getpgrp()}:
            os.killpg(group, signal.SIGINT)
        return bool(groups)

    def is_saving(self) -> bool:
        """Returns whether a run is taking its savepoint after the interrupt, or has only just done so."""
        assert self._attempt is not None
        if in_cell.is_saving(self._attempt):
            return bool(_outermost(self._attempt))
        if self._has_had_time_to_exit:
            return False
        self._has_had_time_to_exit = True
        return in_cell.read_savepoint(self._attempt) != self._at_interrupt

    def _stop(self) -> None:
        """The kernel is about to exit, which would hang up on its children before they have saved."""
        def stop(attempt: Attempt) -> None:
            with self._cell.awaiting_children():
                runs.signal_and_wait(_outermost(attempt), signal.SIGTERM, STOP_S)
            has_saved = self._has_savepoint or in_cell.read_savepoint(attempt)
            if has_saved and runs.run_files(attempt.folder):
                self._save(self._repeat)

        if attempt := self._attempt:
            self._guarded(lambda: stop(attempt))

    # ---- after it ----

    def _end(self, attempt: Attempt, code: int) -> None:
        cell, folder = self._cell, self._repeat.folder
        self._show_notices(attempt)
        has_saved = self._has_savepoint or bool(in_cell.read_savepoint(attempt))
        # os._exit(0) leaves a run file too.
        has_succeeded = code == 0 and self._parsed.has_own_code and not self._has_stopped_early
        self._warnings.end(has_finished=has_succeeded)
        if has_saved and runs.run_files(folder) and not has_succeeded:
            self._save(replace(self._repeat, ended_ns=time.time_ns()))
            if self._has_savepoint:
                cell.on_unfinished_child()
                return
        elif has_saved:
            self._save(replace(self._repeat, ended_ns=time.time_ns(), exit_code=code))
        if runs.run_files(folder):
            runs.release(folder, cell.files.data)
        else:
            shutil.rmtree(folder)
