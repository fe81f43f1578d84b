"""What belongs to the process. A saves and is killed, B restores, C goes on; B and C agree."""

import json
import os
import signal

import pytest

from lib_state import python

COMMON = """
import json, os, signal, sys
import reitos.state as rs
ns = vars(sys.modules["__main__"])
def kill():
    with open(IMAGE, "w+b") as f:
        print(json.dumps(rs.save(ns, f.fileno())), flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
def back():
    notes = []
    with open(IMAGE, "rb") as f:
        rs.load(f.fileno(), ns, notes=notes)
    return notes
"""

# setup, then an expression that both have to agree on
PARTS = {
    "random": ("import random; random.seed(3); random.random()", "[random.random() for _ in range(3)]"),
    "gauss": ("import random; random.seed(3); random.gauss(0, 1)", "random.gauss(0, 1)"),
    "numpy": ("import numpy as np; np.random.seed(5); np.random.randn(3)", "np.random.randn(3).tolist()"),
    "folder": ("import os; os.makedirs('sub', exist_ok=True); os.chdir('sub')",
               "os.path.basename(os.getcwd())"),
    "environment": ("os.environ.update(MY_OPTION='x', CUDA_VISIBLE_DEVICES='1'); del os.environ['GIVEN']",
                    "[*map(os.environ.get, ['MY_OPTION', 'CUDA_VISIBLE_DEVICES', 'GIVEN'])]"),
    "path": ("sys.path.insert(1, '/somewhere')", "sys.path[1]"),
    "local_module": ("open('local_mod.py', 'w').write('def f(): return 4'); sys.path.insert(0, os.getcwd())\n"
                     "from local_mod import f", "[f(), f.__module__]"),
    "submodule": ("import xml.etree.ElementTree, xml", "hasattr(xml.etree, 'ElementTree')"),
    "warnings": ("import warnings; warnings.filterwarnings('error', 'abc.*', DeprecationWarning)",
                 "[str(f[:3]) for f in warnings.filters][:2]"),
    "logging": ("import logging; logging.getLogger('a.b').setLevel(13); logging.root.setLevel(7)",
                "[logging.getLogger('a.b').level, logging.root.level]"),
    "numpy_options": ("import numpy as np; np.set_printoptions(precision=2); np.seterr(divide='ignore')",
                      "[repr(np.array([1.2345])), np.geterr()['divide']]"),
    "pandas_options": ("import pandas as pd; pd.set_option('display.max_rows', 7)",
                       "pd.get_option('display.max_rows')"),
    "matplotlib": ("import matplotlib as m; m.rcParams['lines.linewidth'] = 9.5",
                   "m.rcParams['lines.linewidth']"),
    "color_codes": ("import matplotlib.colors as mc; mc.colorConverter.colors['b'] = (0.2, 0.4, 0.6)",
                    "mc.to_hex('b')"),
    "decimal": ("import decimal; decimal.getcontext().prec = 5", "str(decimal.Decimal(1) / 3)"),
    "recursion": ("sys.setrecursionlimit(4321)", "sys.getrecursionlimit()"),
    "nested_loops": ("import nest_asyncio2; nest_asyncio2.apply()",
                     "hasattr(__import__('asyncio'), '_nest_patched')"),
    "drawn_by_function": ("from random import choice, random as draw\nfrom numpy.random import rand",
                          "[random.seed(5), np.random.seed(5), choice(range(999)), draw(), rand()]"),
}


def program(image, *lines):
    return f"IMAGE = {str(image)!r}\n" + COMMON + "\n".join(lines)


@pytest.fixture(scope="module")
def outcome(tmp_path_factory):
    """All parts in one process each; they do not meet."""
    folder = tmp_path_factory.mktemp("ambient")
    setup = "\n".join(s for s, _ in PARTS.values())
    show = "print(json.dumps([" + ", ".join(e for _, e in PARTS.values()) + "]))"
    image = folder / "image"
    looked = "import pandas, matplotlib; rs.process.ambient.capture()"  # it must not hide later changes
    a = python("-c", program(image, looked, setup, "kill()"), cwd=folder, check=False, GIVEN="1")
    assert a.returncode == -signal.SIGKILL, a.stderr
    b = python("-c", program(image, "back()", show), cwd=folder, GIVEN="1")
    c = python("-c", program(image, setup, show), cwd=folder, GIVEN="1")
    return {mode: dict(zip(PARTS, json.loads(p.stdout))) for mode, p in (("b", b), ("c", c))}


