"""Saves of what has changed (edits.py), with pages that the system watches and without."""

import pytest
from lib_state import HERE, python


@pytest.mark.parametrize("how", ["watch", pytest.param("hash", marks=pytest.mark.extended)])
@pytest.mark.parametrize("seeds, partial_saves", [(8, 50), pytest.param(40, 500, marks=pytest.mark.extended)])
def test_random_notebooks(how, seeds, partial_saves):
    done = python("-W", "ignore", HERE / "edits.py", 0, seeds, how)
    if "cannot watch" in done.stdout:
        pytest.skip("this system cannot watch pages")
    assert int(done.stdout) > partial_saves  # saves that left names out


STILL = """
import os
from reitos.state.saving.changes import Changes
from reitos.state.daemon.channel import memory_file
from matplotlib.figure import Figure
import numpy as np, pandas as pd, ipywidgets
fig = Figure(); ax = fig.add_subplot(); ax.plot([1, 2])
df = pd.DataFrame({"a": [1, 2]}); groups = df.groupby("a"); box = ipywidgets.IntSlider()
rng = np.random.default_rng(1)
names = {n: v for n, v in globals().items() if not n.startswith("__") and n != "Changes"}
changes, fd, (stop, _) = Changes(globals()), memory_file("image"), os.pipe()
changes.save(names, {}, fd)
print([changes.look(names, {}, fd, stop) for _ in range(3)])
"""


def test_looking_changes_nothing():
    assert python("-c", STILL).stdout == "[set(), set(), set()]\n"


LOOKS = """
from reitos.analysis.source import compiled
from reitos.analysis.mentions import Looks, mentions
class K(list): pass
ns = {"x": [1], "k": K(), "n": {"a": x} if (x := [2]) else 0, "str": lambda v: v.append(1)}
for source in ("print(len(x), f'{n} {k}')", "print(x[0], n['a'][-1])", "len(k)", "str(x)", "x[0].append(1)",
               "print(*x)", "print(x.pop())", "print(x, file=n)", "[len(x) for y in n]", "print(x[f(k)])",
               "print(x[-f(k)])"):
    print(sorted(mentions([compiled(source, Looks(ns))]) - {"print", "len"}))
"""


def test_names_that_are_only_looked_at():
    assert python("-c", LOOKS).stdout.splitlines() == [
        "['k']", "[]", "['k']", "['str', 'x']", "['append', 'x']", "['x']", "['pop', 'x']", "['n']", "['n']",
        "['f', 'k', 'x']", "['f', 'k', 'x']"]


READ = """
import os
from reitos.state.saving.changes import Changes
from reitos.state.daemon.channel import memory_file
rows = [{"id": i} for i in range(10_000)]
more, count = list(range(1000)), 1
names = {n: v for n, v in globals().items() if n in ("rows", "more", "count", "first")}
changes, fd = Changes(globals()), memory_file("image")
def size(source):
    exec(source)
    changes.save(names, {}, fd, compile(source, "<cell>", "exec"))
    return os.fstat(fd).st_size
changes.save(names, {}, fd)
sources = "sum(r['id'] for r in rows)", "more.append(rows[0])", "more.pop()", "rows.pop()"
print([size(s) > 10_000 for s in sources])
"""


def test_what_a_cell_only_read_is_not_written():
    """But for a list that another name begins to share objects with, and for one that has stopped to."""
    assert python("-c", READ).stdout == "[False, True, False, True]\n"


FAR = """
import os
from reitos.state.saving.changes import Changes
from reitos.state.daemon.channel import memory_file
from reitos.state.common.user_code import own_modules
from matplotlib.figure import Figure
import matplotlib.pyplot as plt, statistics
own_modules.add("helpers")
helpers = type("Of", (), {"__module__": "helpers"})()
figure, data, count, rows = Figure(), [{i: i} for i in range(5000)], 1, [3]
figure.subplots().plot(range(5000))
def show(): plt.title("x")
def middle(): return statistics.mean(rows)
ours = "count", "rows", "plt", "show", "middle", "helpers", "statistics"
names = {**{n: globals()[n] for n in ours}, "pyplot's figure 1": figure, "helpers.data": data,
         "registry jax": {type("Tree", (), {}): ()}}
changes, fd = Changes(globals()), memory_file("image")
changes.save(names, {}, fd)
for source in "count + 1", "rows.append(middle())", "show()", "rows.plot()", "helpers.f()", "import helpers":
    only = changes.save(names, {}, fd, compile(source, "<cell>", "exec"))
    print(source, *sorted(n for n in only if not n.isidentifier()), sep="; ")
"""


def test_what_lies_in_modules_is_looked_at_when_a_cell_may_reach_it():
    """All else is compared when the kernel is idle."""
    assert python("-c", FAR).stdout.splitlines() == [
        "count + 1", "rows.append(middle())", "show(); pyplot's figure 1", "rows.plot(); pyplot's figure 1",
        "helpers.f(); helpers.data; pyplot's figure 1; registry jax",
        "import helpers; helpers.data; pyplot's figure 1; registry jax"]


ABANDONED = """
import collections, copyreg, time
from reitos.state.daemon.channel import memory_file
from reitos.state.saving.changes import Changes
from reitos.state.saving.time_budget import SaveTooSlow, TimeBudget
durations = [1.1, 0.3]  # the first reducer counts as slow, and the second exhausts the budget
def reduce(value):
    end = time.thread_time() + (durations.pop(0) if durations else 0)
    while time.thread_time() < end:
        pass
    return collections.deque, ()
copyreg.pickle(collections.deque, reduce)
names, changes, fd = {"x": [collections.deque(), collections.deque()]}, Changes({}), memory_file("image")
try:
    changes.save(names, {}, fd, budget=TimeBudget(0.25, None))
except SaveTooSlow:
    print(durations)
    changes.save(names, {}, fd)
    print(changes.report["x"][0])
"""


LIMITS = """
import collections, copyreg
from reitos.state.common.timers import timers
from reitos.state.daemon.channel import memory_file
from reitos.state.saving.changes import Changes
copyreg.pickle(collections.deque, lambda value: (collections.deque, ()))
for limits in {"slow_reducer_s": 600}, {"slow_reducer_s": 0}, {"slow_reducer_max_s": 0}:
    timers.set(**limits)
    names, changes = {"x": collections.deque()}, Changes({})
    for _ in range(2):
        changes.forget()
        changes.save(names, {}, memory_file("image"))
    print(changes.report["x"])
"""


def test_limits_of_slow_reducers_come_from_the_table():
    quick, slow, too_slow = python("-c", LIMITS).stdout.splitlines()
    assert "exact" in quick and "when the kernel is idle" in slow and "not done again" in too_slow


def test_slow_object_is_saved_after_an_abandoned_attempt():
    assert python("-c", ABANDONED).stdout == "[]\nexact\n"
