"""State that never dies, as a user sees it: real kernels, really killed."""

import contextlib
import os
import shutil
import signal
import sqlite3
import time
from pathlib import Path

import pytest
from live_notebook import Notebook
from variations import quick_and_extended
from waiting import DEADLINE, wait_until

from daemon import BUILD, VENV
from sample_state import CHECK, SETUP

PYTHON = os.environ.get("REITOS_STATE_PYTHON", str(VENV / "bin/python"))  # another version's, say


@pytest.fixture(scope="module")
def shared():
    from daemon import Daemon
    d = Daemon(python=PYTHON)
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture
def nb(shared, request):
    n = Notebook(shared, request.node.name.replace("[", "-").replace("]", "") + ".ipynb")
    yield n
    n.server.stop_kernel(n.kid)


@pytest.mark.parametrize("zygote", quick_and_extended([True, False], [True]))
def test_killed_kernel_goes_on(daemon_factory, zygote):
    d = daemon_factory(python=PYTHON, zygote=zygote)
    plain, killed = Notebook(d, "plain.ipynb"), Notebook(d, "killed.ipynb")
    for n in (plain, killed):
        n.run(SETUP)
        n.text("pid = os.getpid()")
    killed.settle(2)
    pid = int(killed.text("print(pid)"))
    killed.settle(3)
    plain.text("print(pid)")
    killed.kill(pid)
    r = killed.run(CHECK)
    assert r.text == plain.text(CHECK) + "\n"
    assert "crashed and was restored" in killed.shown(r) and "not saved" not in killed.shown(r)
    assert r.reply["execution_count"] == 4
    states = [m["content"]["execution_state"] for m in r.of("status")]
    assert states == ["busy", "idle"]
    assert int(killed.text("print(os.getpid())")) != pid
    assert [v["version"] for v in killed.log()["versions"]][-1] == 1


def test_cell_that_has_not_begun_waits(nb):
    """Sent to a process that never reads it: it runs in the next one, once."""
    nb.run("n = 0")
    pid = nb.pid()
    nb.settle(2)
    nb.kill(pid, signal.SIGSTOP)
    first = nb.c.execute_async("n += 1; print(n)")
    second = nb.c.execute_async("n += 10; print(n)")
    nb.wait_queued()
    nb.kill(pid)
    r = nb.collect(first)
    assert r.status == "ok" and r.text == "1\n"
    r = nb.collect(second)
    assert r.status == "ok" and r.text == "11\n"
    assert nb.text("print(n)") == "11"


def test_running_cell_is_reported(nb):
    nb.run("n = 1")
    nb.settle(1)
    source = "n = 2\nimport os, signal\nos.kill(os.getpid(), signal.SIGKILL)"
    pid = nb.model()["pid"]
    os.kill(pid, signal.SIGSTOP)  # until the other cells are queued
    crash = nb.c.execute_async(source)
    waits = nb.c.execute_async("n = 3")
    goes_on = nb.c.execute_async("print(n)", stop_on_error=False)
    nb.wait_queued()
    os.kill(pid, signal.SIGCONT)
    r = nb.collect(crash)
    assert r.status == "error" and "SIGKILL" in r.reply["evalue"] and r.reply["execution_count"] == 2
    assert nb.collect(waits).status == "aborted" and nb.collect(goes_on).status == "aborted"
    r = nb.run("print(n)")
    assert r.text == "1\n"  # of the cell nothing is in it
    shown = nb.shown(r)
    assert "Cell [2] was not saved" in shown and "    os.kill(os.getpid(), signal.SIGKILL)" in shown
    assert r.reply["execution_count"] == 3
    assert "not saved. Run" not in nb.shown(nb.run("print(n)"))


def test_inputs_keep_their_numbers(nb):
    """Also behind a cell that was lost: In[n], %history and the source of a function."""
    nb.run("import inspect, os, signal")
    nb.run("os.kill(os.getpid(), signal.SIGKILL)", status="error")
    nb.run("def f():\n    return 5")
    nb.calm()
    nb.run("os.kill(os.getpid(), signal.SIGKILL)", status="error")
    assert nb.text("print(inspect.getsource(f))") == "def f():\n    return 5"
    r = nb.run("print([In[n] == get_ipython().user_ns.get(f'_i{n}', '') for n in range(1, len(In) - 1)])")
    assert "False" not in r.text
    assert nb.text("print(len(In))") == str(nb.run("1").reply["execution_count"])
    number = next(n for n, s in enumerate(eval(nb.text("print(list(In))"))) if s.startswith("def f"))
    assert nb.text(f"%history {number}") == "def f():\n    return 5"


def test_restart_begins_empty(nb):
    nb.run("n = 1")
    nb.settle(1)
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart")
    nb.run("print('n' in globals())")
    assert nb.text("print('n' in globals())") == "False"
    nb.settle(3)
    log = nb.log()
    assert log["branches"] == {"run-1": 1, "run-2": 3}
    assert nb.text("%reitos checkout 1").startswith("Went back to version 1")
    assert nb.text("print(n)") == "1"


def test_commands_are_found(nb):
    assert nb.text("!reitos version").startswith("reitos ")


def test_missing_is_named(nb):
    nb.run("g = (i for i in range(3) for _ in range(1)); h = [g]; ok = 5\ndef gen():\n    yield 1")
    pid = nb.pid()
    nb.settle(2)
    assert "g is not saved: generator" in nb.text("%reitos status")
    nb.kill(pid)
    r = nb.run("%reitos status")
    assert "g (generator)" in nb.shown(r) and "crashed and was restored" in r.text
    assert "Restored without h[0] (generator)" in nb.shown(r)
    assert nb.text("print(ok, list(gen()), 'g' in globals(), 'h' in globals())") == "5 [1] False True"
    nb.settle(3)
    assert "crashed and was restored" not in nb.text("%reitos status")


