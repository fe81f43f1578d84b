"""Undoing cells, restoring single variables, and the versions of other notebooks."""

import json
import re
import subprocess
from pathlib import Path

from daemon import BUILD
from live_notebook import Notebook
from waiting import DEADLINE, wait_until


def refusal(nb, code):
    return nb.run(code, "error").reply["evalue"]


def open_with_cells(daemon, name, *sources):
    path = Path(daemon.disk, name)
    path.parent.mkdir(exist_ok=True)
    cells = [{"id": f"c{i}", "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
              "execution_count": None} for i, source in enumerate(sources)]
    path.write_text(json.dumps({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}))
    return Notebook(daemon, name, create=False)


def test_an_undone_cell_is_not_reported_as_lost(daemon):
    nb = Notebook(daemon, "mistake.ipynb")
    pid = int(nb.text("import os; x = 1; print(os.getpid())"))
    nb.run("x = 2")
    nb.run("%reitos undo")
    wait_until(lambda: nb.log()["head"] == 1, "the undo")
    nb.kill(pid)
    result = nb.run("print(x)")
    assert result.text == "1\n" and "[2]" not in nb.shown(result)


def test_undo_steps_by_cells(daemon):
    nb = Notebook(daemon, "steps.ipynb")
    assert "no earlier cell" in refusal(nb, "%reitos undo")
    pid = int(nb.text("import os, reitos; rows = [1]; print(os.getpid())"))
    nb.run("rows.append(2); reitos.savepoint(); rows.append(3); open('out.txt', 'w').close()")
    nb.run("rows.append(4); extra = 1; 1 / 0", "error")
    nb.run("rows.append(5)", silent=True)
    wait_until(lambda: nb.log()["versions"][0]["kind"] == "idle", "a save between cells")
    said = nb.text("%reitos undo")
    assert said.startswith("Undid cell [4]: rows.append(4)") and "variables: rows, extra." in said
    assert re.search(r"Undid cell \[3\].*Files stay.*out.txt", nb.text("%reitos undo"), re.S)
    assert "no earlier cell" in refusal(nb, "%reitos undo")
    assert re.match(r"All 3 variables are saved \(.*\d\d:\d\d\)", nb.calm(compared=False))
    nb.kill(pid)
    assert nb.text("print(rows, 'extra' in dir())") == "[1] False"
    assert nb.text("%reitos undo").startswith("Undid cell")
    nb.run(re.search("`(.*)`", said)[1])
    assert nb.text("print(rows, extra)") == "[1, 2, 3, 4, 5] 1"


def test_undo_of_the_last_change_skips_looks(daemon):
    def look():
        nb.run("rows")
        nb.run("print(len(rows)); open('seen.txt', 'w').close()")
        nb.run("rows.nothing", "error")

    nb = Notebook(daemon, "looks.ipynb")
    nb.run("rows, spare = [[1], [2], [3]], 0")
    nb.run("rows[0].append(5); 1 / 0", "error")
    nb.run("del spare")
    nb.run("del rows[1:]")
    look()
    [reply] = nb.collect(nb.c.request("reitos_stale_request", {"cells": []})).of("reitos_stale_reply")
    assert reply["content"]["undo"] == {"version": 7, "count": 4, "excerpt": "del rows[1:]"}
    assert re.search(r"cell \[7\].*`%reitos undo --last-change`.*\[4\]", nb.text("%reitos undo"), re.S)
    assert re.search(r"cell \[4\].*\[5\], \[6\].*seen.txt", nb.text("%reitos undo --last-change"), re.S)
    for expected in "[[1, 5], [2], [3]] 0", "[[1], [2], [3]] 0":
        look()
        nb.run("%reitos undo --last-change")
        assert nb.text("print(rows, spare)") == expected
    assert "no earlier cell" in refusal(nb, "%reitos undo --last-change")
    assert "[--last-change]" in refusal(nb, "%reitos undo 2")


def test_undo_neither_loses_values_nor_skips_cells(daemon):
    nb = Notebook(daemon, "gaps.ipynb")
    for value in 1, 2, 3:
        nb.run(f"x = {value}")
    nb.run("%reitos forget 2")
    assert "cannot be undone" in refusal(nb, "%reitos undo")
    nb.run("%reitos checkout 3")
    assert "not every cell around [3]" in refusal(nb, "%reitos undo")
    nb.run("x")
    assert "not every cell around [3]" in refusal(nb, "%reitos undo --last-change")
    nb.run("%reitos off")
    nb.run("x = 4")
    assert "are not saved" in refusal(nb, "%reitos undo")
    assert "not waiting to resume" in refusal(nb, "%reitos fresh")
    assert nb.text("print(x)") == "4"


