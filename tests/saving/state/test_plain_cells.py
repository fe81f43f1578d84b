"""A save skips libraries and settings only after a plain cell in a quiet process."""

import os
import signal
import textwrap
from pathlib import Path

import pytest
from daemon import Daemon
from lib_state import python
from live_notebook import Notebook
from waiting import wait_until

# change() alters a setting of the process, which only an examination finds.
PRELUDE = """import asyncio, gc, io, os, signal, sys, threading, time, weakref
x = 0
def change(*_, **named):
    sys.setrecursionlimit(4321)
    os.makedirs('changed', exist_ok=True)
def is_due():
    return os.path.exists('due')
def wait_and_change():
    while not is_due():
        time.sleep(0.01)
    change()
"""
# The set-up, and a cell that looks plain but calls change().
IN_THE_CELL = {
    "iadd": ("class A:\n    __iadd__ = change\na = A()", "a += 1"),
    "subclass": ("class A(int):\n    __add__ = change\na = A()", "x = a + 1"),
    "item": ("class A:\n    __eq__ = change\na = {'k': [A()]}", "x = a == {'k': [1]}"),
    "del": ("class A:\n    __del__ = change\na = [A()]", "a = 1"),
    "weakref": ("a = {1}\nreference = weakref.ref(a, change)", "a = 1"),
    "property": ("class A:\n    p = property(change)\na = A()", "x = a.p"),
    "shadowed": ("len = change", "x = len('')"),
    "builtin": ("import builtins\nbuiltins.hex = lambda n: is_due() and change()", "x = hex(1)"),
    "event": ("get_ipython().events.register('post_run_cell', lambda _: is_due() and change())", "x += 1"),
    "transformer": ("get_ipython().input_transformers_post.append(lambda s: is_due() and change() or s)", "x"),
    "printer": ("get_ipython().display_formatter.formatters['text/html'].for_type(int, change);", "x + 1"),
    "stream": ("class A(io.StringIO):\n    write = lambda *_: is_due() and change()\nsys.stdout = A()",
               "print(x)"),
    "tracer": ("sys.settrace(lambda frame, *_: change() if 'marked' in frame.f_code.co_names else None)",
               "marked = 1"),
}
# The set-up of something that calls change() between two cells, once the file `due` exists.
BETWEEN_CELLS = {
    "thread": "threading.Thread(target=wait_and_change).start()",
    "raw_thread": "import _thread\n_thread.start_new_thread(wait_and_change, ());",
    "timer": "def tick():\n"
             "    change() if is_due() else asyncio.get_event_loop().call_later(0.01, tick)\ntick()",
    "periodic": "from tornado.ioloop import PeriodicCallback\n"
                "PeriodicCallback(lambda: is_due() and change(), 10).start()",
    "task": "async def work():\n    while not is_due():\n        await asyncio.sleep(0.01)\n    change()\n"
            "asyncio.ensure_future(work());",
    "signal": "signal.signal(signal.SIGUSR1, change);",
    "reader": "os.mkfifo('pipe')\nfd = os.open('pipe', os.O_RDWR)\n"
              "asyncio.get_event_loop().add_reader(fd, lambda: change(os.read(fd, 1)));",
}


@pytest.fixture(scope="module")
def server():
    daemon = Daemon(env={"REITOS_STATE_LOOK": "1000000"})  # the background check would hide a mistake
    yield daemon.start()
    daemon.close()


class Session(Notebook):
    def __init__(self, daemon, name):
        super().__init__(daemon, f"{name}/a.ipynb")
        self.folder = Path(daemon.root, name)
        self.run(PRELUDE)
        self.process = self.pid()

    def prepare(self, source):
        """Leaves the kernel after the save of a plain cell, whose examination the next one could reuse."""
        self.run(source)
        self.run("x = 1")
        self.await_save("x = 1")

    def await_save(self, source):
        """Sends no request, which would make the kernel examine everything."""
        def is_saved():
            report = self.server.api("GET", f"reitos/api/kernels/{self.kid}/status").json()["report"]
            return report["durable"] and not report["capturing"]

        wait_until(is_saved, f"the save of {source}")

    def restored_after(self, source, expression="sys.getrecursionlimit()", **options):
        self.run(source, **options)
        self.await_save(source)
        self.kill(self.process)
        wait_until(lambda: self.model()["pid"] != self.process, "the end of the process")
        return self.run(f"os.path.exists('due') and os.remove('due')\n{expression}").value


