"""Which cells are expected to run for long, so that earlier cells do not share a save with them."""

import sys
from types import SimpleNamespace

import pytest
from daemon import BUILD

sys.path.insert(0, str(BUILD / "python"))
from reitos.state.saving.outlook import Forecaster, Outlook

NOTEBOOK = """
rows = [1]
def epochs():
    while rows: pass
def experiment(): epochs()
def squares(): return [row * row for row in rows]
class Coach:
    def go(self):
        for row in rows: pass
    def describe(self): return 1
coach = Coach()
"""
LINE, CELL = "get_ipython().run_line_magic", "get_ipython().run_cell_magic"  # as IPython transforms magics
CELLS = {
    Outlook.QUICK: ["x += 1", "rows[0]", "print(len(rows))", "rows.append(2)", "import os", "not Python at all",
                    "def f():\n    while True: pass", "class A:\n    def f(self): self.fit()"],
    Outlook.UNKNOWN: ["frame.head()", "squares()", "coach.describe()", "a @ b", f"{LINE}('env', 'A=1')",
                      "train_test_split(x)", "for row in rows: print(row)", "[row for row in rows]"],
    Outlook.LONG: ["trainer.train()", "h = model.fit(x)", "time.sleep(9)", "while x: pass", "experiment()",
                   "for i in range(9): w -= 1", "for b in loader: model(b)", "coach.go()", "await job",
                   "get_ipython().system('python t.py')", f"{LINE}('run', 't.py')",
                   f"{CELL}('time', '', 'model.fit(x)')", f"{LINE}('time', 'experiment()')",
                   "def f():\n    while x: pass\nf()", "with a:\n    if b: print(search.fit(x))"],
}


@pytest.fixture
def forecaster():
    namespace = {"__name__": "__main__"}
    exec(NOTEBOOK, namespace)
    return Forecaster(SimpleNamespace(namespace=namespace, to_python=str))


@pytest.mark.parametrize("outlook", list(Outlook), ids=lambda outlook: outlook.name)
def test_the_code_decides_at_first(forecaster, outlook):
    assert [source for source in CELLS[outlook] if forecaster.predict(source, 3) is not outlook] == []


def test_the_last_run_decides_later(forecaster):
    forecaster.note_run("y = x * x", 4, succeeded=True)
    forecaster.note_run("model.fit(x)", 1, succeeded=True)
    assert forecaster.predict("y = x * x", 3) is Outlook.LONG
    assert forecaster.predict("model.fit(x)", 3) is Outlook.QUICK


def test_a_quick_run_proves_nothing_after_a_failure_or_a_new_cell(forecaster):
    forecaster.note_run("model.fit(x)", 1, succeeded=False)
    assert forecaster.predict("model.fit(x)", 3) is Outlook.LONG
    forecaster.note_run("model.fit(x)", 1, succeeded=True)
    forecaster.note_run("epochs = 90", 0, succeeded=True)
    assert forecaster.predict("model.fit(x)", 3) is Outlook.LONG
