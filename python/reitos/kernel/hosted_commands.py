"""Intercepts `!command` in a shell that runs commands in its own way, such as Colab's.

The shell's system() still runs each command. It looks for the values of `{name}` a fixed number of frames above
itself, where our wrapper now is. So the wrapper expands the line, and the shell's own expansion is skipped.
"""

from __future__ import annotations

import subprocess
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.common.host import RunCommand

SYSTEM = Patch("shell.system and shell.var_expand, in a shell such as Colab's",
               "Lets the Python programs of a `!command` take savepoints.")


class HostedCommands:
    """Makes the shell call run(), which calls this object to run a line in the shell's own way."""

    def __init__(self, shell: Any, run: RunCommand) -> None:
        self._shell = shell
        self._system = shell.system
        self._result: object = None
        self._failure: subprocess.CalledProcessError | None = None

        def system(cmd: str, *args: object, **options: object) -> object:
            line = shell.var_expand(cmd, depth=1)
            if args or options:  # not a `!command`, but a call such as that of Colab's %pip
                return self._call_system(line, *args, **options)
            run(line)
            if self._failure is not None:
                raise self._failure
            return self._result

        SYSTEM.replace(shell, "system", system)

    def __call__(self, line: str) -> int:
        """Runs an expanded line, and returns its exit code."""
        self._failure = None
        try:
            self._result = self._call_system(line)
        except subprocess.CalledProcessError as failure:  # raised again once the command's end is recorded
            self._failure = failure
            return failure.returncode
        return int(self._shell.user_ns.get("_exit_code") or 0)

    def _call_system(self, line: str, *args: object, **options: object) -> object:
        attributes = vars(self._shell)
        earlier = attributes.get("var_expand")
        SYSTEM.replace(attributes, "var_expand", lambda cmd, *args, **options: cmd)
        try:
            return self._system(line, *args, **options)
        finally:
            attributes.pop("var_expand", None)
            if earlier is not None:
                SYSTEM.replace(attributes, "var_expand", earlier)
