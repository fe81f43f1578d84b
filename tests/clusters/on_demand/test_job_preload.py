"""A GPU job imports the preloaded modules while it fetches the state, on a mock Slurm."""

from contextlib import closing

from on_demand import Facility
from slurm_server import GPU
from waiting import DEADLINE


def test_first_kernel_of_a_job_does_not_import_them_again(tmp_path):
    (tmp_path / "heavy.py").write_text("import os\ndef importer(pid=os.getpid()): return pid")
    with closing(Facility()) as facility:
        nb = facility.serve(REITOS_ZYGOTE_WAIT="0", REITOS_PRELOAD="heavy", PYTHONPATH=str(tmp_path)).open()
        nb.run("import heavy, os")
        cell = GPU + "print(os.environ['SLURM_JOB_ID'], heavy.importer() == os.getpid())"
        assert nb.run(cell, timeout=DEADLINE).text.split() == ["1", "False"]
