"""Does what the user of a notebook or a script does: edits, runs, continues and answers the plan.

Whenever a run stops instead of continuing, the user checks that no variable or file has changed.
"""

import contextlib
import functools
import itertools
import json
import os
import re
import shutil
import subprocess
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from cli import Cli
from drivers import REBUILD, RESTORE, TIMEOUT_S, Output, ReitosKernel, ReitosServer, environment_for
from generated.runner import IPYTHON_CONFIG, LIBRARY
from long_cells import install_cues

from repairs.outcomes import Failure, Outcome, printed, reported, require_same
from repairs.programs import LONG_CELL

HERE = Path(__file__).parent
STOPPED, KILLED = "UsageError", "KernelDied"  # how the error of a run starts
STOP_CODE = 2
ASK_FIRST = "", "--apply"
# The notice of a new exception is left out, because faults and cues raise theirs in repeated steps too.
ALARM = re.compile(r"(Differs from the first attempt: in repeated step|The (weights|variables) match, but) .*")
DAMAGE = "Stopped: in repeated step "


@dataclass(frozen=True)
class Cues:
    """The steps after which a run takes a savepoint, is killed, raises MemoryError, or is paused."""

    saves: tuple = ()
    kill: int | None = None
    fail: int | None = None
    pause: int | None = None


def write_source(path, source):
    """Makes each version seconds newer than the last, as a user's is. Python's cache of bytecode needs that."""
    if path.exists() and path.read_text() == source:
        return
    modified = path.stat().st_mtime + 5 if path.exists() else time.time() - 60
    path.parent.mkdir(exist_ok=True)
    path.write_text(source)
    os.utime(path, (modified, modified))


class User:
    """Subclasses provide _send(). `log` has the commands and the answers of REITOS."""

    def __init__(self, folder, cue_link):
        self.folder = folder
        self.log = []
        self.must_rebuild = False
        self._cue_link = cue_link
        self._runs = itertools.count()

    def require_no_alarm(self):
        """Raises Failure if a run was said to differ from its first attempt, which only an edit can cause."""
        if alarm := ALARM.search("\n".join(self.log)):
            raise Failure(f"false alarm: {alarm[0]}")

    def snapshot(self):
        """Returns what a stop must leave as it is."""
        return {str(path.relative_to(self.folder)): path.read_bytes() for path in self.folder.rglob("*")
                if path.is_file() and path.suffix not in (".pyc", ".ipynb")}

    def run(self, cues, option=None):
        """Starts the program, or continues it if `option` is a string. Returns only this run's output."""
        number = next(self._runs)
        self._cue_link.unlink(missing_ok=True)
        self._cue_link.symlink_to(json.dumps({"run": number, **asdict(cues)}))
        self.log.append("> start" if option is None else f"> continue {option}")
        output = self._send(option)
        lacks_notice = cues.kill is not None and not output.way  # a killed kernel may not have sent it
        has_continued = option is not None and not output.error.startswith(STOPPED)
        if self.must_rebuild and has_continued and output.way != REBUILD and not lacks_notice:
            raise Failure(f"the run was not rebuilt: {output.error}")
        output.stdout = re.split(rf"in run (?!{number}\n)\d+\n", output.stdout)[-1]
        return output

    def _run_despite_damage(self, cues, option):
        """Overrules the stop of a run whose loss an edit has made far worse than that of its witness."""
        earlier = len(self.log)
        output = self.run(cues, option)
        if any(DAMAGE in entry for entry in self.log[earlier:]):
            return self.run(cues, "--apply")
        return output

    def resume(self, cues, options=ASK_FIRST):
        """Continues with the first option that works, or else as saved. Returns the outcome and the output."""
        before = self.snapshot()
        for option in options:
            output = self._run_despite_damage(cues, option)
            if not output.error.startswith(STOPPED) or printed(output.stdout):
                return (Outcome.APPLIED if option else Outcome.EQUAL), output
            require_same(before, self.snapshot(), "the stop has changed (plain: before it):")
        outcome = Outcome.STOPPED if "--apply" in options else Outcome.DECLINED
        return outcome, self.run(Cues(), "--as-saved")


