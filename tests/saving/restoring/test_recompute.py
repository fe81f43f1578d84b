"""What no version holds, made anew from the cells that made it: real kernels, really killed."""

import re
import socket

import pytest
from daemon import VENV, Daemon
from live_notebook import Notebook


@pytest.fixture(scope="module")
def shared():
    d = Daemon(python=str(VENV / "bin/python"))
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture
def nb(shared, request):
    n = Notebook(shared, request.node.name + ".ipynb")
    n.cells = 0
    yield n
    n.server.stop_kernel(n.kid)


def cells(nb, *sources):
    for source in sources:
        nb.run(source)
        nb.cells += 1
    nb.settle(nb.cells)


def crash(nb):
    pid = nb.pid()
    nb.cells += 1
    nb.settle(nb.cells)
    nb.kill(pid)
    r = nb.run("1")
    nb.cells += 1
    return nb.shown(r)


def question(nb, **asked):
    return nb.server.api("POST", f"reitos/api/kernels/{nb.kid}/versions", asked).json()


def test_generator_with_what_happened_to_it(nb):
    cells(nb, "import os, time\ndata = [1, 2, 3, 4]", "k = 10\ndef f(x): return k * x",
          "time.sleep(0.2)\ng = (f(x) for x in data for _ in range(1))", "first = next(g)",
          "other = 'not needed'", "data.append(5)")
    said = crash(nb)
    assert "g (generator)" in said and "`%reitos recompute g`" in said
    said = nb.text("%reitos recompute g")
    assert "3 cells would run, starting from version 2" in said
    assert "[3]" in said and "[4]" in said and "[6]" in said and "[5]" not in said and "[1]" not in said
    seconds = float(said.partition("Predicted time: ")[2].split()[0])
    assert seconds >= 0.2
    assert "No side effects were seen" in said
    assert nb.text("print('g' in globals())") == "False"
    nb.run("k = 100; other = 'mine'; time.extra = 5")
    said = nb.text("%reitos recompute g --yes")
    assert "g is recomputed: there is nothing to compare it with" in said
    assert "and equal: data, first" in said
    # what the generator looks up is the notebook's, as before
    assert nb.text("print([next(g) for _ in range(4)], other, data, k, first, time.extra)") == \
        "[200, 300, 400, 500] mine [1, 2, 3, 4, 5] 100 10 5"
    assert "g is not saved: generator" in nb.text("%reitos status")


def test_same_objects_where_nobody_changed_them(nb):
    cells(nb, "big = [[1], [2]]; other = {'big': big}; moving = [0]",
          "i = iter(big); it = (x for x in big for _ in range(1))",
          "moving.append(1)")
    assert "it (" in crash(nb)
    nb.run("%reitos recompute it --yes")
    assert nb.text("print(next(it) is big[0], other['big'] is big)") == "True True"


def test_missing_ones_that_need_each_other(nb):
    cells(nb, "g = (i for i in range(5) for _ in range(1))", "h = {'g': g}", "next(h['g'])")
    crash(nb)
    said = nb.text("%reitos recompute h g --yes")
    assert "g is recomputed" in said and "h is recomputed" in said
    assert nb.text("print(h['g'] is g)") == "True"
    crash(nb)  # what recomputed them is no cell that made them
    nb.run("%reitos recompute h --yes")
    assert nb.text("print(list(h['g']))") == "[1, 2, 3, 4]"


def test_a_variable_with_a_placeholder_is_rebuilt_with_its_uses(nb):
    cells(nb, "source = {'rows': (i for i in range(5) for _ in range(1))}", "job = [source['rows']]",
          "next(job[0])")
    assert "job[0] is not saved: generator" in nb.text("%reitos status")
    assert "`%reitos recompute job source`" in crash(nb)
    nb.run("%reitos recompute job --yes")
    assert nb.text("print(list(job[0]))") == "[1, 2, 3, 4]"


def test_side_effects_are_told(nb, tmp_path):
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        s.listen()
        port = s.getsockname()[1]
        cells(nb, f"import os, socket, subprocess\nos.chdir({str(tmp_path)!r})",
              "f = open('out.txt', 'a'); f.write('x'); f.flush(); open('/dev/null', 'w').close()",
              f"c = socket.create_connection(('127.0.0.1', {port})); f.write('')",
              "subprocess.run(['true', 'SECRET']); f.write('y'); f.flush()", "!echo SECRET > /dev/null")
        crash(nb)
        assert (tmp_path / "out.txt").read_text() == "xy"  # restoring has opened nothing
        said = nb.text("%reitos recompute f")
        assert f"wrote, created or removed: {tmp_path}/out.txt" in said
        assert f"connected to: 127.0.0.1:{port}" in said and "started: true" in said
        assert (tmp_path / "out.txt").read_text() == "xy"
    history = question(nb, what="history")["versions"]
    effects = [v.get("effects") for v in history if v["execution_count"] in (2, 4, 5)]
    assert effects[1:] == [{"programs": ["true"]}, {"files": [str(tmp_path / "out.txt")]}]
    assert effects[0]["programs"] == ["a copy of this process"]  # with a terminal, which runs the shell


