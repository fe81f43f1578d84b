"""Imported by a training that steps aside: its GPU state, and a cue at each step of a preemption.

A test creates the file `hold-STEP`, `fail-STEP` or `crash-STEP` in the folder REITOS_TEST_CUES. A process that
is held creates `at-STEP`. With the file `trusting`, a savepoint counts as checked without a rehearsal.
"""

import ctypes
import math
import os
import socket
import time

from reitos.autosave import service
from reitos.state.common import departure, native_files
from reitos.state.common.timers import timers


def _path(name):
    return os.path.join(os.environ["REITOS_TEST_CUES"], name)


def is_set(name):
    return os.path.exists(_path(name))


def signal(name):
    """Creates a folder that continuing does not remove, because Python's audit hooks do not see it."""
    ctypes.CDLL(None).mkdir(os.fsencode(_path(name)), 0o700)


def reach(step):
    if is_set(f"fail-{step}"):
        raise RuntimeError(f"failed while {step}")
    if is_set(f"crash-{step}"):
        os._exit(3)
    if is_set(f"hold-{step}"):
        signal(f"at-{step}")
    while is_set(f"hold-{step}"):
        time.sleep(0.01)
    return []


timers.set(rehearsal_after_s=math.inf if is_set("trusting") else 0.1, overdue_min_s=math.inf)
departure.steps.append(lambda: reach("departing"))


def report():
    """Signals `offers`, or the code of the running cell's obstacle."""
    cell = service._active
    if is_set("trusting") and cell.execution.where:
        cell.rehearsals.has_unchecked_classes = lambda: False
        cell.protection.on_continued()
    obstacle = cell.preemption.find_obstacle()
    signal("offers" if obstacle is None else getattr(obstacle, "code", "other"))


class Counter:
    """A number in `mib` of GPU memory, or on the host if that is 0."""

    def __init__(self, mib, value=0):
        self.mib = mib
        self.value = value
        self._address = None
        if mib and not native_files.is_trial:
            import cu
            self._address = cu.put(b"%08d" % value, mib)

    def step(self):
        if self._address:
            import cu
            assert int(cu.get(self._address, 8)) == self.value
            cu.call("cuMemcpyHtoD_v2", ctypes.c_uint64(self._address), b"%08d" % (self.value + 1),
                    ctypes.c_size_t(8))
        self.value += 1
        return self.value

    def __reduce__(self):
        if service._active and service._active.preemption.is_requested:
            if is_set("fail-saving"):  # after an error, the object would be saved by its attributes
                return _restore_counter, (self.mib, socket.socket())
            reach("saving")
        return _restore_counter, (self.mib, self.value)


def _restore_counter(mib, value):
    if not native_files.is_trial:
        reach("loading" if value else "restoring")
    return Counter(mib, value)


class Fragile(dict):
    """Loads only in the process that has saved it."""

    def __reduce__(self):
        return Fragile, (), {"pid": os.getpid()}

    def __setstate__(self, state):
        assert state["pid"] == os.getpid()
