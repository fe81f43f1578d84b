"""Has a released build leave cells unfinished, with a timeline or in `!python`. See record_release.py.

A finished run's timeline would expire a day after the recording. Only record_carried_cell() uses a mirror: a
version with carried files knows its folder by inode and birth time, so an unpacked folder is another machine's.
"""

import contextlib
import shutil

from job_cases import JOBS, TRAINING_FILES
from live_notebook import Notebook
from record_in_place import PLACE
from record_interrupted import run_until_killed
from record_jobs import install_cues, installed_in_place, run_plainly, take_steps, write_files

TIMELINE_SETUP = "import cues\ndone = []\nwith open('prepared.txt', 'w') as file: file.write('prepared')"
TIMELINE_CELL = """\
for step in range(12):
    done.append(step)
    with open("steps.log", "a") as log:
        print(step, file=log)
    print("loss", 100 - step)
    cues.step("cell", step, saves=range(9), kill=10)"""
COMMAND_CELL = "!python train.py first\n!python train.py killed"


def make_daemon(daemon_class, reitos):
    """Returns a daemon, not yet started, with the installation's folders."""
    env = {name: reitos.env[name] for name in ("PATH", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE",
                                               "REITOS_STATE_AUTOSAVE")}
    daemon = daemon_class(root=str(reitos.work), python=PLACE / "venv/bin/python", spares=0, preload="json",
                          env=env)
    daemon.data = str(reitos.data)
    return daemon


def record_cells(checkout, stage, daemon_class):
    install_cues(checkout, stage)
    with (installed_in_place(stage / "build", "venv") as reitos,
          contextlib.closing(make_daemon(daemon_class, reitos)) as daemon):
        run_plainly(reitos, JOBS["steps"])
        run_until_killed(daemon.start(), "timeline", TIMELINE_SETUP, TIMELINE_CELL)
        assert take_steps(reitos.work / "timeline") == {"cell": list(range(11))}

        write_files(reitos.work / "command", TRAINING_FILES)
        notebook = Notebook(daemon, "command/a.ipynb", cells=1)
        notebook.run(COMMAND_CELL, cell_id="c0")
        notebook.calm()
        assert take_steps(reitos.work / "command") == {"first": list(range(6)), "killed": list(range(5))}
    shutil.rmtree(PLACE / "data/run")  # sockets, locks and the token


def record_carried_cell(checkout, stage, daemon_class):
    install_cues(checkout, stage)
    with (installed_in_place(stage / "build", "venv") as reitos,
          contextlib.closing(make_daemon(daemon_class, reitos)) as daemon):
        daemon.options["mirror"] = PLACE / "mirror"
        notebook = run_until_killed(daemon.start(), "timeline", TIMELINE_SETUP, TIMELINE_CELL)
        assert take_steps(reitos.work / "timeline") == {"cell": list(range(11))}
        notebook.server.api("POST", "reitos/api/mirror/flush", {}, expect=200)
    shutil.rmtree(PLACE / "data")  # the new machine has only the mirror
