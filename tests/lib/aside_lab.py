"""A training that can only be preempted through its savepoint, and a student who needs its resources."""

import os
import shutil
from pathlib import Path

from waiting import wait_until

STEPS = "saving", "departing", "restoring", "queued", "loading"
NOT_VERIFIED = "witness-not-needed"
NO_CHECKPOINTS = {"checkpoint": "refuse", "probe": {"checkpoint": "refuse"}}
ALL_CORES = f"%%reitos cpu={len(os.sched_getaffinity(0))}\n"
CORE_OPTIONS = {"lend_policy": "las", "lend_long": 1, "lend_savepoints": "always"}
LOOP = """try:
    with open('log.txt', 'w') as log:
        while not aside_cues.is_set('enough'):
            print(counter.step())
            print(counter.value, file=log)
            aside_cues.report()
            time.sleep(0.05)
finally:
    print('finally')"""


def codes_of(result, kind="display_data"):
    """Leaves out the one notice that a cell which has stepped aside is not verified."""
    codes = [each["content"]["metadata"].get("reitos", {}).get("code") for each in result.of(kind)]
    assert codes.count(NOT_VERIFIED) <= 1
    return [code for code in codes if code != NOT_VERIFIED]


def lines_up_to(last):
    return "".join(f"{number}\n" for number in range(1, last + 1))


class AsideLab:
    """`request` is the first line of both users' cells. With `mib` 0, neither uses a GPU."""

    def __init__(self, gpu_lab, folder, request="", mib=40, env=None, **options):
        self.request = request
        self.mib = mib
        self.cues = folder / "cues"
        self.cues.mkdir()
        packages = folder / "site-packages"
        packages.mkdir()
        shutil.copy(Path(__file__).with_name("aside_cues.py"), packages)
        env = {"REITOS_TEST_CUES": str(self.cues),
               "REITOS_STATE_AUTOSAVE": "0.5", "PYTHONPATH": f"{packages}:{folder}", **(env or {})}
        self.lab = gpu_lab(shared=True, knobs=NO_CHECKPOINTS, env=env, lend_preempt=1, lend_max_loss=100,
                           notify_after=0,
                           notify_command=f"touch {self.cues}/notified-$REITOS_CELL_EVENT", **options)
        self.student = self.lab.notebook("import aside_cues")
        self.trainer = None
        self.cell = None

    def set(self, name):
        (self.cues / name).touch()

    def clear(self, name):
        (self.cues / name).unlink()

    def describe(self):
        """Returns the logs of the shim and of its kernels."""
        data = Path(self.lab.daemon.data)
        return "".join(path.read_text() for path in [data / "run/shim.log", *data.glob("kernels/*/stderr.log")])

    def wait_for(self, name):
        wait_until((self.cues / name).exists, name, details=self.describe)

    def wait_again_for(self, name):
        """Waits until a signal that is repeated is given once more."""
        shutil.rmtree(self.cues / name, ignore_errors=True)
        self.wait_for(name)

    def reset(self):
        """Stops the training, and removes all cues."""
        if self.trainer:
            self.trainer.server.api("DELETE", f"api/kernels/{self.trainer.kid}")
        self.trainer = None
        shutil.rmtree(self.cues)
        self.cues.mkdir()

    def train(self, *setup, until="offers", rehearses=False):
        """Starts the training in a new notebook."""
        self.reset()
        if not rehearses:
            self.set("trusting")
        first = f"{self.request}import aside_cues\ncounter = aside_cues.Counter({self.mib})"
        self.trainer = self.lab.notebook(first, *setup)
        self.cell = self.trainer.c.execute_async(self.request + LOOP)
        self.wait_for(until)

    def ask(self):
        """Starts the student's cell, which keeps the resources while the step `queued` is held."""
        code = "aside_cues.reach('queued')"
        if self.mib:
            code = f"p = cu.put(b'mine', 100)\n{code}\ncu.free(p)"
        return self.student.c.execute_async(self.request + code)

    def serve(self, request):
        result = self.student.collect(request)
        assert result.status == "ok", result.reply

    def preempt(self):
        """Runs the student's cell, and waits until the training runs in another process."""
        pid = self.trainer.model()["pid"]
        self.serve(self.ask())
        self.wait_again_for("offers")
        assert self.trainer.model()["pid"] != pid

    def hold_at(self, step):
        """Starts a preemption, and returns the student's request once it has reached the step."""
        shutil.rmtree(self.cues / f"at-{step}", ignore_errors=True)
        self.set(f"hold-{step}")
        request = self.ask()
        self.wait_for(f"at-{step}")
        return request

    def give_up(self, request):
        """Interrupts the student's cell."""
        self.student.server.api("POST", f"api/kernels/{self.student.kid}/interrupt", expect=204)
        assert self.student.collect(request).status != "ok"

    def interrupt(self):
        self.trainer.server.api("POST", f"api/kernels/{self.trainer.kid}/interrupt", expect=204)

    def check_log(self):
        """Checks that the log has each step of the training once, and returns it."""
        steps = int(self.trainer.text("print(counter.value)"))
        log = Path(self.lab.daemon.root, "log.txt").read_text()
        assert steps and log == lines_up_to(steps)
        return log

    def finish(self):
        """Ends the training, and checks that no step or output was lost or repeated. Returns its result."""
        self.set("enough")
        result = self.trainer.collect(self.cell)
        assert result.status == "ok", result.reply
        assert result.text == self.check_log() + "finally\n"
        return result

    def continue_by_hand(self, until="offers"):
        self.cell = self.trainer.c.execute_async(self.request + "%reitos continue")
        self.wait_again_for(until)

    def wait_until_released(self):
        wait_until(lambda: not {"runs", "waits", "paused"} & set(self.lab.states()), "all leases to end",
                   details=self.lab.states)
