"""Run Stale Cells names only those changes of later cells with which a training has continued."""

from contextlib import closing

import pytest
from long_cells import CUES, LongCellNotebook, start_daemon
from stale_editor import Editor

SET_UP = """class Model:
    def __init__(self): self.steps, self.rate, self.output = 0, 1, None
    def predict(self): self.output = self.steps
def lower(model): model.rate = 0.5
model, state = Model(), {"step": 0, "scale": 1}"""
TRAINING = """for step in range(6):
    model.steps += model.rate; state["step"] += state["scale"]
    save_if(step == 2); __import__("autosave_cues").fail_if(step == 4)"""


@pytest.fixture(scope="module")
def daemon():
    with closing(start_daemon(preload="json")) as started:
        yield started


@pytest.mark.parametrize(("later", "option", "changed", "result"), [
    ("model.predict()", "", None, (6, 6)),
    ("model.predict(); state['scale'] = 2", "", "state", (6, 9)),
    ("lower(model)", "--apply", "model", (4.5, 6)),
], ids=["look", "entry", "accepted"])
def test_only_kept_changes_are_differences(daemon, request, later, option, changed, result):
    with closing(LongCellNotebook(daemon, request.node.callspec.id)) as nb:
        tab = Editor(nb, [CUES, SET_UP])
        tab.add(TRAINING, "error")
        for cell in later.split("; "):
            tab.add(cell)
        nb.run(f"%reitos continue {option}")
        claims = [text.partition("a change to ")[2] for text in tab.ask()["differences"] if "continued" in text]
        assert claims == ([f"{changed} that no cell above it makes."] if changed else [])
        assert 2 not in tab.causes()
        assert nb.value("model.steps, state['step']") == str(result)
