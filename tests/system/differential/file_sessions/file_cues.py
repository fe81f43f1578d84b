"""Saves, pauses and kills a cell as the file named by FILE_CUES says. Cells import this module on both sides.

It writes no file, so the undo has nothing of the harness to reverse. Without the variable it does nothing.
"""

import json
import os
from pathlib import Path

PLAN = os.environ.get("FILE_CUES")
if PLAN:
    from autosave_cues import kill_now, pause_now, save_now


def cue(iteration, number):
    """A kill that is planned for a cue in a branch that is not taken happens at the next cue."""
    if PLAN and (kill := json.loads(Path(PLAN).read_text())["kill"]) and [iteration, number] >= kill:
        kill_now()


def end_of(iteration):
    """A savepoint is taken before the next iteration starts."""
    cue(iteration + 1, 0)
    if PLAN and iteration in json.loads(Path(PLAN).read_text())["saves"]:
        save_now()
    if PLAN and iteration == json.loads(Path(PLAN).read_text()).get("pause"):
        pause_now()


def attempt():
    """Returns how often the run has gone back. It is in no variable, so that no savepoint restores it."""
    return json.loads(Path(PLAN).read_text())["attempt"] if PLAN else 0
