"""The samples of adapter_cases.py, which a real restore loads, also load in the sandbox of a rehearsal."""

from contextlib import closing
from pathlib import Path

import pytest
import trial
from adapter_cases import CASES
from daemon import REPO, Daemon
from live_notebook import Notebook
from record_adapters import borrow_libraries, echo_server, make_certificate
from waiting import scaled

READ_ONLY_HDF5 = """import h5py
with h5py.File("table.h5", "w") as table_file:
    table_file["table"] = [1, 2]
del table_file
table_rows = h5py.File("table.h5", "r")["table"]"""


@pytest.mark.timeout(900)
@pytest.mark.parametrize("setups", [
    pytest.param([READ_ONLY_HDF5], id="hdf5"),
    pytest.param([case.setup for case in CASES.values()], id="all", marks=pytest.mark.extended),
])
def test_samples_pass_the_trial(setups, tmp_path):
    library = tmp_path / "site-packages"
    library.mkdir()
    borrow_libraries(library)
    env = {**trial.ENVIRONMENT, "PYTHONPATH": str(library), "OMP_NUM_THREADS": "1", "HF_HUB_OFFLINE": "1",
           "no_proxy": "127.0.0.1"}
    daemon = Daemon(env=env, python=REPO / "build/venv-ml/bin/python", spares=0)
    with closing(daemon.start()), echo_server() as url:
        notebook = Notebook(daemon)
        notebook.run(f"url, certificate = {url!r}, {make_certificate(Path(daemon.root)).read_text()!r}")
        for setup in setups:
            notebook.run(setup, timeout=scaled(300))
        request = notebook.c.execute_async(trial.LOOP)
        verdict = trial.await_verdict(daemon.data)
        Path(daemon.root, "stop").touch()
        notebook.collect(request)
    assert verdict == ("checked", "")
