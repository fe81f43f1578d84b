"""Divides the versions since a savepoint into those of its own cell and those of later cells.

The cell may have been continued several times, with later cells in between. Each series of later cells is one
step, and the steps are applied to the savepoint in order.
"""

from __future__ import annotations

import bisect
import datetime
import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.records import markers
from reitos.state.common.record import GAP_MARK
from reitos.state.common.restored import counted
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
DRY_RUN = re.compile(r"%reitos +continue .*--dry-run.*")
PAGE_VERSIONS = 100
VERSIONS_MAX = 3000  # older cells are not replayed, and their variables count as given


def started_at(version: Version) -> float:
    """Returns the time.time() at which the version's cell started."""
    return datetime.datetime.fromisoformat(version["started"].replace("Z", "+00:00")).timestamp()


def _paged_ancestors(ask: Ask, number: int | None) -> Iterator[Version]:
    while number:
        page = ask("history", version=number, limit=PAGE_VERSIONS)[0]["versions"]
        yield from page
        number = page[-1]["parent"]


def line_up_to(ask: Ask, number: int | None) -> list[Version]:
    """Returns a version and its ancestors, oldest first."""
    return list(itertools.islice(_paged_ancestors(ask, number), VERSIONS_MAX))[::-1]


def before_run(line: list[Version], run: str) -> list[Version]:
    """Returns the versions from before the first attempt of a run that may have been continued since."""
    continued = [marker.savepoint for marker in map(markers.read, line) if marker and marker.run == run]
    if not continued:
        return line
    return [version for version in line if version["version"] < min(continued)]


def was_refused(cell: dict[str, Any]) -> bool:
    """Returns whether a cell could not continue, so that none of its source has run."""
    if "error_code" in cell:
        return cell["error_code"] in REFUSAL_CODES
    return str(cell.get("error", "")).startswith(RELEASED_REFUSALS)


def _has_only_planned(version: Version) -> bool:
    """Returns whether a version is that of a dry run, or of an attempt to continue that has stopped."""
    cell = version.get("cell", {})
    return was_refused(cell) or bool(DRY_RUN.fullmatch(cell.get("source", "").strip()))


def has_used_generator(version: Version) -> bool:
    """Returns whether the version's cell has seeded a global random generator, or drawn from one."""
    return any(name.endswith(" generator") for name in version.get("settings", ()))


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
        """The version that the cells have left."""
        return int(self.versions[-1]["version"])

    @property
    def has_gap(self) -> bool:
        """Versions were pruned. The cell's own may be among them, so its changes may be among these."""
        return any(version.get("gap") for version in self.versions)

    def executed(self) -> Iterator[Version]:
        """Yields the versions of the cells whose code has run."""
        cells = (version for version in self.versions if version["kind"] == "cell")
        return (version for version in cells if not was_refused(version["cell"]))

    def find_saves_around(self, cell: Version) -> tuple[int, int]:
        """Returns the nearest versions with state before and after a cell. A coalesced one has none itself."""
        saved = [self.base, *(each["version"] for each in self.versions if not each.get("coalesced"))]
        index = bisect.bisect_left(saved, cell["version"], 1)
        return saved[index - 1], saved[index]

    def assigned(self) -> set[str]:
        """Returns the variables that the cells may have assigned or deleted."""
        return {name for version in self.executed() for name in version.get("writes", ())}

    def touched(self) -> set[str]:
        """Returns the variables that the cells changed, other than those that a restore stores differently."""
        names = {name for version in self.versions for name in (*version["changed"], *version["removed"])
                 if name not in version.get("restored", ())}
        if self.has_loop_changes:
            read = {name for version in self.executed() for name in version.get("reads", ())}
            return {name for name in names if name.partition(".")[0] in read or ANYTHING in read}
        return names

    def has_assigned(self, name: str) -> bool:
        """Returns whether a cell that ran to its end has assigned the variable."""
        return any(version["status"] == "ok" and name in version.get("writes", ())
                   for version in self.executed())


class Opening:
    """A `%reitos open`, from which on the local variables of the frames have names."""


@dataclass
class History:
    """What has happened in the kernel since a savepoint."""

    parent: int  # the version from before the cell; 0 if it was the first
    steps: list[Cells | Opening] = field(default_factory=list)
    is_restarted: bool = False  # the kernel's state does not descend from the savepoint's
    # Of the coalesced cells between `parent` and the cell. No version has their values from before it.
    unsaved_before: set[str] = field(default_factory=set)
    repeated: list[int] = field(default_factory=list)  # the counts of the cells that only ran again
    reassigned: set[str] = field(default_factory=set)  # by those cells

    def merged_steps(self) -> list[Cells]:
        """Returns the steps whose changes are merged, rather than made by running their cells again."""
        return [step for step in self.steps if isinstance(step, Cells) and not step.must_rerun]


