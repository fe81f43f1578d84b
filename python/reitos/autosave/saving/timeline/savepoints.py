"""Finds the savepoint to offer or continue from, and releases those whose work is finished."""

from __future__ import annotations

import contextlib
import datetime
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from reitos.autosave.files.checks import evidence
from reitos.autosave.files import file_clock
from reitos.autosave.files.gaps import Gap
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.frames.transcript import Transcript
from reitos.autosave.records import markers, verdict, ways
from reitos.autosave.records.command import INEXACT, is_command
from reitos.autosave.records.savepoint import Details
from reitos.autosave.saving.timeline.execution import (
    Ask,
    Execution,
    GoingBack,
    key_of,
    left_name,
    savepoint_names,
)
from reitos.resources import resource_requests
from reitos.state.common import continue_options
from reitos.state.common.timeline import Point
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Link, Refusal
from reitos.state.objects import open_files
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.records.fork_point import ForkPoint

ANCESTORS_MAX = 10_000


def quote_command(command: str) -> str:
    quoted = " and then ".join(f"`{line}`" for line in command.splitlines())
    return quoted + " in one cell" * ("\n" in command)


def describe_failure(why: str) -> str:
    """Why there is no savepoint, if saves were failing."""
    return message("saves-were-failing", why=why)


class Resize(NamedTuple):
    """Says that the rank `rank` of a job of `size` continues from another number of ranks."""

    parts: list[tuple[str | None, int]]  # each old rank's lineage, or None for this process's own, and version
    rank: int
    size: int

    @property
    def source(self) -> int:
        """The old rank whose values this one takes."""
        return min(self.rank, len(self.parts) - 1)


