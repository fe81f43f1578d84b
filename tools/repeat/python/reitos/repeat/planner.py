"""Decides which cells can be reused, and applies their records."""

from __future__ import annotations

import collections
import functools
import json
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import PurePath

from reitos.audit.cache import FORMAT, Cache, DamagedObject, Json, digest
from reitos.analysis.cell import analyze_cell
from reitos.analysis.code import Facts
from reitos.analysis.source import canonical_source, parse
from reitos.audit.disk_share import Limits
from reitos.audit.host import Host, stat_or_none
from reitos.repeat.notebook_state import WHOLE_GROUPS, Access, NotebookState, find_access
from reitos.repeat.output_files import FileChanges, MustRun, OutputFiles
from reitos.repeat.random_sources import ENTROPY
from reitos.repeat.rollback import Rollback
from reitos.repeat.unwatched_clocks import find_cells_near_clocks

MAX_RESTARTS = 3  # the last restart reuses nothing, so it needs no further one
# Hints record what a cell turned out to need, contrary to the analysis of its code.
READS_ALL = "all"  # every variable that can be restored
READS_NAMESPACE = "namespace"  # every variable
NEEDS_HISTORY = "history"


@dataclass
class Reuse:
    record: Json
    files: FileChanges
    opaque: set[str]  # variables that cannot be restored, before or after this cell


def transform_without_shell(source: str) -> str:
    if parse(source):
        return source
    from IPython.core.inputtransformer2 import TransformerManager  # slow, and rarely needed

    return str(TransformerManager().transform_cell(source))  # type: ignore[no-untyped-call,unused-ignore]


def compute_code_keys(cells: list[Json], seeding: Json | None = None) -> list[str]:
    """Equal cells get different keys: two unseeded random draws must not share a result."""
    keys, seen = [], collections.Counter[str]()
    for cell in cells:
        source = canonical_source(cell["source"])
        seen[source] += 1
        keys.append(
            digest(
                sys.implementation.cache_tag,
                source,
                seen[source],
                cell["need"],
                cell["volatile"],
                cell["not_volatile"],
                *filter(None, [seeding]),
            )
        )
    return keys


