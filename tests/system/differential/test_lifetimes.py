"""Objects die when they would in plain Python, whatever savepoints and their witnesses have seen of them.

The programs turn the garbage collector off, so that a cycle of ours cannot hide behind a collection.
"""

import subprocess
import textwrap
from contextlib import closing

import pytest
from cli import Cli
from drivers import PYTHON, TIMEOUT_S, PlainKernel, ReitosKernel, ReitosServer
from long_cells import install_cues
from variations import quick_and_extended

PLAIN_CUES = "def save(): pass\ndef require(outcome): pass\n"
CUES = """
import autosave_cues
from reitos.autosave import service
from reitos.kernel import current
from reitos.state.daemon import streaming

def save():
    streaming.SMALL_BYTES = 1 << 20  # so that a cheap savepoint can stay in memory
    autosave_cues.save_now()

def require(outcome):
    execution = service._active.execution
    found = {"saved": execution.where and execution.witnessed_steps, "deferred": current.keeper.queue.deferred,
             "gaps or refused": execution.gaps or execution.obstacle}
    assert found[outcome], (outcome, execution.where, execution.obstacle)
"""
HEADER = """
import gc, gzip, os, queue, socket, sys, weakref, numpy as np, lifetime_cues as cues
gc.disable()
class Noisy:
    def __init__(self, name):
        self.name = name
    def __del__(self):
        print("del", self.name)
class Quiet:
    pass
class Unpicklable(Noisy):
    def __reduce__(self):
        raise ValueError("not today")
class Careless(Noisy):
    def __getstate__(self):
        try:
            raise ValueError("optional part")
        except ValueError as error:
            kept = error  # a cycle through this frame
        return vars(self)
class Resizing:
    def __enter__(self):
        pass
    def __exit__(self, kind, error, trace):
        print("resize:", kind)
        return sys.version_info >= (3, 14)  # from which NumPy resizes only a function's own variables
def watched(name):
    value = Quiet()
    weakref.finalize(value, print, "callback", name)
    return value
def grow(holder):
    with Resizing():
        holder.array.resize(holder.array.size + 1)
    return holder.array.size
def produce():
    held, array = Noisy("generator"), np.zeros(2)
    for number in range(100):
        yield len(held.name) + array.size
        held = Noisy(f"generator {number}")
        with Resizing():
            array.resize(array.size + 1)
"""
LOOP = """
small, large, holder, source = np.zeros(3), np.zeros(LARGE), Quiet(), produce()
holder.array = np.zeros(3)
noisy, quiet, nested = Noisy("first"), watched("first"), {"items": [Noisy("first nested")]}
def read_closure():
    return captured.name
captured = Noisy("first captured")
extra = EXTRA
for step, item in enumerate(map(Noisy, "abcdefgh")):
    print("step", step, noisy.name, type(quiet).__name__, len(nested), read_closure(), type(extra).__name__)
    del noisy
    noisy, quiet, captured = Noisy(step), watched(step), Noisy(f"captured {step}")
    nested["items"][0] = Noisy(f"nested {step}")
    extra = EXTRA
    with Resizing():
        small.resize(small.size + 1)
    with Resizing():
        large.resize(large.size + 1)
    large += 1
    print(small.size, large.size, large[0], grow(holder), next(source))
    if step in (0, 1, 4):
        cues.save()
cues.require(OUTCOME)
"""
CLEAR = "del noisy, quiet, nested, captured, item, extra, source\n"
# The value of `extra`, the size of the large array, and what becomes of the savepoints.
KINDS = {
    "ordinary": ("None", 100_000, "saved"),
    "deferred": ("None", 1 << 20, "deferred"),
    "background": ("None", 9 << 20, "saved"),
    "socket": ("socket.socket(socket.AF_UNIX)", 10, "gaps or refused"),
    "cycle in a reducer": ("Careless('extra')", 10, "saved"),
    "compressed log": ("gzip.open(f'{os.urandom(8).hex()}.gz', 'wt')", 10, "saved"),
    "queue": ("queue.Queue()", 10, "saved"),
    "failing reducer": ("Unpicklable('extra')", 10, "saved"),
}
SCOPES = "function", "global"
CASES = [(kind, scope) for kind in KINDS for scope in SCOPES]
QUICK = [("ordinary", "function"), ("deferred", "global"), ("cycle in a reducer", "function")]
ENV = {"REITOS_STATE_AUTOSAVE": "600", "REITOS_WRITE_BUDGET": "1"}


def program(kind, scope):
    extra, large, outcome = KINDS[kind]
    loop = LOOP.replace("EXTRA", extra).replace("LARGE", str(large)).replace("OUTCOME", repr(outcome))
    if scope == "global":
        return f"{loop}{CLEAR}print('end')\n"
    return f"def train():{textwrap.indent(loop, '    ')}train()\nprint('end')\n"


@pytest.fixture(scope="module")
def plain_env(tmp_path_factory):
    folder = tmp_path_factory.mktemp("plain-cues")
    (folder / "lifetime_cues.py").write_text(PLAIN_CUES)
    return {"PYTHONPATH": str(folder)}


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(ENV, PYTHONPATH=install_cues(made.home))
        (made.home / "site-packages/lifetime_cues.py").write_text(CUES)
        yield made


@pytest.mark.parametrize("case", quick_and_extended(CASES, QUICK), ids="-".join)
def test_script(cli, plain_env, case):
    (cli.work / "train.py").write_text(HEADER + program(*case))
    expected = subprocess.check_output([PYTHON, "train.py"], cwd=cli.work, env=plain_env, text=True,
                                       timeout=TIMEOUT_S)
    assert "del 0\ncallback 0\n" in expected
    assert cli("run", "--resume", "--", PYTHON, "train.py", timeout=TIMEOUT_S).out == expected


@pytest.fixture(scope="module")
def server():
    with ReitosServer(env=ENV, preload="numpy", spares=0) as started:
        (started.libraries / "lifetime_cues.py").write_text(CUES)
        yield started


def run_cells(kernel, cells):
    outputs = [kernel.run(cell) for cell in cells]
    assert not any(output.error for output in outputs), outputs
    return [output.text() for output in outputs]


@pytest.mark.parametrize("case", quick_and_extended(CASES, CASES[:1]), ids="-".join)
def test_cells(server, plain_env, tmp_path, case):
    cells = (HEADER, program(*case), "kept, array = Noisy('kept'), np.zeros(9 << 20)",
             "del kept\nprint('after')\nwith Resizing(): array.resize(5)")
    with PlainKernel(tmp_path, env=plain_env) as plain:
        expected = run_cells(plain, cells)
    with ReitosKernel(server, tmp_path.name) as kernel:
        assert run_cells(kernel, cells) == expected