@dataclass
class Autosave(Details):
    """A stored savepoint, with its place in the history and what the user has chosen to do with it."""

    version: int
    parent: int | None  # the state before the cell
    source: str
    count: int
    time: str
    name: str = ""  # see savepoint_names(); only the key of an earlier one; empty once nothing keeps it
    previous: int | None = None  # the version of the execution's savepoint before it
    cell_id: str = ""  # in the notebook, if the client sent it
    needs_number: bool = False  # other work has followed it, which a bare `%reitos continue` must not replace
    is_opened: bool = False  # `%reitos open` has loaded it
    accepts_inexact: bool = False  # the user has given that option
    later: Autosave | None = None  # an inexact savepoint of the same execution
    is_earlier: bool = False  # its run has a later one, or has finished, so to continue from it is to go back
    point: Point | None = None  # in the timeline, if it is the last of its series
    fork: ForkPoint | None = None  # it is another run's, and `version` is in that run's history
    resize: Resize | None = None

    @classmethod
    def read(cls, ask: Ask, version: int) -> Autosave:
        shown = ask("show", version=version)[0]
        details = Details.from_record(shown)
        if details is None:
            raise Refusal(message("not-a-savepoint", version=version))
        started = datetime.datetime.fromisoformat(shown["started"].replace("Z", "+00:00"))
        saved = (started + datetime.timedelta(seconds=shown["seconds"])).astimezone()
        same_day = saved.date() == datetime.date.today()
        log = ask("log", limit=0)[0]
        names, timeline = log.get("autosaves") or {}, log.get("timeline") or {}
        point_name = next((name for name in timeline if timeline[name] == version), "")
        key = key_of(next((name for name in names if names[name] == version), point_name))
        name = _name_as_last(names, key, version)
        point = Point.parse(point_name)
        if point and point.later_among(map(Point.parse, timeline)):
            point = None
        earlier = [names[other] for other in savepoint_names(key)[:2] if names.get(other, version) < version]
        return cls(**vars(details), version=version, parent=shown["parent"], source=shown["cell"]["source"],
                   count=shown["execution_count"], cell_id=shown.get("cell_id", ""),
                   time=saved.strftime("%H:%M" if same_day else "%Y-%m-%d %H:%M"),
                   name=name or key, previous=max(earlier, default=None), is_earlier=not name, point=point)

    def find_verdict(self) -> verdict.Verdict | None:
        """Returns the latest verdict on its run. Another machine knows only the one in the savepoint."""
        return verdict.stored.read(key_of(self.name)) or self.recorded_verdict

    def find_failure(self) -> str | None:
        """Returns why it is not offered, if it or an earlier savepoint of its run has failed."""
        if self.obstacle and not self.inexact:
            return None  # only its variables are offered
        found = self.find_verdict()
        if found and found.state == verdict.FAILED and found.version <= self.version:
            return found.why
        return None

    def describe_set_up(self, is_live: bool = False) -> str:
        """Returns what runs again if it is rebuilt, or else "". With `is_live`, its objects are still there."""
        if self.gaps:
            return ways.describe_set_up(ways.name_cells("", () if is_live else self.gaps.cells))
        found = self.find_verdict()
        return ways.describe_set_up(found.why) if found and found.rebuilds else ""

    def without_rebuilding(self) -> Autosave:
        """Returns a savepoint with gaps as what it is to a restore: an inexact one, or only variables."""
        assert self.gaps is not None
        why = self.gaps.why
        return replace(self, gaps=None, obstacle=why, inexact=why if self.gaps.is_inexact else None)

    def accepting_inexact(self) -> Autosave:
        """What `--inexact` continues from."""
        chosen = self.later or self
        return replace(chosen, obstacle=None if chosen.inexact else chosen.obstacle, accepts_inexact=True,
                       needs_number=self.needs_number)

    @property
    def command(self) -> str:
        """The cell that continues it, with the same resources."""
        request = None if self.obstacle and not self.inexact else resource_requests.request_line(self.source)
        command = "%reitos continue" + f" {self.version}" * self.needs_number
        command += f" {INEXACT}" * self.accepts_inexact
        return f"{request}\n{command}" if request else command

    def is_repeated_by(self, source: str, cell_id: str) -> bool:
        """Returns whether this code is the savepoint's cell, perhaps with corrections."""
        if source == self.source:
            return True
        is_other_cell = bool(cell_id and self.cell_id) and cell_id != self.cell_id
        return not is_other_cell and _is_edit(self.source, source)

    def describe(self) -> str:
        return f"its savepoint from {self.time}, {self.where}"

    def previous_hint(self) -> str:
        """Returns the advice for when it cannot be loaded, or an empty string."""
        if self.previous is None:
            return ""
        recorded = self.recorded_verdict
        if recorded and recorded.state == verdict.FAILED:  # the previous one has the same defect
            return ""
        return message("try-previous-savepoint", version=self.previous)

    def quoted_command(self) -> str:
        return quote_command(self.command)

    def offer(self) -> str:
        if failure := self.find_failure():
            retry = replace(self.accepting_inexact() if self.inexact else self, needs_number=True)
            return message("offer-withdrawn", savepoint=self.describe(), why=failure,
                           command=retry.quoted_command())
        command = self.quoted_command()
        if self.needs_number:
            return message("offer-earlier-run", command=command, count=self.count)
        if self.obstacle and self.inexact:
            command = self.accepting_inexact().quoted_command()
            return message("offer-inexact", command=command, savepoint=self.describe(), why=self.inexact)
        if self.later and not self.later.find_failure():
            return message("offer-exact-or-later", command=command, savepoint=self.describe(), option=INEXACT,
                           time=self.later.time, why=self.later.inexact)
        if self.obstacle:
            return message("offer-variables", command=command, savepoint=self.describe())
        if set_up := self.describe_set_up():
            return message("offer-rebuilding", command=command, savepoint=self.describe(), set_up=set_up)
        return message("offer-continue", command=command, savepoint=self.describe())


def _name_as_last(names: dict[str, int], key: str, version: int) -> str:
    """The name of the execution's last exact savepoint, or of its snapshot, if that is `version`."""
    *exact, snapshot = savepoint_names(key)
    last = max(exact, key=lambda name: names.get(name, 0))
    return next((name for name in (last, snapshot) if names.get(name) == version), "")


def current_names(ask: Ask) -> dict[str, int]:
    return ask("log", limit=0)[0].get("autosaves") or {}


def find_named(ask: Ask, name: str) -> Autosave:
    version = current_names(ask).get(name)
    if version is None:
        raise Refusal(message("savepoint-expired"))
    return Autosave.read(ask, version)


def find_all(ask: Ask, finished: set[str]) -> list[Autosave]:
    """The best savepoint of each unfinished execution, latest first. A resumable one beats a later snapshot.

    Raises Refusal if the first cannot be read: skipping it would silently continue from older state.
    """
    names = current_names(ask)
    found: list[Autosave] = []
    for key in dict.fromkeys(map(key_of, sorted(names, key=names.__getitem__, reverse=True))):
        if key in finished:
            continue
        *resumable, snapshot = (names.get(name, 0) for name in savepoint_names(key))
        for version in filter(None, [*sorted(resumable, reverse=True), snapshot]):
            try:
                found.append(Autosave.read(ask, version))
                with contextlib.suppress(Refusal):  # the exact one is still right
                    if snapshot > version and (later := Autosave.read(ask, snapshot)).inexact:
                        found[-1].later = later
                break
            except Refusal as error:
                if not found and not error.is_absence:
                    raise Refusal(message("savepoint-unreadable", version=version, why=error)) from error
    return found


