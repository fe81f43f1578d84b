"""A script writes in six ways, inside and outside its folder, beside another writer, and is killed at random.

Whichever way the next attempt takes, no content of a finished write is missing afterwards, and the files of a
continued run equal plain Python's.
"""

import os
import shutil
import signal
import sqlite3
import subprocess
import threading
import time
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import pytest
from cli import REPO
from rented_machine import RentedMachine
from variations import quick_and_extended
from waiting import DEADLINE

PYTHON = REPO / "build/venv-ml/bin/python"
STEPS = 8
WAYS = "restore", "rebuild", "fork", "start-over"
KEPT = ".after-savepoint"
PROGRAM = f"""\
import argparse, contextlib, ctypes, os, sqlite3, subprocess
import h5py, pyarrow, pyarrow.parquet
import writer_cues

parser = argparse.ArgumentParser()
parser.add_argument("--out")
parser.add_argument("--far")
parser.add_argument("--tag", default="first")
args = parser.parse_args()

def by_python(path, row, mode):
    with open(path, mode) as file:
        print(row, file=file)

def by_pyarrow(path, row, mode):
    pyarrow.parquet.write_table(pyarrow.table({{"row": [row]}}), path)

def by_hdf5(path, row, mode):
    with h5py.File(path, mode) as file:
        file[row] = row

def by_sqlite(path, row, mode):
    with contextlib.closing(sqlite3.connect(path + ".db")) as db, db:
        db.execute("pragma synchronous = off")
        db.execute("create table if not exists rows (row)")
        if mode == "w":
            db.execute("delete from rows")
        db.execute("insert into rows values (?)", [row])

def by_c(path, row, mode):
    libc = ctypes.CDLL(None)
    libc.fopen.restype = ctypes.c_void_p
    opened = path + ".tmp" * (mode == "w")
    file = ctypes.c_void_p(libc.fopen(opened.encode(), mode.encode()))
    libc.fputs(row.encode() + b"\\n", file)
    libc.fclose(file)
    libc.rename(opened.encode(), path.encode())

def by_child(path, row, mode):
    subprocess.run(f"echo {{row}} {{'>' if mode == 'w' else '>>'}} {{path}}", shell=True, check=True)

def main():
    CLEAR
    for folder in args.out, args.far:
        os.makedirs(folder, exist_ok=True)
    for step in range({STEPS}):
        print("step", step, flush=True)
        for write, folder in PLACES:
            name, row = f"{{folder}}/{{write.__name__}}", f"{{args.tag}}-{{write.__name__}}-{{step}}"
            write(f"{{name}}-last", row, "w")
            write(f"{{name}}-log", row, "a")
            write(f"{{name}}-step{{step}}", row, "w")
            if step > 1:
                subprocess.run(f"rm {{name}}-step{{step - 2}}*", shell=True, check=True)
        writer_cues.end_of(step)

main()
"""
CUES = f"""\
import os, sys

def end_of(step):
    saves = os.environ.get("REITOS_TEST_CUE", "").split()
    if str(step) in saves:
        from autosave_cues import save_now
        save_now()
    if saves and step == {STEPS - 1}:
        sys.stdin.read()  # the kill comes first
"""


def write_program(random, way):
    writers = ["by_python", "by_pyarrow", "by_hdf5", "by_sqlite", "by_c", "by_child"]
    random.shuffle(writers)
    places = ", ".join(f"({name}, args.{random.choice(['out', 'far'])})" for name in writers)
    clear = "pass"
    if way != "fork" and random.random() < 0.5:  # a fork's set-up may start no program with its settings
        clear = 'subprocess.run(["rm", "-rf", args.out], check=True)'
    return PROGRAM.replace("PLACES", places).replace("CLEAR", clear)


def read(path):
    """Returns the contents of a file. A database is read as a copy, since reading may recover its journal."""
    content = path.read_bytes()
    if not content.startswith(b"SQLite format 3"):
        return content
    with closing(sqlite3.connect(":memory:")) as db:
        db.deserialize(content)
        try:
            return b"".join(row.encode() + b"\n" for row, in db.execute("select * from rows"))
        except sqlite3.DatabaseError:  # the kill has interrupted its first transaction
            return b""


def contents(*folders):
    paths = [path for folder in folders for path in folder.rglob("*") if path.is_file()]
    return {f"{path.parent.name}/{path.name}": read(path) for path in paths if path.name != "notes"}


