"""After an outside edit, a killed script ends as in plain Python, or stops and changes nothing."""

import itertools
import signal
import subprocess

import pytest
from long_cells import CUES
from rented_machine import RUN, RentedMachine, tree
from waiting import DEADLINE

SCRIPT = CUES + """
import os, zipfile
from pathlib import Path
os.mkdir("out")
for step in range(6):
    {write}
    save_if(step == 2)
    kill_if(step == 4)
"""
WRITERS = {
    "once": "if step == 1: Path('out/a').write_text('best')",
    "renamed": "if step == 1: Path('out/new').write_text('best'); os.replace('out/new', 'out/a')",
    "folder": "if step == 1: os.mkdir('new'); Path('new/a').write_text('best'); os.rename('new', 'out')",
    "large_zip": "if step == 1:\n        with zipfile.ZipFile('out/a', 'w') as file:\n"
                 "            file.writestr(zipfile.ZipInfo('weights'), bytes(20 << 20))\n        del file",
    "appended": "with open('out/a', 'a') as file: print(step, file=file)",
    "held": "file = file if step else open('out/a', 'w'); print(step, file=file, flush=step > 2)",
    "rewritten": "Path('out/a').write_text(str(step))",
    "rotated": "Path('out/a' if step < 4 else 'out/b').write_text(str(step)); step == 4 and os.remove('out/a')",
    "by_child": "Path('out/a').write_text('0') if step < 3 else os.system(f'echo {step} > out/a')",
}
HARMLESS = {"nothing": "true", "touch": "touch out/a", "copy": "cp out/a copy; mv copy out/a"}
HARMFUL = {"trial": "printf test > out/a", "longer": "echo best of the trial > out/a", "erase": "rm -r out",
           "empty": "rm -r out; mkdir out", "older": "printf test > out/a; touch -d 2020-01-01 out/a"}
PAIRS = [*itertools.product(WRITERS, ["nothing", *HARMFUL]),
         *itertools.product(["once", "large_zip"], ["touch", "copy"])]
QUICK = [("renamed", "trial"), ("appended", "longer"), ("held", "trial"), ("once", "erase"),
         ("large_zip", "copy"), ("rotated", "nothing")]


def without_kept_copies(files):
    return {name: content for name, content in files.items() if "after-savepoint" not in name}


@pytest.mark.parametrize(("writer", "edit"), [
    pytest.param(*pair, marks=[] if pair in QUICK else [pytest.mark.extended]) for pair in PAIRS
    if pair[0] != "by_child" or pair[1] in ("nothing", "older")])  # a prompt edit could be the child's
def test_result_is_that_of_plain_python_or_nothing_changes(request, tmp_path, writer, edit):
    machine = RentedMachine(tmp_path, SCRIPT.format(write=WRITERS[writer]), REITOS_MIRROR="none")
    request.addfinalizer(machine.close)
    _, expected = machine.run_plainly()
    machine(*RUN, rc=-signal.SIGKILL)
    subprocess.run(["sh", "-ec", (HARMLESS | HARMFUL)[edit]], cwd=machine.work, check=True, timeout=DEADLINE)
    edited = tree(machine.work)
    run = machine.start(*RUN)
    _, said = run.communicate(timeout=DEADLINE)
    if run.returncode == 0:
        assert without_kept_copies(tree(machine.work)) == expected, said
        return
    if (writer, edit) == ("held", "empty"):  # the savepoint cannot load, and plain Python fails here too
        assert "Starting from the beginning" in said and "FileExistsError" in said, said
        return
    assert edit in HARMFUL and run.returncode == 2 and "out/a" in said, said
    assert tree(machine.work) == edited


TRAINING = CUES + """
import numpy as np
weights = np.arange(1 << 18)
for step in range(6):
    weights += 1 << 20
    save_if(step == 1)
    if save_if is not bool:  # as it is under plain Python
        save_if(step == 3, "second")
    kill_if(step == 4)
open("sum", "w").write(str(weights.sum()))
"""


@pytest.mark.parametrize("updates", [[4], pytest.param([2, 4], marks=pytest.mark.extended)])
def test_damaged_savepoints_do_not_change_the_result(request, tmp_path, updates):
    machine = RentedMachine(tmp_path, TRAINING, REITOS_MIRROR="none")
    request.addfinalizer(machine.close)
    _, expected = machine.run_plainly()
    machine(*RUN, rc=-signal.SIGKILL)
    machine.await_exit()
    (pack,) = machine.data.glob("store/packs/*.pack")
    with open(pack, "r+b") as file:
        content = file.read()
        for count in updates:
            file.seek(content.index(((count << 20) + 100_001).to_bytes(8, "little")))
            file.write(b"\xff")
    said = machine(*RUN).err
    assert "damaged" in said
    assert without_kept_copies(tree(machine.work)) == expected, said