class NotebookUser(User):
    """`cells` are the notebook's sources by name. `delivery` is how the long cell's text reaches the kernel."""

    def __init__(self, kernel, cue_link):
        super().__init__(kernel.folder, cue_link)
        self.kernel = kernel
        self.cells = {}
        self.delivery = "metadata"

    def observe(self, code):
        """Returns the report that `code` prints."""
        output = self.kernel.run(code, history=False)
        if output.error:
            raise Failure(f"the variables cannot be described: {output.text()}")
        return reported(output.stdout)

    def snapshot(self):
        return super().snapshot() | self.observe("__import__('repair_cues').report_with_code(globals())")

    def run_cell(self, name, source, error=""):
        output = self.kernel.run_as(name.replace(" ", "-"), source)
        if output.error.partition(":")[0] != error:
            raise Failure(f"the cell {name!r} ended with {output.text()}")

    def kill(self):
        self.kernel.settle()
        self.kernel.kill()

    def _send(self, option):
        source = self.cells[LONG_CELL]
        command = f"%reitos continue {option}"
        if option is None:
            output = self.kernel.run_as(LONG_CELL, source)
        elif self.delivery == "metadata":
            output = self.kernel.run_as(LONG_CELL, command, reitos_source=source)
        elif self.delivery == "below the command":
            output = self.kernel.run_as(LONG_CELL, f"{command}\n{source}")
        else:
            self.kernel.write_notebook({name.replace(" ", "-"): text for name, text in self.cells.items()})
            output = self.kernel.run_as("command", command)
        self.log += [notice.text for notice in self.kernel.notices]
        self.log += [*(text for _, text in self.kernel.verifications), output.error]
        self.kernel.notices.clear()
        self.kernel.verifications.clear()
        return output


class ScriptUser(User):
    """Runs train.py with `arguments`, and with the additional variables in `environment`."""

    def __init__(self, cli, folder, cue_link):
        super().__init__(folder, cue_link)
        self._cli = cli
        self.from_options = []  # that choose an earlier savepoint
        self.arguments = []
        self.environment = {}

    def _send(self, option):
        words = ["run", "train.py", "--resume", *self.from_options, *filter(None, [option])]
        if self.arguments:
            words += ["--", *self.arguments]
        with self._cli.start(*words, cwd=self.folder, env=self._cli.env | self.environment,
                             stdin=subprocess.DEVNULL) as process:
            try:
                stdout, stderr = process.communicate(timeout=TIMEOUT_S)
            finally:
                process.kill()
        self.log.append(re.sub(r"(?m)^Traceback .*\n(  .*\n)*(?=MemoryError)", "", stderr).rstrip())
        errors = re.findall(r"(?m)^\w+Error\b.*", stderr) or [f"exit code {process.returncode}"]
        error = {0: "", STOP_CODE: STOPPED}.get(process.returncode, errors[-1])
        return Output.of_script(stdout, stderr, KILLED if process.returncode < 0 else error)


class Users(contextlib.ExitStack):
    """Owns a server for all notebooks, and a data folder for all scripts. One user works at a time."""

    def __init__(self, way=RESTORE):
        super().__init__()
        self._way = way
        self._settings = {"REITOS_STATE_AUTOSAVE": "1000000", **environment_for(way)}
        self._folders = (f"session{number}" for number in itertools.count())

    @functools.cached_property
    def _server(self):
        server = ReitosServer(env={**self._settings, "REITOS_STATE_LOOK": "0.02"}, spares=0,
                              preload="quick_kernel,observer")
        server.env["REPAIR_CUES"] = f"{server.home}/cues.link"
        for module in HERE / "repair_cues.py", LIBRARY / "observer.py", LIBRARY / "quick_kernel.py":
            shutil.copy(module, server.libraries)
        profile = Path(server.env["IPYTHONDIR"], "profile_default")
        profile.mkdir(parents=True)
        (profile / "ipython_config.json").write_text(json.dumps(IPYTHON_CONFIG))
        return self.enter_context(server)

    @functools.cached_property
    def _cli(self):
        cli = Cli()
        self.callback(cli.close)
        libraries = install_cues(cli.home)
        for module in HERE / "repair_cues.py", LIBRARY / "observer.py":
            shutil.copy(module, libraries)
        cli.env.update(self._settings, PYTHONPATH=libraries, REPAIR_CUES=f"{cli.home}/cues.link")
        return cli

    @contextlib.contextmanager
    def new(self, is_script):
        """Yields a user with an empty folder."""
        with contextlib.ExitStack() as stack:
            if is_script:
                folder = self._cli.work / next(self._folders)
                folder.mkdir()
                user = ScriptUser(self._cli, folder, Path(self._cli.env["REPAIR_CUES"]))
            else:
                kernel = stack.enter_context(ReitosKernel(self._server, next(self._folders)))
                user = NotebookUser(kernel, Path(self._server.env["REPAIR_CUES"]))
            user.must_rebuild = self._way == REBUILD
            yield user