@pytest.mark.parametrize("part", PARTS)
def test_part(part, outcome):
    assert outcome["b"][part] == outcome["c"][part]


def test_secrets_and_what_the_process_was_given_are_not_written(tmp_path):
    setup = """
os.environ.update({"MY_TOKEN": "hush-token", "URL": "http://u:hush-pass@h/", "SSH_AUTH_SOCK": "/hush-sock",
                   "REITOS_X": "hush-x", "REITOS_GATE_SOCKET": "hush-gate", "OPEN": "shown"})
rs.process.environment.given("CUDA_VISIBLE_DEVICES", "hush-lent")
kill()
"""
    image = tmp_path / "image"
    host = {"TMPDIR": "/hush-tmp", "SLURM_JOB_ID": "hush-job"}
    a = python("-c", program(image, setup), cwd=tmp_path, check=False, **host)
    assert a.returncode == -signal.SIGKILL, a.stderr
    data = image.read_bytes()
    assert b"hush" not in data and b"shown" in data
    show = "print(json.dumps([back(), os.environ.get('OPEN'), os.environ.get('TMPDIR')]))"
    b = python("-c", program(image, show), cwd=tmp_path)
    notes, shown, tmpdir = json.loads(b.stdout)
    assert shown == "shown" and tmpdir == os.environ.get("TMPDIR")
    assert any("MY_TOKEN" in n and "URL" in n for n in notes)


def test_a_folder_that_is_gone_is_told(tmp_path):
    image, gone = tmp_path / "image", tmp_path / "gone"
    gone.mkdir()
    python("-c", program(image, "x = 1", "kill()"), cwd=gone, check=False)
    gone.rmdir()
    b = python("-c", program(image, "print(json.dumps([back(), x]))"), cwd=tmp_path)
    notes, x = json.loads(b.stdout)
    assert x == 1 and "folder is not restored" in notes[0]


def test_setting_that_cannot_be_captured_is_reported_alone(tmp_path):
    image = tmp_path / "image"
    python("-c", program(image, "import csv, random; random.getstate = csv.list_dialects = lambda: 1 / 0",
                         "sys.setrecursionlimit(4321); kill()"), check=False)
    show = "print(json.dumps([back(), sys.getrecursionlimit()]))"
    [notice], limit = json.loads(python("-c", program(image, show)).stdout)
    assert limit == 4321 and "random (ZeroDivisionError" in notice and "csv (ZeroDivisionError" in notice


def test_torch_generator_is_kept(tmp_path):
    """With a stand-in: the generator's state goes through NumPy bytes both ways."""
    (tmp_path / "torch.py").write_text("""
import numpy
uint8 = "u1"
state = numpy.arange(5, dtype="u1")
class Tensor(numpy.ndarray):
    def numpy(self): return self
def get_rng_state(): return state.view(Tensor)
def set_rng_state(s): global state; state = s
def frombuffer(b, dtype): return numpy.frombuffer(b, dtype)
""")
    image = tmp_path / "image"
    lines = "sys.path.insert(0, os.getcwd()); import torch"
    a = python("-c", program(image, lines, "torch.state = torch.state + 1; kill()"), cwd=tmp_path, check=False)
    assert a.returncode == -signal.SIGKILL, a.stderr
    b = python("-c", program(image, "back(); print(torch.state.tolist())"), cwd=tmp_path)
    assert b.stdout.strip() == "[1, 2, 3, 4, 5]"


SHELL = """
from IPython.core.interactiveshell import InteractiveShell
shell = InteractiveShell.instance()
ns = shell.user_ns
def run(*cells):
    for cell in cells:
        r = shell.run_cell(cell, store_history=True)
        assert r.success, cell
"""