@pytest.fixture
def nb(server, request):
    session = Session(server, "".join(filter(str.isalnum, request.node.name)))
    yield session
    session.server.stop_kernel(session.kid)


@pytest.mark.parametrize("case", IN_THE_CELL)
def test_code_that_a_cell_calls_unseen(nb, case):
    set_up, cell = IN_THE_CELL[case]
    nb.prepare(set_up)
    assert not (nb.folder / "changed").exists()
    (nb.folder / "due").touch()
    nb.run(cell)
    assert (nb.folder / "changed").exists()
    nb.await_save(cell)
    (nb.folder / "due").unlink()  # a restored callback must not make the change again
    assert nb.restored_after("pass") == "4321"


@pytest.mark.parametrize("case", BETWEEN_CELLS)
def test_code_that_runs_between_cells(nb, case):
    nb.prepare(BETWEEN_CELLS[case])
    (nb.folder / "due").touch()
    if case == "signal":
        os.kill(nb.process, signal.SIGUSR1)
    elif case == "reader":
        (nb.folder / "pipe").write_text("x")
    wait_until((nb.folder / "changed").exists, "the change")
    assert nb.restored_after("x += 1") == "4321"


def test_a_silent_request(nb):
    nb.prepare("pass")
    nb.run("change()", silent=True)
    assert nb.restored_after("x += 1") == "4321"


def test_an_expression_of_the_request(nb):
    nb.prepare("pass")
    assert nb.restored_after("x += 1", user_expressions={"e": "change()"}) == "4321"


def test_an_inspection_that_evaluates_a_property(nb):
    nb.prepare("class A:\n    __doc__ = property(change)\na = A()")
    nb.c.collect(nb.c.request("inspect_request", {"code": "a", "cursor_pos": 1, "detail_level": 0}))
    assert (nb.folder / "changed").exists()
    assert nb.restored_after("x += 1") == "4321"


def test_a_finalizer_that_the_collector_runs(nb):
    nb.prepare("class A:\n    __del__ = change\ngc.set_threshold(20_000)")
    nb.prepare("gc.collect()\na = A()\na.me = a\ndel a")
    assert not (nb.folder / "changed").exists()
    for number in range(100):
        nb.run(f"kept{number} = [{'[],' * 3000}]")
        if (nb.folder / "changed").exists():
            break
    assert nb.restored_after("x += 1") == "4321"


def test_a_list_of_a_library(nb):
    nb.prepare("folders = sys.path")
    assert nb.restored_after("folders += ['/added']", "sys.path[-1]") == "'/added'"


def test_plain_cells_are_saved_with_the_history_and_earlier_settings(nb):
    nb.prepare("change()")
    nb.run("names = ['a', f'{x}']\nprint(len(names))\nnames[1]")
    found = nb.restored_after("x += 1", "x, names, _, In[-2], sys.getrecursionlimit()")
    assert found == "(2, ['a', '1'], '1', 'x += 1', 4321)"


def test_which_cells_are_plain():
    python("-c", textwrap.dedent("""
        from reitos.analysis.plain_cells import is_plain
        ring = []
        ring.append(ring)
        namespace = {"n": 1, "items": [1, {"k": (2.0, None)}], "ring": ring, "many": [0] * 2000, "o": object()}
        for source in "n += 1", "a = 2; b = a ** n", "print(items[1], end='')", "del items", "if n: n = 0":
            assert is_plain(source, namespace), source
        for source in ("", "%time n", "pwd", "import os", "n.real", "items[0] = 1", "a = items; a += [1]",
                       "ring", "many", "o = 1", "del o", "open('f')", "a = open", "max(items, key=print)",
                       "a = open; open = 1", "_ih = []", "for n in (): pass", "[n for n in ()]", "lambda: 1",
                       "def f(): pass", "await n", "print(*items)", "len = 1; len(n)"):
            assert not is_plain(source, namespace), source
    """))