@pytest.mark.extended
def test_slow_reducers_wait_until_the_kernel_is_idle(nb):
    with open(os.path.join(nb.d.root, "slow.py"), "w") as f:
        f.write("import time\nclass Index:\n    def __reduce__(self):\n        time.sleep(1.1)\n"
                "        return Index, (), vars(self)\n")
    nb.run("import slow; i = slow.Index(); i.n = 1")
    nb.settle(1)
    nb.run("i.n = 2; ok = 1")
    nb.run("ok = 2")
    nb.settle(2)
    assert "s to save: that is left for when the kernel is idle" in nb.text("%reitos show 2")
    nb.settle(4)  # asks the daemon, because a request to the kernel would interrupt the slow save
    nb.calm()
    pid = nb.pid()
    nb.kill(pid)
    assert nb.text("print(i.n, ok)") == "2 2"


@pytest.mark.extended
def test_why_is_the_cell_and_not_the_restoring(nb):
    """Some objects are saved in other words once they were restored."""
    nb.run("from matplotlib.figure import Figure\nfigure = Figure(); figure.subplots()")
    nb.run("import ipywidgets\nslider = ipywidgets.IntSlider()")
    nb.run("slider.value = 5")
    nb.calm()
    nb.kill(nb.pid())
    for source in "other = 1", "import threading; threading.Timer(0.01, lambda: other).start()", "last = 3":
        nb.run(source)
        nb.calm()
        assert "slider.value = 5" in nb.text("%reitos why slider")
        assert "figure = Figure()" in nb.text("%reitos why figure")
    nb.run("slider.value = 6")
    assert "slider.value = 6" in nb.text("%reitos why slider")


def test_half_made_objects_are_missing(nb):
    """A class that cannot be made is known to others already, which were made in its middle."""
    nb.run("import os, sys; open('soon_gone.py', 'w').write('class X: pass'); sys.path.insert(0, os.getcwd())")
    nb.run("import soon_gone\nclass Base:\n    known = []; x = soon_gone.X()\n    def hello(self): return 5")
    nb.run("class Child(Base): pass\nBase.known.append(Child); child = Child(); ok = 1; pid = os.getpid()")
    nb.calm()
    os.unlink(os.path.join(nb.d.root, "soon_gone.py"))
    nb.kill(int(nb.text("print(pid)")))
    r = nb.run("print(ok, [n for n in ('Base', 'Child', 'child') if n in globals()])")
    assert r.text == "1 []\n"
    assert "shares objects with Base: ModuleNotFoundError: No module named 'soon_gone'" in nb.shown(r)


def test_import_that_ends_the_process(nb):
    """The state comes back without what needs that module, and what was lost is told all the same."""
    nb.run("import os, sys; open('fatal.py', 'w').write('class X: pass'); sys.path.insert(0, os.getcwd())")
    nb.run("import fatal; x = fatal.X(); n = 5")
    nb.calm()
    source = "open('fatal.py', 'w').write('import os;  os._exit(3)'); os.kill(os.getpid(), 9)"
    nb.run(source, status="error")
    r = nb.run("print(n, 'x' in globals())")
    assert r.text == "5 False\n"
    assert "x (ImportError: the kernel crashed twice while importing fatal)" in nb.shown(r)
    assert source in nb.shown(r)


def test_saving_runs_no_code(nb):
    nb.run("""
ran = []
class Spy:
    def __getattribute__(self, name): ran.append(name); return object.__getattribute__(self, name)
    __hash__ = __len__ = __bool__ = __repr__ = lambda self: ran.append("called") or 1
    def __eq__(self, other): ran.append("=="); return self is other
class SpyList(list): __getattribute__ = Spy.__getattribute__
spy = Spy(); many = SpyList([spy]); table = {"spy": spy}; Spy.one = spy
""")
    nb.run("import textwrap\nspy, many\nNone")
    nb.calm()
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    assert nb.text("print(ran, table['spy'] is many[0], type(many) is SpyList)") == "[] True True"


def test_cell_clears_all_callbacks(nb):
    """Also ours, without which nothing would be saved."""
    nb.run("import os; n = 1; pid = os.getpid()")
    nb.run("n = 2\nfor found in get_ipython().events.callbacks.values(): found.clear()")
    assert "n = 2" in nb.calm() + nb.text("%reitos log")
    nb.run("n += 1")
    nb.calm()
    nb.kill(int(nb.text("print(pid)")))
    assert nb.text("print(n)") == "3"


ENTER = """
import collections.abc, csv, sys, types
class Own: pass
csv.register_dialect("own", delimiter=";"); collections.abc.Sequence.register(Own); sys.argv = ["own"]
sys.modules["own"] = types.ModuleType("own"); get_ipython().events.register("pre_execute", lambda: Own)
get_ipython().set_custom_exc((ZeroDivisionError,), lambda *a, **k: None)
"""
ENTERED = """
import csv, sys
ip = get_ipython()
print("own" in csv.list_dialects(), sys.argv == ["own"], "own" in sys.modules, len(ip.custom_exceptions),
      sum(f.__module__ == "__main__" for f in ip.events.callbacks["pre_execute"]))
del ip
"""


def test_checkout_takes_back_what_others_were_told(nb):
    nb.run("x = 1")
    nb.settle(1)
    nb.run(ENTER)
    assert nb.text(ENTERED) == "True True True 1 1"
    nb.calm()
    last = nb.log()["head"]
    assert "could not be reverted" not in nb.text("%reitos checkout 1")
    assert nb.text(ENTERED) == "False False False 0 0"
    nb.text(f"%reitos checkout {last}")
    assert nb.text(ENTERED) == "True True True 1 1"


