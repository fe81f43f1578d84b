"""Runs the slow loops of the manual without waiting.

Their time.sleep() only advances a clock, which decides when the savepoint and the kill happen. Both are real.
"""

import collections
import os
import signal
import sys
from pathlib import Path

DEFAULT_INTERVAL = 60
INTERVAL_VARIABLE = "SIMULATED_INTERVAL"  # for a page that sets a shorter one
ENVIRONMENT = {"PYTHONPATH": str(Path(__file__).parent), "OMP_NUM_THREADS": "1"}
elapsed = collections.Counter()  # by `killed_after`, so that a page can have a slow loop and a killed one


def with_simulated_sleep(source, killed_after, function="sleep"):
    """The process that runs the result needs ENVIRONMENT. With None for `killed_after`, it survives."""
    assert "time.sleep(" in source
    return source.replace("time.sleep(", f"__import__('simulated_sleep').{function}({killed_after}, ")


def sleep(killed_after, seconds):
    import autosave_cues

    first = Path("first-process")  # written before the savepoint, so that continuing does not undo it
    if not first.exists():
        first.write_text(str(os.getpid()))
    if first.read_text() != str(os.getpid()):
        return
    elapsed[killed_after] += seconds
    if killed_after is not None and elapsed[killed_after] >= killed_after:
        autosave_cues.kill_now()
    interval = int(os.environ.get(INTERVAL_VARIABLE, DEFAULT_INTERVAL))
    autosave_cues.save_if(elapsed[killed_after] >= interval, f"save-{killed_after}")


def sleep_until_interrupt(interrupted_after, seconds):
    """The interrupt is noted in the process, because continuing would return a file to the savepoint."""
    if elapsed[None] + seconds >= interrupted_after and not hasattr(sys.stdin, "has_interrupted"):
        sys.stdin.has_interrupted = True
        signal.raise_signal(signal.SIGINT)
    sleep(None, seconds)
