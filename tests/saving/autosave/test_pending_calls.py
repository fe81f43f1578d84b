"""Calls that the autosave timer schedules on the main thread."""

import subprocess

from daemon import BUILD, VENV
from waiting import DEADLINE

CHECK = """
import sys
from reitos import _state
done = []
def second():
    done.append(1)
def first():
    sys.settrace(lambda *_: None)
    _state.call_in_main_thread(second)
    second()
_state.call_in_main_thread(first)
while len(done) < 2:
    pass
"""


def test_call_that_starts_tracing_returns_while_another_is_queued():
    subprocess.run([VENV / "bin/python", "-c", CHECK], env={"PYTHONPATH": str(BUILD / "python")}, check=True,
                   timeout=DEADLINE)


# A new thread needs a moment to take its own identifier, so most of these probes come before that.
STARTING_THREADS = """
import _thread, queue, sys
from reitos.autosave.frames import watcher
outcomes = queue.SimpleQueue()
sys.unraisablehook = lambda failure: outcomes.put(failure.exc_type.__name__)
def work():
    outcomes.put("ran")
seen = set()
for _ in range(200):
    _thread.start_new_thread(work, ())
    watcher.prevent_spinning()
    seen.add(outcomes.get())
print(*seen)
"""


def test_probe_does_not_reach_a_thread_that_is_starting():
    output = subprocess.check_output([VENV / "bin/python", "-c", STARTING_THREADS], text=True, timeout=DEADLINE,
                                     env={"PYTHONPATH": str(BUILD / "python")})
    assert output == "ran\n"