def test_rewind_branch_and_come_back(nb):
    for source in ("x = [1]; y = x", "x.append(2); z = 5", "del z; x.append(3)"):
        nb.run(source)
    nb.settle(3)
    nb.run("%reitos tag three")
    out = nb.text("%reitos checkout 1")
    assert "version 1" in out and "removed" not in out
    assert nb.text("print(x, y is x, 'z' in globals())") == "[1] True False"
    nb.run("x.append(9)")
    nb.settle(5)
    log = nb.log()
    assert {v["version"]: v["parent"] for v in log["versions"]} == {1: None, 2: 1, 3: 2, 4: 1, 5: 4}
    assert log["branches"] == {"run-1": 3, "run-4": 5} and log["tags"] == {"three": 3}
    nb.run("%reitos branch mine")
    assert "removed: z" in nb.text("%reitos checkout 2\n%reitos checkout 1")
    nb.run("%reitos checkout three")
    assert nb.text("print(x, y is x)") == "[1, 2, 3] True"
    nb.run("%reitos checkout mine")
    assert nb.text("print(x, len(In) > 8)") == "[1, 9] True"
    assert "no version 77; see: %reitos log" in nb.run("%reitos checkout 77", status="error").text
    assert "CHANGE" in nb.text("%reitos diff 1 2") and "z" in nb.text("%reitos diff 1 2")
    assert "from 3 to 8:" in nb.text("%reitos diff 3"), "as git has it: up to where the kernel stands"
    assert "x.append(9)" in nb.text("%reitos why x")
    assert "0 variables missing" in nb.text("%reitos verify")
    assert "names" not in nb.text("%reitos show 1") and "x = [1]" in nb.text("%reitos show 1")
    assert "magic" not in nb.saved_names(1), "IPython's own are none of the notebook's"
    assert "no such command" in nb.run("%reitos fly", status="error").text
    assert "wrong number" in nb.run("%reitos why", status="error").text
    nb.run("'a long cell' + " + "'x' * 9 + " * 20 + "''")
    for command in "help", "log", "why --help":
        assert 60 < max(map(len, nb.text(f"%reitos {command}").splitlines())) <= 96  # a small screen's cell


def test_checked_out_branch_moves(nb):
    for source in ("x = 1", "x = 2", "x = 3"):
        nb.run(source)
    nb.settle(3)
    nb.run("%reitos branch exp 2")
    nb.run("%reitos checkout exp")
    nb.run("x = 99")
    nb.settle(4)
    assert nb.log()["branches"] == {"run-1": 3, "exp": 4} and nb.log()["branch"] == "exp"


def test_checkout_leaves_what_is_the_same(nb):
    """Objects, also those that cannot be saved, and what has not been saved yet."""
    nb.run("import numpy as np\nbig = np.zeros(1 << 21); near = [big]; x = [1]; other = {'k': x}; gone = 1")
    nb.run("g = (i for i in range(9) for _ in range(1)); ids = [id(big), id(near), id(g)]")
    nb.run("x.append(2); next(g); del gone")
    nb.run("late = (i for i in range(9) for _ in range(1)); w = 3")
    nb.run("late = (i for i in range(8) for _ in range(1)); big[5] = 1")
    nb.settle(5)
    said = nb.text("w = 4\n%reitos checkout 3")
    assert "cannot be saved: g" in said and "missing" not in said and "removed: late, w" in said
    check = "print(x, other['k'] is x, next(g), near[0] is big, id(g) == ids[2], big[5], 'gone' in globals())"
    assert nb.text(check) == "[1, 2] True 1 True True 0.0 False"
    where = nb.text("print(id(big), id(near), id(np))")
    nb.run("%reitos checkout 2")
    assert nb.text("print(id(big), id(near), id(np))") == where and nb.text("print(x)") == "[1]"
    assert "late is missing" in nb.text("%reitos checkout 4")
    assert nb.text("print(w)") == "3"
    unsaved = [v for v in nb.log()["versions"] if v["kind"] == "savepoint"]
    nb.run(f"%reitos checkout {unsaved[0]['version']}")
    assert nb.text("print(w, big[5])") == "4 1.0"
    pid = nb.pid()
    nb.run("big[6] = 2; x.append(9)")
    nb.calm()
    nb.kill(pid)
    check = "print(x, other['k'] is x, near[0] is big, big[4:7], w)"
    assert nb.text(check) == "[1, 2, 9] True True [0. 1. 2.] 4"


def test_checkout_takes_the_process_along(nb):
    """Also what later cells have set there."""
    look = """print(statistics.mean([1, 3]), hasattr(statistics, 'extra'), hasattr(pd.DataFrame, 'extra'),
        'extra' in vars(builtins), os.environ.get('LATER'), os.environ.get('EARLY'), sys.path[0], own.seen,
        hasattr(own, 'extra'), log.level, len(log.handlers), signal.getsignal(12), sys.getrecursionlimit(),
        get_ipython().ast_node_interactivity, pd.get_option('display.max_rows'), os.umask(0o22),
        calendar.firstweekday(), [*map(et._namespace_map.get, 'abc')])"""
    nb.run("import builtins, calendar, logging, os, signal, statistics, sys, xml.etree.ElementTree as et\n"
           "import pandas as pd; et.register_namespace('one', 'a')\n"
           "open('own.py', 'w').write('seen = []'); sys.path.insert(0, os.getcwd()); import own\n"
           "log = logging.getLogger('mine'); os.environ['EARLY'] = '1'")
    before = nb.text(look)
    nb.run("statistics.mean = lambda x: 'patched'; statistics.extra = pd.DataFrame.extra = builtins.extra = 1\n"
           "os.environ['LATER'] = '1'; del os.environ['EARLY']; sys.path.insert(0, '/later')\n"
           "own.seen.append(1); own.extra = 1; log.setLevel(10); log.addHandler(logging.StreamHandler())\n"
           "calendar.setfirstweekday(6); et.register_namespace('two', 'b'); et._namespace_map['a'] = 'new'\n"
           "os.umask(0o27)\nsignal.signal(12, print); sys.setrecursionlimit(4000)\n"
           "pd.set_option('display.max_rows', 7)\n%config InteractiveShell.ast_node_interactivity = 'all'")
    after = nb.text(look)
    nb.calm()
    for version, seen in (1, before), (3, after), (2, before):
        assert "stays" not in nb.text(f"%reitos checkout {version}")
        assert nb.text(look) == seen, version


