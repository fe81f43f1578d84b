"""The file in which a kernel notes what it has begun."""

import contextlib
import importlib
import mmap
import os
import resource
import signal
import sys
import threading

from reitos.state.common.own_time import OwnTime
from reitos.state.common.stored_names import to_current
from reitos.state.common.timers import timers

TICK_S = 1

mark = None
script_folder = "."  # where a script has started
given_up = set()  # names of modules


class TooLong(BaseException):
    """Not to be taken for an error by the code that is imported."""


def read_progress():
    """Returns a value that changes while an import loads modules or reads from a disk."""
    usage = resource.getrusage(resource.RUSAGE_THREAD)
    return len(sys.modules), usage.ru_majflt, usage.ru_inblock


@contextlib.contextmanager
def limited(name):
    """Ends an import that makes no progress for `timers.import_s` of its own time (own_time.py).

    It does nothing outside the main thread, or if the notebook has a use for SIGALRM.
    """
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGALRM):
        yield
        return

    tick_s = min(TICK_S, timers.import_s / 4)
    progress = read_progress()
    stalled = OwnTime(tick_s)

    def on_tick(number, frame):
        nonlocal progress, stalled
        if progress != read_progress():
            progress = read_progress()
            stalled = OwnTime(tick_s)
        elif stalled.read() >= timers.import_s:
            raise TooLong  # and again at the next tick, should somebody catch it

    signal.signal(signal.SIGALRM, on_tick)
    signal.setitimer(signal.ITIMER_REAL, timers.import_s, tick_s)  # a usual import gets no signal
    try:
        yield
    except TooLong:
        given_up.add(name)
        raise ImportError(f"{name} was not imported within {timers.import_s} s") from None
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)


def import_here_or_at_start(name):
    """A module may open a relative path as it is imported, and the notebook may have left its folder since."""
    try:
        return importlib.import_module(name)
    except FileNotFoundError as error:
        shell = "IPython" in sys.modules and sys.modules["IPython"].get_ipython()
        here, start = os.getcwd(), shell.starting_dir if shell else script_folder
        if here == start or os.path.isabs(str(error.filename)):
            raise
    os.chdir(start)
    try:
        return importlib.import_module(name)
    finally:
        os.chdir(here)


def import_module(name):
    """For what is restored. When it has ended two processes, the next one goes on without that module; so does
    this one when it takes too long."""
    name = to_current(name)
    if mark is None or name in sys.modules:
        return importlib.import_module(name)
    if name in given_up:
        raise ImportError(f"{name} was not imported in time")
    if mark.deaths.count(name) > 1:
        raise ImportError(f"the kernel crashed twice while importing {name}")
    mark.set_import(name)
    try:
        with limited(name):
            return import_here_or_at_start(name)
    finally:
        mark.deaths = [n for n in mark.deaths if n != name]
        mark.set_import()


class Mark:
    """Which request's code has begun, and what cell that is: known also after we were killed, to the shim and
    to the process that comes after (shim/kfiles.h). `before`: what the process before told of its last cell,
    None if there was none: (its count, counts of which the first that was not saved is the first lost one,
    count of the last, source of the last). `deaths`: modules in whose import a process has ended."""

    REQUEST, IMPORT, SIZE = 256, 61440, 65536

    def __init__(self, path, restore):
        global mark
        mark = self
        self.memory = self.before = None
        self.deaths, text = [], ""
        self.path = path
        self.interrupt_file = path + ".interrupt" if path else ""  # see shim/kernel_interrupt.c
        if not path:
            return
        self.set_deferred(False)
        with contextlib.suppress(FileNotFoundError):  # only a shim that has crashed leaves it
            os.unlink(self.interrupt_file)
        with contextlib.suppress(OSError, ValueError), open(path + ".old", "rb") as f:
            f.seek(self.REQUEST)
            data = f.read()
            self.deaths = data[self.IMPORT - self.REQUEST:].partition(b"\0")[0].decode(errors="replace").split()
            text = data.partition(b"\0")[0].decode(errors="replace")
            counts, _, source = text.partition(":")
            count, first, last = counts.split()  # first: or several, when a shim has read them in a journal
            self.before = int(count), [*map(int, first.split(","))], int(last), source
        fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        try:
            self.memory = mmap.mmap(fd, self.SIZE)
        finally:
            os.close(fd)
        self.set_request("-")
        if restore:  # this process may end before it has told of it
            self.put(self.REQUEST, text, self.IMPORT)
        self.set_import()

    def put(self, at, text, end):
        data = text.encode("utf-8", "replace")[:end - at - 1]
        if self.memory is not None:
            self.memory[at:at + len(data) + 1] = data + b"\0"

    def set_deferred(self, deferred):
        """While this file exists, the shim allows a shutdown time to capture a save."""
        if self.path:
            with contextlib.suppress(OSError):  # the usual deadline applies then
                os.link(self.path, self.path + ".deferred") if deferred else os.unlink(self.path + ".deferred")

    def set_request(self, text):
        self.put(0, text, self.REQUEST)

    def set_cell(self, count, first, last, source):
        self.put(self.REQUEST, f"{count} {first} {last}:{source}", self.IMPORT)

    def set_import(self, *names):
        self.put(self.IMPORT, " ".join([*self.deaths, *names]), self.SIZE)
