"""Equal results pass, a named loss is told apart, and a planted difference is found."""

import tempfile
from fractions import Fraction
from types import SimpleNamespace

import pytest
from drivers import PYTHON, PlainKernel, ReitosServer
from verdicts import Verdict

from real_code import notebook_runs, variables
from real_code.docstring_runs import compare_library
from real_code.libraries import LIBRARIES, ML_PYTHON, Library, install_pinned
from real_code.masks import Mask
from real_code.runs import COMPLETE, SILENT, WITH_NOTICE, Run, compare_with

# No restore can keep the process ID, so comparing it is a difference that no notice reports.
PLANTED = '''
def equal():
    """
    >>> rows = alias = [1]
    >>> rows.append(2)
    >>> alias
    >>> __import__("os").urandom(8)
    """
def noticed():
    """
    >>> import select; poller = select.epoll()
    >>> poller.poll(0)
    """
def silent():
    """
    >>> import os; pid = os.getpid()
    >>> pid == os.getpid()
    """
def incomplete():
    """
    >>> 1
    >>> undefined
    """
'''
# Like a native object, it has state that neither its attributes nor its repr() show.
NATIVE = """
import os
class Tool:
    def __init__(self):
        self._maker = os.getpid()
    level = property(lambda self: self._maker == os.getpid())
"""


class Holder:
    def __init__(self, options):
        self.options = options


def test_docstrings_with_a_planted_difference(tmp_path):
    (tmp_path / "planted.py").write_text(PLANTED)
    tally = compare_library(Library("planted"), PYTHON, 100, path=str(tmp_path), cache=tmp_path / "cache")
    assert tally.verdicts == {Verdict.EQUAL: 1, Verdict.NOTICED: 1, Verdict.SILENT: 1}, tally.reports
    assert (tally.examples, tally.varying, tally.skipped) == (7, 2, 1)
    assert "-True\n+False" in dict(tally.reports)[Verdict.SILENT]


def test_a_notebook_with_a_planted_difference(tmp_path):
    path = tmp_path / "planted.ipynb"
    (tmp_path / "input.txt").write_text("a b")
    notebook_runs.write_notebook(path, [
        "import os, select; pid = os.getpid(); poller = select.epoll()\n"
        "words = open('input.txt').read().split()",
        "words.append('c'); words", "events = poller.poll(0)", "pid == os.getpid()"])
    with ReitosServer(preload="json", spares=0) as server:
        plain = notebook_runs.plain_runs(PYTHON, path, None)
        result = notebook_runs.compare_notebook(server, plain, path, {1: "stop", 3: "kill"})
    assert result.when_undisturbed.outcome == COMPLETE
    assert result.disturbed.outputs[1] == "['a', 'b', 'c']"
    assert result.when_disturbed.varying == {"pid"}
    assert set(result.when_disturbed.noticed) == {"poller", 2, "events"}
    assert result.when_disturbed.silent == {3: "-True\n+False"}
    assert all(run.cpu_seconds > 0 and run.peak_bytes > 0 for run in (result.plain, result.undisturbed))


def test_state_that_only_a_probe_sees(tmp_path):
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages/native.py").write_text(NATIVE)
    path, env = tmp_path / "planted.ipynb", {"PYTHONPATH": str(tmp_path / "site-packages")}
    notebook_runs.write_notebook(path, ["import native, os; tool = native.Tool(); rows = [tool]; count = 1",
                                        "print(os.urandom(8).hex(), tool.level)",
                                        "os.environ['XDG_CONFIG_HOME']"])

    def run_plain():
        with tempfile.TemporaryDirectory() as folder, PlainKernel(folder, PYTHON, env) as kernel:
            return notebook_runs.execute(kernel, path, {})

    with ReitosServer(env=env, preload="json", spares=0) as server:
        run = notebook_runs.run_reitos(server, path, {1: "kill"})
    result = compare_with([run_plain(), run_plain()], run, notebook_runs.read_cells(path))
    assert result.outcome == SILENT and set(result.silent) == {1, "tool", "rows"}
    assert result.silent["tool"] == "-tool.level = True\n+tool.level = False"


def test_a_copy_of_a_class_is_seen():
    def described(kind):
        return variables.describe(SimpleNamespace(user_ns={"Kind": kind, "x": Fraction()}, user_ns_hidden={}))

    original, copy = described(Fraction), described(type("Fraction", (), {"__module__": "fractions"}))
    assert original["Kind"] != copy["Kind"] and original["x"] != copy["x"]


def test_the_order_of_an_inner_dict_is_ignored():
    one, other = (variables.describe(SimpleNamespace(user_ns={"d": d, "o": Holder(d)}, user_ns_hidden={}))
                  for d in ({"a": 1, "b": 2}, {"b": 2, "a": 1}))
    assert one["o"] == other["o"] and one["d"] != other["d"]


def silent_keys(cells, listed, outputs, changed):
    """Plain cells print "1". The notice comes with the first cell that is in `outputs`."""
    plain = Run(["1"] * len(cells), variables=dict.fromkeys("abcd", "1"))
    notices = [[] for _ in range(len(cells) + 1)]
    notices[min(outputs)].append({"text": "The kernel lost a, b, c and d.", "variables": listed})
    run = Run([outputs.get(i, "1") for i in range(len(cells))], notices,
              {**plain.variables, **dict.fromkeys(changed, "2")},
              [number for number, text in outputs.items() if "raised" in text])
    return set(compare_with([plain], run, cells).silent)


