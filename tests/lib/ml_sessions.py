"""Settings and steps for the tests that interrupt notebooks with ML libraries."""

import json

from daemon import REPO
from waiting import scaled, wait_until

REPORTED = {case["name"]: (case["cells"], case["check"])
            for case in json.loads((REPO / "tests/lib/data/ml-training.json").read_text())}
# A zygote rejects Transformers, whose import uses the shell, and pandas, whose Arrow starts a thread. Each
# rejection makes it start again and import PyTorch once more.
PRELOAD = "numpy,torch,torch._dynamo"
ENVIRONMENT = {"OMP_NUM_THREADS": "1", "HF_HUB_OFFLINE": "1", "HF_HUB_DISABLE_TELEMETRY": "1",
               "MLFLOW_DISABLE_TELEMETRY": "true"}


def run_cells(nb, cells):
    """Leaves the kernel awake, however slow the machine is."""
    for cell in [f"get_ipython().run_line_magic('reitos', 'keep on')\n{cells[0]}", *cells[1:]]:
        nb.run(cell, timeout=scaled(150))


def crash(nb):
    nb.calm()
    nb.kill(nb.model()["pid"])


def sleep(nb):
    status = nb.calm()
    assert "is not saved" not in status, status
    nb.run("%reitos keep off")
    wait_until(lambda: nb.state() == "asleep", "the kernel to sleep", details=nb.model, interval=0.2)
    assert nb.model()["pid"] == 0
