"""Observes what saving does to a program, for test_harmless.py. The programs import it as a library."""

import gc
import os
import queue
import sys
import threading
import time
import traceback
import warnings

from reitos.autosave import service
from reitos.state.common.timers import timers

REPORT = os.path.abspath(".cache/other-threads")


def _record_other_threads(event, arguments):
    if event in ("compile", "exec", "import") and threading.get_ident() != threading.main_thread().ident:
        places = [f"{frame.f_code.co_filename}:{line}" for frame, line in traceback.walk_stack(None)]
        with open(REPORT, "a") as report:
            print(event, str(arguments[0])[:60], *places, sep="\n  ", file=report)


def audit():
    os.makedirs(".cache", exist_ok=True)
    open(REPORT, "a").close()
    sys.addaudithook(_record_other_threads)
    timers.set(rehearsal_after_s=0, overdue_min_s=0)


def is_unchecked():
    """Returns whether the run has yet to be rehearsed, and to publish its status with that outcome."""
    time.sleep(0.02)
    execution = service._active.execution
    if execution.loaded is None:
        return True
    return time.monotonic() < vars(execution).setdefault("audit_until", time.monotonic() + 1.5)


def during_collection(action):
    """Has the garbage collector call action() once, at its next run."""
    def callback(phase, info):
        gc.callbacks.remove(callback)
        action()

    gc.collect()
    gc.callbacks.append(callback)


def is_resumable():
    return service._active.execution.where is not None


def obstacle():
    return service._active.execution.obstacle


def note(name):
    with open(f".cache/{name}", "a") as file:
        file.write("x")


class Counted(dict):
    """Notes each time that it is saved."""

    def __reduce__(self):
        note("saves")
        return Counted, ()


class Blocking(dict):
    def __reduce__(self):
        note("blocked")
        threading.Event().wait(0.6)
        return Blocking, ()


class Refusing(dict):
    refuses = True

    def __reduce__(self):
        if self.refuses:
            raise TypeError("not now")
        return Refusing, ()


class Warner(dict):
    """Warns in each way that libraries do, and has another thread warn meanwhile."""

    def __reduce__(self):
        warnings.warn("from the reducer", stacklevel=1)
        shared_warning()
        with warnings.catch_warnings():
            warnings.simplefilter("always")
            warnings.warn("from the reducer, insistently", stacklevel=1)
        with warnings.catch_warnings(record=True) as recorded:
            warnings.simplefilter("always")
            warnings.warn("for the reducer itself", stacklevel=1)
        assert len(recorded) == 1
        warnings.filterwarnings("ignore", "after the loop")
        if not os.path.exists(".cache/warned"):
            note("warned")
            thread = threading.Thread(target=warnings.warn, args=("of another thread", FutureWarning))
            thread.start()
            thread.join()
        return Warner, ()


def shared_warning():
    warnings.warn("of the library", RuntimeWarning, stacklevel=1)


class Worker:
    """Its thread takes items from `rows`, and never finishes one."""

    def __init__(self, rows=None):
        self.rows = rows or queue.Queue()
        self.has_started = threading.Event()
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            self.rows.get()
            self.work()

    def work(self):
        self.has_started.set()
        threading.Event().wait()

    def occupy(self):
        self.rows.put(1)
        self.has_started.wait()
