"""Runs a session in plain Python and on REITOS, where it is killed and continued, and judges the folders."""

import contextlib
import enum
import itertools
import json
import shutil
import signal
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

import run_status
from cli import Cli
from drivers import ALARMS, PYTHON, RESTORE, TIMEOUT_S, Output, ReitosKernel, ReitosServer, environment_for
from generated.runner import IPYTHON_CONFIG, LIBRARY

from file_sessions import folders
from file_sessions.sessions import ITERATIONS, Crash

HERE = Path(__file__).parent
FULL, PARTIAL = "Files returned to the savepoint", "Files NOT returned to the savepoint"
KILLED, SCRIPT = "KernelDied", "work.py"
PRELOAD = "quick_kernel,csv,glob,gzip,logging.handlers,sqlite3,subprocess,tempfile"


class Outcome(enum.Enum):
    EQUAL = "equal"
    PARTIAL = "partial with notice"
    RAISED = "partial with notice, then raised"
    FAILED = "failed"


@dataclass(frozen=True)
class Result:
    outcome: Outcome
    detail: str


@dataclass
class Run:
    """What happened on REITOS. All but `reports` and `alarms` describe the last `%reitos continue`."""

    reports: list  # the notices and output of each
    output: object = None
    saved: int = -1  # the last iteration before its savepoint
    folder: dict = None
    alarms: tuple = ()  # of all attempts; see Kernel.alarms()


def judge(session, expected, run):
    partial, error = any(PARTIAL in report for report in run.reports), run.output.error
    if not partial:
        faults = folders.differences(expected, run.folder) + [f"the cell raised {error}"] * bool(error)
        faults += [f"false alarm: {text}" for text in run.alarms]
    elif error:
        faults = folders.lost(expected, run.folder, run.saved)
    else:
        faults = folders.missing(expected, run.folder)
    if partial and session.reversible:
        faults.append("the undo was partial, although every operation is reversible")
    ran = [int(line) for line in run.output.stdout.splitlines() if line.isdigit()]
    if (ran[:1] != [run.saved + 1]) if error else (ran != [*range(run.saved + 1, ITERATIONS)]):
        faults.append(f"the savepoint followed iteration {run.saved}, but the cell continued with {ran}")
    detail = "\n".join([*faults, *run.reports])
    if faults:
        return Result(Outcome.FAILED, detail)
    if partial:
        return Result(Outcome.RAISED if error else Outcome.PARTIAL, detail)
    return Result(Outcome.EQUAL, detail)


class Runner(contextlib.ExitStack):
    """Owns a daemon. Sessions run one at a time, each with a new folder, notebook and process on both sides."""

    def __init__(self, way=RESTORE):
        super().__init__()
        self._way, self._settings = way, {"REITOS_STATE_AUTOSAVE": "1000000", **environment_for(way)}
        server = ReitosServer(env=self._settings, spares=0, preload=PRELOAD)
        self._plan, self._numbers = Path(server.home, "cues.json"), itertools.count()
        server.env["FILE_CUES"] = str(self._plan)
        for module in HERE / "file_cues.py", LIBRARY / "quick_kernel.py":
            shutil.copy(module, server.libraries)
        profile = Path(server.env["IPYTHONDIR"], "profile_default")
        profile.mkdir(parents=True)
        (profile / "ipython_config.json").write_text(json.dumps(IPYTHON_CONFIG))
        self.server = self.enter_context(server)

    def run(self, session, is_script=False):
        run_killed = self._run_script if is_script else self._run_cells
        return judge(session, self.run_plain(session), run_killed(session))

    def run_plain(self, session):
        with tempfile.TemporaryDirectory(dir=self.server.home) as folder:
            code = f"import sys; sys.path.append({str(self.server.libraries)!r})\n{session.setup}{session.cell}"
            subprocess.run([PYTHON, "-IS", "-c", code], cwd=folder, stdout=subprocess.DEVNULL, check=True,
                           timeout=TIMEOUT_S)
            return folders.describe(folder)

    def new_kernel(self):
        return ReitosKernel(self.server, f"session{next(self._numbers)}")

    def set_cues(self, **cues):
        self._plan.write_text(json.dumps(cues))

    def _run_attempts(self, session, attempt):
        """Returns the Run, without its folder. attempt(is_killed) returns an output and the notices."""
        run, is_killed = Run([]), False
        for crash in *session.crashes, Crash((), ()):
            self.set_cues(**vars(crash))
            run.output, notices = attempt(is_killed)
            if is_killed:
                run.reports.append("\n".join([*notices, run.output.text()]))
                is_killed_again = run.output.error.startswith(KILLED)  # perhaps before its notice was sent
                assert run.output.way or is_killed_again, f"it did not continue: {run.reports[-1]}"
                run.output.require_way(self._way)
            if not run.output.error.startswith(KILLED):
                break
            assert crash.kill, f"the process crashed: {run.output.error}"
            run.saved, is_killed = max([run.saved, *crash.saves]), True
        assert run.reports and (run.output.error or not crash.kill), f"no kill: {run.output.text()}"
        return run

    def _run_cells(self, session):
        def attempt(is_killed):
            kernel.notices.clear()
            output = kernel.continue_cell() if is_killed else kernel.run(session.cell)
            return output, [notice.text for notice in kernel.notices]

        with self.new_kernel() as kernel:
            output = kernel.run(session.setup)
            assert not output.error, output.text()
            run = self._run_attempts(session, attempt)
            run.folder = folders.describe(kernel.folder)
            run.alarms = tuple(kernel.alarms())
        shutil.rmtree(kernel.folder)
        return run

    def _run_script(self, session):
        """The first cell is part of the script's set-up, so the inputs are among the run's own files."""
        def attempt(_):
            process = cli.start("run", SCRIPT, "--resume")
            stdout, stderr = process.communicate(timeout=TIMEOUT_S)
            failure = f"exit code {process.returncode}"
            error = {0: "", -signal.SIGKILL: KILLED}.get(process.returncode, failure)
            alarms.extend(result["code"] for status in run_status.read_all(cli.data)
                          if (result := status["verification"]) and result["code"] in ALARMS)
            return Output.of_script(stdout, stderr, error), []

        alarms = []
        with contextlib.closing(Cli()) as cli:
            cli.env.update(self._settings, FILE_CUES=str(self._plan), PYTHONPATH=str(self.server.libraries))
            (cli.work / SCRIPT).write_text(session.setup + session.cell)
            run = self._run_attempts(session, attempt)
            (cli.work / SCRIPT).unlink()
            run.folder = folders.describe(cli.work)
            run.alarms = tuple(alarms)
        return run
