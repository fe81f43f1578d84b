"""The run file, which says that a run of a script is unfinished, and which savepoints are that run's.

It is one line of JSON, rewritten in place because the run holds a lock on it (cli/runner/script_store.h).
It lies in the working folder, where git or a colleague may pick it up, so its arguments are always masked.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import sys
import time
from typing import Any

from reitos.resources import job_values, known_keys
from reitos.script import Refused
from reitos.script.common import job
from reitos.script.common.earlier_attempts import first_start
from reitos.script.common.source import Script
from reitos.wording.messages import message

BYTES_MAX = 16 << 20
LOCK_UNTIL_EXIT = 2  # a byte of the file; see script_store.c
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
FIELDS = {"reitos_run": str, "script": str, "sha256": str, "arguments": list, "folder": str, "saved_on": str}


def parse(data: bytes) -> dict[str, Any] | None:
    """None unless it is a run file."""
    try:
        record = json.loads(data)
    except (ValueError, RecursionError):
        return None
    if not isinstance(record, dict) or any(type(record.get(name)) is not kind for name, kind in FIELDS.items()):
        return None
    if any(type(word) is not str for word in record["arguments"]):
        return None
    return _without_secrets(record)  # earlier releases wrote them


def _without_secrets(record: dict[str, Any]) -> dict[str, Any]:
    """Returns the record with masked arguments, also in the records that it holds."""
    held = {name: _without_secrets(record[name]) for name in ("kept", "command") if record.get(name)}
    return {**record, **held, "arguments": known_keys.hide_arguments(record["arguments"])}


def of_savepoint(run: dict[str, Any]) -> dict[str, Any]:
    """Returns the copy of the run file in a savepoint's Details.run. It is empty if there is none."""
    return parse(run.get("file", "").encode()) or {}


def is_running(path: str) -> bool:
    """Returns whether a script has locked the file's first byte. Not for the run's own process."""
    try:
        with open(path, "r+b") as file:
            os.lockf(file.fileno(), os.F_TEST, 1)
    except OSError as error:
        return error.errno in (errno.EAGAIN, errno.EACCES)
    return False


def is_being_stored(path: str) -> bool:
    """Whether the process that stores the run's savepoints has yet to exit. Not for the run's own process."""
    try:
        with open(path, "r+b") as file:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, LOCK_UNTIL_EXIT)
    except OSError as error:
        return error.errno in (errno.EAGAIN, errno.EACCES)
    return False


