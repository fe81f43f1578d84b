"""Chooses the savepoint of a run that was started with `--fork RUN` (docs/internals/design.md).

| The run file                          | The run                                                         |
| Is new                                | Loads the original's savepoint, and is written once that works  |
| Has a fork, but no savepoint exists   | Removes the files that it has created, and forks again          |
| Has a fork with a savepoint           | Continues like any other, but guards the original's files       |

A fork never starts from the script's first line. Methods that ask the store raise Refusal or Closed.
"""

from __future__ import annotations

import functools
import glob
import os
from dataclasses import asdict, fields, replace
from typing import Any

from reitos.autosave.files.checks import evidence
from reitos.autosave.files.checks.fork_guard import ForkGuard, remove_created
from reitos.autosave.files.inputs import recorder
from reitos.autosave.records import verdict
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.kernel.keeper import Keeper
from reitos.script import Refused, report
from reitos.script.back import fork_request
from reitos.script.back.fork_request import Source
from reitos.script.common import dry_run, job, run_file, undo_folder
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.state.daemon.link import Refusal
from reitos.wording.messages import message


class ForkChoice:
    """Does nothing for a run that is no fork. For the main thread."""

    def __init__(self, keeper: Keeper, file: RunFile, script: Script) -> None:
        self._keeper = keeper
        self._file = file
        self._script = script
        self.requested: Source | None = None  # the result of fork_request.take()
        self.is_seeded = False  # `reitos run` has chosen the hash seed, and not the user
        self.has_just_forked = False  # this process has loaded the original's savepoint

    @property
    def is_fork(self) -> bool:
        """Whether the run is a fork, or is about to become one."""
        return self.requested is not None or "fork" in self._file.record

    @property
    def lacks_savepoint(self) -> bool:
        """Whether it is a fork whose run file records no savepoint. The store may have one all the same."""
        return self.is_fork and not self._file.record.get("saved_on")

    def _read_source(self) -> Source:
        recorded = self._file.record.get("fork")
        if recorded:
            return Source(**{field.name: recorded[field.name] for field in fields(Source)})
        assert self.requested is not None
        return self.requested

    def refuse(self, why: str) -> Refused:
        """Returns the refusal of this fork."""
        return fork_request.refuse(self._read_source().request, why)

    def _read_original(self, source: Source) -> tuple[Autosave, dict[str, Any]]:
        """Returns the savepoint and its copy of the original's run file. Raises Refused."""
        ask = functools.partial(self._keeper.ask, lineage=source.lineage)
        try:
            found = Autosave.read(ask, source.version)
        except Refusal as error:
            if not error.is_absence:
                raise
            why = message("savepoint-not-kept", run=source.name)
            if self._file.earlier:
                why = message("fork-lost-savepoint", version=source.version, start_over=self._file.start_over)
            raise self.refuse(why) from error
        record = run_file.of_savepoint(found.run)
        if not record:
            raise self.refuse(message("fork-of-old-savepoint"))
        if found.ranks or "has_launched" in record:
            raise self.refuse(message("fork-of-parent"))
        return found, record

    def _require_fitting(self, found: Autosave, record: dict[str, Any]) -> None:
        """Raises Refused unless this process can restore the savepoint."""
        if found.obstacle:
            raise self.refuse(found.obstacle)
        checked = found.find_verdict()
        if found.gaps or (checked and (checked.rebuilds or checked.state == verdict.FAILED)):
            raise self.refuse(message("fork-needs-rebuilding"))
        if record["folder"] != os.getcwd():
            raise self.refuse(message("fork-in-other-folder", folder=record["folder"]))
        is_same_file = os.path.realpath(record["script"]) == os.path.realpath(self._script.name)
        if not is_same_file and record["sha256"] != self._script.digest():
            raise self.refuse(message("fork-of-other-script", script=record["script"]))

    def _find_log(self, source: Source, name: str) -> str | None:
        """Returns the folder of the original's undo log, if this host has it."""
        beside = source.history_file.removesuffix(".resume") + undo_folder.SUFFIX
        for root in beside, os.path.join(self._keeper.files.data, "undo", source.lineage):
            if name and (found := glob.glob(f"{glob.escape(root)}/*/{glob.escape(name)}")):
                return min(found)
        return None

    def _find_logs(self, source: Source) -> str:
        """Returns the folder in which the original keeps its undo logs."""
        beside = source.history_file.removesuffix(".resume") + undo_folder.SUFFIX
        if os.path.isdir(beside):
            return os.path.realpath(beside)
        return os.path.join(self._keeper.files.data, "undo", source.lineage)

    def _read_own_name(self) -> str:
        """Returns the fork's name, by which the original labels the files that it keeps."""
        entry = self._file.path.rpartition(job.NAMED_RUNS)[2].lstrip(os.sep).partition(os.sep)[0]
        name = entry if job.is_named(self._file.path) else os.path.basename(self._file.path)
        return name.removesuffix(".d").removesuffix(".resume")

    def _list_leftovers(self) -> list[str]:
        """Returns the paths that an attempt has created before it ended without a savepoint."""
        started = self._file.record.get("fork_start")
        if not started:
            return []
        changes = evidence.read_log(self._keeper.files.find_log(started["log"]), None)
        later = [path for path, name in changes.names.items() if name.was is None] if changes else []
        return [*started["paths"], *later]

    def take(self) -> Autosave:
        """Returns the original's savepoint. The run file changes only once that has loaded. Raises Refused."""
        from reitos.autosave.records.fork_point import ForkPoint
        leftovers = self._list_leftovers()
        if leftovers and not dry_run.is_requested():
            remove_created(leftovers)
            self._file.update(fork_start=None)
        source = self._read_source()
        found, record = self._read_original(source)
        self._require_fitting(found, record)
        file = self._file
        if file.earlier is None:
            file.switch_to({**file.describe_new(self._script), "fork": asdict(source)})

        def commit(guard: dict[str, Any], paths: list[str], log: str) -> None:
            file.confirm_switch(fork={**asdict(source), "guard": guard},
                                fork_start={"paths": paths, "log": log})

        log = self._find_log(source, found.undo_log)
        point = ForkPoint(source.name, source.lineage, log, file.key, set(leftovers), commit,
                          self._read_own_name(), self._find_logs(source))
        return replace(found, fork=point, name="", parent=None, previous=None, point=None, is_earlier=False,
                       undo_log="", verification=None)

    def require_continuing(self, found: Autosave | None) -> None:
        """Raises Refused if a fork would start over, or order its sets differently."""
        recorded = self._file.record.get("fork")
        if not recorded:
            return
        if found is None:
            raise Refused(message("fork-cannot-start-over", start_over=self._file.start_over))
        if self.is_seeded and recorded["hash_seed"] != fork_request.read_hash_seed():  # it had no run file
            raise Refused(message("fork-needs-hash-seed", seed=recorded["hash_seed"]))

    def on_loaded(self, found: Autosave | None) -> None:
        """Protects the original's files from the script, which is about to run."""
        recorded = self._file.record.get("fork")
        if recorded:
            guard = ForkGuard(**recorded["guard"])
            if recorder.current:
                recorder.current.followers.append(guard.watch_reads())
            try:
                guard.protect(self._keeper.files)
            except OSError as error:
                raise self.refuse(message("fork-guard-failed", why=error)) from error
        if recorded and found and found.fork:
            self.has_just_forked = True
            report(message("forked", run=recorded["name"], version=recorded["version"]))
