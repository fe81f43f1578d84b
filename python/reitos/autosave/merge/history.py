"""Divides the versions since a savepoint into those of its own cell and those of later cells.

The cell may have been continued several times, with later cells in between. Each series of later cells is one
step, and the steps are applied to the savepoint in order.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.merge import markers
from reitos.state.common.record import GAP_MARK
from reitos.state.frames import NotResumable
from reitos.state.restoring.other_histories import Ask
from reitos.state.restoring.undo import ancestors, is_between_cells
from reitos.state.saving.effects import ANYTHING
from reitos.wording.messages import message

Version = dict[str, Any]  # of the query "history"
# The errors of a cell that could not continue. It has its source, but none of that has run.
REFUSAL_CODES = {"cannot-continue", "continuing-failed", "savepoint-not-loaded", "plan", "plan-empty"}
# The same errors, as releases without codes stored them. Do not update them when a message changes.
RELEASED_REFUSALS = "UsageError: cannot continue the cell", "UsageError: cannot load the savepoint"


def _was_refused(cell: dict[str, Any]) -> bool:
    if "error_code" in cell:
        return cell["error_code"] in REFUSAL_CODES
    return str(cell.get("error", "")).startswith(RELEASED_REFUSALS)


@dataclass
class Cells:
    """Later cells, which led from version `base` (0: an empty kernel) to the last of `versions`."""

    base: int
    versions: list[Version]
    is_on_savepoint: bool = False  # they ran on this very savepoint, after `%reitos open`
    must_rerun: bool = False
    has_loop_changes: bool = False  # the failed cell's own save failed, so its changes are among theirs

    @property
    def end(self) -> int:
        return int(self.versions[-1]["version"])

    @property
    def has_gap(self) -> bool:
        """Versions were pruned. The cell's own may be among them, so its changes may be among these."""
        return any(version.get("gap") for version in self.versions)

    def executed(self) -> Iterator[Version]:
        cells = (version for version in self.versions if version["kind"] == "cell")
        return (version for version in cells if not _was_refused(version["cell"]))

    def assigned(self) -> set[str]:
        return {name for version in self.executed() for name in version.get("writes", ())}

    def touched(self) -> set[str]:
        """Without the variables that are only stored differently since the kernel was restored."""
        names = {name for version in self.versions for name in (*version["changed"], *version["removed"])
                 if name not in version.get("restored", ())}
        if self.has_loop_changes:
            read = {name for version in self.executed() for name in version.get("reads", ())}
            return {name for name in names if name.partition(".")[0] in read or ANYTHING in read}
        return names

    def counts_for(self, name: str) -> list[int]:
        """The cells that changed the variable, and may run again. One that failed would fail again."""
        return [version["execution_count"] for version in self.executed() if version["status"] == "ok"
                and name in (*version["changed"], *version["removed"], *version.get("writes", ()))]


class Opening:
    """A `%reitos open`, from which on the local variables of the frames have names."""


@dataclass
class History:
    parent: int  # the version from before the cell; 0 if it was the first
    steps: list[Cells | Opening] = field(default_factory=list)
    is_restarted: bool = False  # the kernel's state does not descend from the savepoint's
    # Of the coalesced cells between `parent` and the cell. No version has their values from before it.
    unsaved_before: set[str] = field(default_factory=set)
    repeated: list[int] = field(default_factory=list)  # the counts of the cells that only ran again


def _count_of(version: Version) -> int | None:
    return version["execution_count"] if version["kind"] == "cell" else None


def _mark_rerun(steps: list[Cells | Opening], count: int) -> bool:
    for step in reversed(steps):
        if isinstance(step, Cells) and count in map(_count_of, step.versions):
            step.must_rerun = True
            return True
    return False


def _find_earlier_cell(ask: Ask, version: int, count: int) -> Cells:
    for earlier in ancestors(ask, version):
        if _count_of(earlier) == count:
            return Cells(0, [earlier], must_rerun=True)
    raise NotResumable(message("no-later-cell", count=count))


def _joined(steps: list[Cells | Opening]) -> list[Cells | Opening]:
    joined: list[Cells | Opening] = []
    for step in steps:
        last = joined[-1] if joined else None
        if (isinstance(last, Cells) and isinstance(step, Cells) and last.end == step.base
                and not last.must_rerun and not step.must_rerun and not last.has_loop_changes):
            last.versions += step.versions
        else:
            joined.append(step)
    return joined