@pytest.mark.extended
def test_checkout_survives_both_ends(daemon_factory):
    """A process that follows begins at the version that was checked out, whoever else has ended."""
    d = daemon_factory(python=PYTHON)
    nb = Notebook(d)
    for source in ("x = [1]", "x.append(2)"):
        nb.run(source)
    pid = nb.pid()
    nb.calm()
    nb.run("%reitos checkout 1")
    nb.run("%reitos log")  # answered after the checkout is recorded
    d.kill()
    nb.c.drop()
    nb.kill(pid)
    d.start()
    nb.c = nb.server.connect(nb.kid)
    assert nb.text("print(x)") == "[1]"


@pytest.mark.extended
def test_checkout_without_a_daemon(daemon_factory):
    """It ends after a checkout; what the next cell did is saved behind that version all the same."""
    d = daemon_factory(python=PYTHON)
    nb = Notebook(d)
    for source in ("x = [1]", "x.append(2)"):
        nb.run(source)
    nb.settle(2)
    nb.c.execute_async("%reitos checkout 1")
    _, release = nb.start_blocked("x.append(3)")
    d.kill()
    nb.c.drop()
    release()
    nb.wait_log("no connection to the daemon")
    d.start()
    nb.c = nb.server.connect(nb.kid)
    said = nb.calm()
    assert "NOT saved" not in said, said
    assert {v["version"]: v["parent"] for v in nb.log()["versions"]} == {1: None, 2: 1, 3: 1}
    nb.kill(nb.pid())
    assert nb.text("print(x)") == "[1, 3]"


def test_widgets_hear_their_page_again(nb):
    nb.run("import ipywidgets\nseen = []\nbox = ipywidgets.IntSlider()\n"
           "box.observe(lambda c: seen.append(c['new']), 'value')\nbox")
    moved = ("data = {'method': 'update', 'state': {'value': %d}}\n"
             "msg = {'content': {'comm_id': box.comm.comm_id, 'data': data}}\n"
             "get_ipython().kernel.comm_manager.comm_msg(None, None, {**msg, 'buffers': []})\n"
             "print(box.value, seen)")
    assert nb.text(moved % 3) == "3 [3]"
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    assert nb.text(moved % 4) == "4 [3, 4]"
    nb.calm()
    r = nb.run(f"%reitos checkout {nb.log()['head'] - 1}")
    assert not r.of("comm_close")
    assert nb.text(moved % 5).endswith("5]")


def test_results_are_changed_by_other_names(nb):
    """Here `_` is first what a cell showed, and then the notebook's own."""
    for source in ("x = [1]\nx", "_.append(2)", "y = {'k': []}\ny", "Out[3]['k'].append(3)", "v = 1\nv",
                   "import numpy as np\n_, z = np.zeros(3), 4\nfor _ in np.ones((2, 3)): pass",
                   "entry, exit = [1], [2]"):
        nb.run(source)
    pid = nb.pid()
    nb.calm(False)
    nb.kill(pid)
    assert nb.text("print(x, y, _3 is y, z, _, exit)") == "[1, 2] {'k': [3]} True 4 [1. 1. 1.] [2]"


def test_last_results_and_inputs_move_on(nb):
    """%cd -, too, knows where the notebook was."""
    for source in "[1]", "[2]", "%cd -q /":
        nb.run(source)
    for value, last in (5, "[2]"), (8, "5"):
        pid = nb.pid()
        nb.calm()
        nb.kill(pid)
        assert nb.run(str(value)).value == str(value)
        assert nb.text("print(_, __, _i)") == f"{value} {last} {value}"
    nb.run("%cd -q -")  # IPython 8 prints a warning
    assert nb.text("import os; print(os.getcwd() != '/')") == "True"


def test_names_of_compilers_are_not_kept(nb):
    """torch.compile() wants them to be free in a new process."""
    nb.run("names = [f'__{n}_0' for n in ('compiled_fn', 'builtins_dict_', 'gen_rand_values')] + ['__own_0']\n"
           "globals().update(dict.fromkeys(names, 1))")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    assert nb.text("print([n for n in names if n in globals()])") == "['__own_0']"


def test_bars_go_on(nb):
    nb.run("import io\nfrom tqdm import tqdm\nout = io.StringIO()\n"
           "bar = tqdm(range(5), file=out, mininterval=0)\n"
           "half = tqdm(total=9, file=out, mininterval=0); half.update(2)")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    said = nb.text("half.update(3); half.close(); print(list(bar), '5/9' in out.getvalue())")
    assert said == "[0, 1, 2, 3, 4] True"


