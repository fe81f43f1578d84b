"""Decides whether a failure to load is the savepoint's fault, or may be the rehearsal's.

A wrong "failed" withdraws a good offer, so any doubt makes a rehearsal inconclusive. There is doubt if:

- the loading code has reached outside the process: for the network, a program, a lock or a file, which the run
  may have changed since. It may catch the sandbox's error and raise any other. Two things do not count: the
  import of an installed module that succeeds, and our own reopening of files, whose errors name the path;
- an error has passed through a function that only the sandbox has, which may be at fault itself;
- a module has been edited since the run began;
- an error mentions something outside, which is all that shows of a failure in native code;
- the run has a GPU, other ranks or a foreign kernel, and the error is not a plain mistake in Python code.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import threading
import traceback
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.checking.rehearsal.job import Job
from reitos.patches.patching import Patch
from reitos.state.common.user_code import frame_module, is_users_frame
from reitos.state.objects.load import Context
from reitos.wording.messages import message

OUTSIDE_EVENTS = {"socket.connect", "socket.bind", "socket.getaddrinfo", "socket.gethostbyname", "os.kill",
                  "subprocess.Popen", "os.system", "os.posix_spawn", "os.fork", "fcntl.flock", "fcntl.lockf",
                  "sqlite3.connect", "builtins.input"}
FILE_EVENTS = {"open", "os.listdir", "os.scandir"}
INSTALLED_FILE = re.compile(r"-packages(/|$)|/lib/python|^/(proc|sys|usr|etc)/|\.pyc?$")
SANDBOX = "reitos.autosave.files.views.", "reitos.autosave.sandbox.", "reitos.isolation."
WRAPPERS = *SANDBOX, __name__, "reitos.patches."
# These match the errors of Python and of libraries, for which there are no codes.
OUTSIDE_WORDS = re.compile(
    r"/|errno|os ?error|ioerror|unsaveable|permi|denied|read-?only|\bfile|director|changed|\block|busy|in use"
    r"|memoryerror|\bmemory\b|alloc|resource|thread|timeout|timed out|connect|network|offline|socket|address"
    r"|secret|\btpu|xla|\bdevices?\b|driver|backend|process.?group|distributed|display", re.IGNORECASE)
GPU_WORDS = re.compile(r"cuda|cudnn|cublas|gpu|nvidia|nvml|nccl|\bhip\b|rocm|triton", re.IGNORECASE)
ERROR_NAME = re.compile(r"\b[A-Z]\w*(?:Error|Exception)\b")
SHARES = re.compile("shares objects with")  # DEC_SHARES_WITH in reitos_state/dec.h
MISTAKES = {"TypeError", "AttributeError", "RecursionError"}
ABSENT_PART = re.compile("NoneType|module|Shell|Kernel")  # a lone rank's process groups are None, for example

CONTACTS = Patch("An audit hook, os.system, os.stat, the loader's Context.reason",
                 "Only in a rehearsal: notes whether loading depends on anything outside the process.")


def _is_own_access(stack: list[types.FrameType]) -> bool:
    """Returns whether REITOS or the import system is what uses a file."""
    for module in map(frame_module, stack):
        if module.startswith(WRAPPERS):
            continue
        if module.startswith(("reitos.", "importlib.", "zipimport", "linecache")):
            return True
        if module.partition(".")[0] not in sys.stdlib_module_names:
            return False
    return False


def describe_doubt(why: str) -> str:
    """Returns the reason of an inconclusive rehearsal. It blames the GPU only for an error that names one."""
    if GPU_WORDS.search(why):
        return message("check-lacked-gpu", why=why)
    return message("check-inconclusive", why=why)


class Blame:
    def __init__(self, job: Job) -> None:
        self._job = job
        self._is_watching = False
        self._has_contact = False
        self._importers: set[str] = set()  # installed modules whose import has reached outside
        self._sources: set[str] = set()  # the files whose code has run
        CONTACTS.install(sys.addaudithook, self._audit)

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Surrounds the load. The sandbox's os.system() and os.stat() raise no audit events by themselves."""
        CONTACTS.observe(os, "system", before=lambda *args, **named: self._audit("os.system", args))
        CONTACTS.observe(os, "stat", before=lambda path, **named: self._audit("open", (path,)))
        CONTACTS.observe(Context, "reason", before=self._note_error)
        self._is_watching = True
        try:
            yield
        finally:
            self._is_watching = False

    def _audit(self, event: str, args: tuple[Any, ...]) -> None:
        if not self._is_watching:
            return
        if event == "exec":
            self._sources.add(getattr(args[0], "co_filename", ""))
        elif event in OUTSIDE_EVENTS:
            self._note_contact(is_file=False)
        elif event in FILE_EVENTS and threading.current_thread() is threading.main_thread():
            if not isinstance(args[0], int) and not INSTALLED_FILE.search(str(args[0])):
                self._note_contact(is_file=True)

    def _note_error(self, context: Context, error: BaseException | None) -> None:
        """Takes the exception that has kept a variable from loading. A library may have replaced another."""
        while error is not None:
            for frame, _ in traceback.walk_tb(error.__traceback__):
                self._has_contact |= frame_module(frame).startswith(SANDBOX)
            error = error.__context__

    def _note_contact(self, is_file: bool) -> None:
        stack = [frame for frame, _ in traceback.walk_stack(sys._getframe())]
        if is_file and _is_own_access(stack):
            return
        importers = [frame for frame in stack
                     if frame.f_code.co_name == "<module>" and frame_module(frame) != "__main__"
                     and frame.f_back is not None and frame.f_code.co_filename != "<string>"]  # not exec()
        if importers and not is_users_frame(importers[0]):
            self._importers.add(frame_module(importers[-1]))
        else:
            self._has_contact = True

    def has_reached_outside(self) -> bool:
        if self._has_contact or not self._importers <= sys.modules.keys():
            return True
        return any(os.path.getmtime(path) > self._job.began for path in filter(os.path.isfile, self._sources))

    def is_on_savepoint(self, errors: list[str]) -> bool:
        """Returns whether a real continuation would fail too. `errors`: why each variable did not load."""
        text = "\n".join(errors)
        if self.has_reached_outside() or OUTSIDE_WORDS.search(text) or GPU_WORDS.search(text):
            return False
        # A variable that merely shares objects with a lost one has no error of its own.
        raised = {name for error in errors if not SHARES.search(error) for name in ERROR_NAME.findall(error)}
        if raised & {"SyntaxError", "IndentationError"}:  # a module is being edited
            return False
        if not self._job.lacks_surroundings:
            return True
        return bool(raised) and raised <= MISTAKES and not ABSENT_PART.search(text)
