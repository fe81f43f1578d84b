"""The entry point; src/cli/commands/notebooks/run_script.c passes the arguments."""

from __future__ import annotations

import os
import sys
from typing import NoReturn

from reitos import programs
from reitos.script import Refused
from reitos.script.run_file import RunFile
from reitos.script.source import Script


def _provide_extension() -> None:
    try:
        programs.provide_extension()
    except ImportError as error:
        raise Refused(f"cannot take savepoints in {sys.executable}: {error}") from error


def _modules_of_python() -> set[str]:
    """Those that it imports before a script. `site` is the last to finish."""
    names = list(sys.modules)
    return set(names[:names.index("site") + 1])


def _leave_to_python(script: Script) -> NoReturn:
    """It has its own words for a script that does not compile."""
    if isinstance(script.problem, RecursionError):
        print(f"reitos: {script.name} is nested too deeply, and runs without savepoints.", file=sys.stderr)
    os.execv(sys.executable, [sys.executable, script.name, *script.arguments])


def main() -> None:
    data, kernel, control, run_name, run_fd, interval, seeded, name, *arguments = sys.argv[1:]
    os.set_inheritable(int(control), False)
    if seeded:
        del os.environ["PYTHONHASHSEED"]
    script, at_start = Script(name, arguments), _modules_of_python()
    try:
        file = RunFile(run_name, int(run_fd))
        if script.problem and not file.earlier:
            file.remove()
        if script.problem:
            _leave_to_python(script)
        _provide_extension()
        from reitos.script.run import Run
        run = Run(script, file, data, kernel, int(control), interval)
        script.extend_path(at_start)
        code = run.prepare()
    except (Refused, OSError) as error:
        print(f"reitos run: {error}", file=sys.stderr)
        sys.exit(2)
    run.execute(code)
