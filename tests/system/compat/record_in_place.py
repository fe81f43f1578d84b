"""Has a released build write an undo log, a model reference and a protected kernelspec. See record_release.py.

A savepoint and its undo log name files by absolute paths, and the savepoint cannot be edited. These fixtures
are therefore recorded and tested in the same folder, PLACE.
"""

import contextlib
import json
import os
import shutil
import socket
import sqlite3
import subprocess
from pathlib import Path
from types import SimpleNamespace

from live_notebook import Notebook
from long_cells import CUES
from model_cache import MIB, kernel_environment, load, write_weights
from record_files import Installation
from record_interrupted import run_until_killed
from released_data import move_inodes
from stock_jupyter import install_plain_kernel
from waiting import scaled, wait_until

PLACE = Path("/tmp/reitos-compat-in-place")
MODEL = PLACE / "cache/hub/models--acme--tiny"
WEIGHTS = {"a": bytes(range(251)) * (2 * MIB // 251)}  # they compress well
INPUTS = {"state.txt": "0\n", **{f"input-{i}.txt": f"{i}\n" for i in range(6)}}
SETUP = CUES + "\nimport os\nfrom pathlib import Path"
# Repeating a step fails or gives another result, unless each of its changes is undone first.
WRITING_CELL = """\
with open("held.log", "w") as held:
    for i in range(6):
        value = int(Path(f"input-{i}.txt").read_text())
        os.remove(f"input-{i}.txt")
        total = int(Path("state.txt").read_text()) + value
        Path("state.txt").write_text(f"{total}\\n")
        print(i, file=held, flush=True)
        with open("reopened.log", "a") as log:
            print(i, file=log)
        with open(f"output-{i}.txt", "x") as output:
            print(total, file=output)
        save_if(i == 1); kill_if(i == 4)"""
# The same for what format 2 added: folders, links, modes, databases, listings, programs and a crash's guard.
MOVING_SETUP = SETUP + "\nimport sqlite3, subprocess\nfrom autosave_cues import wait_until_durable\nseen = []"
MOVING_CELL = """\
for i in range(6):
    subprocess.run(["true", "inbox"], check=True)
    seen.append((len(os.listdir("inbox")), os.readlink(f"link-{i}"), os.stat(f"tool-{i}").st_mode & 0o777,
                 Path(f"tool-{i}").read_text(), Path("best").read_text()))
    os.mkdir(f"done-{i}")
    os.rename(f"inbox/{i}", f"done-{i}/batch")
    os.remove(f"link-{i}"); os.remove(f"tool-{i}")
    Path("best.new").write_text(str(i)); os.replace("best.new", "best")
    database = sqlite3.connect("rows.db")
    database.execute("insert into rows values (?)", [i]); database.commit(); database.close()
    del database
    save_if(i == 1)
    if i == 4 and os.path.exists("crash"):
        wait_until_durable()
        os.remove("crash")
        os.kill(os.getpid(), 9)"""
IDLE_CUES = "def save_if(condition): pass\ndef kill_if(condition): pass\ndef wait_until_durable(): pass\n"


@contextlib.contextmanager
def exclusive_place():
    """An empty PLACE. The name of a socket excludes other processes, and is released if this one dies."""
    def acquire():
        with contextlib.suppress(OSError):
            lock.bind(f"\0{PLACE.name}")
            return True
        return False

    with socket.socket(socket.AF_UNIX) as lock:
        wait_until(acquire, f"another test to leave {PLACE}", scaled(170))
        if PLACE.exists():
            shutil.rmtree(PLACE)
        PLACE.mkdir(0o700)
        try:
            yield
        finally:
            shutil.rmtree(PLACE)


def extract(archive, folder):
    subprocess.run(["tar", "-xpf", archive, "--no-same-owner", "-C", folder], check=True)


def note_inodes():
    """An undo log of format 2 identifies files by their inodes, which an archive does not keep."""
    inodes = {path.lstat().st_ino: str(path.relative_to(PLACE)) for path in PLACE.rglob("*") if path.is_file()}
    (PLACE / "inodes.json").write_text(json.dumps(inodes))


@contextlib.contextmanager
def extracted_in_place(archive):
    with exclusive_place():
        extract(archive, PLACE)
        for log in PLACE.glob("data/undo/*/*/*/changes"):
            move_inodes(log, PLACE)
        for logs in PLACE.glob("data/undo/*/*"):  # they expire, and the fixture grows older
            os.utime(logs)
        yield


def daemon_in_place(daemon_class, cues, **options):
    """cues: the source of autosave_cues.py."""
    library = PLACE / "site-packages"
    env = kernel_environment(SimpleNamespace(home=PLACE / "cache"), library)
    (library / "autosave_cues.py").write_text(cues)
    daemon = daemon_class(root=str(PLACE / "root"), spares=0, env={**env, "REITOS_STATE_AUTOSAVE": "1000000"},
                          **options)
    daemon.data = str(PLACE / "data")
    return daemon


def record_undo_log(daemon):
    (PLACE / "root/files").mkdir()
    for name, content in INPUTS.items():
        (PLACE / "root/files" / name).write_text(content)
    run_until_killed(daemon, "files", SETUP, WRITING_CELL)
    assert list(PLACE.glob("data/undo/*/*/*/changes"))


def record_moves(daemon):
    folder = PLACE / "root/moves"
    for i in range(6):
        (folder / f"inbox/{i}").mkdir(parents=True)
        (folder / f"inbox/{i}/item").write_text(f"item {i}")
        (folder / f"link-{i}").symlink_to(f"target-{i}")
        (folder / f"tool-{i}").write_text(f"tool {i}")
        (folder / f"tool-{i}").chmod(0o750)
    (folder / "best").write_text("-1")
    (folder / "crash").touch()
    with contextlib.closing(sqlite3.connect(folder / "rows.db")) as database:
        database.execute("create table rows (step primary key)")
    run_until_killed(daemon, "moves", MOVING_SETUP, MOVING_CELL)


def record_model_reference(daemon):
    path = MODEL / "snapshots/first/model.safetensors"
    write_weights(path, WEIGHTS)
    load(Notebook(daemon, "model.ipynb"), path)
    assert list(PLACE.glob("data/store/attached/*"))


def record_kernelspec(stage, python):
    user = Installation(stage / "build", stage / "user", python)
    file = install_plain_kernel(user, argv=[str(python), "-m", "ipykernel_launcher", "-f", "{connection_file}"],
                                env={"STEPS": "${STEPS}b"}, metadata={"debugger": True})
    shutil.copy(file, PLACE / "unprotected.json")
    user("kernelspec", "protect")
    shutil.copytree(file.parent, PLACE / "kernelspec")


def record_in_place(daemon_class, stage, cues):
    python = stage / "venv-plain/bin/python"
    with contextlib.closing(daemon_in_place(daemon_class, cues, python=python)) as daemon:
        record_undo_log(daemon.start())
        record_moves(daemon)
        record_model_reference(daemon)
    record_kernelspec(stage, python)
    shutil.rmtree(PLACE / "site-packages")
    shutil.rmtree(PLACE / "data/run")  # sockets, locks and the token
