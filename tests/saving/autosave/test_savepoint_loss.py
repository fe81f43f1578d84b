"""Savepoints record the training loss, and a kernel publishes the status of its long cells."""

import re
from contextlib import closing
from pathlib import Path

import pytest
from long_cells import LongCellNotebook, start_daemon
from run_status import await_status, pause, read_all

SETUP = """
import time, types, numpy as np
from autosave_cues import save_now
calls = []
class Own(float):
    def __float__(self): calls.append("float")
    def item(self): calls.append("item")
    @property
    def loss(self): calls.append("loss")
def validate():
    for j in range(2):
        loss = 9.0
        if j == 0: save_now()
from contextlib import nullcontext, nullcontext as no_grad
def measure():
    with nullcontext(), no_grad():
        for j in range(2):
            loss = 9.0
            if j == 0: save_now()
state, metrics, losses, running_loss, loss = types.SimpleNamespace(), {}, [], 0.0, 7.0
"""
# The body of a loop, and the loss of its savepoint.
CASES = [
    ("pass", None),  # `loss` is left over
    ("best_loss = loss_weight = 1.0; running_loss += 2.0", None),
    ("val_loss = 3.0; train_loss = np.float32(0.5)", ("train_loss", 0.5)),
    ("loss = np.array(1.0); loss += np.nan", ("loss", "nan")),
    ("loss = np.ones(3); losses.append(-np.inf)", ("losses", "-inf")),
    ("state.loss = 2.0; loss = print", ("loss", 2.0)),
    ("metrics['train/loss'] = 4.0", ("train/loss", 4.0)),
    ("loss = own = Own(1); i > 5 and own.loss", None),
    ("loss = 1.0; error = 2.0; i > 5 and error.backward()", ("error", 2.0)),
    ("loss = 5.0; validate(); break", ("loss", 5.0)),
    ("loss = 6.0; measure(); break", ("loss", 6.0)),
]


@pytest.fixture
def nb(cue_daemon, request):
    with closing(LongCellNotebook(cue_daemon, re.sub(r"\W", "-", request.node.name))) as notebook:
        notebook.run(SETUP)
        yield notebook


def last_loss(nb):
    nb.calm()
    loss = nb.timeline()[0]["autosave"].get("loss")
    return loss and (loss["name"], loss["value"])


def loss_in_loop(nb, body):
    nb.run(f"for i in range(2):\n    {body}\n    if i == 0: save_now()\n1 / 0", status="error")
    return last_loss(nb)


def test_which_value_is_the_loss(nb):
    assert [(body, loss_in_loop(nb, body)) for body, _ in CASES] == CASES
    assert nb.value("calls") == "[]"
    nb.run("%reitos exclude loss")
    assert loss_in_loop(nb, "loss = 6.0") is None


def test_continued_run_keeps_its_quantity(nb):
    nb.run_until_killed("for i in range(4):\n    avg_loss = i / 2\n    loss = 8.0 if i else None\n"
                        "    save_if(i == 0)\n    kill_if(i == 1)\n    save_if(i == 2, 'later')\n1 / 0")
    nb.run("%reitos continue", status="error")
    assert last_loss(nb) == ("avg_loss", 1.0)
    later, first = nb.timeline()
    assert later["autosave"]["continued_from"] == first["version"]


def test_long_cell_publishes_and_pauses(nb, cue_daemon):
    data = Path(cue_daemon.data)
    request = nb.c.execute_async("for epoch in range(9):\n    print('at', epoch)\n"
                                 "    while epoch == 3:\n        time.sleep(0.01)")
    status = await_status(data, kernel=nb.kid, kind="kernel", position="epoch=3", last_line="at 3")
    assert pause(status)["state"] == "paused"
    nb.collect(request)
    assert [each["state"] for each in read_all(data) if each["kernel"] == nb.kid] == ["paused"]


HTML_BAR = """
import time, warnings
from IPython.display import HTML
bar = display(HTML("<progress></progress>"), display_id=True)
for step in range(31):
    bar.update(HTML(f"<div><progress></progress>\\n  [{step}/99 00:03 < 00:20]</div><table></table>"))
warnings.warn("not progress")
while True:
    time.sleep(0.05)
"""


def test_last_line_is_an_html_bar_and_not_a_warning():
    with closing(start_daemon()) as own:
        notebook = LongCellNotebook(own, "bar")
        notebook.c.execute_async(HTML_BAR)
        status = await_status(Path(own.data), lambda each: "30/99" in (each.get("last_line") or ""))
        assert status["last_line"] == "[30/99 00:03 < 00:20]"


WAITS_WITHOUT_WRITING = """
def wait():
    from os.path import isdir
    from reitos.kernel.current import keeper
    while not isdir(FLAG):
        time.sleep(0.01)
    print([path for path in keeper.files.written_paths() if not path.startswith(keeper.files.data)])
wait()
"""


def test_status_does_not_count_as_a_write_of_the_cell(nb, cue_daemon, tmp_path):
    flag = tmp_path / "go"
    nb.calm()
    earlier = {each.get("execution") for each in read_all(Path(cue_daemon.data))}
    request = nb.c.execute_async(WAITS_WITHOUT_WRITING.replace("FLAG", repr(str(flag))))
    await_status(Path(cue_daemon.data), lambda each: each["execution"] not in earlier, kernel=nb.kid)
    flag.mkdir()
    assert nb.collect(request).text == "[]\n"
