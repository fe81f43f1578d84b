"""Downtime does not count towards a time budget, and timestamps never change. No test waits: see ago()."""

import contextlib
import re

import pytest
from daemon import REPO
from long_cells import LongCellNotebook, pause, start_daemon

SETUP = """
import dataclasses, datetime, functools, itertools, json, os, time, timeit, types
from datetime import timedelta
from time import perf_counter as tick
from autosave_cues import ago, fail_if
done, BUDGET, UPTIME = [], 1800, "monotonic"
def step():
    done.append(len(done)); save_if(len(done) == 2); fail_if(len(done) == 4)
    return len(done) < 8
"""
NOW = "datetime.datetime.now() - timedelta(seconds=ago('local'))"


def loop(test, before="", inside="len(done)", after=""):
    """The budget seems to be used up until the cell has stopped, in its fourth step."""
    return f"{before}\nwhile len(done) < 4 or {test}:\n    {inside}\n    if not step(): break\n{after}"


def in_function(code):
    return "def work():\n" + re.sub("(?m)^", "    ", code) + "\nwork()"


ELAPSED = "time.time() - start < BUDGET"
START = "start = time.time() - ago()"
BUDGETS = {
    "alias": loop("tick() - start < BUDGET", "start = timeit.default_timer() - ago(UPTIME)"),
    "local_import": in_function(loop("t.monotonic() < end",
                                     "import time as t\nend = t.monotonic() - ago(UPTIME) + 99")),
    "milliseconds": loop("time.time() * 1000 - start < 1e6", "start = int((time.time() - ago()) * 1000)"),
    "aware_date": loop("datetime.datetime.now(utc) < end", "utc = datetime.timezone.utc\n"
                       "end = datetime.datetime.now(utc) + timedelta(seconds=BUDGET - ago())"),
    "present_is_logged": loop("True", START + "; log = []", "now = time.time(); log.append({'t': now})\n"
                              "    if len(done) > 3 and (now - start) / 60 > 30: break", "print(now)"),
    "remainder": loop("left() > 0", "end = tick() + BUDGET - ago(UPTIME)\nleft = lambda: max(0, end - tick())"),
    "optional": loop("tick() < end", "import math\nend = math.inf\nif BUDGET: end = tick() - ago(UPTIME) + 99"),
    "entry": loop("time.time() - state['start'] < BUDGET", "state = {'start': time.time() - ago()}"),
    "namespace": loop("tick() - state.start < BUDGET",
                      "state = types.SimpleNamespace(start=tick() - ago(UPTIME))"),
    "frozen_dataclass": loop("not budget.is_over", """
@dataclasses.dataclass(frozen=True, slots=True)
class Budget:
    start: float = dataclasses.field(default_factory=lambda: time.time() - ago())
    @property
    def is_over(self): return time.time() - self.start > BUDGET
budget = Budget()"""),
    "clock_as_argument": loop("timer.has_time()", """
class Timer:
    def __init__(self, clock=time.monotonic): self.clock = clock; self.start = clock() - ago(UPTIME)
    def has_time(self): return self.clock() - self.start < BUDGET
timer = Timer()"""),
    "default": loop("ok()", "def ok(start=time.time() - ago()): return " + ELAPSED),
    "lambda_in_iterator": START + f"\nok = lambda i: i < 4 or {ELAPSED}\n"
                          "for _ in itertools.takewhile(ok, range(8)): step()",
    "magic": "%%time\n" + loop(ELAPSED, START),
}
RECORDS = """
@dataclasses.dataclass
class Event:
    at: float
log = [Event(time.time() - ago())]"""
TIMESTAMPS = {  # the cell, and the timestamp
    "shown": (loop(ELAPSED, START, after="print(time.ctime(start))"), "start"),
    "formatted": (loop("datetime.datetime.now() - start < timedelta(minutes=9)", f"start = {NOW}",
                       after="name = f'{start:%H%M}'"), "start.timestamp()"),
    "stored": (loop(ELAPSED, START, after="run = {'started': start}"), "start"),
    "dumped": (loop("time.time() - run['start'] < BUDGET", "run = {'start': time.time() - ago()}",
                    after="json.dumps(run)"), "run['start']"),
    "list": (loop("time.time() - log[0]['t'] < BUDGET", "log = [{'t': time.time() - ago()}]"), "log[0]['t']"),
    "records": (loop("time.time() - log[0].at < BUDGET", RECORDS), "log[0].at"),
    "origin_of_records": (loop(ELAPSED, START + RECORDS, after="[e.at - start for e in log]"), "start"),
    "origin_of_list": (loop(ELAPSED, START + "; log = []", "log.append(time.time())",
                            "[t - start for t in log]"), "start"),
    "named_tuple": (loop("time.time() - run.start < BUDGET", "import typing\nclass Run(typing.NamedTuple):\n"
                         "    start: float\nrun = Run(time.time() - ago())"), "run.start"),
    "start_of_epoch": ("ago()\nfor epoch in range(1):\n    t = time.time(); time.ctime(t)\n"
                       "    while step():\n        len(done)\n    if time.time() - t > BUDGET: break", "t"),
    "fixed_date": (loop("time.time() < end", "end = float(str(time.time() - ago() + 9))"), "end"),
    "minutes": (loop("time.time() / 60 - start < 30", "start = (time.time() - ago()) / 60"), "start"),
    "expiry": (loop("time.time() < expires", "expires = time.time() - ago() + 9"), "expires"),
}
QUIET = {  # the cell, and what must hold afterwards
    "no_clock": (loop("True", "start = 1.5e9"), "start == 1.5e9"),
    "duration": (loop("True", START, after="took = time.time() - start"), "0 <= took < BUDGET"),
    "shown_duration": (loop("True", START + "; print(time.ctime(start))\ndef show(s):\n"
                            "    if s > 60: return f'{s / 60} min'\n    return f'{s} s'",
                            "show(time.time() - start)"), "time.time() - start > BUDGET"),
    "interval": (loop("True", "last = time.time() - ago(); marks = []",
                      "if time.time() - last > 7200: last = time.time(); marks.append(last)"), "not marks"),
    "reused_variable": (loop("True", "t = tick(); t = tick() - t; first = str(t)", "str(t)"),
                        "str(t) == first"),
    "reused_as_counter": (loop("True", "ago(); t = tick(); took = tick() - t; t = 0", "t += 1"), "t == 8"),
    "reused_for_a_field": (loop("True", "ago(); t = tick(); took = tick() - t; t = datetime.date.max.year",
                                "str(t)"), "t == 9999"),
    "same_attribute": (loop("True", """
class Timer:
    def __init__(self): self.start = tick() - ago(UPTIME)
    def elapsed(self): return tick() - self.start
class Window:
    def __init__(self): self.start = 2.5
timer, window = Timer(), Window()""", "timer.elapsed(), window.start < 3"), "window.start == 2.5"),
    "meters": (loop("True", """
class Meter:
    def update(self, value): self.average = value / 2
times, losses, end, best = Meter(), Meter(), time.time() - ago(), 9""", """losses.update(len(done))
    times.update(time.time() - end)
    if losses.average < best: is_best = True"""), "times.average < BUDGET"),
    "setting_beside_scaled_time": (loop("True", """
class Value:
    def __init__(self, value): self.value = value
limit, other, begun = Value(5), Value(3), Value(time.time() * 1000)""", "if limit.value < other.value: break"),
                                   "limit.value == 5"),
    "progress_bar": ("from tqdm import tqdm\nago(); bar = tqdm(range(8))\nfor _ in bar: step()",
                     "bar.start_t > time.time() + BUDGET"),
}


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(start_daemon(preload="json")) as started:
        yield started


