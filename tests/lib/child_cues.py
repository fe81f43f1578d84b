"""Cues with which the ranks that a script or cell has started save together, and are stopped.

.cache/stop holds a step, a signal and its target. Rank 1 sends it, once. In plain Python, nothing happens.
The target is "rank", "parent", "first" (the process in .cache/first) or "job" (that and all its descendants).
"""

import contextlib
import glob
import os
import signal
import sys
import time


def _wait(condition):
    """Without a loop at which the rank could be saved."""
    list(iter(lambda: time.sleep(0.005) or bool(condition()), True))


def _with_descendants(pid):
    found = [pid]
    for path in glob.glob(f"/proc/{pid}/task/*/children"):
        with contextlib.suppress(FileNotFoundError), open(path) as file:  # the thread has ended
            found += [each for child in file.read().split() for each in _with_descendants(int(child))]
    return found


def _send(name, target):
    if target in ("rank", "parent"):
        os.kill(os.getpid() if target == "rank" else os.getppid(), signal.Signals[name])
        return
    with open(".cache/first") as file:
        first = int(file.read())
    pids = _with_descendants(first) if target == "job" else [first]
    assert target == "first" or os.getpid() in pids
    # From another process, because a rank's own SIGTERM ends it at once.
    os.system(f"kill -s {name.removeprefix('SIG')} {' '.join(map(str, pids))}")


def _read_stop(number):
    """Returns the signal and its target, if they are due."""
    if not os.path.exists(".cache/stop"):
        return None
    with open(".cache/stop") as file:
        step, *stop = file.read().split()
    return stop if int(step) == number else None


def _barrier(cell, topic):
    if "torch.distributed" in sys.modules:
        sys.modules["torch.distributed"].barrier()
    else:
        cell.ranks._meeting.exchange(topic, True, 600)


def step(rank, number):
    """Call it on all ranks, in each step. They save after every third."""
    os.write(1, f"step {number} of rank {rank}\n".encode())
    of_earlier_release = sys.modules.get("reitos.kernel.kernel")
    keeper = getattr(sys.modules.get("reitos.kernel.current", of_earlier_release), "keeper", None)
    cell = keeper and keeper.autosave.running
    if not cell or not cell.ranks:
        return
    keeper.queue.wait_until_durable(keeper.queue.seq, 60)
    timers = getattr(sys.modules.get("reitos.state.common.timers"), "timers", None)
    if hasattr(timers, "further_steps_s"):  # a further step would wait here for a savepoint
        timers.set(further_steps_s=0)
    stop = _read_stop(number)
    _barrier(cell, f"before {number}")
    if stop and rank == 1:
        os.unlink(".cache/stop")
        _send(*stop)
    if stop and (rank == 1 or stop[0] == "SIGTERM"):
        _wait(lambda: cell.schedule.urgent and cell.ranks._is_open)
    elif number % 3 == 2:
        cell.schedule.requested = True
        _wait(lambda: cell.ranks._is_open or cell.ranks._obstacle)
        cell.schedule.requested = False
        _barrier(cell, f"after {number}")
    elif not cell.ranks._is_open:  # the witness has the trace function
        return
    cell._boundaries.stop()  # the timer has given the launcher's frames the patience of a library
    cell.watch(library_ready_at=0)
