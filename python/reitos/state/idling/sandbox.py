"""Keeps a scratch process from changing anything outside its own folder.

Restoring imports the user's modules and runs their unpickling code, which may write logs, delete temporary
files or connect to servers. Files that Python opens for writing are redirected into the folder, so that such
code still succeeds. Other changes raise PermissionError. reitos.isolation extends this to native code and
child processes. This guards against accidents, not against hostile code.
"""

from __future__ import annotations

import builtins
import errno
import functools
import io
import os
import sys
import zlib
from collections.abc import Callable
from typing import Any

from reitos.patches.patching import Patch
from reitos.isolation import library_guard
from reitos.isolation.confinement import PROGRAM_EVENTS, Enforced, confine
from reitos.isolation.landlock import SHARED_MEMORY

COPY_BYTES_MAX = 16 << 20
WRITE_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC

# Audit events, with the number of leading arguments that are paths.
FILE_EVENTS = {"os.remove": 1, "os.rmdir": 1, "os.rename": 2, "os.link": 2, "os.symlink": 2, "os.truncate": 1,
               "os.chmod": 1, "os.chown": 1, "os.utime": 1, "os.setxattr": 1, "shutil.rmtree": 1}
OUTSIDE_EVENTS = {"socket.connect", "socket.sendto", "socket.sendmsg", "os.kill", "os.killpg"}

WRITES = Patch("open, os.open, mkdir, remove, unlink, rename, replace; an audit hook",
               "Only in the process of a trial restore: keeps it from changing files.")


class Sandbox:
    def __init__(self, folder: str) -> None:
        self.folder = os.path.realpath(folder)
        self.enforced = Enforced()

    def enter(self) -> None:
        """Cannot be undone."""
        WRITES.install(sys.addaudithook, self.audit)  # first, because its errors name the trial
        self.enforced = confine(self.folder)
        os.chdir(self.folder)  # with read-only mounts, the folder has a new mount
        if not self.enforced.protects_files:
            library_guard.apply(self.folder)
        open_file = self.redirecting(io.open, "mode", lambda mode: bool(set(mode) & set("wax+")))
        for module in builtins, io:
            WRITES.replace(module, "open", open_file)
        WRITES.replace(os, "open", self.redirecting(os.open, "flags", lambda flags: bool(flags & WRITE_FLAGS)))
        WRITES.replace(os, "mkdir", self.redirecting(os.mkdir, "mode", None))
        for name in "remove", "unlink", "rename", "replace":
            WRITES.replace(os, name, self.on_substitutes(getattr(os, name)))

    def is_outside(self, path: Any) -> bool:
        if isinstance(path, int):
            return False
        path = os.path.realpath(os.fsdecode(path))
        own = self.folder + os.sep, SHARED_MEMORY + "/torch_", "/proc/"
        return path != os.devnull and not (path + os.sep).startswith(own)

    def substitute(self, path: Any) -> str:
        path = os.path.realpath(os.fsdecode(path))
        return os.path.join(self.folder, f"redirected-{zlib.crc32(os.fsencode(path)):08x}")

    @staticmethod
    def copy_start(source: Any, target: str) -> None:
        with io.FileIO(source) as old, io.FileIO(target, "w") as new:
            new.write(old.read(COPY_BYTES_MAX))

    def redirecting(self, function: Callable[..., Any], option: str,
                    writes: Callable[[Any], bool] | None) -> Callable[..., Any]:
        """`writes` judges the function's second argument, `option`. None: it always writes."""
        @functools.wraps(function)
        def call(*args: Any, **named: Any) -> Any:
            if not args:
                args = (named.pop("file") if "file" in named else named.pop("path"),)
            path, how = args[0], args[1] if len(args) > 1 else named.get(option, "r")
            if not self.is_outside(path):
                return function(*args, **named)
            other = self.substitute(path)
            if writes is None:
                return function(path if os.path.lexists(path) else other, *args[1:], **named)
            if writes(how) or os.path.exists(other):
                if os.path.isfile(path) and not os.path.exists(other):
                    self.copy_start(path, other)  # for modes that read it too
                path = self.folder if os.path.isdir(path) else other  # a folder: O_TMPFILE
            return function(path, *args[1:], **named)
        return call

    def on_substitutes(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Lets code remove or rename a file that it has written, as atomic writes do."""
        @functools.wraps(function)
        def call(*paths: Any, **named: Any) -> Any:
            if paths and self.is_outside(paths[0]) and os.path.exists(self.substitute(paths[0])):
                return function(*map(self.substitute, paths))
            return function(*paths, **named)
        return call

    def audit(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "open":
            denied = bool(args[2] & WRITE_FLAGS) and self.is_outside(args[0])
        elif event in FILE_EVENTS:
            denied = any(map(self.is_outside, args[:FILE_EVENTS[event]]))
        else:
            denied = event in OUTSIDE_EVENTS or event in PROGRAM_EVENTS and not self.enforced.confines_programs
        if denied:
            raise PermissionError(errno.EACCES, f"{event} is not allowed in a trial restore")
