"""`%reitos stale` and the request behind JupyterLab's stale marks, against real kernels."""

import json
import os
import time
from pathlib import Path

import pytest
from live_notebook import Notebook


class Editor:
    """Acts like a JupyterLab tab. Cell IDs are the initial positions."""

    def __init__(self, notebook, sources):
        self.notebook, self.outputs = notebook, {}
        self.cells = [{"id": str(i), "cell_type": "code", "source": s} for i, s in enumerate(sources)]
        for i in range(len(sources)):
            self.run(i)

    def cell(self, number):
        return next(cell for cell in self.cells if cell["id"] == str(number))

    def run(self, number, status="ok"):
        result = self.notebook.run(self.cell(number)["source"], status, stop_on_error=False)
        self.cell(number)["execution_count"] = result.of("execute_input")[0]["content"]["execution_count"]
        self.outputs[number] = result.text.strip()

    def ask(self):
        request = self.notebook.c.request("reitos_stale_request", {"cells": self.cells})
        return self.notebook.collect(request).of("reitos_stale_reply")[0]["content"]

    def causes(self):
        return {int(cell["id"]): cell["cause"] for cell in self.ask()["stale"]}

    def run_stale(self):
        ran = []
        while plan := self.ask()["run"]:
            ran.append(int(plan[0]))
            self.run(ran[-1])
            assert len(ran) <= 3 * len(self.cells), ran
        return ran


@pytest.fixture(scope="module")
def notebook(daemon):
    return Notebook(daemon, "folder/stale.ipynb")


@pytest.fixture
def editor(notebook):
    notebook.run("%reset -f")
    return lambda *sources: Editor(notebook, sources)


# name: (cells, edited cell, its new source, cells that run, last output)
EDITS = {
    "chain": (["a = 1", "b = 2", "c = a + 1", "print(b, c)"], 0, "a = 5", [0, 2, 3], "2 6"),
    "comment": (["a = 1", "print(a)"], 0, "a  =  1  # one", [], "1"),
    "equal value": (["a = 2", "print(a)"], 0, "a = 1 + 1", [0], "2"),
    "mutation": (["m = []", "m.append(1)", "print(m)"], 1, "m.append(2)", [0, 1, 2], "[2]"),
    "alias": (["a = [0]", "b = a", "b[0] = 1", "print(a)"], 2, "b[0] += 7", [0, 1, 2, 3], "[7]"),
    "view": (
        ["import numpy as np", "a = np.zeros(3)", "v = a[1:]", "v += 1", "print(a.sum())"],
        3,
        "v += 2",
        [1, 2, 3, 4],
        "4.0",
    ),
    "global": (["def f(): return k", "k = 1", "print(f())"], 1, "k = 2", [1, 2], "2"),
    "function in a list": (["fs = [lambda: k]", "k = 1", "print(fs[0]())"], 1, "k = 2", [1, 2], "2"),
    "reused loop variable": (
        ["for i in [1]: a = i", "for i in [2]: b = [i for _ in 'x']", "print(a, b)"],
        0,
        "for i in [3]: a = i",
        [0, 2],
        "3 [2]",
    ),
    "skipped branch": (["a = 1", "if len(''): a = 0", "print(a)"], 0, "a = 2", [0, 1, 2], "2"),
    "identical cells": (["n = 0", "n += 1", "n += 1", "print(n)"], 0, "n = 5", [0, 1, 2, 3], "7"),
    "generator": (["g = (i for i in range(9))", "print(next(g))"], 1, "print(next(g), 1)", [0, 1], "0 1"),
    "magic": (["a = 1", "%%time\nb = a * 2", "print(b)"], 0, "a = 4", [0, 1, 2], "8"),
    "seed": (
        ["import random", "random.seed(1)", "print(random.randrange(100))"],
        1,
        "random.seed(2)",
        [1, 2],
        "7",
    ),
    "module setting": (
        ["import os", "os.environ['N'] = '1'", "print(os.getenv('N'))"],
        1,
        "os.environ['N'] = '2'",
        [1, 2],
        "2",
    ),
}


@pytest.mark.parametrize("name", EDITS)
def test_running_stale_cells_gives_the_result_of_a_clean_run(editor, name):
    sources, edited, source, ran, output = EDITS[name]
    tab = editor(*sources)
    assert tab.causes() == {}
    tab.cell(edited)["source"] = source
    assert tab.run_stale() == ran
    assert (tab.outputs[len(sources) - 1], tab.causes()) == (output, {})


def test_deleted_failed_and_repeated_cells(editor):
    tab = editor("a = [1]", "a.append(2)", "print(a)")
    tab.run(1)
    assert tab.causes() == {1: "input", 2: "input"}
    del tab.cells[1]
    assert tab.run_stale() == [0, 2] and tab.outputs[2] == "[1]"
    del tab.cells[0]
    assert tab.causes() == {2: "undefined"} and tab.run_stale() == []
    tab.cell(2)["source"] = "1 / 0"
    tab.run(2, "error")
    assert tab.causes() == {2: "failed"}


def test_name_of_a_magic_is_not_a_variable(editor):
    tab = editor("pwd = 1", "%pwd")
    tab.cell(0)["source"] = "pwd = 2"
    assert tab.run_stale() == [0]


def test_modified_file(editor, tmp_path):
    data = tmp_path / "data.txt"
    data.write_text("old")
    tab = editor(
        f"from pathlib import Path\npath = Path({str(tmp_path)!r}, 'data.txt')", "print(path.read_text())"
    )
    data.write_text("new")
    os.utime(data, (time.time(), time.time()))
    assert tab.causes() == {1: "file"}
    assert tab.run_stale() == [1] and tab.outputs[1] == "new"


def test_output_of_threads_stays_with_a_cell(editor, notebook, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    tab = editor(
        f"import threading\nthreading.Thread(target=lambda: print(open({str(pipe)!r}).read())).start()"
    )
    tab.ask()
    pipe.write_text("late")
    while (message := notebook.c.recv(60))["header"]["msg_type"] != "stream":
        pass
    assert message["parent_header"]["msg_type"] == "execute_request"


def test_bad_requests_get_an_error(editor, notebook):
    tab = editor("a = 1")
    notebook.run("%reitos off")
    assert "saving is off" in tab.ask()["evalue"]
    notebook.run("%reitos on")
    tab.cells = [{"source": 1}]
    assert "each cell needs" in tab.ask()["evalue"]


def test_magic_reads_the_saved_notebook_after_a_crash(daemon):
    notebook = Notebook(daemon, "folder/crash.ipynb")
    tab = Editor(notebook, ["rate = 1", "other = 2", "print(rate)"])
    pid = notebook.pid()
    notebook.calm()
    notebook.kill(pid)
    tab.cell(0)["source"] = "rate = 3"
    Path(daemon.disk, "folder/edited.ipynb").write_text(json.dumps({"cells": tab.cells}))
    report = notebook.text("%reitos stale edited.ipynb")
    assert "2 of 3" in report and "rate comes from a stale cell" in report and "other" not in report
    assert "crash.ipynb as last saved: 0 of 0" in notebook.text("%reitos stale")
