"""Runs the program of a session as one script, with `reitos run --resume`. Every repair edits a file."""

import contextlib
import itertools
import json
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

from cli import Cli
from drivers import TIMEOUT_S, Output
from generated.runner import LIBRARY
from long_cells import install_cues

from repairs import sessions
from repairs.programs import DATA_CELLS, MODULE
from repairs.runner import (
    HERE,
    Ended,
    Outcome,
    Result,
    check_run,
    code_reporting,
    printed,
    reported,
    require_line,
    require_same,
    run_plain,
    write_source,
)

OPTION = "changed-code"
REFUSED = 2  # the exit code
FREE_EDITS = {"comment", "comment inside", "inserted after the loop"}


def generate(seed):
    """Without later cells. The top of a script does not run again, so a new value there may have no effect."""
    session, rounds = sessions.generate(seed), []
    for each, before, after in zip(session.rounds, session.revisions, session.revisions[1:], strict=False):
        fault = each.fault
        if fault.kind in ("wrong setting", "bad sample"):
            for name in DATA_CELLS:
                for line in set(after[name].splitlines()) - set(before[name].splitlines()):
                    fault = replace(fault, how="at the top", spent=line.split()[0], is_common=False)
        order = "after the error" if each.order == "same process" else "kill before the fault"
        rounds.append(replace(each, fault=fault, order=order, cells=()))
    program = replace(session.program, is_timed=False)
    return replace(session, program=program, rounds=tuple(rounds), delivery="script")


def needs_no_option(session, fault):
    """Whether the repair changes only comments, and code of the script that has not run yet."""
    if fault.kind != "typo" or fault.site not in ("after", "caller"):
        return False
    return FREE_EDITS.issuperset(fault.edits) and not session.program.is_in_module(fault.site)


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file()}


class ScriptRunner(contextlib.ExitStack):
    """Owns a data folder. Each session has a new working directory."""

    def __init__(self):
        super().__init__()
        self._cli, self._numbers = Cli(), itertools.count()
        self.callback(self._cli.close)
        libraries, self._plan = install_cues(self._cli.home), self._cli.home / "cues.json"
        for module in HERE / "repair_cues.py", LIBRARY / "observer.py":
            shutil.copy(module, libraries)
        self._cli.env.update(PYTHONPATH=libraries, REITOS_STATE_AUTOSAVE="1000000", REPAIR_CUES=str(self._plan))

    def run(self, session):
        plain = run_plain(session)
        assert plain.returncode == 0, plain.stderr
        folder = Path(self._cli.work, f"session{next(self._numbers)}")
        folder.mkdir()
        notices = []
        try:
            for revision in range(len(session.revisions)):
                output = self._run_revision(session, revision, folder, notices)
                if output is not None:
                    check_run(session, revision, output, printed(plain.stdout), "".join(notices))
            require_same(reported(plain.stdout), reported(output.stdout), "at the end:")
            outcome, reason = Outcome.EQUAL, ""
        except Ended as ended:
            outcome, reason = ended.args
        return Result(outcome, "\n".join([reason, *notices]), max(revision - 1, 0))

    def _run_revision(self, session, revision, folder, notices):
        """Returns None after the planned kill."""
        sources = dict(session.revisions[revision])
        if revision == 0 or sources.get(MODULE) != session.revisions[revision - 1].get(MODULE):
            write_source(folder / MODULE, sources.get(MODULE, ""))
        sources.pop(MODULE, None)
        write_source(folder / "train.py", "".join(sources.values()) + code_reporting(session.program))
        saves, kill = session.attempts(revision)[-1]
        self._plan.write_text(json.dumps({"run": revision, "saves": saves, "kill": kill}))
        before = contents(folder)
        for option in "", OPTION:
            code, output = self._start(folder, option)
            notices.append(output.stderr)
            if code != REFUSED:
                return None if kill is not None and code < 0 else output
            require_same(before, contents(folder), "the refusal changed files (plain: before it):")
            if OPTION not in output.stderr:
                break
            if option or all(needs_no_option(session, each.fault) for each in session.rounds[:revision]):
                raise Ended(Outcome.FAILED, f"it asks for {OPTION} without need")
        require_line(output.stderr)
        raise Ended(Outcome.REFUSED, "")

    def _start(self, folder, option):
        env = {**self._cli.env, "REITOS_CONTINUE": option}
        with self._cli.start("run", "train.py", "--resume", cwd=folder, env=env,
                             stdin=subprocess.DEVNULL) as process:
            try:
                stdout, stderr = process.communicate(timeout=TIMEOUT_S)
            finally:
                process.kill()
        errors = [line for line in stderr.splitlines() if line.partition(":")[0].endswith("Error")]
        return process.returncode, Output(stdout, stderr, error="".join(errors[-1:]))
