"""Programs that keep outputs, and a comparison of their files with plain Python's after a kill.

Each has a set-up, a step and an end. It saves at step 2, and is killed at step 4. Numbers of ten or more digits
in the names of files stand for time stamps.
"""

import bz2
import gzip
import lzma
import re
import shutil
import signal
import subprocess
import textwrap

from cli import PYTHON, Cli
from long_cells import CUES, install_cues
from waiting import scaled

RUN = "run", "train.py", "--resume"
KILLED = -signal.SIGKILL
TEMPLATE = """
import csv, glob, gzip, json, logging, multiprocessing, os, pathlib, shutil, signal, subprocess, sys, time
{definitions}
def main():
{set_up}
    os.write(1, b"set up\\n")
    if os.access(".cache/kill", os.F_OK):
        os.kill(os.getpid(), signal.SIGKILL)
    assert not os.access(".cache/raise", os.F_OK)
    for step in range(8):
        os.write(1, b"step %d\\n" % step)
{step}
        save_if(step == 2)
        kill_if(step == 4)
        save_if(step == 5 and os.access(".cache/again", os.F_OK), "save-again")
        kill_if(step == 6 and os.access(".cache/again", os.F_OK), "kill-again")
{end}

if __name__ == "__main__":
    {cues}
    main()
"""
DECOMPRESSORS = {".gz": gzip.decompress, ".bz2": bz2.decompress, ".xz": lzma.decompress}
NOT_COMPARED = re.compile(r"(^|/)cue-|^train\.|after-savepoint|__pycache__|^\.cache")


def program(set_up, step, end="", definitions="", files=None):
    """Returns the files of a working directory. `files` are those that exist before the first start."""
    def indented(text, depth):
        return textwrap.indent(textwrap.dedent(text), "    " * depth)

    text = TEMPLATE.format(cues=CUES, definitions=indented(definitions, 0), set_up=indented(set_up, 1),
                           step=indented(step, 2), end=indented(end, 1))
    return {"train.py": text, **(files or {})}


def read_tree(top):
    """Returns a sorted list of names and contents, so that two folders with time stamps count twice."""
    found = []
    for path in top.rglob("*"):
        name = str(path.relative_to(top))
        if not NOT_COMPARED.search(name):
            contents = DECOMPRESSORS.get(path.suffix, bytes)(path.read_bytes()) if path.is_file() else b"folder"
            found.append((re.sub(r"\d{10,}", "STAMP", name), contents))
    return sorted(found)


def read_exactly(top):
    paths = [path for path in top.rglob("*") if not NOT_COMPARED.search(str(path.relative_to(top)))]
    return {path: path.is_file() and (path.stat().st_mtime_ns, path.read_bytes()) for path in paths}


class LoggingRun(Cli):
    def __init__(self):
        super().__init__()
        self.env.update(PYTHONPATH=install_cues(self.home), REITOS_STATE_AUTOSAVE="1000000")
        self.python = PYTHON
        self.plain = self.home / "plain"

    def write(self, files):
        """Writes the program, and runs a copy of it in plain Python."""
        for name, text in files.items():
            (self.work / name).parent.mkdir(parents=True, exist_ok=True)
            (self.work / name).write_text(text)
        shutil.copytree(self.work, self.plain)
        (self.plain / "train.py").write_text(files["train.py"].replace(CUES, "save_if = kill_if = slice"))
        subprocess.run([self.python, "train.py"], cwd=self.plain, env=self.env, check=True, timeout=scaled(300))

    def attempt(self, way=None, rc=0, cue=None):
        """`cue` is "again" for a second savepoint and kill, or "kill" or "raise" at the end of the set-up."""
        shutil.rmtree(self.work / ".cache", ignore_errors=True)
        (self.work / ".cache").mkdir()
        (self.work / ".cache" / (cue or "none")).touch()
        self.env.update(REITOS_PYTHON=str(self.python), REITOS_CONTINUE=way or "")
        return self(*RUN, rc=rc)

    def finish(self, way, first_step=3):
        """Continues, and checks that no step is repeated and that all files have returned."""
        done = self.attempt(way)
        assert re.findall(r"step (\d)", done.out) == list(map(str, range(first_step, 8))), done.err
        assert ("set up" in done.out) == (way == "rebuild"), done.err
        assert "NOT returned" not in done.err and "Traceback" not in done.err, done.err
        return done

    def assert_plain_files(self):
        assert read_tree(self.work) == read_tree(self.plain)