def find_previous(ask: Ask, key: str) -> Autosave | None:
    """Returns the older of an execution's two resumable savepoints as if it were the last, or None."""
    names = current_names(ask)
    own = sorted(names.keys() & savepoint_names(key)[:2], key=names.__getitem__)
    if len(own) < 2:
        return None
    return replace(Autosave.read(ask, names[own[0]]), name=own[0], is_earlier=False, previous=None, point=None)


def find_chosen(ask: Ask, latest: Autosave | None) -> Autosave | None:
    """The savepoint that was continued or opened after `latest`, if any. Its parent is then the marker."""
    pending = markers.find_pending(ask("log", limit=ANCESTORS_MAX)[0], latest.version if latest else 0)
    if pending is None:
        return latest
    version, marker = pending
    try:
        is_latest = latest is not None and latest.version == marker.savepoint
        found = latest if latest and is_latest else Autosave.read(ask, marker.savepoint)
    except Refusal as error:
        if not error.is_absence:
            raise
        return latest
    return replace(found, parent=version, is_opened=marker.verb == markers.OPEN)


def belongs_to_head(ask: Ask, autosave: Autosave) -> bool:
    """False after a restart, unless the kernel is still empty: continuing would then replace unrelated work."""
    log = ask("log", limit=ANCESTORS_MAX)[0]
    parents, version = {entry["version"]: entry["parent"] for entry in log["versions"]}, log["head"]
    while version is not None and version != autosave.parent:
        version = parents.get(version)
    return log["head"] is None or version == autosave.parent


def _is_edit(old: str, new: str) -> bool:
    """False if the cell now has other code."""
    old_words, new_words = (set(re.findall(r"\w+", source)) for source in (old, new))
    return 2 * len(old_words & new_words) >= len(old_words | new_words)