def test_ipython_goes_on_where_it_was(tmp_path):
    image = tmp_path / "image"
    first = ["l = [1, 2]", "l", "%load_ext autoreload", "_2 is l", "2 + 3"]
    options = ("%autoreload 2\n%config InteractiveShell.ast_node_interactivity = 'last_expr_or_assign'\n"
               "%precision 3\n%xmode Minimal\n%config InlineBackend.figure_format = 'svg'")
    save = SHELL + f"""
run(*{first!r})
shell.run_cell({options!r})
with open({str(image)!r}, "w+b") as f:
    report = rs.save(ns, f.fileno(), shell)
assert "In" not in report and "l" in report and report["_2"] == ("exact", None), report
"""
    load = SHELL + f"""
with open({str(image)!r}, "rb") as f:
    rs.load(f.fileno(), ns, shell)
run("l.append(9)", "assert _2 is l and Out[2] is l and _ == 5 and _5 == 5 and _4 is True and __ is True",
    "assert In[1] == 'l = [1, 2]' and _i1 == 'l = [1, 2]' and len(In) == 9, In", "7")
run("assert _ == 7 and Out[9] == 7, Out", "%reload_ext autoreload")
from matplotlib_inline.config import InlineBackend
print(shell.magics_manager.registry["AutoreloadMagics"]._reloader.check_all, shell.ast_node_interactivity,
      shell.display_formatter.format(1 / 3)[0]["text/plain"], shell.InteractiveTB.mode,
      InlineBackend.instance(parent=shell).figure_formats)
print(shell.execution_count)
"""
    env = {"IPYTHONDIR": str(tmp_path / "ipython")}
    python("-c", program(image, save), cwd=tmp_path, **env)
    said = python("-c", program(image, load), cwd=tmp_path, **env).stdout.splitlines()
    assert said[-2:] == ["True last_expr_or_assign 0.333 Minimal {'svg'}", "12"]


def test_restoring_changes_no_file(tmp_path):
    """A closed file that was open for writing keeps its content, and no other file appears."""
    image, folder = tmp_path / "image", tmp_path / "work"
    folder.mkdir()
    write = "f = open('out.txt', 'w'); f.write('precious'); f.close()"
    python("-c", program(image, write, "kill()"), cwd=folder, check=False)
    before = {p.name: (p.read_bytes(), p.stat().st_mtime_ns) for p in folder.iterdir()}
    python("-c", program(image, "back()"), cwd=folder)
    assert {p.name: (p.read_bytes(), p.stat().st_mtime_ns) for p in folder.iterdir()} == before
    assert before["out.txt"][0] == b"precious"


def test_only_modules_that_cells_mention_are_loaded_again():
    done = python("-c", """
from reitos.state.process.ambient import mentioned
loaded = "xml.etree xml.etree.ElementTree xml.dom torch._dynamo torch.utils.data"
sources = ["", "import xml.etree.ElementTree", "import torch as t; t.utils.data"]
for modules in (loaded, loaded.split()):  # as in older images
    print(mentioned(modules, {"in": sources}))""")
    assert done.stdout.splitlines() == 2 * ["['xml.etree', 'xml.etree.ElementTree', 'torch.utils.data']"]


def test_reasons_are_plain_text():
    """They are shown in files and on pages that do not know colours."""
    done = python("-c", """
from reitos.state.common.record import text_of
from reitos.state.objects.save import Handlers
for text in ("\\x1b[1;31mno\\x1b[0m way", "\\x1b]8;;http://a\\x07a link\\x1b]8;;\\x07", "two\\nlines\\r",
             "cannot pickle 'a.B' object"):
    print(repr(Handlers({}).reason("x", TypeError(text))), text_of(TypeError(text)) == "TypeError: " + text)""")
    assert done.stdout.splitlines() == [
        "'x: TypeError: no way' False", "'x: TypeError: a link' False", "'x: TypeError: two lines' False",
        "'x: a.B object, which cannot be copied' True"]