class RunFile:
    """`earlier` is the record of the unfinished run, if there is one. Raises Refused."""

    def __init__(self, name: str, fd: int) -> None:
        self.name, self.path, self._fd = name, os.path.abspath(name), fd
        self.pattern = name  # of the files that go with it, as those of a job's other ranks do
        os.set_inheritable(fd, False)
        data = os.pread(fd, BYTES_MAX, 0)
        self.earlier = parse(data)
        if data and self.earlier is None:
            raise Refused(message("not-a-run-file", path=name))
        self._record = dict(self.earlier or {})
        self._next_reserve = ""
        self._kept: dict[str, Any] | None = self._record.get("kept")  # for the run that begin() starts
        self._replacement: dict[str, Any] | None = None  # the file's record, after try_kept()
        self.is_tentative = False  # it is still empty, and stands for a finished run that is about to go back

    def fileno(self) -> int:
        return self._fd

    @property
    def key(self) -> str:
        """Of the run's savepoints; see reitos.autosave.saving.timeline.execution."""
        return str(self._record["reitos_run"])

    @property
    def reserve(self) -> str:
        """The key of the stale run that this one replaces, until this one has a savepoint. Otherwise ""."""
        if self._record.get("saved_on"):
            return ""
        return str(self._record.get("reserve", ""))

    def keep_in_reserve(self, key: str) -> None:
        """Makes `key` the reserve of the run that begin() starts."""
        self._next_reserve = key

    def return_to_reserve(self) -> None:
        """Makes the reserve the current run. The file changes only with note_savepoint()."""
        assert self.reserve
        self._record["reitos_run"] = self.reserve

    @property
    def kept(self) -> dict[str, Any] | None:
        """The record of the run whose savepoint did not load, if this one has started in its place."""
        return self._record.get("kept")

    def keep_run(self) -> None:
        """Makes the present run the kept one of the run that begin() starts."""
        if self.earlier:
            passing = "kept", "load_failure", "unfinished_loads", "failed_ways"
            self._kept = {name: value for name, value in self._record.items() if name not in passing}

    def try_kept(self) -> None:
        """Makes the kept run the current one. The file names it only with confirm_kept()."""
        assert self.kept
        self._replacement = self._record
        self._record = dict(self.kept)
        self.earlier = self.record

    @property
    def replaced_ns(self) -> int | None:
        """After try_kept(), when another run first started in the place of the current one. Otherwise None."""
        if self._replacement is None:
            return None
        return int(self._record.get("replaced_ns", 0))

    def confirm_kept(self) -> None:
        """Stores the result of try_kept(), if any, or else forgets an earlier failure. Raises OSError."""
        if self._replacement is None and self._record.keys().isdisjoint(("load_failure", "restore_failure")):
            return
        self._replacement = None
        self._record.pop("replaced_ns", None)
        self._record.pop("load_failure", None)
        self._record.pop("restore_failure", None)
        self._write()

    def note_load(self, **fields: object) -> None:
        """Stores fields about an attempt to load, or removes those that are None. Raises OSError."""
        record = self._replacement or self._record  # try_kept() stays unconfirmed
        for name, value in fields.items():
            record.pop(name, None)
            if value is not None:
                record[name] = value
        self._write()
        # A refused attempt leaves the file as it was. Only here, since the undo log must not observe the call.
        os.ftruncate(self._fd, len(json.dumps(record)) + 1)

    def has_same_command(self, script: Script) -> bool:
        """Returns whether the unfinished run had this script's arguments and working folder."""
        arguments = known_keys.hide_arguments(script.arguments)
        return bool(self._record["arguments"] == arguments and self._record["folder"] == os.getcwd())

    @property
    def start_over(self) -> str:
        if self.is_tentative and "fork" in self._record and not self._record["saved_on"]:
            return message("start-without-fork")
        if self.is_tentative:
            return message("start-without-from")
        return message("start-run-over", path=self.pattern)

    def advise(self, failure: Exception | str) -> str:
        """Returns what to do about an error or its message. A time-out is no reason to give up saved work."""
        from reitos.autosave.continuing import (
            load_failures,  # it needs the extension, which may not have been built yet
        )
        if load_failures.may_pass(failure):
            return message("try-run-again")
        return self.start_over

    def require_same(self, script: Script) -> None:
        record, folder = self._record, os.getcwd()
        separate = message("start-over-or-separately", path=self.pattern)
        is_same_file = os.path.realpath(record["script"]) == os.path.realpath(script.name)
        if record["sha256"] != script.digest() and not is_same_file and record["folder"] == folder:
            raise Refused(message("run-has-other-script", script=record["script"], start_over=separate))
        if record["folder"] != folder and not job.is_named(self.path):
            raise Refused(message("run-has-other-folder", folder=record["folder"], start_over=separate))

    @staticmethod
    def describe_new(script: Script) -> dict[str, Any]:
        """Returns the record of a run that starts now."""
        return {"reitos_run": os.urandom(8).hex(), "script": script.name, "sha256": script.digest(),
                "arguments": known_keys.hide_arguments(script.arguments), "folder": os.getcwd(), "saved_on": "",
                "python": PYTHON, "job": job_values.present(), "started_ns": time.time_ns()}

    def begin(self, script: Script) -> None:
        self._record = self.describe_new(script)
        if self.earlier:
            self._record["first_started_ns"] = first_start(self.earlier)
        if self._next_reserve:
            self._record["reserve"] = self._next_reserve
        if self._kept:
            self._record["kept"] = {"replaced_ns": self._record["started_ns"], **self._kept}
        self._replacement = None
        self._write()

    @property
    def record(self) -> dict[str, Any]:
        return dict(self._record)

    def adopt(self, record: dict[str, Any]) -> None:
        """The run started on a machine whose files are gone."""
        assert self.earlier is None
        self.earlier, self._record = record, dict(record)
        self._write()

    def switch_to(self, record: dict[str, Any]) -> None:
        """Makes the run with this record the current one. The file changes only with confirm_switch()."""
        self._record = dict(record)
        self.is_tentative = self.earlier is None

    def confirm_switch(self, **fields: object) -> None:
        """Stores the record of switch_to(), with the fields that say where its run stands. Raises OSError."""
        self._record.update(fields)
        self._write()
        self.earlier = self.record
        self.is_tentative = False

    def note_savepoint(self) -> None:
        """A host that cannot find it will then refuse to start over."""
        if not self._record["saved_on"]:
            self._record["saved_on"] = os.uname().nodename
            self._write()

    def update(self, **fields: object) -> None:
        """Stores these fields, if they differ. Raises OSError."""
        if self._record | fields != self._record:
            self._record.update(fields)
            self._write()

    def _write(self) -> None:
        """Padded, so that one write replaces all of the old record."""
        record = self._replacement or self._record
        data = (json.dumps(record).encode() + b"\n").ljust(os.fstat(self._fd).st_size)
        if os.pwrite(self._fd, data, 0) != len(data):
            raise OSError(f"{self.name} could not be written completely")
        os.fsync(self._fd)

    def remove(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            if os.path.samestat(os.stat(self.path), os.fstat(self._fd)):
                os.unlink(self.path)