@pytest.fixture
def nb(daemon, request):
    """A notebook for each test, because the analysis reads all earlier cells."""
    with contextlib.closing(LongCellNotebook(daemon, re.sub(r"\W", "_", request.node.name))) as notebook:
        notebook.run(SETUP)
        yield notebook


def continued(nb, cell):
    assert nb.run(cell, "error").reply["evalue"] == "cue"
    return nb.shown(nb.run("%reitos continue"))


@pytest.mark.parametrize("name", BUDGETS)
def test_budget_continues_with_its_remainder(nb, name):
    notice = continued(nb, BUDGETS[name])
    assert nb.value("len(done)") == "8", notice
    assert "will not count" in notice and "clock" not in notice


@pytest.mark.parametrize("name", TIMESTAMPS)
def test_timestamp_stays_and_the_clock_is_named(nb, name):
    cell, timestamp = TIMESTAMPS[name]
    nb.run(cell, "error")
    before = nb.value(timestamp)
    notice = nb.shown(nb.run("%reitos continue"))
    assert nb.value(timestamp) == before
    assert re.search(r"time limit, because the cell compares the clock, (time\.time|datetime\.now)\(\)", notice)
    assert "raise that limit. If it has no limit, ignore this." in notice


@pytest.mark.parametrize("name", QUIET)
def test_cell_without_a_limit_gets_no_notice(nb, name):
    cell, holds = QUIET[name]
    notice = continued(nb, cell)
    assert "clock" not in notice and "limit" not in notice
    assert nb.value(holds) == "True"


