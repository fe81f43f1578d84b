"""Cues with which the ranks of a test's job save together and are killed. The ranks import this file.

.cache/plan.json lists the kills of each attempt, as [victim, rank, moment, count]: at the count-th such
moment in its process, the rank kills itself, its launcher or the daemon. No undo concerns that folder.
"""

import json
import os
import signal
import socket
import struct
import sys
import time

from reitos.autosave import service
from reitos.autosave.files.rewind import Rewind
from reitos.kernel import current
from reitos.script.ranks.rank import RankProcess
from reitos.state.common.timers import timers

# step() would wait for a savepoint in a further step. So a job has either those, or the saves of step().
timers.set(further_steps_s=float(os.environ.get("FURTHER_STEPS_S", "0")))


def _find_victim(victim):
    if victim == "daemon":
        link = current.keeper.link
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as probe:
            probe.connect(link.path)
            return struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
    return os.getpid() if victim == "rank" else os.getppid()


def _pass(moment):
    passed = vars(current.keeper).setdefault("moments", [])  # a savepoint would restore a global of this module
    passed.append(moment)
    attempt = int(os.environ["FIRST_ATTEMPT"]) + int(os.environ["TORCHELASTIC_RESTART_COUNT"])
    with open(".cache/plan.json") as file:
        plan = json.load(file)
    for victim, *when in plan[attempt] if attempt < len(plan) else ():
        if when == [int(os.environ["RANK"]), moment, passed.count(moment)]:
            pid = _find_victim(victim)
            with open(os.path.abspath(".cache/.kills"), "a") as file:  # neither undone nor named in a notice
                print(attempt, victim, moment, file=file)
            os.kill(pid, signal.SIGTERM if victim == "stop" else signal.SIGKILL)
            if victim == "stop":
                _wait(lambda: service._active.schedule.urgent)


def _precede(cls, method, moment):
    plain = getattr(cls, method)

    def preceded(*args):
        _pass(moment)
        return plain(*args)

    setattr(cls, method, preceded)


_precede(RankProcess, "_wait", "meeting")
_precede(RankProcess, "find_obstacle", "encoded")
_precede(RankProcess, "part", "sent")
_precede(Rewind, "_restore_content", "undo")


def _wait(condition):
    """Without a loop at which the rank could be saved."""
    list(iter(lambda: time.sleep(0.005) or bool(condition()), True))


def step(saves):
    """Call it on all ranks, in each step. With `saves`, they do so at their next boundaries."""
    _pass("step")
    if timers.further_steps_s:  # all ranks wait for the stop in their fifth step, and save only there
        saves = os.environ["FIRST_ATTEMPT"] == "0" and current.keeper.moments.count("step") == 5
        _wait(lambda: not saves or service._active.schedule.urgent)
    if not saves:
        return
    cell, queue = service._active, current.keeper.queue
    queue.wait_until_durable(queue.seq, 60)
    sys.modules["torch.distributed"].barrier()
    cell.schedule.requested = True
    _wait(lambda: cell.ranks._is_open or cell.ranks._obstacle)
    cell.schedule.requested = False
    sys.modules["torch.distributed"].barrier()
    cell.watch(library_ready_at=0)
    # The timer has watched a library's frames first, with a delay that outlasts several of these steps.
    [vars(offsets).update(ready_at=0) for offsets in cell._boundaries._watcher.values()]
