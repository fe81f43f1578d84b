"""Checks that examples/tour.ipynb does what its text says, cell by cell."""

import re
import shutil
from pathlib import Path

import nbformat
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

# Replaces the minute that a reader waits for the savepoint.
SAVE_ON_CUE = "import autosave_cues as cues; cues.save_if(epoch == 25); cues.wait_until_durable()"


def check_tour(daemon, path, resource="cpu"):
    """`tour_colleague.py` must be in the daemon's root. Returns the open notebook."""
    shutil.copy(Path(__file__).with_name("autosave_cues.py"), daemon.root)
    nb, output = Notebook(daemon, "tour.ipynb"), {}

    def has_recovered():
        status = nb.server.api("GET", f"reitos/api/kernels/{nb.kid}/status").json()
        return (status["report"] or {}).get("recovery")

    for cell in nbformat.read(path, 4).cells:
        source = cell.source.replace("seconds=10", "seconds=0.5").replace("cpu=1", f"{resource}=1")
        if cell.id == "crash":
            source = source.replace("time.sleep(4)", SAVE_ON_CUE)
            assert nb.run(source, status="error").reply["ename"] == "KernelDied"
            wait_until(has_recovered, "the recovery")
        elif cell.cell_type == "code":
            result = nb.run(source, timeout=DEADLINE)
            output[cell.id] = result.text + nb.shown(result)

    def accuracy(cell_id, epoch):
        return float(re.search(rf"epoch {epoch}: accuracy ([\d.]+)%", output[cell_id])[1])

    assert re.findall(r"epoch (\d+):", output["continue"]) == ["26", "27", "28", "29", "30"], output
    assert accuracy("train", 10) < accuracy("continue", 30)
    assert accuracy("mistake", 60) < 50 and re.search(r"model +changed", output["diff"])
    assert accuracy("retrain", 40) > 90 and accuracy("queue", 41) > 90
    assert "running" in output["colleague"] and f"Waiting for {resource}=1" in output["queue"]
    assert "colleague.ipynb" in output["usage"]
    return nb
