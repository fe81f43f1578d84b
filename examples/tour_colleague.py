"""Plays a colleague for tour.ipynb: a second notebook that leases the cores and a simulated GPU."""

import json
import re
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from reitos.kernel import current
from reitos.programs import find_program
from reitos.resources.resource_reports import query

TIME_LIMIT_S = 120
POLL_S = 0.5


def _write_notebook(folder: Path, request: str) -> Path:
    """Its cell creates the file `working` and runs until that is removed."""
    source = f"""%%reitos {request}
import pathlib, time
flag = pathlib.Path({str(folder / "working")!r})
flag.touch()
deadline = time.monotonic() + {TIME_LIMIT_S}
while flag.exists() and time.monotonic() < deadline:
    time.sleep(0.1)"""
    cell: dict[str, object] = {"cell_type": "code", "source": source, "metadata": {}, "outputs": [],
                               "execution_count": None}
    path = folder / "colleague.ipynb"
    path.write_text(json.dumps({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 4}))
    return path


def _work(data: str, request: str, seconds: float, granted: threading.Event) -> None:
    with tempfile.TemporaryDirectory() as folder:
        flag, notebook = Path(folder, "working"), _write_notebook(Path(folder), request)
        deadline = time.monotonic() + TIME_LIMIT_S
        command = [find_program("reitos"), "run", "--data", data, str(notebook)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as run:
            while run.poll() is None and time.monotonic() < deadline:
                time.sleep(POLL_S)
                if flag.exists():
                    granted.set()
                    leases = query(data, "devices")["loans"]
                    if any(lease["state"] == "waits" and lease["seconds"] >= seconds for lease in leases):
                        flag.unlink()
            run.terminate()
            if not granted.is_set():
                print(run.communicate()[1])


def start(seconds: float) -> None:
    """Returns once the colleague has the resources. They finish when a cell has waited for `seconds`."""
    if current.keeper is None:
        raise RuntimeError("Open the tour in JupyterLab, with a REITOS kernel.")
    data = str(Path(current.keeper.link.path).parents[1])
    machine = query(data, "devices")
    gpus = int(any(device["id"].startswith("sim:") for device in machine["devices"]))
    quota = re.findall(r"cpu=(\d+)", machine["user_limit"])
    cores = min([len(machine["cores"]), *map(int, quota)])
    request = f"cpu={cores} gpu={gpus}"
    granted = threading.Event()
    worker = threading.Thread(target=_work, args=(data, request, seconds, granted), daemon=True)
    worker.start()
    while not granted.wait(POLL_S):
        if not worker.is_alive():
            raise RuntimeError(f"The colleague did not get {request}; see %reitos devices.")
    print(f"The colleague's notebook holds {request}.")