def _count_of(version: Version) -> int | None:
    return version["execution_count"] if version["kind"] == "cell" else None


def _mark_rerun(steps: list[Cells | Opening], count: int) -> bool:
    """Marks the last step that has cell [count] to run again, and returns whether there is one."""
    for step in reversed(steps):
        if isinstance(step, Cells) and count in map(_count_of, step.versions):
            step.must_rerun = True
            return True
    return False


def _find_earlier_cell(ask: Ask, version: int, count: int) -> Cells:
    """Returns a step that runs cell [count] from before `version`. Raises NotResumable if there is none."""
    for earlier in ancestors(ask, version):
        if _count_of(earlier) == count:
            return Cells(0, [earlier], must_rerun=True)
    raise NotResumable(message("no-later-cell", count=count))


def _can_join(first: Cells, second: Cells) -> bool:
    if first.must_rerun or second.must_rerun or first.has_loop_changes:
        return False
    return first.end == second.base


def _joined(steps: list[Cells | Opening]) -> list[Cells | Opening]:
    """Returns the steps, with consecutive cells as one, so that fewer versions are loaded."""
    joined: list[Cells | Opening] = []
    for step in steps:
        last = joined[-1] if joined else None
        if isinstance(last, Cells) and isinstance(step, Cells) and _can_join(last, step):
            last.versions += step.versions
        else:
            joined.append(step)
    return joined


def _find_unsaved(versions: list[Version]) -> set[int]:
    """Returns the counts of the cells before these versions whose saves failed."""
    notes = "\n".join(note for version in versions for note in version.get("notes") or ())
    return set(map(int, re.findall(rf"\[(\d+)\]{GAP_MARK}", notes)))


def sources_up_to(ask: Ask, version: int) -> set[str]:
    """Returns the sources of the cells that led to a version."""
    return {earlier["cell"]["source"] for earlier in ancestors(ask, version) if not is_between_cells(earlier)}


def _are_related(ask: Ask, version: int, other: int) -> bool:
    """Returns whether two versions have a common ancestor.

    Their numbers do not tell: a mirror's may be higher than those of a kernel that started without them.
    """
    if not other or other == version:
        return bool(other)
    line = {earlier["version"] for earlier in ancestors(ask, version)}
    return any(earlier["version"] in line for earlier in ancestors(ask, other))


def _find_repeats(versions: list[Version], sources: set[str], request: markers.Marker) -> set[int]:
    """Returns the versions of the cells that a restarted kernel only ran again, as with "Run all".

    A time or a random split that they produce belongs to that other run.
    """
    repeats = set()
    is_repeat = False
    for version in itertools.takewhile(lambda version: markers.read(version) is None, versions):
        if not is_between_cells(version):
            is_repeat = version["cell"]["source"] in sources and _count_of(version) not in request.rerun
        if is_repeat:
            repeats.add(version["version"])
    return repeats


class _Splitter:
    """Makes a step of each save by later cells. A coalesced save covers several cells.

    `base` is the version with state that precedes the first one, and `repeats` are versions to leave out.
    """

    def __init__(self, savepoint: Version, base: int, request: markers.Marker, repeats: set[int]) -> None:
        self._savepoint = savepoint
        self._base = base
        self._request = request
        self._repeats = repeats
        self._own_starts = {savepoint["started"]}  # of the attempts of the unfinished cell
        self._own_counts = {savepoint["execution_count"]}
        self._is_own = False  # the last cell was such an attempt
        self._opened_at: str | None = None  # when this savepoint was opened, until its cell runs again
        self._covered: list[Version] = []  # the later cells that the next save includes
        self._steps: list[Cells | Opening] = []

    def split(self, versions: list[Version]) -> list[Cells | Opening]:
        """Returns the steps for the versions, which are given oldest first."""
        for version in versions:
            marker = markers.read(version)
            if marker and marker.is_of_other_run(self._request):
                marker = None
            if marker is None and not is_between_cells(version):
                self._on_cell(version)
            is_later = not self._is_own and version["version"] not in self._repeats
            if is_later:
                self._covered.append(version)
            if version.get("coalesced"):
                continue
            self._on_save(version, is_later)
            if marker:
                self._on_marker(version, marker)
        return self._steps

    def _on_cell(self, version: Version) -> None:
        if self._is_own and _has_only_planned(version):
            return
        has_own_source = version["cell"]["source"] == self._savepoint["cell"]["source"]
        self._is_own = has_own_source or version["started"] in self._own_starts
        if self._is_own and version["started"] != self._opened_at:
            self._opened_at = None

    def _on_save(self, version: Version, is_later: bool) -> None:
        if self._covered:
            versions = self._covered if is_later else [*self._covered, version]
            unsaved = _find_unsaved(versions)
            self._steps.append(Cells(self._base, versions, is_on_savepoint=self._opened_at is not None,
                                     has_loop_changes=bool(unsaved) and unsaved <= self._own_counts))
        self._base = version["version"]
        self._covered = []

    def _on_marker(self, version: Version, marker: markers.Marker) -> None:
        """Repeats the choices of an earlier command."""
        self._own_starts.add(version["started"])
        self._own_counts.add(version["execution_count"])
        if marker.as_saved:
            self._steps.clear()
        for count in marker.rerun:
            _mark_rerun(self._steps, count)
        if marker.verb == markers.OPEN:
            self._steps.append(Opening())
            self._opened_at = version["started"] if marker.savepoint == self._savepoint["version"] else None


