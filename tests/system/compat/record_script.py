"""Has a released build run a script that is killed after a savepoint. See record_release.py.

The run file names its folder, so this fixture too is recorded and tested in PLACE.
"""

import shutil
import signal

from record_files import Installation
from record_in_place import PLACE
from waiting import wait_until

RUN = "run", "train.py", "--resume", "--mirror", PLACE / "mirror", "--", "--steps", "8"
# It does not import the cues, so that it continues without REITOS_CONTINUE=changed-modules, as a user's would.
TRAIN = """\
import argparse, atexit, os, random, runpy
import numpy as np
import helper

def cue(name):
    if os.path.exists("../cues.py"):
        runpy.run_path("../cues.py")[name]()

class Model:
    def __init__(self):
        self.weights = np.zeros(3, int)

def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--steps", type=int)
    steps = parser.parse_args().steps
    random.seed(1)
    atexit.register(print, "at exit")
    model, generator, first_hash = Model(), np.random.default_rng(1), hash("a")
    with open("steps.log", "w") as log:
        for step in range(steps):
            model.weights += generator.integers(100, size=3) + random.randrange(100)
            helper.calls += 1
            print(step, model.weights, file=log, flush=True)
            with open(f"step-{step}.txt", "x") as output:
                print(model.weights, file=output)
            print("step", step)
            if step == 2:
                cue("save_now")
            if step == 5:
                cue("kill_now")
    print(model.weights, helper.calls, first_hash == hash("a"))

if __name__ == "__main__":
    main()
"""


def record_script(stage, cues):
    reitos = Installation(stage / "build", PLACE, stage / "venv-plain/bin/python")
    reitos.env.update(REITOS_STATE_AUTOSAVE="1000000", PYTHONDONTWRITEBYTECODE="1")
    (reitos.work / "train.py").write_text(TRAIN)
    (reitos.work / "helper.py").write_text("calls = 0\n")
    (PLACE / "cues.py").write_text(cues)
    reitos(*RUN, rc=-signal.SIGKILL)
    wait_until(lambda: not reitos.processes(), "all processes to exit")
    (PLACE / "cues.py").unlink()
    shutil.rmtree(reitos.data / "run")  # sockets and locks
