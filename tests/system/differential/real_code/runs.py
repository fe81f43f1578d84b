"""Records of runs, a cache of the plain ones, and the comparison that notebooks and docstrings share."""

import ast
import datetime
import hashlib
import json
import os
import re
import subprocess
from dataclasses import asdict, dataclass, field
from functools import cache
from pathlib import Path

from verdicts import Verdict

from real_code.consequences import explained_by
from real_code.masks import Mask

HERE = Path(__file__).resolve().parent
PLAIN_RUNS, PLAIN_RUNS_MAX = 2, 4
ONE_THREAD = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1", "POLARS_MAX_THREADS": "1"}
BAR_TIMINGS = r"(?<= \[)[\d:]+:\d\d(<[\d:?]+)?, +[\d.?]+ ?\w+/ ?\w+"  # elapsed, remaining and rate
# A state of a nested bar, after which the cursor moves up to overwrite it. A timer decides which are drawn.
OVERWRITTEN_BAR = rf"^.*{BAR_TIMINGS}.*\x1b\[A$\n?"
# Addresses, process IDs, sizes in memory and timings, which can agree by chance.
NOISE = re.compile(r"0x[0-9a-fA-F]{6,}|ipykernel_\d+|\.nbytes = \d+|^.{0,80}(per loop|CPU times:|Wall time:).*"
                   r"|(?<![\w.])\d[\d.]* ?([mµun]?s|sec(ond)?s?)\b"
                   rf"|{OVERWRITTEN_BAR}|{BAR_TIMINGS}", re.M)
REQUESTS = "requests to the service"  # is compared like a variable
ERROR_MARK = "raised "
COMPLETE, WITH_NOTICE, SILENT = "complete", "lost with a notice", "silent"
LIST_PACKAGES = "import importlib.metadata as m; print(sorted((d.name, d.version) for d in m.distributions()))"


@dataclass
class Run:
    """`outputs` has one entry per cell. So has `notices`, with one more for those after the last cell.

    A notice is a dict with the fields of drivers.Notice.
    """

    outputs: list = field(default_factory=list)
    notices: list = field(default_factory=list)
    variables: dict = field(default_factory=dict)
    failed: list = field(default_factory=list)  # numbers of the cells that raised
    alarms: list = field(default_factory=list)  # see Kernel.alarms()
    cpu_seconds: float = 0
    peak_bytes: int = 0
    day: str = field(default_factory=lambda: datetime.date.today().isoformat())

    def observations(self, noise=()):
        """{cell number or variable: text}, without the times of the run's day."""
        today = re.compile(self.day.replace("-", "[-/]?") + r"([ T_-][\d:.,_-]+)?")
        found = dict([*enumerate(self.outputs), *self.variables.items()])
        for pattern in *noise, NOISE, today:
            found = {key: pattern.sub("", text).rstrip("\n") for key, text in found.items()}
        return found

    def reported(self):
        """All that notices list as lost, partial or inexact."""
        return {name for shown in self.notices for notice in shown for names in notice["variables"].values()
                for name in names}


@dataclass
class Comparison:
    """The keys are cell numbers and variables. `noticed` and `silent` map them to a diff."""

    varying: set
    noticed: dict
    silent: dict
    reported: set  # see Run.reported()

    @property
    def outcome(self):
        """A restore that reports a loss is not complete, even if no cell or probe meets the loss."""
        return SILENT if self.silent else WITH_NOTICE if self.noticed or self.reported else COMPLETE

    @property
    def verdict(self):
        if self.silent:
            return Verdict.SILENT
        if self.noticed:
            return Verdict.NOTICED
        return Verdict.EQUAL


@cache
def packages_of(python, path=""):
    env = {"PYTHONPATH": path}
    return dict(ast.literal_eval(subprocess.check_output([python, "-c", LIST_PACKAGES], env=env, text=True)))


class PlainRuns:
    """Calls `execute` for the plain runs that the folder `cache` (or None) does not hold under `key`."""

    def __init__(self, execute, cache, python, key):
        self._execute, self._runs, self._file = execute, [], None
        if cache:
            identity = repr([key, packages_of(python), (HERE / "variables.py").read_text()])
            cache.mkdir(parents=True, exist_ok=True)
            self._file = cache / f"{hashlib.sha256(identity.encode()).hexdigest()}.json"
            if self._file.exists():
                self._runs = [Run(**run) for run in json.loads(self._file.read_text())]

    def at_least(self, count):
        while len(self._runs) < count:
            self._runs.append(self._execute())
            if self._file:
                self._file.write_text(json.dumps([asdict(run) for run in self._runs]))
        return self._runs


def only_ends_early(differences):
    """Whether an output lacks lines, and has nothing else but its error."""
    added = [line for line in differences if line.startswith("+") and line != "+"]
    return not added or added[0].startswith("+" + ERROR_MARK)


def compare_with(plain_runs, run, cells, noise=()):
    expected, *others = (plain.observations(noise) for plain in plain_runs)
    actual = run.observations(noise)
    broken = set(run.failed).difference(*(plain.failed for plain in plain_runs))
    explained = explained_by(cells, run.notices, broken, run.outputs)
    excused = explained.cells | explained.different | explained.unusable
    if explained.cells or explained.failures:
        excused.add(REQUESTS)
    result = Comparison(set(), {}, {}, run.reported())
    for key in {**expected, **actual}:
        texts = [plain[key] for plain in (expected, *others) if key in plain]
        if any(other.get(key) != expected.get(key) for other in others):
            result.varying.add(key)
        if not texts or key not in actual:
            differences = ["+defined"] if not texts else ["-defined"] * (len(texts) == len(plain_runs))
        else:
            differences = Mask(texts[0], texts[1:]).differences(actual[key])
        if key in broken and not differences:  # a value may vary, but must not turn into an error
            differences = [f"+{actual[key]}"]
        if differences:
            is_excused = key in excused or (key in explained.failures and only_ends_early(differences))
            (result.noticed if is_excused else result.silent)[key] = excerpt(differences)
    if run.alarms and not (result.varying or result.noticed or result.silent or result.reported):
        result.silent["false alarm"] = "\n".join(run.alarms)
    return result


def excerpt(differences):
    """The first missing and additional lines, from shortly before the place where they differ."""
    missing, added = ([line[1:] for line in differences if line[0] == sign][:4] for sign in "-+")
    starts = [max(0, len(os.path.commonprefix(pair)) - 100) for pair in zip(missing, added, strict=False)]
    return "\n".join(sign + line[:40] * (start > 0) + "..." * (start > 0) + line[start:start + 240]
                     for sign, lines in (("-", missing), ("+", added))
                     for line, start in zip(lines, [*starts, 0, 0, 0, 0], strict=False))


def compare_run(plain, run, cells, noise=()):
    """Two plain runs can agree by chance, so a silent difference must survive further ones."""
    result = compare_with(plain.at_least(PLAIN_RUNS), run, cells, noise)
    if result.silent:
        result = compare_with(plain.at_least(PLAIN_RUNS_MAX), run, cells, noise)
    return result


def explain(title, comparison, run, cells, limit=3):
    lines = [f"== {comparison.outcome}: {title}"]
    for key, difference in list((comparison.silent or comparison.noticed).items())[:limit]:
        lines += [f"[{key}] {dict(enumerate(cells)).get(key, '').strip()[:300]}", difference]
    texts = dict.fromkeys(notice["text"] for shown in run.notices for notice in shown)
    lines += [f"notice: {text[:100 * limit]}" for text in list(texts)[:limit + 2]]
    return "\n".join(lines)