def test_failure_changes_nothing(nb, tmp_path):
    path = tmp_path / "in.txt"
    path.write_text("a\n")
    cells(nb, f"n = 1\nf = open({str(path)!r}, 'r+')")
    crash(nb)
    path.unlink()
    cwd = nb.text("import os; os.environ['E'] = '1'; n = 2; print(os.getcwd())")
    r = nb.run("%reitos recompute f --yes", status="error")
    assert "cell [1] failed this time (FileNotFoundError); nothing has changed" in r.text
    assert nb.text("print('f' in globals(), n, os.getcwd(), os.environ['E'])") == f"False 2 {cwd} 1"
    refusal = nb.run("%reitos recompute nix", status="error").text
    assert "no version records the cell that created nix" in refusal
    path.write_text("b\n")
    nb.run("%reitos recompute f --yes")
    assert nb.text("print(f.read(), n)") == "b\n 2"


def test_verdict_on_what_is_still_there(nb):
    cells(nb, "import random, time\nrandom.seed(3)",
          "a = [random.random() for i in range(9)]", "t = time.time()")
    assert "a is recomputed: equal to the current value" in nb.text("%reitos recompute a --yes")
    before = nb.text("print(t, random.random())")
    assert "t is recomputed: DIFFERENT" in nb.text("%reitos recompute t --yes")
    assert nb.text("print(t)") != before.split()[0]


def test_process_is_as_before(nb, tmp_path):
    """The state of the process is that of then while the cells run, and no longer."""
    cells(nb, "import os, random, sys, pandas as pd\nrandom.seed(5)",
          f"os.chdir({str(tmp_path)!r}); os.environ['THEN'] = '1'; sys.path.append('/then')\n"
          "pd.set_option('display.max_rows', 7)",
          "g = ((random.random(), os.getcwd(), os.environ['THEN'], len(sys.path)) for i in (1, 2))\n"
          "first = next(g)")
    cells(nb, "os.chdir('/'); del os.environ['THEN']; sys.path.pop(); pd.reset_option('display.max_rows')",
          "random.seed(6); n = random.random()")
    check = "print(os.getcwd(), 'THEN' in os.environ, '/then' in sys.path, pd.get_option('display.max_rows'))"
    before = nb.text(check)
    said = nb.text("%reitos recompute g --yes")
    assert "and equal: first" in said and nb.text(check) == before == "/ False False 60"
    same = "n = random.random(); random.seed(6); random.random(); print(n == random.random())"
    assert nb.text(same) == "True"


def test_names_of_a_cell(nb):
    cells(nb, "x = [1]; y = 2\ndef f(): return x", "z = f()", "del y\nx.append(5)", "%matplotlib --list")
    v = question(nb, what="history")["versions"]
    assert [c["reads"] for c in v[1:]] == [["x"], ["f", "x"], ["x"]] and "*" in v[0]["reads"]
    assert [c["writes"] for c in v[1:]] == [["y"], ["z"], ["f", "x", "y"]]
    assert sorted(v[1]["changed"]) == ["x", "z"] and v[2]["changed"] == ["z"]
    assert v[1]["removed"] == ["y"] and v[2]["removed"] == []
    nb.run("other = {'x': x}\nalone = [1]")
    nb.settle(5)
    assert question(nb, what="sharing", version=5, names=["other", "nix"])["names"] == ["x", "z", "other"]


def test_cost_of_an_empty_cell(nb):
    """Watching a cell runs no Python code per variable."""
    def count_lines(variables):
        cells(nb, f"globals().update({{f'v{{i}}': i for i in range({variables})}})")
        return int(nb.text(
            "import sys\nfrom reitos.kernel import current\nw, events = current.keeper.cells.watch, []\n"
            "def trace(frame, event, arg): events.append(event); return trace\n"
            "def watch(): sys.settrace(trace); w.begin(w.info); w.end(None); sys.settrace(None)\n"
            "def count(): events.clear(); watch(); return len(events)\n"
            "print(min(count() for _ in range(3)))"))

    few, many = count_lines(10), count_lines(3000)
    assert 0 < few < 400  # the fixed part captures generators and options
    assert many < few + 100


def test_cells_within_a_cell(nb, tmp_path):
    """What the outer one does after them counts, too."""
    cells(nb, f"import os\nos.chdir({str(tmp_path)!r})",
          "get_ipython().run_cell('inner = 1')\nopen('after.txt', 'w').close()\nouter = 2")
    v = question(nb, what="history")["versions"][0]
    assert v["writes"] == ["inner", "outer"] and v["effects"] == {"files": [str(tmp_path / "after.txt")]}


SLOWLY = """import time
asked = 0
class Slow:
    def __init__(self, v):
        self.v = v
    def __reduce__(self):
        global asked
        asked += 1
        time.sleep(5.1)
        return Slow, (self.v,)
"""


@pytest.mark.extended
def test_what_takes_long_to_save_is_left_to_its_cells(nb):
    """A reducer is measured when it runs first, and no later cell waits for it again."""
    cells(nb, f"open('slowly.py', 'w').write({SLOWLY!r})", "import slowly", "slow = slowly.Slow(7)",
          "slow.v = 8", "asked = slowly.asked")
    assert nb.text("print(asked)") == "1"
    nb.cells += 1
    said = crash(nb)
    assert re.search(r"slow \(.*took [\d.]+ s", said), said
    nb.run("%reitos recompute slow --yes")
    assert nb.text("print(slow.v)") == "8"