def test_memory_map_that_is_only_read(nb):
    """It shows the file again, and so do its parts; another file at its path is none of it."""
    nb.run("import os, numpy as np\nnp.save('x', np.arange(99999.).reshape(-1, 9)); np.arange(9.).tofile('y')\n"
           "x = np.load('x.npy', 'r'); part = x[:5, ::-2]; plain = np.asarray(x[1]); own = x[:2].copy()\n"
           "y = np.memmap('y', 'f8', 'r'); w = np.memmap('y', 'f8', 'r+')")
    pid = nb.pid()
    nb.run("os.rename('y', 'z'); np.ones(9).tofile('y')")
    nb.calm()
    nb.kill(pid)
    r = nb.run("print(x[7, 1], part[1].tolist(), plain[0], own.sum(), type(part).__name__, x.flags.writeable)")
    assert r.text == "64.0 [17.0, 15.0, 13.0, 11.0, 9.0] 9.0 153.0 memmap False\n"
    assert "Not restored: y (" in nb.shown(r) and "w (memory map)" in nb.shown(r)


def test_module_that_was_changed_is_told(nb):
    """Its file, and not the module: the next process loads what the file says."""
    nb.run("import os, sys\nopen('changing.py', 'w').write('x = 1\\ndef f(): return 1')\n"
           "open('same.py', 'w').write('y = 1'); sys.path.insert(0, os.getcwd()); import changing, same")
    nb.run("open('changing.py', 'w').write('x = 1\\ndef f(): return 22'); os.utime('same.py')")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    r = nb.run("print(changing.f())")
    assert r.text == "22\n" and "that changed after the save: changing\n" in nb.shown(r) + "\n"


@pytest.mark.parametrize("beside_notebook", [False, True])
def test_changed_module_on_pythonpath_is_told(daemon_factory, tmp_path, beside_notebook):
    d = daemon_factory(python=PYTHON, spares=0, preload="", env={"PYTHONPATH": f"{tmp_path}:."})
    file = Path(d.root if beside_notebook else tmp_path, "project.py")
    file.write_text("def f(): return 1")
    nb = Notebook(d)
    nb.run("import project")
    pid = nb.pid()
    nb.calm()
    file.write_text("def f(): return 22")
    nb.kill(pid)
    r = nb.run("print(project.f())")
    assert r.text == "22\n" and "that changed after the save: project" in nb.shown(r)


def test_settings_that_are_not_kept_are_told(nb):
    """codecs is C, pkgutil keeps the function in a closure, and what a function returns may be anywhere."""
    nb.run("import calendar, codecs, copy, joblib, xml.dom\n"
           "days = calendar.Calendar(); copy.copy(days).mine = 1\n"
           "joblib.parallel_config(n_jobs=2); calendar.setfirstweekday(6)\n"
           "codecs.register_error('mine', lambda e: ('?', e.end)); xml.dom.getDOMImplementation().mine = 1\n"
           "from pkgutil import iter_importer_modules as modules\nclass My: pass\n"
           "@modules.register(My)\ndef mine(importer, prefix=''): return []")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    r = nb.run("print(calendar.firstweekday(), joblib.Parallel().n_jobs, xml.dom.getDOMImplementation().mine)")
    told = nb.shown(r).partition("If these calls changed it, run them again: ")[2]
    assert r.text == "6 2 1\n"
    assert sorted(told.splitlines()[0].split(", ")) == [
        "codecs.register_error() in cell [1]", "copy.copy(days).mine in cell [1]",
        "modules.register() in cell [1]"]


def test_debug_after_a_restoration(nb):
    nb.run("1 / 0", status="error")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    assert "Stack frames are not restored" in nb.text("%debug")


@pytest.mark.extended
def test_options_that_are_objects(nb):
    nb.run("import numpy as np, pandas as pd, matplotlib as mpl, sklearn\nfrom cycler import cycler\n"
           "mpl.rcParams['axes.prop_cycle'] = cycler(color=['r', 'g'])\n"
           "sklearn.set_config(transform_output='pandas')\n"
           "pd.options.display.float_format = lambda x: 'P%.1f' % x\n"
           "np.set_printoptions(formatter={'float': 'N{:.1f}'.format})")
    check = ("print(mpl.rcParams['axes.prop_cycle'], pd.Series([1.25]).to_string(), np.array([1.25]),"
             " sklearn.get_config()['transform_output'])")
    before, pid = nb.text(check), nb.pid()
    assert "P1.2" in before and "N1.2" in before
    nb.calm()
    nb.kill(pid)
    assert nb.text(check) == before


def test_checkout_keeps_unchanged_options_that_are_objects(nb):
    nb.run("import numpy as np, pandas as pd, matplotlib as mpl\n"
           "mpl.rcParams['axes.prop_cycle'] = mpl.cycler(color='rg')\n"
           "pd.options.display.float_format = 'P{:.1f}'.format\n"
           "np.set_printoptions(formatter={'float': 'N{:.1f}'.format})")
    nb.run("%reitos tag styled")
    nb.run("later = 1")
    nb.run("%reitos checkout styled")
    shown = nb.text("print(len(mpl.rcParams['axes.prop_cycle']), pd.Series([1.5]).to_string(), np.ones(1))")
    assert shown.split() == ["2", "0", "P1.5", "[N1.0]"]


def test_checkout_is_atomic_for_functions(nb):
    """Functions of a version see the namespace that they are put into."""
    nb.run("k = 1\ndef f(): return k")
    nb.run("k = 2\ndef f(): return -k")
    nb.settle(2)
    nb.run("%reitos checkout 1")
    assert nb.text("k = 7\nprint(f())") == "7"