class Savepoints:
    """Used by the main thread. The daemon expires the savepoints that are never released."""

    def __init__(self, link: Link, cells: CellTracker, saver: Saver, files: WrittenFiles) -> None:
        self._link, self._cells, self._saver, self.files = link, cells, saver, files
        verdict.stored.keep_in(files.data)
        self.offered: Autosave | None = None  # after a crash or stop, until its cell saves again or finishes
        self.running: Execution | None = None
        self.unfinished: Execution | None = None  # the last one that failed after a savepoint
        self._continued: Execution | None = None  # the last one that ended with a verification
        self.interrupted_by_stop = False  # from any thread: a cell that catches this interrupt has not finished
        self.has_stopped_early = False  # the cell that is ending has not finished, even if it succeeds
        self.has_just_finished = False  # the last cell had a savepoint, and succeeded
        # Of the last cell with a savepoint: its start, its key, and how long its earlier attempts have worked.
        self._last_run: tuple[object, str, float] = None, "", 0.0
        self.live_key = ""  # of the last execution that has saved and then stopped in this process
        self.lost_key = ""  # of the execution that the previous process was running, whose cell may be edited
        self.why_none = ""  # a sentence on the last cell that was lost or failed, if it could take no savepoint
        self.name_default: Callable[[], str | None] = lambda: None  # a version, for a bare `%reitos continue`
        self.gather: evidence.Gather = evidence.alone  # a job's rank replaces it
        self._is_continued = False
        self._offered_before: Autosave | None = None  # the running cell continued
        self._is_overtaken = False  # the latest savepoint is not that of the latest long or lost cell
        self._sources: dict[str, str] = {}  # of the unfinished executions that this process knows, by key
        self._finished: set[str] = set()  # keys that the next save releases

    # ---- retention ----

    def begin(self, continued: Autosave | None, transcript: Transcript | None,
              cell_id: str | None) -> Execution:
        execution = Execution(self._cells, self.files, self._saver.status_changed.emit,
                              continued.name if continued else "", transcript)
        execution.cell_id = cell_id or ""
        execution.gather = self.gather
        self.running, self._is_continued = execution, continued is not None
        earlier_key = execution.key if continued else self._find_repeated(execution)
        self.files.begin(execution.source, earlier_key)
        if continued:
            self._offered_before = self.offered
            if continued.is_earlier:
                execution.going_back = GoingBack(self._link.ask, continued.version)
            elif continued.point:
                execution.timeline.extend(continued.point, is_exact=not continued.inexact)
            self.offered, open_files.reopening = continued, open_files.Reopening(self.files.locate)
            execution.inexact = continued.inexact
            execution.caveat = continued.caveat
            if not continued.inexact:
                execution.where, execution.time = continued.where, continued.time
            execution.continued_from = continued.version
            self._saver.status_changed.emit()
        else:
            if earlier_key:  # nobody knows when that execution started, and the cell now repeats its work
                now = file_clock.barrier()
                self.files.add_gap(Gap(0, now, status_start_ns=now, repeated_end_ns=now))
            self.files.watch()
        return execution

    @contextlib.contextmanager
    def on_trial(self) -> Iterator[None]:
        """Surrounds the begin() and end() of a dry run, which must leave the offers as they are."""
        before = self.offered, self._is_overtaken, self.why_none, dict(self._sources)
        last_run = self._last_run
        try:
            yield
        finally:
            self.offered, self._is_overtaken, self.why_none, self._sources = before
            self._last_run = last_run
            self._saver.status_changed.emit()

    def _find_repeated(self, execution: Execution) -> str:
        """The key of the unfinished execution whose cell starts again, perhaps with corrections, or ""."""
        source = execution.source
        for earlier in self.unfinished, self.offered:
            if earlier is None:
                continue
            is_same_cell = "" != execution.cell_id == earlier.cell_id
            if earlier.source == source or is_same_cell and _is_edit(earlier.source, source):
                return earlier.key if isinstance(earlier, Execution) else key_of(earlier.name)
        return ""

    def end(self, succeeded: bool) -> None:
        execution, self.running, open_files.reopening = self.running, None, None
        assert execution is not None
        finished = succeeded and not self.interrupted_by_stop and not self.has_stopped_early
        self.has_stopped_early = False
        if execution.verification:
            self._continued = execution
        elif execution.has_saved:
            self._continued = None
        if execution.has_saved or self._is_continued:
            self._last_run = execution.began, execution.key, execution.loaded_work or 0.0
        repeated = "" if self._is_continued else self._find_repeated(execution)
        # An edited cell that finishes may be a short trial, so it releases nothing of the earlier run.
        self.files.end(finished, repeated if self._sources.get(repeated) != execution.source else "")
        if execution.going_back and not execution.going_back.is_done:  # it was refused
            self.offered = self._offered_before
            return
        if execution.going_back:
            self.unfinished = None
            self._finished.discard(execution.key)
        has_savepoint = execution.has_saved or self._is_continued
        self.has_just_finished = has_savepoint and finished
        if execution.verdict and (finished or not has_savepoint):
            with self.files.unobserved():
                verdict.stored.remove(execution.key)
        if has_savepoint or execution.obstacle or execution.verdict:
            self.why_none = "" if has_savepoint or finished else execution.describe()
        if has_savepoint:
            self._sources[execution.key] = execution.source
            self._is_overtaken = finished
        elif execution.has_provisional:
            self._finished.add(execution.key)
        if finished:
            if self.unfinished and self.unfinished.key == execution.key:  # its source may have been corrected
                self.unfinished = None
            self._release(execution.source)
        elif execution.has_saved:
            self.offered, self.unfinished = None, execution
            self.live_key = execution.key
        elif not has_savepoint and execution.source in self._sources.values():  # a rerun that failed early
            self._is_overtaken = True
            if self.offered and self.offered.source == execution.source:
                self.offered.needs_number = True

    def _release(self, source: str) -> None:
        """A cell has finished, so its earlier attempts are obsolete too."""
        for key in [key for key in self._sources if self._sources[key] == source]:
            del self._sources[key]
            self._finished.add(key)
        if self.offered and self.offered.source == source:
            self.offered = None
        if self.unfinished and self.unfinished.source == source:
            self.unfinished = None

    def on_snapshot_restored(self, autosave: Autosave, has_locals: bool) -> None:
        """Its variables become an ordinary version. Local ones do not, so their savepoint stays protected."""
        if autosave.is_earlier:
            return
        if has_locals:
            self._is_overtaken = True
        elif autosave.previous is None:
            self._finished.add(key_of(autosave.name))
        self.offered = self.unfinished = None

    @property
    def has_unfinished(self) -> bool:
        """Whether this process knows an execution that has a savepoint and has not finished."""
        return bool(self.offered or self.unfinished or self._sources)

    @property
    def has_released(self) -> bool:
        """Whether the next save releases savepoints."""
        return bool(self._finished)

    def unfinished_keys(self) -> set[str]:
        """Of the notebook's executions that have a savepoint. Raises Refusal and Closed."""
        return {*map(key_of, current_names(self._link.ask)), *self._sources} - self._finished

    @property
    def has_ended_run(self) -> bool:
        """Whether a cell with a savepoint has ended in this process."""
        return bool(self._last_run[1])

    def identify_cell(self, began: object) -> tuple[str, float]:
        """Returns the key of the cell that has just ended, given its start, and its earlier attempts' seconds.

        The key is "" if the cell has no savepoint.
        """
        start, key, seconds = self._last_run
        return (key, seconds) if start == began else ("", 0.0)

    def retire_with(self, record: Any) -> None:
        """The save that holds the finished work releases its savepoints, so a crash cannot lose both."""
        if record.error is None and self._finished and self.running is None:
            record.autosave_names = {name: False for key in self._finished
                                     for name in (*savepoint_names(key), left_name(key))}
            self._finished.clear()

    # ---- offers; `%reitos continue` asks the daemon again, and reports its errors ----

    def on_crash(self, crashed_ns: int | None) -> None:
        self.files.on_crash(crashed_ns)

    def _find_latest(self, ask: Ask) -> Autosave | None:
        found = find_all(ask, self._finished)
        self._sources.update((key_of(autosave.name), autosave.source) for autosave in found)
        return find_chosen(ask, found[0] if found else None)

    def find_offer(self, lost: tuple[int, int, str], version: int | None) -> Autosave | None:
        """After a crash. lost: the first and last lost cell, and the start of the last one's source."""
        ask, (first, last, source) = self._link.ask, lost
        self.offered = None
        with contextlib.suppress(Refusal, Closed):
            found = self._find_latest(ask)
            self._is_overtaken = True
            # After a failover, the source is that of the request, before on_request() has replaced it.
            is_same_cell = found and (found.source.startswith(source) or is_command(source)
                                      or "" != self.lost_key == key_of(found.name))
            if found and is_same_cell and belongs_to_head(ask, found):
                # A continued cell has a new count, and starts from the same version.
                is_same_start = (found.parent or None) == version and first in (found.count, last)
                found.needs_number = found.count != last and not is_same_start
                self.offered = found
        return self.offered

    def find_unfinished(self, version: int | None) -> Autosave | None:
        """After a resume: the savepoint of a cell that started from `version` and did not end."""
        with contextlib.suppress(Refusal, Closed):
            found = self._find_latest(self._link.ask)
            self.offered = found if found and (found.parent or None) == version else None
        return self.offered

    def find_interrupted(self, version: int) -> Autosave | None:
        """After a resume: the savepoint of the interrupted cell that left `version`."""
        ask = self._link.ask
        with contextlib.suppress(Refusal, Closed):
            found = self._find_latest(ask)
            self._is_overtaken = True
            if found and belongs_to_head(ask, found):
                shown = ask("show", version=version)[0]
                if shown["cell"]["source"] == found.source:
                    is_same_start = found.parent == shown["parent"]
                    found.needs_number = found.count != shown["execution_count"] and not is_same_start
                    self.offered = found
        return self.offered

    def choose(self, version: str | None, accepts_inexact: bool) -> Autosave | None:
        """For `%reitos continue [VERSION] [--inexact]`."""
        found = self._choose(version or self.name_default())
        if found and found.gaps:
            if not ways.is_allowed(continue_options.REBUILD) or accepts_inexact and found.gaps.is_inexact:
                found = found.without_rebuilding()
        if found and (accepts_inexact or continue_options.INEXACT in continue_options.chosen()):
            return found.accepting_inexact()
        return found

    def _choose(self, version: str | None) -> Autosave | None:
        ask = self._saver.ask
        if version is not None:
            return Autosave.read(ask, int(version))
        found = self._find_latest(ask)
        if found is None or found.is_opened:
            return found
        needs_number = self._is_overtaken
        if self.offered and self.offered.version == found.version:
            needs_number = self.offered.needs_number
        if not belongs_to_head(ask, found):
            owner = "an earlier run of this kernel"
        elif needs_number:
            owner = f"the earlier run [{found.count}]"
        else:
            return found
        raise Refusal(message("savepoint-of-earlier-run", time=found.time, owner=owner, version=found.version))

    def find_continued(self) -> Execution | None:
        """Returns the execution with the latest verification, unless another has taken a savepoint since."""
        running = self.running
        if running and running.verification:
            return running
        return None if running and running.has_saved else self._continued

    def status(self) -> list[str]:
        """For `%reitos status`, which may itself be the running cell."""
        executions = [self.running, self.unfinished]
        lines = [each.describe() for each in executions if each and each.has_status]
        if self.offered and not lines:
            lines.append(f"Cell [{self.offered.count}] did not finish. {self.offered.offer()}.")
        if continued := self.find_continued():
            lines.append(continued.describe_verification())
        return lines