def test_one_variable_is_restored(daemon):
    nb = Notebook(daemon, "one.ipynb")
    pid = int(nb.text("import os, socket\nclass Net: pass\nmodel = Net(); model.w = [1]; opt = [model.w]\n"
                      "n = 1; conn = socket.socket(); print(os.getpid())"))
    nb.run("model.w.append(2); n = 2; n")
    assert "no such variable" in refusal(nb, "%reitos restore 1 n absent")
    assert "socket" in refusal(nb, "%reitos restore 1 n conn")
    assert nb.text("%reitos restore 1 model").endswith("what was restored: opt.")
    nb.calm(compared=False)
    nb.kill(pid)
    assert nb.text("print(model.w, type(model) is Net, opt, n)") == "[1] True [[1, 2]] 2"
    assert nb.text("%reitos restore 1 model opt") == "Restored model, opt from version 1."
    assert nb.text("print(opt, opt[0] is model.w)") == "[[1]] True"
    nb.run("%reitos undo")
    nb.run("%reitos undo")
    assert nb.text("print(opt)") == "[[1, 2]]"
    nb.run("Net.size = 5")
    assert "Net" in nb.text("%reitos restore 1 model")
    assert nb.text("print(Net.size)") == "5"


def test_a_copy_reaches_the_versions_of_its_original(daemon):
    def reitos(*words):
        done = subprocess.run([BUILD / "reitos", "--data", daemon.data, *words], cwd=Path(daemon.disk, "sub"),
                              env=daemon.env, capture_output=True, text=True, timeout=DEADLINE, check=True)
        return done.stdout

    cells = "total = sum(range(10)); total", "total += 1000; more = [total]"
    original = open_with_cells(daemon, "sub/a.ipynb", *cells)
    for cell in *cells, "total = None", "%reitos undo", "%reitos log":
        original.run(cell)
    copy = open_with_cells(daemon, "sub/b.ipynb", *cells)
    [offer] = [m["content"] for m in copy.run("total", "error").of("display_data")]
    assert offer["metadata"]["reitos"]["code"] == "variable-in-other-history"
    assert "`%reitos checkout a.ipynb:2`" in offer["data"]["text/plain"]
    copy.run("%reitos checkout a.ipynb:2")
    assert copy.text("total += 1; print(total)") == "1046"
    assert "45 -> 1046" in copy.text("%reitos diff a.ipynb:head~1 head")
    assert re.search(r"total.* 45 +1046", reitos("diff", "a.ipynb:1", "b.ipynb:2"))
    assert [line.split()[0] for line in reitos("show", "a.ipynb:1").splitlines()[4:]] == ["NAME", "total"]
    copy.run("%reitos restore ../sub/a.ipynb:1 total")
    assert copy.text("print(total, more)") == "45 [1045]"
    assert "no version 9" in refusal(copy, "%reitos show a.ipynb:9")
    assert "c.ipynb: no version" in refusal(copy, "%reitos checkout c.ipynb:1")
    copy.run("%reitos tag 20240101:best 2")  # a tag, although it looks like a history's ID
    copy.run("%reitos checkout 20240101:best")
    assert copy.text("print(total)") == "1046"
    copy.run("%reitos checkout a.ipynb:1")
    assert copy.text("print(total, 'more' in dir())") == "45 False"
    copy.run("%reitos tag first a.ipynb:1")
    copy.run("%reitos forget a.ipynb:3")
    assert (original.log()["tags"], original.log()["count"], original.log()["head"]) == ({"first": 1}, 2, 2)


def test_undo_names_a_database_that_keeps_its_rows(daemon):
    nb = Notebook(daemon, "rows.ipynb")
    nb.run("import sqlite3; con = sqlite3.connect('rows.db'); con.execute('CREATE TABLE t (x)'); n = 0")
    nb.run("con.execute('INSERT INTO t VALUES (1)'); con.commit(); n = 1")
    said = nb.text("%reitos undo")
    assert "Reverted variables: n." in said and re.search(r"Not reverted: con\..* stays in .*rows\.db", said)
    assert nb.text("print(con.execute('SELECT x FROM t').fetchall(), n)") == "[(1,)] 0"


TRAINING = """class Net:
    def __init__(self): self.weights = [0]
    def parameters(self): return [self.weights]
class Optimizer:
    def __init__(self, weights): self.weights = weights
    def step(self):
        for weights in self.weights: weights[0] += 1
class Scheduler:
    def __init__(self, optimizer): self.optimizer = optimizer
model, head, teacher = Net(), Net(), Net()
optimizer = Optimizer(model.parameters() + head.parameters())
scheduler = Scheduler(optimizer)
everything = [model, teacher, scheduler]"""


def test_a_model_is_not_restored_apart_from_its_optimizer(daemon):
    nb = Notebook(daemon, "optimizer.ipynb")
    nb.run(TRAINING)
    nb.run("optimizer.step()")
    assert "`%reitos restore 1 model optimizer scheduler`" in refusal(nb, "%reitos restore 1 model")
    assert "without head." in refusal(nb, "%reitos restore 1 model optimizer scheduler")
    assert "without head, model, scheduler." in refusal(nb, "%reitos restore 1 optimizer")
    assert nb.text("optimizer.step(); print(model.weights, head.weights)") == "[2] [2]"
    nb.run("%reitos restore 1 teacher")
    nb.run("%reitos restore 1 model optimizer scheduler head")
    assert nb.text("scheduler.optimizer.step(); print(model.weights, head.weights)") == "[1] [1]"
    nb.run("del optimizer, scheduler")
    nb.run("%reitos restore 1 model")