def test_exclude_and_off(nb):
    nb.run("a = 1; secret = 'SECRET'; b = 2")
    nb.run("%reitos exclude secret")
    nb.run("b = 3")
    nb.run("%reitos off")
    nb.run("b = 4")
    pid = nb.pid()
    nb.kill(pid)
    r = nb.run("print(a, b, 'secret' in globals())")
    assert r.text == "1 3 False\n" and "Excluded from saving: secret" in nb.shown(r)
    assert "secret" in nb.text("%reitos status")
    assert "No variables are excluded" in nb.text("%reitos include secret")
    nb.run("secret = 'x'")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    assert nb.text("print(secret)") == "x"


def test_savepoint(nb):
    nb.run("import reitos, os")
    code = "\n".join(["done = []", "for i in range(4):", "    done.append(i)", "    v = reitos.savepoint()",
                      "with open('savepoint', 'w') as f: print(v, file=f)", "done.append('lost')",
                      "os.kill(os.getpid(), 9)"])
    nb.run(code, status="error")
    assert Path(nb.d.root, "savepoint").read_text() == "5\n"
    r = nb.run("print(done)")
    assert r.text == "[0, 1, 2, 3]\n" and "Cell [2] was not saved" in nb.shown(r)
    assert "from a savepoint inside cell [2]" in nb.shown(r)
    assert [v["status"] for v in nb.log()["versions"]].count("running") == 4
    nb.run("import threading\ndef g():\n    global e\n    try:\n        reitos.savepoint()\n"
           "    except RuntimeError as x:\n        e = str(x)\n"
           "t = threading.Thread(target=g); t.start(); t.join()")
    assert "main thread" in nb.text("print(e)")
    nb.calm()
    nb.run("done.clear(); os.kill(os.getpid(), 9)", status="error")
    notice = nb.shown(nb.run("pass"))
    assert "was not saved" in notice and "savepoint" not in notice


def test_daemon_killed_while_cells_run(daemon_factory):
    d = daemon_factory(python=PYTHON)
    n = Notebook(d)
    n.run("import time, os\nn = []")
    n.settle(1)
    _, release = n.start_blocked("n.extend(range(20))")
    d.kill()
    n.c.drop()
    d.start()
    release()
    n.c = n.server.connect(n.kid)
    assert n.text("print(len(n))") == "20"
    n.settle(3)
    assert {v["version"]: v["parent"] for v in n.log()["versions"]} == {1: None, 2: 1, 3: 2}
    n.kill(int(n.text("print(os.getpid())")))
    assert n.text("print(len(n))") == "20"


def shim_pid(d):
    return int(Path(d.data, "run", "shim.lock").read_text())


def test_parent_of_kernels_killed(daemon_factory):
    """The page stays connected, and hears of the cell that ran and of those behind it."""
    d = daemon_factory(python=PYTHON)
    nb, other = Notebook(d), Notebook(d, "b.ipynb")
    nb.run("x = [1]; y = x")
    other.run("z = 3")
    nb.settle(1)
    other.settle(1)
    sources = "import time", "open('running', 'w').close(); time.sleep(3600)", "x = 5", "x = 6"
    done, ran, *wait = [nb.c.execute_async(source) for source in sources]
    assert nb.collect(done).status == "ok"
    nb.wait_queued()
    wait_until(Path(d.root, "running").exists, "the second cell")
    os.kill(shim_pid(d), signal.SIGKILL)
    r = nb.collect(ran)
    assert r.reply["ename"] == "KernelDied" and "restored for the next cell" in r.reply["evalue"]
    assert [nb.collect(m).status for m in wait] == ["aborted", "aborted"]
    r = nb.run("y.append(2); print(x)")
    assert r.text == "[1, 2]\n" and "time.sleep(3600)" in nb.shown(r)
    assert other.text("print(z)") == "3"


@pytest.mark.extended
def test_grace_is_over(daemon_factory):
    """Without a daemon processes end after a while. The next one goes on with what was saved."""
    d = daemon_factory(python=PYTHON, grace=1)
    nb = Notebook(d)
    nb.run("x = [1]; y = x")
    nb.calm()
    pid = nb.pid()
    os.kill(d.pid, signal.SIGKILL)
    d.process.wait()
    wait_until(lambda: not os.path.exists(f"/proc/{pid}"))
    d.start()
    nb.server.__init__(d.url, d.token)
    nb.c = nb.server.connect(nb.kid)
    assert nb.text("y.append(2); print(x)") == "[1, 2]"


