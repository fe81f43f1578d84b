"""The steps of a session: cells, and events that must not change their results.

plan() returns what the oracle does for a step (see oracle_process.py). perform() does it to a Trial, and must
consume the oracle's results in the same order. A step's repr() is its constructor, for regression tests.
"""

import re
import time
from dataclasses import dataclass

from drivers import TIMEOUT_S
from verdicts import Verdict
from waiting import wait_until

OBSERVE = None
IDLE_S = 0.3


def plan_of(steps):
    return [item for step in steps for item in step.plan()]


def continue_cell(trial, before):
    """Returns its output. A refusal ends the session, and must leave the variables as `before`, if given."""
    earlier = len(trial.kernel.notices)
    output = trial.kernel.continue_cell()
    if "Nothing to continue" in output.stdout or output.error.startswith("UsageError"):
        offers = [notice for notice in trial.kernel.notices[earlier:] if "to resume it" in notice.text]
        assert not offers, f"an offered savepoint does not work: {output.text()}"
        assert "cannot load the savepoint" not in output.text(), f"an internal error: {output.text()}"
        if before and not re.search("[Rr]estored the .*variables", output.text()):
            trial.check_state(before, files=False)
        trial.end(Verdict.REFUSED, output.text())
    output.require_way(trial.way)
    trial.events[output.way] += 1
    return output


@dataclass(frozen=True)
class Cell:
    source: str

    def plan(self):
        return [self.source]

    def perform(self, trial):
        trial.check_output(self.source, trial.kernel.run(self.source), trial.next_expected())


@dataclass(frozen=True)
class LongCell:
    """Its cues take savepoints and kill the kernel. The user then follows the notice."""

    source: str

    def plan(self):
        return [OBSERVE, self.source, OBSERVE]

    def perform(self, trial):
        kernel, before, expected = trial.kernel, trial.next_expected(), trial.next_expected()
        for cue in kernel.folder.glob("cue-*"):
            cue.unlink()
        output, kills = kernel.run(self.source), 0
        while output.error.startswith("KernelDied"):
            kills += 1
            assert kills == len(list(kernel.folder.glob("cue-kill*"))), f"the kernel crashed: {output.error}"
            assert output.stdout in expected["stdout"], f"the killed cell printed {output.stdout!r}"
            savepoints = len(list(kernel.folder.glob("cue-save*")))
            output = continue_cell(trial, before)
            trial.events[f"continue after savepoint {savepoints}"] += 1
        assert kills == len(expected["kills"]), f"the cell passed {kills} of {len(expected['kills'])} kills"
        if kills:  # what it printed between the savepoint and the kill appears again
            start = min(expected["kills"][-1], max(0, len(expected["stdout"]) - len(output.stdout)))
            expected["stdout"] = expected["stdout"][start:]
        trial.check_state(trial.next_expected())
        trial.check_output(self.source, output, expected)


@dataclass(frozen=True)
class TimedCell:
    """The real timer takes the savepoints, and the kill or server stop comes from outside.

    It is slower than LongCell and not deterministic, but a cue runs REITOS's code and can thus hide a fault.
    """

    source: str
    savepoints: int
    stop: bool = False

    def plan(self):
        return [OBSERVE, self.source, OBSERVE]

    def perform(self, trial):
        kernel, before, expected = trial.kernel, trial.next_expected(), trial.next_expected()
        assert not expected["error"], "the cell must reach its end"
        slow, finishing = kernel.folder / "slow", kernel.folder / "finishing"
        kernel.settle(compared=False)
        earlier, taken = kernel.savepoints(), set()

        def is_time():
            taken.update(kernel.savepoints().keys() - earlier)
            return len(taken) >= self.savepoints or finishing.exists()

        slow.touch()
        kernel.send(self.source, history=True)
        wait_until(is_time, "the savepoints", TIMEOUT_S)
        if self.stop:
            kernel.stop()
            before = None  # a cell without savepoints is interrupted, and its changes stay
        else:
            kernel.kill()
        slow.unlink()
        output = continue_cell(trial, before)
        trial.events[f"continue after timed savepoint {len(taken)}"] += 1
        trial.check_state(trial.next_expected())
        if expected["stdout"].endswith(output.stdout):
            expected["stdout"] = output.stdout
        trial.check_output(self.source, output, expected)
        finishing.rmdir()


@dataclass(frozen=True)
class Event:
    """Subclasses disturb the kernel between two cells. The oracle is left alone."""

    def plan(self):
        return [OBSERVE]

    def perform(self, trial):
        self.disturb(trial)
        trial.check_state(trial.next_expected())


class Kill(Event):
    """As soon as the last cell is durable."""

    def disturb(self, trial):
        trial.kernel.settle(compared=False)
        trial.kernel.kill()


class Stop(Event):
    def disturb(self, trial):
        trial.kernel.stop()


class Idle(Event):
    """Until the background check has compared every variable."""

    def disturb(self, trial):
        time.sleep(IDLE_S)  # polling would keep the kernel busy
        trial.kernel.settle()


class Sleep(Event):
    def disturb(self, trial):
        def has_decided():
            model = trial.kernel.model()
            if model["state"] == "asleep":
                return "slept"
            if model["awake"] and "%reitos keep" not in model["awake"]:
                return "stayed awake"
            return None

        trial.run_magic("keep off")
        trial.events[wait_until(has_decided, "the kernel to sleep", TIMEOUT_S)] += 1
        trial.run_magic("keep")


@dataclass(frozen=True)
class Undo:
    """Performs the steps, and checks out the version before them."""

    steps: tuple

    def plan(self):
        return [plan_of(self.steps), OBSERVE]

    def perform(self, trial):
        before = trial.kernel.settle(compared=False)
        trial.perform(self.steps)
        trial.checkout(before)
        trial.check_state(trial.next_expected())


@dataclass(frozen=True)
class Redo:
    """Performs the steps, checks out the version before them, and then the one after them."""

    steps: tuple

    def plan(self):
        return [*plan_of(self.steps), OBSERVE]

    def perform(self, trial):
        before = trial.kernel.settle(compared=False)
        trial.perform(self.steps)
        after = trial.kernel.settle(compared=False)
        trial.checkout(before)
        trial.checkout(after)
        trial.check_state(trial.next_expected())
