"""Cues with which a test's loop takes savepoints that stay in memory, and is killed. Programs import this file.

.cache/steps.json maps the number of a step to the names of the functions below that it calls. A rank looks for
"STEP/RANK" first. No undo concerns that folder.
"""

import lzma
import json
import os
import random
import signal
import socket
import struct
import sys
import time
from pathlib import Path

from reitos.autosave import service
from reitos.kernel import current
from reitos.resources import group_kill
from reitos.state.daemon import sender, snapshot_plan, streaming

STORE_S = 120
COPY_S = 0.003  # roughly, for the tests' arrays


def step(number):
    streaming.SMALL_BYTES = 1 << 20  # so that a cheap savepoint can stay in memory
    with open(".cache/steps.json") as file:
        plan = json.load(file)
    os.write(1, b"step %d\n" % number)
    names = plan.get(f"{number}/{os.environ.get('RANK')}", plan.get(str(number), []))
    list(map(lambda name: globals()[name](), names))  # noqa: C417 - a loop would offer a boundary


def _wait(condition):
    list(iter(lambda: bool(condition()) or bool(time.sleep(0.005)), True))


def settle():
    """Waits for the saves that are being written, and leaves a deferred one alone."""
    queue = current.keeper.queue
    queue.catch_up()
    if queue.waiting:
        assert queue.wait_until_durable(max(queue.waiting), STORE_S)
    _wait(lambda: not sender.is_busy())


def save():
    """Makes an ordinary savepoint due at the end of this step."""
    settle()
    cell = service._active
    if cell.ranks:
        barrier()
        cell.ranks._rounds.open(cell.ranks._round)
        _wait(lambda: cell.ranks._is_open)
        barrier()
    else:
        cell.schedule.expire()
    cell.watch(library_ready_at=0)


def barrier():
    sys.modules["torch.distributed"].barrier()


def require_write():
    service._active.durability.require_write()


def pass_half_an_hour():
    durability = service._active.durability
    clock = durability._clock
    durability._clock = lambda: clock() + 1800
    durability.poll()


def near_time_limit():
    current.keeper.stop_terms.job_end = time.time() + 200
    service._active.durability.poll()


def is_deferred():
    assert current.keeper.queue.deferred is not None
    age, durable_age = service._active.durability.ages()
    assert age < durable_age


def is_written():
    settle()
    assert current.keeper.queue.deferred is None


def pause():
    service._active.pause.request()
    save()


def stop():
    current.keeper.request_stop()
    _wait(lambda: service._active.schedule.urgent)


def fail():
    raise RuntimeError("cue")


def kill_program():
    os.kill(os.getpid(), signal.SIGKILL)


def kill_store():
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as probe:
        probe.connect(current.keeper.link.path)
        pid = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
    os.kill(pid, signal.SIGKILL)


def _before_copy(action):
    policy = current.keeper.saver.streaming
    plan = policy.plan

    def preceded(buffers):
        action()
        return plan(buffers)

    policy.plan = preceded


def kill_store_in_copy():
    _before_copy(kill_store)


def kill_program_in_copy():
    """The copy is native code, so a timer's signal ends it. If the copy is quicker, its end does."""
    delay = random.Random(random.random()).uniform(0.0005, COPY_S)
    _before_copy(lambda: signal.setitimer(signal.ITIMER_REAL, delay))
    current.keeper.saver.send = lambda *arguments: kill_program()


def fail_in_copy():
    _before_copy(fail)


def interrupt_in_copy():
    def interrupt():
        raise KeyboardInterrupt

    _before_copy(interrupt)


def write_in_copy():
    """As another thread would, for a signal or for lack of memory."""
    policy = current.keeper.saver.streaming
    _before_copy(lambda: (sender.write_deferred(), vars(policy).pop("plan")))


def open_unsaveable():
    held = lzma.open(".cache/samples.lzma", "wt", format=lzma.FORMAT_ALONE)  # noqa: SIM115 - the loop uses it
    sys.modules["__main__"].held = held


def lack_memory_for_two():
    snapshot_plan.Process.fits_two_areas = lambda self, size: False


def has_usual_interval():
    service._active.durability.poll()
    assert service._active.schedule.seconds_until_due() <= 600


def has_long_interval():
    service._active.durability.poll()
    assert service._active.schedule.seconds_until_due() > 600


def note_failed_write():
    current.keeper.queue.unread_failure = "cue"


def share_oom_group():
    """Reads a mock of /proc and /sys, in which all processes are killed together."""
    includes = group_kill.includes
    group_kill.includes = lambda pid: includes(pid, Path(".cache/root"))


def hold():
    """Waits until the test has removed the file that this creates."""
    marker = Path(".cache/held")
    marker.touch()
    _wait(lambda: not marker.exists())


def copy_status():
    with open(".cache/status", "wb") as file:
        file.write(current.keeper.status_file._memory[:])