def test_all_killed_at_once(daemon_factory):
    """Daemon, parent and kernels: the next daemon has the kernels again, also when the last messages had
    not reached the disk, and a page had them."""
    d = daemon_factory(python=PYTHON)
    nb = Notebook(d)
    nb.run("x = [1]; y = x")
    nb.run("for i in range(50): print(i, flush=True)")
    nb.settle(2)
    nb.start_blocked("lost = 1")
    os.kill(d.pid, signal.SIGKILL)
    os.kill(shim_pid(d), signal.SIGKILL)
    d.process.wait()
    last = max(Path(d.data, "kernels", nb.kid, "journal").iterdir())
    os.truncate(last, last.stat().st_size // 2)
    d.start()
    nb.server.__init__(d.url, d.token)
    assert nb.server.api("GET", "api/sessions").json()[0]["kernel"]["id"] == nb.kid
    nb.c = nb.server.connect(nb.kid, session=nb.c.session)
    r = nb.run("y.append(2); print(x)", timeout=DEADLINE)
    assert r.text == "[1, 2]\n" and "lost = 1" in nb.shown(r)


@pytest.mark.extended
def test_killed_while_the_daemon_is_away(daemon_factory):
    """The kernel's process is replaced, and waits for the daemon with its state."""
    d = daemon_factory(python=PYTHON)
    n = Notebook(d)
    n.run("a = {'x': [1]}")
    pid = n.pid()
    n.settle(2)
    d.kill()
    n.c.drop()
    n.kill(pid)
    wait_until(lambda: n.file("began.old").exists() and n.file("began").exists()
               and n.file("began").read_bytes().startswith(b"-"), "the next process")
    d.start()
    n.c = n.server.connect(n.kid)
    assert n.text("print(a)") == "{'x': [1]}"


SUMMARIES = {
    "0.01": "0.01", "None": "None", "'<b>\\n'": "'<b>\\n'", "'é' * 100": "'" + "é" * 22 + "...",
    "bytearray(10**6)": "1000000 bytes", "[1, 'a']": "[1, 'a']", "(1,)": "(1,)", "{'lr': 0.5}": "{'lr': 0.5}",
    "set()": "0 items", "list(range(1000))": "1000 items", "[[1]]": "1 item", "2**70": None, "object()": None,
    "np.zeros((300, 200), 'f4')": "float32 (300, 200)", "np.arange(9)[::2]": "int64 (5,)",
    "np.float64(0.25)": "0.25", "np.array([None, 1])": "(2,)", "np.array(['a', 'b'])[:1]": "str (1,)",
    "pd.DataFrame({'a': range(5), 'b': list('vwxyz')})": "5 rows x 2 columns",
    "pd.DataFrame(np.ones((9, 3))).iloc[[1, 2, 7, 8]]": "4 rows x 3 columns",
    "pd.DataFrame({'a': 1}, index=pd.date_range('2020', periods=7))": "7 rows x 1 column",
    "pd.DataFrame({'a': [1, 1, 2], 'b': [1, 1, 3], 'c': 0}).set_index(['a', 'b'])": "3 rows x 1 column",
    "pd.Series(list('aab'), dtype='category')": "3 rows", "pd.Series([1, 2], index=['a', 'b'])": "2 rows",
    "[0.5] * 4_000_000": None,  # too large to read for a diff
}


def test_diff_shows_short_values_and_shapes(nb):
    nb.run("import numpy as np, pandas as pd; rate = 0.1; gone = 'old'")
    nb.run("rate = 0.01; del gone\n" + "\n".join(f"v{i} = {source}" for i, source in enumerate(SUMMARIES)))
    nb.settle(2)
    diff = nb.server.api("GET", f"reitos/api/kernels/{nb.kid}/versions?what=diff&from=1&to=2").json()
    values = {row["name"]: row.get("value") for row in diff["added"]}
    assert {source: values[f"v{i}"] for i, source in enumerate(SUMMARIES)} == SUMMARIES
    table = nb.text("%reitos diff 1 2")
    assert "0.1 -> 0.01" in table and "'old'" in table
    nb.run("pair = np.array([0.5, 2.5])")
    nb.run("pair = np.arange(4).reshape(2, 2).T")
    assert "float64 [0.5, 2.5] -> int64 [[0, 2], [1, 3]]" in nb.text("%reitos diff")


def test_quota_is_said(daemon_factory):
    d = daemon_factory(python=PYTHON, state_quota=6)
    n = Notebook(d)
    n.run("import os\na = 1")
    n.settle(1)
    n.run("big = os.urandom(8 << 20)")
    n.wait_log("State not saved")
    r = n.run("print('works')")
    assert r.text == "works\n" and "State not saved after [2]" in n.shown(r) and "quota" in n.shown(r)
    n.run("del big")
    n.settle(2)
    assert "[3] was NOT saved" in n.text("%reitos status") or "[2] was NOT saved" in n.text("%reitos status")


def test_notebook_is_renamed(nb):
    nb.run("a = 1")
    nb.settle(1)
    to = nb.name.replace(".ipynb", "-moved.ipynb")
    nb.server.api("PATCH", f"api/contents/{nb.name}", {"path": to})
    nb.server.api("PATCH", f"api/sessions/{nb.session['id']}", {"path": to, "name": to})
    nb.run("a = 2")
    nb.settle(2)
    log = nb.server.api("GET", f"reitos/api/versions?notebook={to}").json()
    assert [v["version"] for v in log["versions"]] == [2, 1]


def test_next_kernel_goes_on_in_the_lineage(nb):
    """Another kernel for the same notebook begins empty, and can take what was."""
    nb.run("a = [1, 2]")
    nb.settle(1)
    nb.server.stop_kernel(nb.kid)
    nb.session = nb.server.start_session(nb.name)
    nb.kid = nb.session["kernel"]["id"]
    nb.c = nb.server.connect(nb.kid)
    r = nb.run("print(a)", status="error")
    assert "a is in version 1 of this notebook" in nb.shown(r) and "%reitos checkout 1" in nb.shown(r)
    assert not nb.shown(nb.run("print(never)", status="error"))
    nb.run("%reitos checkout 1")
    assert nb.text("print(a)") == "[1, 2]"
    nb.settle(2)
    parents = {v["version"]: v["parent"] for v in nb.log()["versions"]}
    assert parents == {1: None, 2: 1}


@pytest.mark.parametrize("slow", [False, True], ids=["", "slow disk"])
def test_kernel_that_learns_its_notebook_later(nb, slow):
    """As JupyterLab does it when a notebook is opened again: the kernel runs before there is a session."""
    nb.run("a = [1, 2]")
    nb.calm()
    nb.run("%reitos tag good")
    nb.server.stop_kernel(nb.kid)
    nb.kid = nb.server.api("POST", "api/kernels", {"name": "python3"}).json()["id"]
    nb.c = nb.server.connect(nb.kid)
    nb.c.execute("1", silent=True)
    with contextlib.closing(sqlite3.connect(f"{nb.d.data}/meta.db", isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE" if slow else "BEGIN")
        nb.server.api("POST", "api/sessions", {"path": nb.name, "name": "", "type": "notebook",
                                               "kernel": {"id": nb.kid}})
        log = nb.c.execute_async("%reitos log")
        wait_until(lambda: nb.file("began").read_bytes().startswith(log.encode()), "the start of the cell")
        other.execute("COMMIT")
    assert "good" in nb.collect(log).text
    nb.run("%reitos checkout good")
    assert nb.text("print(a)") == "[1, 2]"
    nb.calm()
    assert nb.log()["tags"] == {"good": 1} and nb.log()["count"] > 1


@pytest.mark.parametrize("way", ["restore", "checkout"])
def test_damaged_array_is_not_loaded(daemon_factory, way):
    d = daemon_factory(python=PYTHON)
    n = Notebook(d)
    n.run("import numpy as np\na = np.arange(1 << 19); b = a + 1")
    n.settle(1)
    pid, mark = n.pid(), (333333).to_bytes(8, "little") + (333334).to_bytes(8, "little")
    n.settle(2)
    [pack] = [p for p in Path(d.data).rglob("*.pack")]
    with open(pack, "r+b") as f:
        at = f.read().index(mark)
        f.seek(at)
        f.write(b"\xff")
    said = ""
    if way == "restore":
        n.kill(pid)
    else:
        n.run("del a, b")
        n.settle(3)
        checkout = n.run("%reitos checkout 1")
        said = n.shown(checkout) + checkout.text
    r = n.run("print('a' in dir(), int(b[333333]))")
    assert r.text == "False 333334\n"
    assert "its bytes are damaged" in said + n.shown(r)


def test_widgets_live_on(nb):
    """The page still has them; what it sends arrives, and who observes them hears of it."""
    nb.run("import ipywidgets as W\nw = W.IntSlider(value=3); box = W.HBox([w]); seen = []\n"
           "def look(change): seen.append(change['new'])\nw.observe(look, 'value')")
    pid, comm = nb.pid(), nb.text("print(w.comm.comm_id)")
    nb.settle(3)
    nb.kill(pid)
    assert nb.text("print(box.children[0] is w, w.value)") == "True 3"
    r = nb.run("w.value = 9")
    assert [m["content"]["comm_id"] for m in r.of("comm_msg")] == [comm]
    nb.c.request("comm_msg", {"comm_id": comm, "data": {"method": "update", "state": {"value": 7},
                                                        "buffer_paths": []}})
    assert nb.text("print(w.value, seen)") == "7 [9, 7]"


def test_widget_is_moved_before_the_first_cell(nb):
    """Of a restored kernel."""
    nb.run("import ipywidgets as W\nw = W.IntSlider(value=3); seen = []\n"
           "def look(change): seen.append(change['new'])\nw.observe(look, 'value')")
    pid, comm = nb.pid(), nb.text("print(w.comm.comm_id)")
    nb.calm()
    head = nb.log()["head"]

    def process():
        models = nb.server.api("GET", "reitos/api/kernels").json()["kernels"]
        return next(m["pid"] for m in models if m["id"] == nb.kid)

    nb.kill(pid)
    while process() in (0, pid):
        time.sleep(0.02)
    nb.c.request("comm_msg", {"comm_id": comm, "data": {"method": "update", "state": {"value": 7},
                                                        "buffer_paths": []}})
    nb.settle(head + 1)
    nb.kill(process())
    assert nb.text("print(w.value, seen)") == "7 [7]"


@pytest.mark.extended
def test_library_in_a_folder_of_its_own(daemon):
    """Installed with `pip install --target`: its variables are not the notebook's, and not saved."""
    nb = Notebook(daemon, "library.ipynb")
    nb.run("""import os, sys
os.makedirs("libs/big-1.dist-info", exist_ok=True); os.makedirs("mine", exist_ok=True)
for folder in "libs", "mine":
    with open(f"{folder}/{folder}_module.py", "w") as f:
        f.write("lines = (n for n in range(9) for _ in range(1))")
sys.path += [os.path.abspath("libs"), os.path.abspath("mine")]
import libs_module, mine_module""")
    nb.calm()
    said = nb.text("%reitos status")
    assert "mine_module.lines is not saved" in said and "libs_module" not in said


@pytest.mark.extended
def test_python_without_extension(daemon_factory, tmp_path, monkeypatch):
    """It has no compiler and says so. Once there is one, a restart is enough."""
    without = shutil.ignore_patterns("_state.*")
    shutil.copytree(BUILD / "python/reitos", tmp_path / "python/reitos", ignore=without)
    for program in "reitosd", "reitos-shim":
        shutil.copy(BUILD / program, tmp_path)
    monkeypatch.setattr("daemon.BUILD", tmp_path)
    d = daemon_factory(python=PYTHON, env={"PATH": str(tmp_path)})
    n = Notebook(d)
    assert "no C compiler found. Install one" in n.text("%reitos status")
    compiler = tmp_path / "cc"
    compiler.write_text('#!/bin/sh\nPATH=/usr/bin exec gcc "$@" -O0\n')
    compiler.chmod(0o700)
    n.server.api("POST", f"api/kernels/{n.kid}/restart", expect=200)
    assert "This kernel has saved no variables yet" in n.text("%reitos status")


def test_trusted_certificates_are_restored(nb):
    """The restore needs a file in memory, and some of the other interpreters lack os.memfd_create()."""
    nb.run("import ssl; context = ssl.create_default_context(cafile='/etc/ssl/certs/ca-certificates.crt')")
    before = nb.text("print(len(context.get_ca_certs()))")
    pid = nb.pid()
    nb.settle(3)
    nb.kill(pid)
    nb.run("pass")
    assert int(nb.text("print(len(context.get_ca_certs()))")) == int(before) > 0
