"""Runs a session on REITOS, and judges it by plain Python's run of the corrected program."""

import contextlib
import enum
import itertools
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from drivers import PYTHON, TIMEOUT_S, ReitosKernel, ReitosServer
from generated.runner import IPYTHON_CONFIG, LIBRARY
from verdicts import compare

from repairs.programs import LONG_CELL, MODULE, STEPS

HERE = Path(__file__).parent


class Outcome(enum.Enum):
    EQUAL = "equal"
    REFUSED = "refused"
    NO_EFFECT = "no effect"
    FAILED = "failed"


@dataclass(frozen=True)
class Result:
    outcome: Outcome
    detail: str
    round: int  # the one that decided it


class Ended(Exception):
    """Its arguments are the outcome and the reason."""


def printed(stdout):
    return [line for line in stdout.splitlines() if line.startswith("out ")]


def reported(stdout):
    return json.loads(stdout.rpartition("report ")[2])


def code_reporting(program):
    return f"__import__('repair_cues').report(globals(), {program.probes!r})\n"


def require_same(expected, actual, heading):
    if differences := compare(expected, actual):
        raise Ended(Outcome.FAILED, "\n".join([heading, *map(str, differences)]))


def require_line(refusal):
    if not re.search(r"\b[Ll]ines? \d+", refusal):
        raise Ended(Outcome.FAILED, f"the refusal names no line: {refusal}")


def write_source(path, source):
    """Each version is seconds newer than the last, as a user's is. Python's cache of bytecode needs that."""
    modified = path.stat().st_mtime + 5 if path.exists() else time.time() - 60
    path.write_text(source)
    os.utime(path, (modified, modified))


def run_plain(session, revision=-1, with_later_cells=True):
    """Returns the finished process."""
    sources, later = dict(session.revisions[revision]), {}
    for each in session.rounds if with_later_cells else ():
        later.setdefault(each.saved, []).extend(cell.source for cell in each.cells if cell.is_kept)
    with tempfile.TemporaryDirectory(prefix="reitos-plain-") as folder:
        Path(folder, MODULE).write_text(sources.pop(MODULE, ""))
        code = (f"import sys; sys.path += {[folder, str(HERE), str(LIBRARY)]}\n"
                "import repair_cues; repair_cues.run_plain()")
        request = {"cells": [*sources.values(), code_reporting(session.program)], "later": later}
        return subprocess.run([PYTHON, "-ISB", "-c", code], cwd=folder, input=json.dumps(request), text=True,
                              capture_output=True, timeout=TIMEOUT_S, check=False)


def is_named_as_spent(fault, notices):
    if not fault.spent:
        return False
    return any("no effect" in line and fault.spent in line for line in notices.splitlines())


def check_run(session, revision, output, expected, notices):
    """Judges a run of the long cell that was neither refused nor killed. Each step prints one line."""
    rounds, lines, error = session.rounds, printed(output.stdout), output.error
    first = rounds[revision - 1].saved + 1 if revision else 0
    reached = first + len(lines[:STEPS - first])
    for repaired in (each.fault for each in rounds[:revision]):
        if error and reached == repaired.step and is_named_as_spent(repaired, notices):
            raise Ended(Outcome.NO_EFFECT, error)
    fault = rounds[revision].fault if revision < len(rounds) else None
    if error.partition(":")[0] != (fault.error if fault else ""):
        raise Ended(Outcome.FAILED, f"the cell ended with {error or 'no error'}, after {lines[-1:]}")
    if fault:  # the next round's cells change what follows its savepoint
        compared = rounds[revision].saved + 1 - first
        if reached != fault.step:
            raise Ended(Outcome.FAILED, f"the cell ended with {error} in the wrong step, after {lines[-1:]}")
        lines, expected = lines[:compared], expected[:first + compared]
    if lines != expected[first:]:
        raise Ended(Outcome.FAILED, f"output:\n  plain:  {expected[first:]}\n  REITOS: {lines}")


