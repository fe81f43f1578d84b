"""Has a released build write savepoints, a mirror and administrators' rules. See record_release.py."""

import json
import shutil
from contextlib import closing
from pathlib import Path

from broker import Broker
from live_notebook import Notebook
from long_cells import CUES
from waiting import scaled

SETUP = CUES + "\nimport itertools, numpy as np\ndone, array = [], np.arange(300_000.0) % 256"
# notebook -> the cell that is killed. Each appends range(12) to `done`.
KILLED_CELLS = {
    "nested": """\
for epoch in range(3):
    for step, letter in enumerate("abcd"):
        done.append(4 * epoch + step)
        save_if(done[-1] == 5); kill_if(done[-1] == 9)""",
    "replayed": """\
for epoch, step in itertools.product(range(3), range(4)):
    done.append(4 * epoch + step)
    save_if(done[-1] == 5); kill_if(done[-1] == 9)""",
    "several": """\
for i in range(12):
    done.append(i)
    save_if(i < 8, i); kill_if(i == 9)""",
    "function": """\
def train(epochs):
    rows = []
    for epoch in range(epochs):
        train_one(epoch, rows, iter(range(4)))
    return rows
def train_one(epoch, rows, batches):
    for step in batches:
        rows.append(4 * epoch + step)
        print("step", rows[-1])
        save_if(rows[-1] == 5); kill_if(rows[-1] == 9)
done += train(3)""",
}
RULES = ["limit nobody gpu=1 gpu-hours=10/7d", "limit default gpu=2", "priority nobody 10", "suspend daemon"]


def run_until_killed(daemon, name, setup, cell):
    cells = [{"id": f"{name}-{number}", "cell_type": "code", "metadata": {}, "source": source,
              "outputs": [], "execution_count": None} for number, source in enumerate([setup, cell])]
    folder = Path(daemon.root, name)
    folder.mkdir(exist_ok=True)
    (folder / "a.ipynb").write_text(
        json.dumps({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}))
    notebook = Notebook(daemon, f"{name}/a.ipynb", create=False)
    notebook.run(setup, cell_id=f"{name}-0", timeout=scaled(300))
    notebook.calm()
    (error,) = notebook.run(cell, "error", cell_id=f"{name}-1", timeout=scaled(300)).of("error")
    assert error["content"]["ename"] == "KernelDied", error
    notebook.calm(compared=False)
    return notebook


def record_savepoints(checkout, daemon_class, python, home):
    library = home / "site-packages"
    library.mkdir(parents=True)
    shutil.copy(checkout / "tests/lib/autosave_cues.py", library)
    daemon = daemon_class(root=str(home / "root"), python=python, spares=0, preload="json",
                          mirror=home / "shared",
                          env={"REITOS_STATE_AUTOSAVE": "1000000", "PYTHONPATH": str(library)})
    daemon.data = str(home / "data")
    with closing(daemon):
        daemon.start()
        for name, cell in KILLED_CELLS.items():
            notebook = run_until_killed(daemon, name, SETUP, cell)
        notebook.server.api("POST", "reitos/api/mirror/flush", {}, expect=200)
    shutil.rmtree(library)
    shutil.rmtree(home / "data/run")  # sockets, locks and the token


def record_rules(home):
    with closing(Broker(simulated_devices=2)) as broker:
        broker.data = str(home / "broker")
        broker.start()
        for rule in RULES:
            broker.json("admin", *rule.split())
        (home / "rules.json").write_text(json.dumps(broker.json("admin", "rules")))