class Planner:
    """`job` is the request that tools/repeat/commands/repeat.c builds."""

    def __init__(self, job: Json) -> None:
        self.cells: list[Json] = job["cells"]
        self.cache = Cache(job["cache"], Limits(**job.get("space", {})))
        self.host = Host(job, self.cache)
        self.output_files = OutputFiles(self.cache, self.host, job.get("keep_changed_files", False))
        self.keep_file: Callable[[str], str] | None = None  # only in a kernel; see overwritten_files.py
        self.rollback = Rollback(self.host)
        self.seeding: Json | None = job.get("seeding")  # `seed` and `deterministic`
        self.codes = compute_code_keys(self.cells, self.seeding)
        # By code: the records of cells that this command has finished, and whose effects cannot be undone.
        self.irreversible: dict[str, str] = job.get("irreversible", {})
        self.hints = self.cache.read_json("hints.json")
        self.last_run = self.cache.read_json("last-run.json")
        self.language_info = job.get("language_info") or self.last_run.get("language_info")
        self.last_attempt = job.get("restarts", 0) >= MAX_RESTARTS
        self.force = job["force"] or self.last_attempt
        self._always_fresh = self.host.environment.get("REITOS_REPEAT_UNSEEDED") == "fresh"
        self.state = NotebookState()
        if self.seeding:
            self.state.tokens["random:python"] = digest(self.seeding)
        self.done: list[Json] = []  # the entries of last-run.json so far
        self.records: list[Json] = []  # of those cells
        self.needed: dict[int, str] = {}  # by index: why a cell with unchanged inputs runs
        self.overridable: set[int] = set()  # the executed cells that the tag not-volatile would make reusable
        self.causes: dict[int, set[int]] = {}  # by index: those of them that changed the cell's variables
        self.notes: list[str] = []  # for the user

    @functools.cached_property
    def facts(self) -> list[Facts]:
        return [analyze_cell(cell["source"], transform_without_shell).facts for cell in self.cells]

    def token(
        self, key: str, state: NotebookState, pending: dict[str, str], access: Access = WHOLE_GROUPS
    ) -> str:
        token = self.host.token(key, pending)
        return state.token(key, access) if token is None else token

    def needs_fresh_numbers(self, index: int) -> bool:
        if self._always_fresh or self.cells[index]["volatile"]:
            return True
        return any(self._find_tagged_user(index, record) for record in self.cache.records(self.codes[index]))

    def _find_tagged_user(self, index: int, record: Json) -> int | None:
        """A later cell that is tagged volatile, and draws from a generator whose entropy is in `record`."""
        keys = [key for key, action in record.get("generators", {}).items() if action == ENTROPY]
        if not keys:
            return None
        for later in range(index + 1, len(self.cells)):
            if not self.cells[later]["volatile"]:
                continue
            if executions := self.cache.records(self.codes[later]):
                if record["code"] in executions[0].get("entropy_cells", ()):
                    return later
            elif any(self.find_reader(key.removeprefix("var:"), index, later) == later for key in keys):
                return later
        return None

    @functools.cached_property
    def _cells_near_clocks(self) -> set[int]:
        def find_paths(code: str) -> list[str]:
            keys = {key for record in self.cache.records(code) for key in record["inputs"]}
            return [self.host.absolute(key[5:]) for key in keys if key.startswith("file:")]

        sources = (cell["source"] for cell in self.cells)
        return find_cells_near_clocks(zip(sources, self.facts, map(find_paths, self.codes)))

    def _check_readings(self, index: int, record: Json) -> None:
        """A starting time can be reused only as long as no other cell sees it."""
        if "readings" not in record and index in self._cells_near_clocks:
            raise MustRun("it may read the clock, and an earlier release recorded it")
        for name in record.get("readings", ()):
            if reader := self.find_reader(name, index, index + 1) or self._find_indirect_reader(name, index):
                raise MustRun(f"cell {reader + 1} may use {name}, which holds a reading of the clock")

    def _find_indirect_reader(self, name: str, after: int) -> int | None:
        """A later cell that uses something made from code that reads `name`, such as an instance of a class."""
        carriers: set[str] = set()
        for index, facts in enumerate(self.facts):
            if index > after and facts.reads & carriers:
                return index
            if name in facts.deferred_reads or facts.reads & carriers:
                carriers |= facts.may_assign
        return None

    def _is_latest(self, record: Json) -> bool:
        return any(cell["record"] == record["name"] for cell in self.last_run.get("cells", ()))

    def _hide_leftovers(self, record: Json, state: NotebookState) -> dict[str, str]:
        if not record.get("own_paths"):
            return {}
        return self.output_files.hide_leftovers(record, self._is_latest(record), state.written)

    def find_changes(
        self, record: Json, state: NotebookState, pending: dict[str, str]
    ) -> Iterator[tuple[str, str]]:
        """The inputs that differ from the record's, with their present tokens."""
        own_lookups, access = record.get("own_lookups", {}), find_access(record)
        before: dict[str, str] = {}
        for key, recorded in record["inputs"].items():
            if (token := self.token(key, state, pending, access)) == recorded:
                continue
            if key in own_lookups:
                if token == own_lookups[key] and self._is_latest(record):
                    continue
                before = before or self._hide_leftovers(record, state) | pending
                if self.token(key, state, before) == recorded:
                    continue
            yield key, token

    def simulate_reuse(self, index: int, record: Json, state: NotebookState, pending: dict[str, str]) -> Reuse:
        """Advances `state` and `pending`, or raises MustRun. The caller has compared the inputs."""
        if record["volatile"] and record["name"] != self.irreversible.get(record["code"]):
            raise MustRun(f"volatile: {record['volatile']}")
        if self.host.hash_seed and record.get("hash_seed") not in (None, self.host.hash_seed):
            raise MustRun("PYTHONHASHSEED changed, and with it the order of sets")
        if later := self._find_tagged_user(index, record):
            raise MustRun(f"cell {later + 1} is tagged volatile and needs new numbers from its generator")
        if record["name"] != self.irreversible.get(record["code"]) and not self.cells[index]["not_volatile"]:
            self._check_readings(index, record)
        for name, variable in state.find_logs().items():
            is_written = self.host.portable(self.host.absolute(name)) in record["files"]
            if is_written and f"var:{variable}" not in record["inputs"]:
                raise MustRun(f"it writes to {name}, which is open")
        if not all(map(self.cache.has, record["objects"])):
            raise MustRun("its cached data is incomplete")
        try:
            self.cache.verify(record["outputs"])
            files = self.output_files.plan(record, pending, self._hide_leftovers(record, state))
        except DamagedObject as error:
            raise MustRun(str(error)) from error
        before = list(state.variables.items())
        state.apply(index, record)
        opaque = {name for name, group in (*before, *state.variables.items()) if group.needs_history()}
        return Reuse(record, files, opaque)

    def match(self, index: int, state: NotebookState, pending: dict[str, str]) -> Reuse | str | None:
        """Returns None if no record has the current inputs, or the reason if one has but cannot be reused."""
        if self.force and self.codes[index] not in self.irreversible:
            return "--force"
        for record in self.cache.records(self.codes[index]):
            if not any(self.find_changes(record, state, pending)):
                try:
                    return self.simulate_reuse(index, record, state, pending)
                except MustRun as reason:
                    return str(reason)
        return None

    def find_reader(self, name: str, after: int, first: int) -> int | None:
        """A cell from `first` on that may use the value that `name` has around cell `after`."""
        callers, count = {name}, 0
        while count != len(callers):
            count = len(callers)
            callers.update(*(facts.assigns for facts in self.facts if facts.deferred_reads & callers))
        for index in range(after + 1, len(self.cells)):
            facts = self.facts[index]
            reads_all = facts.reads_all or self.hints.get(self.codes[index]) == READS_NAMESPACE
            if index >= first and (reads_all or facts.reads & callers or not name.isidentifier()):
                return index
            if name in facts.assigns - facts.reads:
                break
        return None

    def find_previous(self, index: int) -> Json:
        """The cell's entry in the last run: by code, or for an edited cell by ID or position."""
        entries = self.last_run.get("cells", [])
        found = [entry for entry in entries if entry["code"] == self.codes[index]]
        found += [entry for entry in entries if entry["id"] and entry["id"] == self.cells[index]["id"]]
        found += [entry for entry in entries[index : index + 1] if entry["code"] not in self.codes]
        return found[0] if found else {}

    def find_loop_records(self, index: int) -> list[Json]:
        """Returns the executions of a cell, also from before its edit, that have saved the end of a loop."""
        codes = {self.codes[index], self.find_previous(index).get("code", self.codes[index])}
        return [record for code in sorted(codes) for record in self.cache.records(code) if "loop_end" in record]

    def _find_loop_in_claimed(self, record: Json, first: int) -> str | None:
        """Returns a reason if the loop of a cell from `first` on writes to a place that the record has chosen.

        Only running the cell again shows whether it chooses a new folder, or empties the old one.
        """
        listed = [key.removeprefix("list:") for key in record.get("own_lookups", ()) if key.startswith("list:")]
        places = {*record.get("claimed", ()), *listed}
        if not places:
            return None
        for later in range(first, len(self.cells)):
            written = {PurePath(name) for loop in self.find_loop_records(later) for name in loop["files"]}
            if shared := places & {str(each) for path in written for each in (path, *path.parents)}:
                return f"prepares {min(shared)}, to which the loop of cell {later + 1} writes"
        return None

    def find_dependent(self, index: int, reuse: Reuse, next_run: int) -> str | None:
        """Why a cell with unchanged inputs must run after all, given that cell `next_run` will."""
        if next_run == len(self.cells):
            return None
        if reuse.record["setup"]:
            return f"{reuse.record['setup']}, which cell {next_run + 1} may need"
        for later in range(next_run, len(self.cells)):
            if self.hints.get(self.codes[later]) == NEEDS_HISTORY or self.facts[later].needs_history():
                return f"cell {later + 1} needs state that cannot be restored"
        for name in sorted(reuse.opaque):
            if (reader := self.find_reader(name, index, next_run)) is not None:
                return f"cell {reader + 1} uses {name}, which cannot be restored"
        return self._find_loop_in_claimed(reuse.record, next_run)

    def match_next(self) -> list[Reuse]:
        """The next cells, up to the first one whose inputs changed."""
        state, matches = self.state.copy(), []
        pending: dict[str, str] = {}
        for index in range(len(self.done), len(self.cells)):
            match = self.match(index, state, pending)
            if not isinstance(match, Reuse):
                break
            matches.append(match)
        return matches

    def find_reusable(self) -> list[Reuse]:
        """The next cells, up to the first one that must run."""
        matches, first = self.match_next(), len(self.done)
        for offset in reversed(range(len(matches))):
            if reason := self.find_dependent(first + offset, matches[offset], first + len(matches)):
                self.needed[first + offset] = reason
                del matches[offset:]
        return matches

    def reuse(self, reuse: Reuse) -> Json:
        """Restores the next cell's files. Returns its outputs and widget state."""
        self.restore_files(reuse)
        self.complete(reuse.record, reuse.record["name"], reused=True)
        return dict(json.loads(self.cache.join(reuse.record["outputs"])))

    def restore_files(self, reuse: Reuse) -> None:
        found = {name: stat_or_none(self.host.absolute(name)) for name in reuse.files.writes}
        sizes = {name: status.st_size if status else None for name, status in found.items()}
        self.rollback.add(reuse.record["inputs"], reuse.files.writes, sizes)
        self.output_files.note_created(sizes)
        for name in reuse.files.replaced:
            assert self.keep_file
            kept = self.keep_file(self.host.absolute(name))
            self.notes.append(f"{name} changed after cell {len(self.done) + 1} wrote it; the cell's version "
                              f"was restored, and the other is kept as {kept}.")
        self.output_files.restore(reuse.files)
        self.notes += [
            f"Warning: {name} changed after cell {len(self.done) + 1} wrote it, and was left as it "
            "is. Delete it to restore the cell's version."
            for name in reuse.files.kept
        ]

    def complete(self, record: Json, name: str | None, reused: bool) -> None:
        index = len(self.done)
        logs = self.state.find_logs()
        self.state.apply(index, record)
        for log in sorted(logs.keys() & self.state.find_logs().keys()):
            file = self.host.portable(self.host.absolute(log))
            if record["inputs"].keys() & {f"file:{file}", f"stat:{file}"}:
                self.note_flushed(log)
        self.records.append(record)
        self.done.append(
            {
                "id": self.cells[index]["id"],
                "code": self.codes[index],
                "record": name,
                "seconds": record["seconds"],
                "reused": reused,
            }
        )

    def note_flushed(self, log: str) -> None:
        self.notes.append(
            f"Cell {len(self.done) + 1} uses {log} while it is open for writing. Unlike plain Python, "
            "reitos repeat has flushed it after each cell."
        )

    def add_hint(self, index: int, hint: str) -> None:
        self.hints = {code: kind for code, kind in self.hints.items() if code in self.codes}
        self.hints[self.codes[index]] = hint
        self.cache.write_json("hints.json", self.hints)

    def close(self) -> None:
        self.host.save_hashes()
        self.cache.write_json(
            "last-run.json",
            {
                "format": FORMAT,
                "folder": self.host.folder,
                "python": sys.version.split()[0],
                "packages": self.host.packages.versions,
                "language_info": self.language_info,
                "seeding": self.seeding,
                "cells": self.done,
            },
        )
        if len(self.done) == len(self.cells) and not all(cell["reused"] for cell in self.done):
            self.cache.prune({cell["record"] for cell in self.done})
        if len(self.done) < len(self.cells) or not all(cell["reused"] for cell in self.done):
            self.cache.record_size()
        if self.cache.write_error:
            self.notes.append(f"Warning: some cells were not cached: {self.cache.write_error}")

    def reuse_all(self) -> Json:
        """The reply to the runner: every cell is reused, or none."""
        self.cache.lock()
        matches = self.match_next()
        if len(matches) < len(self.cells) or any(match.files.replaced for match in matches):
            self.host.save_hashes()
            return {"reused": []}
        reused = [self.reuse(match) for match in matches]
        self.close()
        return {"reused": reused, "notes": self.notes, "language_info": self.language_info}
