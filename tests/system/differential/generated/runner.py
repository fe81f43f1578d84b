"""Runs one session on REITOS, and compares each step with plain Python."""

import collections
import contextlib
import itertools
import json
import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path

from drivers import HASH_SEED, PYTHON, RESTORE, Notice, ReitosKernel, ReitosServer, environment_for
from generated.steps import plan_of
from verdicts import Difference, Verdict, compare, judge, silent

HERE = Path(__file__).parent
LIBRARY = HERE / "library"
ENVIRONMENT = {"OPENBLAS_NUM_THREADS": "1", "AUTHOR": "Ada Lovelace"}
IPYTHON_CONFIG = {"InteractiveShell": {"xmode": "Minimal"}}  # a full traceback costs as much as eight cells


class SessionEnded(Exception):
    """After a difference, later results would prove nothing."""


class Trial:
    """One session in one kernel. `detail` explains the verdict, and `events` counts the steps that ran."""

    def __init__(self, kernel, expected, way):
        self.way = way
        self.kernel, self.next_expected = kernel, iter(expected).__next__
        self.verdict, self.detail, self.events = Verdict.EQUAL, "", collections.Counter()

    def perform(self, steps):
        for step in steps:
            self.events[type(step).__name__] += 1
            step.perform(self)

    def end(self, verdict, detail):
        self.verdict = verdict
        self.detail = "\n".join([detail, *(f"notice: {notice.text}" for notice in self.kernel.notices)])
        raise SessionEnded

    def run_magic(self, line):
        output = self.kernel.run(f"%reitos {line}")
        assert not output.error and not output.stderr, output.text()
        return output.stdout

    def checkout(self, version):
        # Removing a variable is part of an exact checkout, so that line excuses nothing.
        report = re.sub(r"  removed: .*\n", "", self.run_magic(f"checkout {version}"))
        self.kernel.notices.append(Notice(report, False))

    def check_output(self, source, output, expected):
        """Only iterators can excuse a difference here, because check_state() sees inside everything else."""
        names = frozenset(re.findall(r"\bstream_\d+", source))
        self._judge([Difference(f"{part} of {source!r}", expected[part], getattr(output, part), names)
                     for part in ("stdout", "stderr", "error") if expected[part] != getattr(output, part)])

    def check_state(self, expected, files=True):
        output = self.kernel.run("observer.report()")
        assert not output.error and not output.stderr, (output.text(), self.kernel.notices)
        differences = []
        for found in compare(expected, json.loads(output.stdout)):
            if not found.what.endswith(".txt"):
                differences.append(replace(found, names=frozenset(found.what.split(" & "))))
            elif files:  # only the session writes them, and a notice also names those that it rewinds
                differences.append(replace(found, names=frozenset()))
        self._judge(differences)

    def check_alarms(self):
        """Call it while everything equals plain Python, so that the first attempt cannot have differed."""
        if alarms := self.kernel.alarms():
            self.end(Verdict.SILENT, "\n".join(["false alarm:", *alarms]))

    def _judge(self, differences):
        if differences:
            shown = silent(differences, self.kernel.notices) or differences
            self.end(judge(differences, self.kernel.notices), "\n".join(map(str, shown)))


class Runner(contextlib.ExitStack):
    """Owns a daemon and an oracle. Every session gets a new folder, notebook and process on both sides."""

    def __init__(self, events=(), way=RESTORE):
        super().__init__()
        self._sleep, self._numbers = "sleep" in events, itertools.count()
        self._way = way
        interval = "0.2" if "timer" in events else "1000000"
        settings = {**ENVIRONMENT, **environment_for(way), "REITOS_STATE_AUTOSAVE": interval}
        server = ReitosServer(env=settings, spares=0,
                              preload="numpy,observer,mock_library,quick_kernel", sleep_after=int(self._sleep))
        shutil.copytree(LIBRARY, server.libraries, dirs_exist_ok=True)
        profile = Path(server.env["IPYTHONDIR"], "profile_default")
        profile.mkdir(parents=True)
        (profile / "ipython_config.json").write_text(json.dumps(IPYTHON_CONFIG))
        self.server = self.enter_context(server)
        env = {**os.environ, **ENVIRONMENT, "PYTHONHASHSEED": HASH_SEED, "PYTHONPATH": str(LIBRARY)}
        self._oracle = self.enter_context(subprocess.Popen(
            [PYTHON, HERE / "oracle_process.py"], env=env, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE))

    def run_plain(self, plan):
        with tempfile.TemporaryDirectory(dir=self.server.home) as folder:
            print(json.dumps({"folder": folder, "plan": plan}), file=self._oracle.stdin, flush=True)
            return [json.loads(line) for line in iter(self._oracle.stdout.readline, "\n")]

    def run(self, steps):
        """Returns the finished Trial."""
        expected = self.run_plain(plan_of(steps))
        with ReitosKernel(self.server, f"session{next(self._numbers)}") as kernel:
            trial = Trial(kernel, expected, self._way)
            if self._sleep:
                trial.run_magic("keep")
            with contextlib.suppress(SessionEnded):
                trial.perform(steps)
                trial.check_alarms()
        return trial