class Trial:
    """One session in one kernel. Its methods raise Ended."""

    def __init__(self, session, kernel, plan):
        self.session, self.kernel, self._plan = session, kernel, plan
        self.round, self._runs = 0, itertools.count()

    def notices(self):
        return "\n".join(f"notice: {notice.text}" for notice in self.kernel.notices)

    def observe(self):
        output = self.kernel.run(code_reporting(self.session.program))
        if output.error:
            raise Ended(Outcome.FAILED, f"the variables cannot be described: {output.text()}")
        return reported(output.stdout)

    def run_cell(self, name, source, error=""):
        if name == MODULE:
            write_source(self.kernel.folder / MODULE, source)
            return
        output = self.kernel.run_as(name.replace(" ", "-"), source)
        if output.error.partition(":")[0] != error:
            raise Ended(Outcome.FAILED, f"the cell {name!r} ended with {output.text()}")

    def kill(self):
        self.kernel.settle()
        self.kernel.kill()

    def run_long_cell(self, revision, saves, kill):
        """Returns its output, without that of earlier runs."""
        run = next(self._runs)
        self._plan.write_text(json.dumps({"run": run, "saves": saves, "kill": kill}))
        output = self._send_long_cell(revision)
        output.stdout = re.split(rf"in run (?!{run}\n)\d+\n", output.stdout)[-1]
        return output

    def _send_long_cell(self, revision):
        source, delivery = self.session.long_cell(revision), self.session.delivery
        if revision == 0:
            return self.kernel.run_as(LONG_CELL, source)
        if delivery == "metadata":
            return self.kernel.run_as(LONG_CELL, "%reitos continue", reitos_source=source)
        if delivery == "below the command":
            return self.kernel.run_as(LONG_CELL, f"%reitos continue\n{source}")
        self.kernel.write_notebook({LONG_CELL: source})
        return self.kernel.run_as("command", "%reitos continue")

    def repair(self, each):
        if each.order == "kill, repair":
            self.kill()
        for cell in each.cells:
            self.run_cell(cell.name, cell.source, cell.error)
        if each.order == "repair, kill":
            self.kill()

    def perform(self, expected, stop_at=None):
        """Returns (revision, attempt) and the error of a refusal, if any. Stops before the run `stop_at`."""
        session = self.session
        for name, source in session.revisions[0].items():
            if name != LONG_CELL:
                self.run_cell(name, source)
        for revision in range(len(session.revisions)):
            if revision:
                self.round = revision - 1
                self.repair(session.rounds[self.round])
            for attempt, (saves, kill) in enumerate(session.attempts(revision)):
                if (revision, attempt) == stop_at:
                    return None
                output = self.run_long_cell(revision, saves, kill)
                if revision and output.error.startswith("UsageError") and not printed(output.stdout):
                    return (revision, attempt), output.error
                if kill is None or not output.error.startswith("KernelDied"):
                    check_run(session, revision, output, expected, self.notices())
        return None


class Runner(contextlib.ExitStack):
    """Owns a daemon. Sessions run one at a time, each with a new folder, notebook and process on both sides."""

    def __init__(self):
        super().__init__()
        server = ReitosServer(env={"REITOS_STATE_AUTOSAVE": "1000000", "REITOS_STATE_LOOK": "0.02"}, spares=0,
                              preload="quick_kernel,observer")
        self._plan, self._numbers = Path(server.home, "cues.json"), itertools.count()
        server.env["REPAIR_CUES"] = str(self._plan)
        for module in HERE / "repair_cues.py", LIBRARY / "observer.py", LIBRARY / "quick_kernel.py":
            shutil.copy(module, server.libraries)
        profile = Path(server.env["IPYTHONDIR"], "profile_default")
        profile.mkdir(parents=True)
        (profile / "ipython_config.json").write_text(json.dumps(IPYTHON_CONFIG))
        self.server = self.enter_context(server)

    @contextlib.contextmanager
    def _trial(self, session):
        with ReitosKernel(self.server, f"session{next(self._numbers)}") as kernel:
            yield Trial(session, kernel, self._plan)

    def run(self, session):
        plain = run_plain(session)
        assert plain.returncode == 0, plain.stderr
        with self._trial(session) as trial:
            try:
                if refusal := trial.perform(printed(plain.stdout)):
                    self._check_refusal(trial, printed(plain.stdout), *refusal)
                require_same(reported(plain.stdout), trial.observe(), "at the end:")
                outcome, reason = Outcome.EQUAL, ""
            except Ended as ended:
                outcome, reason = ended.args
            return Result(outcome, f"{reason}\n{trial.notices()}", trial.round)

    def _check_refusal(self, trial, expected, place, error):
        """Calling the functions changes the variables, so the state before it comes from a second kernel."""
        after = trial.observe()
        with self._trial(trial.session) as twin:
            twin.perform(expected, stop_at=place)
            require_same(twin.observe(), after, f"{error}\nThis refusal changed (plain: before it):")
        require_line(error)
        raise Ended(Outcome.REFUSED, error)