def test_packages_that_are_worked_on(tmp_path):
    """What pip install --editable leaves: they are as modules beside the notebook, but for large ones."""
    site, source = tmp_path / "site", tmp_path / "source"
    for name, modules in ("mine", 3), ("huge", 200):
        (source / name).mkdir(parents=True)
        (source / name / "__init__.py").write_text("table = {}\n")
        for i in range(modules):
            (source / name / f"m{i}.py").touch()
    (site / "mine-1.0.dist-info").mkdir(parents=True)
    (site / "library.py").touch()
    (site / "mine.pth").write_text(f"{source}\n")
    found = python("-c", f"""
import importlib, site; site.addsitedir({str(site)!r})
import reitos.state as rs
from reitos.state.process import modules
from reitos.state.common.user_code import is_beside
import mine.m1, huge, library
for i in range(200): importlib.import_module(f"huge.m{{i}}")
mine.table["a"] = 1
print([is_beside(n) for n in ("mine", "mine.m1", "huge", "library", "json")], dict(modules.variables()))
""").stdout
    assert found == "[True, True, False, False, False] {'mine.table': {'a': 1}}\n", found


def test_import_that_never_ends(tmp_path):
    """It is given up, once: a restored state has all the rest."""
    (tmp_path / "endless.py").write_text(
        "import time\nwhile True:\n    try: time.sleep(9)\n    except Exception: pass")
    done = python("-c", """
import os, sys
from reitos.state.common import mark
from reitos.state.common.timers import timers
mark.mark = mark.Mark("", False)
timers.set(import_s=0.2)
sys.path.insert(0, os.getcwd())
for i in range(2):
    try: mark.import_module("endless")
    except ImportError as e: print(e)
timers.set(import_s=60)
print(mark.import_module("colorsys").__name__)
""", cwd=tmp_path)
    assert done.stdout.splitlines() == [
        "endless was not imported within 0.2 s", "endless was not imported in time", "colorsys"]


def test_an_import_gets_two_minutes_by_default(tmp_path):
    """The module reads the armed timer, so that the test need not wait for it."""
    (tmp_path / "timed.py").write_text("import signal\nleft_s, _ = signal.getitimer(signal.ITIMER_REAL)")
    done = python("-c", """
import os, signal, sys, time
from reitos.state.common import mark
mark.mark = mark.Mark("", False)
sys.path.insert(0, os.getcwd())
started = time.monotonic()
left_s = mark.import_module("timed").left_s
print(left_s, time.monotonic() - started, signal.getitimer(signal.ITIMER_REAL)[0])
""", cwd=tmp_path)
    left_s, elapsed_s, afterwards_s = map(float, done.stdout.split())
    assert 119.9 - elapsed_s <= left_s <= 120
    assert afterwards_s == 0


def test_what_metaclasses_of_libraries_remember(tmp_path):
    """Also where they keep a class by other weak references: nothing would be saved if one were in the way."""
    (tmp_path / "lib.py").write_text("""
import weakref
by_class, by_name = weakref.WeakKeyDictionary(), weakref.WeakValueDictionary()
all_classes, known = weakref.WeakSet(), []
class Meta(type):
    def __init__(cls, name, bases, content):
        by_class[cls], by_name[name] = 5, cls
        all_classes.add(cls)
        known.append(weakref.ref(cls, lambda r, a=1, b=2: None))
""")
    done = python("-c", """
import os, sys
sys.path.insert(0, os.getcwd())
import lib
from reitos.state.process import hooks
class C(metaclass=lib.Meta): pass
print(dict(hooks.memories({"C": C})) == {
    "remembered by lib by_class": {C: 5}, "remembered by lib all_classes": {C: None}})
""", cwd=tmp_path)
    assert done.stdout.strip() == "True"


NUMPY_STREAM = """
import numpy as np
from reitos.random_generators import NUMPY
random = np.random
def replace_gaussian():
    random.set_state((*random.get_state()[:3], 1, 0.5))
for change in (random.seed, random.randn, random.randn, replace_gaussian, random.rand,
               lambda: random.get_bit_generator().random_raw(624),
               lambda: random.set_bit_generator(random.MT19937(1))):
    change()
    np.testing.assert_equal(NUMPY.capture(), random.get_state())
print(NUMPY.capture() is NUMPY.capture())
"""


def test_numpy_stream_is_read_again_after_every_change():
    assert python("-c", NUMPY_STREAM).stdout == "True\n"