def _last_with_state(ask: Ask, version: int) -> tuple[int, set[str]]:
    """Returns the last version up to this one that has state, and the variables that cells have used since."""
    names: set[str] = set()
    if version and not ask("show", version=version)[0].get("coalesced"):
        return version, names  # "history" would also need its parent, which a failover may have lost
    for earlier in ancestors(ask, version):
        if not earlier.get("coalesced"):
            return earlier["version"], names
        names.update(earlier.get("reads", ()), earlier.get("writes", ()))
    return 0, names


def _discount_trial_loads(ask: Ask, savepoint: Version, versions: list[Version]) -> None:
    """Marks as restored the variables that the save after a stop or dry run has only stored differently.

    That save rewrites everything. What had really changed is in the marker that the attempt has abandoned.
    """
    stops = list(filter(_has_only_planned, versions))
    if not stops:
        return
    count = versions[-1]["version"] - savepoint["version"]
    abandoned = {(entry["started"], entry["parent"]): entry["version"]
                 for entry in ask("log", limit=count)[0]["versions"] if markers.read(entry)}
    for stop in stops:
        if number := abandoned.get((stop["started"], stop["parent"])):
            marker = ask("history", version=number, limit=1)[0]["versions"]
            stop["restored"] = set(stop["changed"]) - Cells(0, marker).touched()
        elif stop["parent"] == savepoint["parent"]:  # nothing had happened, so there was no marker
            stop["restored"] = set(stop["changed"])


def read(ask: Ask, savepoint: Version, head: int, request: markers.Marker) -> History:
    """Returns the history from a savepoint, as the query "show" describes it, to the version `head`.

    Raises NotResumable if a cell to run again is unknown.
    """
    later = list(ancestors(ask, head, after=savepoint["version"]))
    base = (later[-1]["parent"] or 0) if later else head
    later.reverse()
    _discount_trial_loads(ask, savepoint, later)
    repeats: set[int] = set()
    is_unrelated = bool(savepoint["parent"]) and not _are_related(ask, savepoint["parent"], base)
    if is_unrelated:
        repeats = _find_repeats(later, sources_up_to(ask, savepoint["parent"]), request)
    steps: list[Cells | Opening] = []
    if not request.as_saved:
        steps = _Splitter(savepoint, _last_with_state(ask, base)[0], request, repeats).split(later)
    earlier = [count for count in request.rerun if not _mark_rerun(steps, count)]
    steps[:0] = [_find_earlier_cell(ask, head if request.as_saved else base, count) for count in earlier]
    parent, unsaved = _last_with_state(ask, savepoint["parent"] or 0)
    repeated = [count for each in later if each["version"] in repeats and (count := _count_of(each))]
    reassigned = Cells(0, [each for each in later if each["version"] in repeats]).assigned()
    return History(parent, _joined(steps), bool(parent) and is_unrelated, unsaved, repeated, reassigned)


def find_acceptance(ask: Ask, savepoint: int) -> tuple[Version, markers.Edits] | None:
    """Returns the marker with which the user accepted a plan for the savepoint, and the edits in it.

    Returns None if there is none, or if another cell has changed a variable since.
    """
    starts: set[str] = set()  # of the cells that have changed one
    for version in ancestors(ask, ask("log", limit=0)[0]["head"], after=savepoint):
        if marker := markers.read(version):
            if marker.savepoint != savepoint or starts - {version["started"]}:
                return None
            return (version, marker.accepted) if marker.accepted else None
        if version["kind"] == "cell" and not was_refused(version["cell"]):
            if any(map(counted, Cells(0, [version]).touched())):
                starts.add(version["started"])
    return None
