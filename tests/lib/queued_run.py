"""A training under `reitos run --resume` in the queue of a GpuLab, and its comparison with plain Python.

A training prints a line for each step and writes into out/. It has no fixed length, so that a test can preempt
it as often as it likes on a machine of any speed. The plain run then gets the same number of epochs.
"""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from cuda_double import ML_PYTHON
from daemon import BUILD, VENV, free_port
from waiting import DEADLINE, scaled, wait_until

ASIDE = "reitos: Saved and gave way so that others can run. The script continues automatically."
ALL_CORES = "--need", f"cpu={len(os.sched_getaffinity(0))}"
PREEMPTING = {"lend_policy": "las", "lend_long": 1, "lend_max_loss": 100, "shared": True}
HEADER = '''
import itertools, os, sys, time
if "reitos" in sys.modules:
    sys.modules["reitos.state.common.timers"].timers.rehearsal_after_s = 0
os.makedirs("out", exist_ok=True)

def pace():
    time.sleep(0 if "REITOS_TEST_EPOCHS" in os.environ else 0.05)

def is_last(epoch):
    return os.path.exists(".cache/stop") or os.environ.get("REITOS_TEST_EPOCHS") == str(epoch + 1)
'''


def torchrun(ranks=2):
    return ["-m", "torch.distributed.run", f"--nproc-per-node={ranks}", "--master-addr=127.0.0.1",
            f"--master-port={free_port()}"]


class QueuedRun:
    """The body prints "epoch" once at the end of each. Use it as a context manager."""

    def __init__(self, lab, body, torch=False, launcher=(), files=None, **variables):
        self.lab = lab
        self.python = ML_PYTHON if torch else VENV / "bin/python"
        self.launcher = list(launcher)
        self.work = Path(lab.daemon.home, "work")
        self.plain = Path(lab.daemon.home, "plain")
        for folder in self.work, self.plain:
            (folder / ".cache").mkdir(parents=True)
            for name, text in {"train.py": HEADER + body, **(files or {})}.items():
                (folder / name).write_text(text)
        self.env = {**lab.daemon.env, "REITOS_STATE_AUTOSAVE": "2",
                    "REITOS_PYTHON": str(self.python), "OMP_NUM_THREADS": "1", "GLOO_SOCKET_IFNAME": "lo",
                    **variables}
        self.process = None

    def __enter__(self):
        return self

    def __exit__(self, *error):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGTERM)
        self.process.wait(DEADLINE)
        print(self.read("err"), Path(self.lab.daemon.data, "run/scripts.log").read_text())

    def start(self, *options, command=None):
        if command is None:
            command = [self.python, *self.launcher, "train.py"] if self.launcher else ["train.py"]
        words = [BUILD / "reitos", "--data", self.lab.daemon.data, "run", "--resume", *options, "--", *command]
        with open(self.work / ".cache/out", "a") as out, open(self.work / ".cache/err", "a") as err:
            self.process = subprocess.Popen(words, cwd=self.work, env=self.env, stdin=subprocess.DEVNULL,
                                            stdout=out, stderr=err, start_new_session=True)
        return self

    def read(self, stream):
        return (self.work / ".cache" / stream).read_text()

    def notices(self):
        return [line for line in self.read("err").splitlines() if line.startswith("reitos")]

    def departures(self):
        return self.notices().count(ASIDE)

    def await_lines(self, more=1):
        wanted = self.read("out").count("\n") + more

        def has_printed():
            assert self.process.poll() is None, self.read("err")
            return self.read("out").count("\n") >= wanted

        wait_until(has_printed, "the training to make progress", scaled(600))

    def finish(self):
        (self.work / ".cache/stop").touch()
        assert self.process.wait(scaled(600)) == 0, self.read("err")
        assert not list(self.work.glob("*.resume*"))

    def assert_undisturbed(self):
        """Finishes the run, and compares its output and files with those of plain Python."""
        self.finish()
        env = {**self.env, "REITOS_TEST_EPOCHS": str(self.read("out").count("epoch"))}
        expected = subprocess.check_output([self.python, *self.launcher, "train.py"], cwd=self.plain, env=env,
                                           text=True, timeout=scaled(600))
        assert self.read("out") == expected
        found, wanted = ({path.name: path.read_bytes() for path in (folder / "out").iterdir()}
                         for folder in (self.work, self.plain))
        assert wanted and found == wanted
