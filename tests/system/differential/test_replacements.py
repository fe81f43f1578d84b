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


def test_a_script_is_restored_if_a_library_replaces_the_exit_that_is_on_its_stack():
    """absl's app.run() calls `sys.exit(main())`, and wandb.init() then replaces sys.exit."""
    library = """import sys
class Hooks:
    def start(self):
        self.plain, sys.exit = sys.exit, self.exit
    def exit(self, code=0):
        self.plain(code)
def run(main):
    sys.exit(main())
"""
    files = program("tracker.Hooks().start()", "pass", definitions="import tracker")
    files["train.py"] = files["train.py"].replace("    main()", "    tracker.run(main)")
    with contextlib.closing(LoggingRun()) as run:
        (run.home / "site-packages/tracker.py").write_text(library)
        run.write(files)
        assert "cannot be imported" not in run.attempt(rc=KILLED).err
        run.finish("restore")


def test_a_version_check_that_each_import_writes_again_does_not_stop_the_run():
    """OGB's import does that, through the package `outdated`."""
    library = """import os, tempfile
with open(os.path.join(tempfile.gettempdir(), "outdated_cache_graphs"), "w") as file:
    file.write(os.urandom(8).hex())
"""
    with contextlib.closing(LoggingRun()) as run:
        (run.home / "temporary").mkdir()
        run.env["TMPDIR"] = str(run.home / "temporary")
        (run.home / "site-packages/graphs.py").write_text(library)
        run.write(program("import graphs", "pass"))
        run.attempt(rc=KILLED)
        run.finish("restore")
