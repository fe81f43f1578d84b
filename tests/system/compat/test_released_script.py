"""A script's run that a release left unfinished continues. See record_script.py."""

import shutil
import subprocess

import pytest
from daemon import BUILD, VENV
from record_files import Installation
from record_in_place import PLACE, extracted_in_place
from record_release import RELEASES
from record_script import RUN
from waiting import DEADLINE, wait_until


@pytest.fixture(params=[release for release in RELEASES if (release / "script.tar.xz").exists()],
                ids=lambda release: release.name)
def reitos(request):
    with extracted_in_place(request.param / "script.tar.xz"):
        reitos = Installation(BUILD, PLACE, VENV / "bin/python")
        try:
            yield reitos
            wait_until(lambda: not reitos.processes(), "all processes to exit")
        finally:
            reitos.kill_processes()


def written_files(folder):
    return {path.name: path.read_text() for path in folder.glob("step*") if path.suffix in (".log", ".txt")}


@pytest.mark.parametrize("machine", ["same", "new"])
def test_killed_script_continues(reitos, machine, tmp_path):
    undisturbed = subprocess.check_output([VENV / "bin/python", "-B", reitos.work / "train.py", "--steps", "8"],
                                          cwd=tmp_path, text=True, timeout=DEADLINE)
    if machine == "new":  # it has only the mirror, and so no undo log that would remove the later files
        shutil.rmtree(reitos.data)
        for step in 3, 4, 5:
            (reitos.work / f"step-{step}.txt").unlink()
    continued = reitos(*RUN)
    assert "Continuing at " in continued.err
    assert continued.out.splitlines() == undisturbed.splitlines()[3:]
    assert written_files(reitos.work) == written_files(tmp_path), continued.err
    assert not (reitos.work / "train.resume").exists()


def test_other_arguments_are_refused(reitos):
    assert "not given -> given" in reitos(*RUN, "-v", rc=2).err
