"""The part of FileActivity that reports each use of a file just before it happens.

The notes of a cell name only its first inputs, and are read after the cell. A listener here gets every use
while the file is still unchanged, in the thread or forked worker that uses it. That takes an audit hook in
Python, which slows all audited calls and cannot be removed, so it is installed only for a listener.

The program never sees an error of the listener. The reports stop, and the listener gets on_failure().
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Iterator
from typing import Any, Protocol

from reitos.autosave.files import module_files
from reitos.patches.patching import Patch, is_from_signal_handler
from reitos.state.common import audit_events, native_writes
from reitos.state.common.audit_events import Use

EVENTS = {*audit_events.EVENTS, "builtins.input", "exec"}
UNREPORTED_MODULES = "reitos.", "importlib._bootstrap", "_frozen_importlib", "linecache"
IMPORT_SEARCHERS = "importlib", "pkg_resources", "pkgutil"  # they list the folders of sys.path

AUDIT = Patch("sys.addaudithook",
              "Records the files that a step of a command uses, to tell if it can be skipped.")


class Listener(Protocol):
    """Receives the reports. The files that it uses meanwhile are not reported."""

    def on_file(self, use: Use, path: str) -> None:
        """Takes a path that is about to be used. It may be relative. The use is never START."""

    def on_program(self, command: str, uses_shell: bool) -> None:
        """Takes a program that is about to start. For a shell, the command includes the arguments."""

    def on_module(self, path: str) -> None:
        """Takes a source file of the user's that is about to run. An import need not have opened it."""

    def on_input(self) -> None:
        """Learns that the program calls input()."""

    def on_failure(self, error: Exception) -> None:
        """Learns that the reports have stopped because of an error. Must not raise."""


class LiveUses:
    """Reports to one listener, from start() until stop() or the first error."""

    def __init__(self, listener: Listener) -> None:
        self.has_stopped = False
        self._listener = listener
        self._thread = threading.local()

    def start(self) -> None:
        AUDIT.install(sys.addaudithook, self._on_event)
        native_writes.announced.subscribe(self._on_native_write)

    def stop(self) -> None:
        self.has_stopped = True

    @contextlib.contextmanager
    def as_listener(self) -> Iterator[None]:
        """Runs a block as the listener's own work: its files are not reported, and an error is a failure."""
        self._thread.is_listener = True
        try:
            yield
        except Exception as error:
            self.stop()
            self._listener.on_failure(error)
            if is_from_signal_handler(error.__traceback__):
                raise
        finally:
            self._thread.is_listener = False

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event not in EVENTS or self.has_stopped:
            return
        if getattr(self._thread, "is_listener", False):
            return
        if event == "exec":
            self._on_code(getattr(arguments[0], "co_filename", ""))
            return
        caller = sys._getframe().f_back
        module = str(caller.f_globals.get("__name__")) if caller else ""
        if module.startswith(UNREPORTED_MODULES):
            return
        with self.as_listener():
            self._report_event(event, arguments, module)

    def _on_code(self, path: str) -> None:
        if path.endswith(".py") and module_files.is_users_code(path):
            with self.as_listener():
                self._listener.on_module(path)

    def _on_native_write(self, path: object) -> None:
        if not self.has_stopped:
            with self.as_listener():
                self._report_file(Use.WRITE, path)

    def _report_event(self, event: str, arguments: tuple[Any, ...], module: str) -> None:
        """Reports an audit event that code in `module` has raised."""
        if event == "builtins.input":
            self._listener.on_input()
            return
        for use, path in audit_events.uses_of(event, arguments):
            if use is Use.LIST and module.startswith(IMPORT_SEARCHERS):
                continue
            if use is Use.START:
                self._listener.on_program(os.fsdecode(path), uses_shell=event == "os.system")
            else:
                self._report_file(use, path)

    def _report_file(self, use: Use, path: object) -> None:
        if isinstance(path, (str, bytes, os.PathLike)):  # otherwise it is a descriptor or a file object
            self._listener.on_file(use, os.fsdecode(path))
