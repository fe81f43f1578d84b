"""An object that fails to load as the file .cache/load says. Tests install it as a library."""

import ctypes
import os
import shutil
import signal
from pathlib import Path

FAILURES = {
    "raise": lambda: 1 / 0,
    "segfault": lambda: ctypes.string_at(0),
    "os._exit": lambda: os._exit(0),
    "exit": lambda: ctypes.CDLL(None).exit(0),
    "sys.exit": lambda: __import__("sys").exit(0),
    "kill": lambda: os.kill(os.getpid(), signal.SIGKILL),
}


class Fragile(dict):
    """The file has the failure, and then optionally the only step and the only rank in which it happens."""

    step = 0

    def __reduce__(self):
        return rebuild, (self.step,)


def rebuild(step):
    cue = Path(".cache/load")
    failure, *conditions = cue.read_text().split(" ") if cue.exists() else [""]
    ranks = [os.environ[name] for name in ("RANK", "LOCAL_RANK", "SLURM_PROCID") if name in os.environ]
    present = str(step), *ranks[:1]
    if failure and all(wanted in ("*", actual) for wanted, actual in zip(conditions, present, strict=False)):
        os.environ["HALF_LOADED"] = "1"
        FAILURES[failure]()
    made = Fragile()
    made.step = step
    return made


def install(folder):
    shutil.copy(__file__, folder)


def set_failure(work, text):
    Path(work, ".cache").mkdir(exist_ok=True)
    Path(work, ".cache/load").write_text(text)