def test_reading_of_an_earlier_cell_moves_once_for_each_continuation(nb):
    nb.run("for start in range(3): print(start)")
    nb.run("class Timer:\n    def ok(self): return 0 <= tick() - self.start < BUDGET\n"
           "timers = [Timer()]; timer = timers[0]\n"
           "timer.start = tick() - ago(UPTIME); start = tick() - ago(UPTIME)")
    nb.run(loop("timer.ok() and 0 <= tick() - start < BUDGET", inside="assert os.path.exists('cue-fixed') "
                "or len(done) < 5"), "error")
    assert nb.run("%reitos continue", "error").reply["ename"] == "AssertionError"
    (nb.folder / "cue-fixed").touch()
    nb.run("%reitos continue")
    assert nb.value("len(done)") == "8"


def test_budget_continues_in_a_program_with_thousands_of_measurements(nb):
    """Each measurement depends on every other one's reading, through the function that they share."""
    nb.run("def same(value): return value\n" + "".join(
        f"def took_{n}():\n    begun = same(tick())\n    return tick() - begun\n" for n in range(3000)))
    notice = continued(nb, loop(ELAPSED, START))
    assert "will not count" in notice and nb.value("len(done)") == "8", notice


def test_cell_continues_with_a_notice_if_the_analysis_runs_out_of_time(nb):
    nb.run("__import__('reitos.autosave.clocks.flow').autosave.clocks.flow.QUERIES_CPU_S = -1")
    notice = continued(nb, loop("time.time() - start < 1e9", START))
    assert "limits has failed" in notice and "too large" in notice and nb.value("len(done)") == "8", notice


def test_budget_continues_after_a_pause(nb):
    request = nb.run_until_held(loop(ELAPSED, START, "hold_if(len(done) == 2)"))
    assert pause(nb, request).reply["ename"] == "CellPaused"
    (nb.folder / "cue-kill").touch()  # ends the time of ago()
    nb.run("%reitos continue")
    assert nb.value("len(done)") == "8"


def test_time_that_a_later_cell_has_set_stays(nb):
    nb.run("end = time.time() - ago() + BUDGET")
    nb.run(loop("time.time() < end"), "error")
    nb.run("end = time.time() + 999")
    before = nb.value("end")
    nb.run("%reitos continue")
    assert nb.value("end, len(done)") == f"({before}, 8)"


def test_rebuild_fails_if_its_set_up_skips_the_loop(nb):
    nb.run("%env REITOS_CONTINUE=rebuild")
    nb.run("while not os.path.exists('.cache/over'):\n    step()", "error")
    (nb.folder / ".cache/over").mkdir(parents=True)
    assert "another way than before" in nb.run("%reitos continue", "error").text
    assert nb.value("len(done)") == "4"


def test_savepoint_without_clocks_continues_with_a_notice(nb):
    (nb.folder / "cue-no-clocks").touch()
    nb.run(loop(ELAPSED, "ago(); start = time.time()"), "error")
    before = nb.value("start")
    notice = nb.shown(nb.run("%reitos continue"))
    assert "the cell compares the clock, time.time(), with start" in notice
    assert nb.value("start, len(done)") == f"({before}, 8)"


@pytest.mark.parametrize("cell", ["%run -i script.py", "import budget\nbudget.run(step)",
                                  pytest.param("%run script.py", marks=pytest.mark.extended)])
def test_budget_in_a_file_continues_after_a_crash(nb, cell):
    killing = SETUP.replace("fail_if(", "kill_if(")
    (nb.folder / "script.py").write_text("from autosave_cues import *\n" + killing + loop(ELAPSED, START))
    (nb.folder / "budget.py").write_text("import time\nfrom autosave_cues import ago\n"
                                         "END = time.monotonic() - ago('monotonic') + 1800\ndef run(step):\n"
                                         "    for i in range(8):\n"
                                         "        if i > 3 and time.monotonic() > END: break\n        step()")
    nb.run(killing)
    nb.run_until_killed(cell)
    notice = nb.shown(nb.run("%reitos continue"))
    assert nb.value("len(done)") == "8", notice


@pytest.mark.extended
def test_timeout_of_optuna_moves_and_the_dates_of_its_trials_stay(nb):
    [packages] = (REPO / "build/venv-tuning").glob("lib/*/site-packages")
    nb.run(f"import sys; sys.path.append('{packages}'); import optuna\n"
           "study, starts = optuna.create_study(), []\n"
           "def objective(trial):\n    ago(); step()\n"
           "    starts.append(sys._getframe(2).f_locals['time_start'])\n    return 0")
    nb.run("study.optimize(objective, n_trials=8, timeout=BUDGET)", "error")
    first = nb.value("study.trials[0].datetime_start")
    assert "clock" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value("study.trials[0].datetime_start") == first
    assert nb.value("round((starts[-1] - starts[0]) / timedelta(hours=1))") == "2"  # see ago()
