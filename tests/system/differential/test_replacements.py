"""A function of the user's module replaces print(), a stream or a library's function, and the script continues.

Research programs do that to silence all ranks but the first, and to copy their output to a log.
"""

import contextlib

import pytest
from logging_programs import KILLED, LoggingRun, program

LIBRARY = """
import sys
stream = sys.stdout
def scale(value):
    return value * 2
"""
UTILITIES = """
import builtins, sys

class Tee:
    def __init__(self, path):
        self.file, self.stream = open(path, "a"), sys.stdout
        sys.stdout = self
    def write(self, text):
        self.file.write(text)
        self.file.flush()
    def flush(self):
        pass

def label_prints():
    plain = builtins.print
    def print(*args, **named):
        plain("rank 0:", *args, **named)
    builtins.print = print

def shift_results(library):
    plain = library.scale
    library.scale = lambda value: plain(value) + 1
"""
SET_UP = """
sys.path.append("site-packages")
import utilities
utilities.Tee("log.txt")
utilities.label_prints()
import library  # it keeps the replaced stream
utilities.shift_results(library)
"""


@pytest.mark.parametrize("way", ["restore", "rebuild"])
def test_replacements_stay_in_effect_once(way):
    files = {"utilities.py": UTILITIES, "site-packages/library.py": LIBRARY}
    with contextlib.closing(LoggingRun()) as run:
        run.write(program(SET_UP, "print(library.scale(step))", files=files))
        run.attempt(rc=KILLED)
        done = run.finish(way)
        assert (run.work / "log.txt").read_text() == "".join(f"rank 0: {2 * step + 1}\n" for step in range(8))
        assert "could not be reverted" not in done.err
