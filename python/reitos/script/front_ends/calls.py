"""Gives the job's variables to a launcher that the program starts. Other commands run as they were given.

A program is a launcher itself while it is in torchrun's elastic_launch(), and the ranks then get the variables.

The program sees no change in os.environ, or in what it has passed. If a command cannot be examined, it runs
unchanged, so Python reports bad arguments in its own words.
"""

from __future__ import annotations

import functools
import os
import shlex
import subprocess
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.script.common import callers, command_line, job
from reitos.script.front_ends import commands

if TYPE_CHECKING:
    from reitos.script.front_ends.front_end import FrontEnd

# Positions among the arguments of Popen._execute_child(), which only Popen's constructor calls.
COMMAND, FOLDER, ENVIRONMENT, USES_SHELL = 0, 5, 6, 9
RANK_VARIABLE = "TORCHELASTIC_RUN_ID"  # torchrun's agent sets it for each rank

LAUNCHES = Patch("subprocess.Popen, os.system, os.execv, os.execve",
                 "In a script: gives savepoints to the ranks of a launcher that it starts, such as torchrun.")
AGENT = Patch("torch.distributed.launcher.api.launch_agent",
              "In a script: gives savepoints to the ranks that it starts through elastic_launch().")
EXITS = Patch("os._exit, os.execv, os.execve",
              "With `--retry` or `--requeue`: tells a script that leaves by itself from one that is killed.")


def _words_of(command: Any) -> list[str]:
    """Returns an empty list for anything but a path, or a list or tuple of them."""
    parts = command if isinstance(command, (list, tuple)) else [command]
    if not all(isinstance(part, (str, bytes, os.PathLike)) for part in parts):
        return []
    return [os.fsdecode(part) for part in parts]


class Calls:
    """Installs the wrappers, which run in any thread."""

    def __init__(self, front_end: FrontEnd, note_exit: Callable[[], None]) -> None:
        self._front_end = front_end
        self._note_exit = note_exit
        self._settings = {name: value for name, value in os.environ.items() if name.startswith("REITOS_")}
        self._plain_execve = os.execve
        self._launcher = ""  # the name of this process's Member, while it is torchrun's agent
        self._wrap(subprocess.Popen, "_execute_child", self._popen)
        self._wrap(os, "system", self._system)
        self._wrap(os, "execv", self._exec)  # os.execvp() and the others call these two
        self._wrap(os, "execve", self._exec)
        if callers.find_retry()[0]:
            for name in "_exit", "execv", "execve":
                self._wrap(os, name, self._leave, EXITS)
        os.supports_fd.add(os.execve)
        LAUNCHES.observe(subprocess.Popen, "_handle_exitstatus",
                         after=lambda _, process, *args, **named: front_end.on_exit(process.pid))
        import_hooks.when_imported("torch.distributed.launcher.api",
                                   lambda api: self._wrap(api, "launch_agent", self._agent, AGENT))

    def _wrap(self, holder: Any, name: str, replacement: Callable[..., Any], patch: Patch = LAUNCHES) -> None:
        plain = getattr(holder, name)

        @functools.wraps(plain)
        def wrapper(*args: Any, **named: Any) -> Any:
            try:
                return replacement(plain, *args, **named)
            except BaseException as error:
                while error.__traceback__ and error.__traceback__.tb_frame.f_globals is globals():
                    error.__traceback__ = error.__traceback__.tb_next
                raise

        if holder is os:
            wrapper.__module__ = "os"  # where pickle finds it; the original is in posix
        patch.replace(holder, name, wrapper)

    def _leave(self, plain: Callable[..., Any], *args: Any, **named: Any) -> Any:
        self._note_exit()
        return plain(*args, **named)

    def _is_launch(self, words: list[str], uses_shell: bool = False, folder: Any = None) -> bool:
        """Returns whether the command is to be part of the job. If so, the front end has prepared for it."""
        with LAUNCHES.recording():
            if uses_shell:
                words = ["sh", "-c", *words]
            launcher = commands.find_in_words(words, "".join(_words_of(folder)))
            return bool(launcher) and self._front_end.admit(launcher)
        return False

    def _job_variables(self, python_path: str, line_sets_path: bool) -> dict[str, str]:
        added = {job.VARIABLE: self._front_end.attempt_path, "PYTHONPATH": job.HOOK}
        if python_path:
            added["PYTHONPATH"] += f":{python_path}"
        if python_path or line_sets_path:
            added[job.EXTENDED_VARIABLE] = "1"
        return added

    def _environment(self, given: Mapping[Any, Any] | None, line_sets_path: bool = False) -> dict[str, str]:
        if given is None:
            given = os.environ
        own = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
        return self._settings | own | self._job_variables(own.get("PYTHONPATH", ""), line_sets_path)

    def _agent(self, plain: Callable[..., Any], *args: Any, **named: Any) -> Any:
        """Ranks that run a function are left to children/parent.py."""
        entrypoint = args[1] if len(args) > 1 else named.get("entrypoint")
        if not isinstance(entrypoint, str) or not self._front_end.admit("elastic_launch()"):
            return plain(*args, **named)
        with self._front_end.as_launcher() as self._launcher:
            try:
                return plain(*args, **named)
            finally:
                self._launcher = ""

    def _popen(self, plain: Callable[..., None], process: subprocess.Popen[Any], *given: Any) -> None:
        if self._launcher and RANK_VARIABLE in (given[ENVIRONMENT] or ()):
            environment = self._environment(given[ENVIRONMENT]) | {job.LAUNCHER_VARIABLE: self._launcher}
            plain(process, *given[:ENVIRONMENT], environment, *given[ENVIRONMENT + 1:])
            return
        words = _words_of(given[COMMAND])
        if not self._is_launch(words, given[USES_SHELL], given[FOLDER]):
            plain(process, *given)
            return
        hooked = list(words)
        if given[USES_SHELL]:
            hooked[0] = command_line.with_hook(words[0], job.HOOK)
        arguments = list(given)
        arguments[COMMAND] = hooked
        arguments[ENVIRONMENT] = self._environment(given[ENVIRONMENT], hooked != words)
        plain(process, *arguments)
        with LAUNCHES.recording():
            self._front_end.on_start(process.pid, has_pipe=bool(process.stdout or process.stderr))

    def _system(self, plain: Callable[[Any], int], command: Any) -> int:
        """call_stack.py knows this function by name."""
        if not self._is_launch(_words_of([command]), uses_shell=True):
            return plain(command)
        line = os.fsdecode(command)
        hooked = command_line.with_hook(line, job.HOOK)
        added = self._job_variables(os.environ.get("PYTHONPATH", ""), hooked != line)
        settings = shlex.join(f"{name}={value}" for name, value in added.items())
        with self._front_end.waiting():
            return plain(f"export {settings}; {hooked}")

    def _exec(self, plain: Callable[..., None], path: Any, argv: Any, *rest: Any, **named: Any) -> None:
        program = "".join(_words_of([path]))
        exists = os.path.isfile(program) and os.access(program, os.X_OK)  # os.execvp() tries each folder
        if not exists or not self._is_launch([program, *_words_of(argv)[1:]]):
            plain(path, argv, *rest, **named)
            return
        environment = self._environment(rest[0] if rest else named.get("env"))
        with LAUNCHES.recording():
            self._front_end.before_exec()
        self._plain_execve(path, argv, environment)