LOST, INEXACT, FAILS = {"lost": ["a"]}, {"inexact": ["a"]}, "raised NameError"


@pytest.mark.parametrize("cells, listed, outputs, changed, silent", [
    (["a"], {}, {0: "2"}, "a", {0, "a"}),  # words excuse nothing
    (["b = a; c = d"], INEXACT, {0: "2"}, "abcd", {"c", "d"}),
    (["print(b); a"], LOST, {0: f"2\n{FAILS}"}, "", {0}),
    (["print(b); a"], LOST, {0: f"1\n{FAILS}"}, "b", {"b"}),
    (["b = a.size"], {"partial": ["a"]}, {0: "2"}, "b", {0, "b"}),
    (["d = 1; b = a; c = 1", "c"], LOST, {0: FAILS, 1: FAILS}, "bcd", {"d"}),
    (["b = a", "pass"], INEXACT, {1: "1"}, "b", {"b"}),  # the notice is late
    (["def f(): c.append(a)\ndef g(): f()", "b = g()"], LOST, {1: FAILS}, "bc", set()),
    (["class K:\n def f(self): return a", "k = K()", "%time b = k.f()"], LOST, {2: FAILS}, "b", set()),
    (["def f(a): return a", "b = f(1)"], LOST, {1: FAILS}, "b", {1, "b"}),
    (["try: a\nexcept Exception as e: b = e"], LOST, {0: "name 'a' is not defined"}, "b", set())])
def test_a_notice_explains_only_its_consequences(cells, listed, outputs, changed, silent):
    assert silent_keys(cells, listed, outputs, changed) == silent


def test_a_reported_loss_is_not_complete():
    for listed, outcome in ({}, COMPLETE), (LOST, WITH_NOTICE):
        assert compare_with([Run()], Run(notices=[[{"variables": listed}]]), []).outcome == outcome


def test_an_alarm_is_false_unless_plain_runs_vary():
    run = Run(variables={"a": "1"}, alarms=["Differs from the first attempt"], notices=[[]])
    for other, outcome in ("1", SILENT), ("2", COMPLETE):
        plain_runs = [Run(variables={"a": "1"}), Run(variables={"a": other})]
        assert compare_with(plain_runs, run, []).outcome == outcome


@pytest.mark.parametrize("plain, equal, different", [
    (["id 1f-a0 True", "id 1f-77 True"], "id c3-00 True", "id c3-00 False"),
    (["a 1\nsame\nb 1", "a 2\nsame\nb 1"], "a 3\nsame\nb 1", "a 3\nsame\nb 2"),
    (["at x, 5", "at x y z, 5"], "at q r, 5", "at q r, 6"),
    (["start\nend", "start\nretry\nend"], "start\nretry\nretry\nend", "start\nend\nmore"),
    (["{a, b, c}", "{b, a, c}"], "{c, b, a}", "{a, b, d}")])
def test_only_what_varies_is_masked(plain, equal, different):
    mask = Mask(plain[0], plain[1:])
    assert not mask.differences(equal) and mask.differences(different)


def test_noise_is_not_data():
    output = "[1, 2] in 3.5 s\n 50%|#  | 5/10 [00:01<00:01, 4.9it/s]\nend\n6it [00:10,  1.7s/it]"
    assert Run([output]).observations() == {0: "[1, 2] in \n 50%|#  | 5/10 []\nend\n6it []"}


def test_only_the_timings_of_a_progress_bar_are_masked():
    def seen(timings, loss, inner=""):
        return Run([f"{inner}Epoch 1: 100%|###| 10/10 [{timings}, loss={loss}]"]).observations()

    expected = seen("00:01<00:00, 9.9it/s", 0.11)
    assert expected == {0: "Epoch 1: 100%|###| 10/10 [, loss=0.11]"}
    for timings in "1:02:03<00:00,  6.20s/it", "00:00<?, ?it/s", "00:09<00:00, 1.10s/ examples":
        assert seen(timings, 0.11) == expected
    assert seen("00:01<00:00, 9.9it/s", 0.11, inner=" 30%|#  | 3/10 [00:01<00:02, 3it/s]\x1b[A\n") == expected
    assert seen("00:01<00:00, 9.9it/s", 9.99) != expected


def test_what_varies_must_not_fail_or_disappear():
    plain = [Run([value], variables={"x": value}) for value in "12"]
    assert set(compare_with(plain, Run(["NameError"], [[], []], failed=[0]), ["x"]).silent) == {0, "x"}


def assert_no_silent_difference(tally, examples):
    assert not tally.verdicts[Verdict.SILENT], "\n".join(text for _, text in tally.reports)
    assert tally.examples >= examples


def test_a_sample_of_numpy():
    assert_no_silent_difference(compare_library(LIBRARIES["numpy"], PYTHON, 30), 30)


@pytest.mark.extended
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", LIBRARIES)
def test_pinned_library(name):
    assert_no_silent_difference(compare_library(LIBRARIES[name], ML_PYTHON, 275, path=install_pinned()), 275)