def list_finished(files):
    """Leaves out the file that the kill may have interrupted, and a database whose journal is still there."""
    unfinished = {name.removesuffix("-journal") for name in files if name.endswith("-journal")}
    return {name: content for name, content in files.items()
            if name.removesuffix("-journal") not in unfinished and not name.endswith(".tmp")}


@contextmanager
def other_writer(*paths):
    """Saves a note in each place again and again, as an editor does, and checks that the last one stays."""
    is_done, saved = threading.Event(), {}

    def save():
        while not is_done.wait(0.05):
            for path in paths:
                saved[path] = str(time.time_ns())
                path.write_text(saved[path])

    thread = threading.Thread(target=save)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join(DEADLINE)
    assert saved and {path: path.read_text() for path in paths} == saved


class Project(RentedMachine):
    def __init__(self, image, script):
        super().__init__(image, script)
        [libraries] = (REPO / "build/venv-objects/lib").glob("*/site-packages")
        Path(self.env["PYTHONPATH"], "writer_cues.py").write_text(CUES)
        self.env.update(PYTHONPATH=f"{self.env['PYTHONPATH']}:{libraries}", REITOS_PYTHON=str(PYTHON),
                        REITOS_AUTOSAVE_INTERVAL="1000000")
        self.scratch = self.home / "scratch"
        (self.scratch / "a").mkdir(parents=True)

    def folders(self, name):
        return self.work / "runs" / name, self.scratch / name

    def command(self, name, *options):
        return ("run", "--resume", *options, "--", PYTHON, "train.py", "--out", f"runs/{name}",
                "--far", self.scratch / name)

    def kill_at_random(self, random, *options):
        """Kills all of the first attempt's processes, up to one step's time after a step has started."""
        saves = random.sample(range(4), random.randint(1, 2))
        last = random.randint(max(saves) + 2, STEPS - 2)
        env = {**self.env, "REITOS_TEST_CUE": " ".join(map(str, saves))}
        with self.start(*self.command("a", *options), env=env, stdin=subprocess.PIPE,
                        start_new_session=True) as process:
            timer = threading.Timer(DEADLINE, process.kill)
            timer.start()
            times = [time.monotonic() for _ in zip(range(last + 1), process.stdout, strict=False)]
            timer.cancel()
            assert len(times) == last + 1, process.stderr.read()
            time.sleep(random.random() * min(map(float.__sub__, times[1:], times)))
            os.killpg(process.pid, signal.SIGKILL)

    def run_plain(self, folder):
        folder.mkdir()
        shutil.copy(self.work / "train.py", folder)
        subprocess.run([PYTHON, "train.py", "--out", "runs/a", "--far", "far/a"], cwd=folder, env=self.env,
                       check=True, timeout=DEADLINE, stdout=subprocess.DEVNULL)
        return contents(folder / "runs", folder / "far")


@pytest.mark.parametrize("seed", quick_and_extended(range(40), range(4)))
def test_no_finished_write_is_lost(tmp_path, seed):
    random, way = Random(seed), WAYS[seed % len(WAYS)]
    with closing(Project(tmp_path, write_program(random, way))) as project:
        with other_writer(project.work / "notes", project.scratch / "a/notes"):
            project.kill_at_random(random, *["--name", "a"] * (way == "fork"))
        before = contents(*project.folders("a"))
        with other_writer(project.work / "notes", project.scratch / "a/notes"):
            if way == "fork":
                done = project(*project.command("b", "--name", "b", "--fork", "a", "--apply"))
            elif way == "start-over":
                done = project(*project.command("a"), "--tag", "second")
            else:
                done = project(*project.command("a"), env={**project.env, "REITOS_CONTINUE": way})
        print(done.err)
        assert done.out.startswith("step 0") == (way == "start-over") and "NOT returned" not in done.err
        if way == "start-over":
            found = [read(path) for path in project.home.rglob("*by_*") if path.is_file()]
            missing = [name for name, content in list_finished(before).items()
                       if not any(each.startswith(content) for each in found)]
            assert not missing and KEPT in done.err
            assert not [name for name in contents(*project.folders("a")) if KEPT in name]
            return
        name = "b" if way == "fork" else "a"
        plain = {path.replace("a/", f"{name}/", 1): content
                 for path, content in project.run_plain(tmp_path / "plain").items()}
        assert contents(*project.folders(name)) == plain
        assert way != "fork" or contents(*project.folders("a")) == before
