"""Cues for ranks that do without PyTorch, and so start quickly. The ranks import this file.

.cache/plan.json has the attempt's actions by step: `save`, or `ACTION RANK` with an action below.
"""

import glob
import json
import os
import signal
import sys
import time

from reitos.autosave import service
from reitos.kernel import current
from reitos.script.ranks import rank
from reitos.wording.messages import message

rank.PATIENCE_S = rank.WAITING_MAX_S = rank.CONFIRM_S = 60


def _wait(condition):
    """Without a loop at which the rank could be saved."""
    list(iter(lambda: time.sleep(0.005) or bool(condition()), True))


def _barrier(name):
    stem = f".cache/{os.environ['ATTEMPT']}-{name}"
    open(f"{stem}.{os.environ['RANK']}", "w").close()
    _wait(lambda: len(glob.glob(f"{stem}.*")) == int(os.environ["WORLD_SIZE"]))


def _lose_rank(action, is_victim):
    """The others get SIGTERM, as from their launcher, and block as in a collective."""
    if not is_victim:
        os.kill(os.getppid(), signal.SIGTERM)
        _wait(lambda: False)
    if action == "killed":
        os.kill(os.getpid(), signal.SIGKILL)
    sys.exit(1)


def _approach_limit(cell):
    """Moves the last save far into the past, so that a limit in an hour is near in comparison."""
    cell.schedule._last_save -= 10_000


def step(number):
    with open(".cache/plan.json") as file:
        action, _, victim = json.load(file).get(str(number), "").partition(" ")
    if not action:
        return
    cell, queue, is_victim = service._active, current.keeper.queue, victim == os.environ["RANK"]
    queue.wait_until_durable(queue.seq, 60)
    _barrier(number)
    if action == "crash":  # all ranks
        cell.ranks.await_mirror()
        _barrier(f"{number}-mirrored")
        os.kill(os.getpid(), signal.SIGKILL)
    if action == "unmount" and is_victim:
        cell.ranks.await_mirror()
        os.rename(os.environ["MOUNT"], os.environ["MOUNT"] + ".gone")
    if action in ("killed", "fails"):
        _lose_rank(action, is_victim)
    if action == "complain":  # all ranks
        cell.protection.report(message("rank-still-storing"))
        cell.protection.report(message("collective-in-other-thread"))
    if action == "limit" and is_victim:
        _approach_limit(cell)
    if action in ("stop", "slow-stop") and is_victim:
        os.kill(os.getppid(), signal.SIGTERM)
    if action in ("save", "stop", "slow-stop", "limit"):
        cell.schedule.requested = action == "save"
        _wait(lambda: cell.ranks._is_open)
        cell.schedule.requested = False
        _barrier(f"{number}-open")
        cell.watch(library_ready_at=0)
    if action == "slow-stop":  # the others reach their boundaries long before the one that got the signal
        rank.PATIENCE_S = 2
        time.sleep(10 * is_victim)


def before_end():
    """`late` makes rank 0 outlast the other host's command, and then fail or succeed."""
    with open(".cache/plan.json") as file:
        code = json.load(file).get("late")
    if code is not None and os.environ["RANK"] == "0":
        _wait(lambda: os.path.exists(f".cache/{os.environ['ATTEMPT']}-exited"))
        sys.exit(code)