def _find_unsaved(versions: list[Version]) -> set[int]:
    """The cells before these versions whose saves failed."""
    notes = "\n".join(note for version in versions for note in version.get("notes") or ())
    return set(map(int, re.findall(rf"\[(\d+)\]{GAP_MARK}", notes)))


def sources_up_to(ask: Ask, version: int) -> set[str]:
    """Of the cells that led to it."""
    return {earlier["cell"]["source"] for earlier in ancestors(ask, version) if not is_between_cells(earlier)}


def _are_related(ask: Ask, version: int, other: int) -> bool:
    """A mirror's versions may have higher numbers than those of a kernel that started without them."""
    if not other or other == version:
        return bool(other)
    line = {earlier["version"] for earlier in ancestors(ask, version)}
    return any(earlier["version"] in line for earlier in ancestors(ask, other))


def _find_repeats(versions: list[Version], sources: set[str], request: markers.Marker) -> set[int]:
    """The cells that a restarted kernel only ran again, as with "Run all". A time or a random split that
    they produce belongs to that other run."""
    repeats, is_repeat = set(), False
    for version in itertools.takewhile(lambda version: markers.read(version) is None, versions):
        if not is_between_cells(version):
            is_repeat = version["cell"]["source"] in sources and _count_of(version) not in request.rerun
        if is_repeat:
            repeats.add(version["version"])
    return repeats


def _split(versions: list[Version], savepoint: Version, base: int, request: markers.Marker,
           repeats: set[int]) -> list[Cells | Opening]:
    """Takes the versions oldest first. Returns a step for each save, which may cover several cells."""
    steps: list[Cells | Opening] = []
    own_starts, is_own = {savepoint["started"]}, False
    own_counts = {savepoint["execution_count"]}
    opened_at = None  # when this savepoint was opened, until its cell runs again
    covered: list[Version] = []
    for version in versions:
        marker = markers.read(version)
        if marker and marker.is_of_other_run(request):
            marker = None
        if marker is None and not is_between_cells(version):
            source = version["cell"]["source"]
            is_own = version["started"] in own_starts or source == savepoint["cell"]["source"]
            if is_own and version["started"] != opened_at:
                opened_at = None
        is_later = not is_own and version["version"] not in repeats
        if is_later:
            covered.append(version)
        if version.get("coalesced"):
            continue
        if covered:
            step = Cells(base, covered if is_later else [*covered, version], opened_at is not None)
            unsaved = _find_unsaved(step.versions)
            step.has_loop_changes = bool(unsaved) and unsaved <= own_counts
            steps.append(step)
        base, covered = version["version"], []
        if marker is None:
            continue
        own_starts.add(version["started"])
        own_counts.add(version["execution_count"])
        if marker.as_saved:
            steps.clear()
        for count in marker.rerun:
            _mark_rerun(steps, count)
        if marker.verb == markers.OPEN:
            steps.append(Opening())
            opened_at = version["started"] if marker.savepoint == savepoint["version"] else None
    return steps


def _last_with_state(ask: Ask, version: int) -> tuple[int, set[str]]:
    """Also returns the variables that the coalesced cells since then have used."""
    names: set[str] = set()
    for earlier in ancestors(ask, version):
        if not earlier.get("coalesced"):
            return earlier["version"], names
        names.update(earlier.get("reads", ()), earlier.get("writes", ()))
    return 0, names


def read(ask: Ask, savepoint: Version, head: int, request: markers.Marker) -> History:
    """`savepoint`: of the query "show". Raises NotResumable if a cell to run again is unknown."""
    later = list(itertools.takewhile(lambda each: each["version"] > savepoint["version"], ancestors(ask, head)))
    base = (later[-1]["parent"] or 0) if later else head
    later.reverse()
    repeats: set[int] = set()
    is_unrelated = bool(savepoint["parent"]) and not _are_related(ask, savepoint["parent"], base)
    if is_unrelated:
        repeats = _find_repeats(later, sources_up_to(ask, savepoint["parent"]), request)
    steps: list[Cells | Opening] = []
    if not request.as_saved:
        steps = _split(later, savepoint, _last_with_state(ask, base)[0], request, repeats)
    earlier = [count for count in request.rerun if not _mark_rerun(steps, count)]
    steps[:0] = [_find_earlier_cell(ask, head if request.as_saved else base, count) for count in earlier]
    parent, unsaved = _last_with_state(ask, savepoint["parent"] or 0)
    repeated = [count for each in later if each["version"] in repeats and (count := _count_of(each))]
    return History(parent, _joined(steps), bool(parent) and is_unrelated, unsaved, repeated)
