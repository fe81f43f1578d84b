"""One execution of a cell: the names of its savepoints, their files, and whether it could continue."""

from __future__ import annotations

import collections
import contextlib
import enum
import os
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from reitos.autosave.checking.reach.obstacles import Inexact
from reitos.autosave.files.checks import evidence, state_files, unsaved_time
from reitos.autosave.files.checks.outputs import Outputs
from reitos.autosave.files.rewind import list_files
from reitos.autosave.files.stored import Written
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.frames import progress
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.transcript import Transcript
from reitos.autosave.records import markers
from reitos.autosave.records.savepoint import Details
from reitos.autosave.records.verdict import FAILED, Verdict, advise
from reitos.state.common import continue_options, deviations, native_files
from reitos.state.common.event import Event
from reitos.state.common.host import Host
from reitos.state.common.record import Savepoint, moment
from reitos.state.common.timeline import Point, Timeline
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.daemon.save_queue import Save
from reitos.state.objects import compressed_logs, open_files
from reitos.state.saving.cell_tracker import CellTracker
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.records.verification import Verification
    from reitos.autosave.records.ways import Gaps

Ask = Callable[..., tuple[dict[str, Any], list[int]]]

TAG = "before-going-back"
VERSIONS_SEARCHED = 200  # by GoingBack, for the variables from before it


def savepoint_names(key: str) -> tuple[str, str, str]:
    """Under which the daemon keeps an execution's two resumable savepoints, used in turn, and its snapshot.

    An inexact savepoint takes the place of the snapshot, so it never replaces an exact one.
    Release d2ba73c7 used the first and the last, with a digest of the source as the key.
    """
    return key, key + "-other", key + "-snapshot"


def left_name(key: str) -> str:
    """Of the savepoint that was the last when the execution went back. Nothing offers it."""
    return key + "-left"


def key_of(name: str) -> str:
    return name.partition("-")[0]


class GoingBack:
    """Makes the earlier savepoint `version` the last of its run, and keeps the later results.

    It happens once the savepoint and its files are in place, so a refusal changes nothing. The run is
    unfinished from then on, and continues from that savepoint even if it fails before its next one. The
    savepoint that was the last stays protected until the run finishes. The variables of a run that had
    finished get a tag: they may exceed the size limit of the history, and would then be pruned at once.

    If the daemon does not answer, the cell still continues, and the notice says what is not protected.
    """

    def __init__(self, ask: Ask, version: int) -> None:
        self._ask, self._version = ask, version
        self.is_done = False

    def complete(self, key: str, name: str) -> str:
        """name: the one of savepoint_names(key) that the savepoint takes. Returns a notice."""
        assert name in savepoint_names(key)
        self.is_done = True
        try:
            log = self._ask("log", limit=VERSIONS_SEARCHED)[0]
            present = self._find_present(log)
            last = self._move_names(log.get("autosaves") or {}, key, name)
            if present and not last:
                self._ask("tag", name=TAG, version=present)
        except (Refusal, Closed) as error:
            return message("going-back-unrecorded", why=error, version=self._version)
        places = []
        if present:
            places.append(f"version {present}" + f" (tag {TAG})" * (not last))
        if last:
            places.append(f"savepoint {last}")
        return message("went-back", places=" and ".join(places) or "the versions of `%reitos log`")

    def on_opened(self, key: str) -> list[str]:
        """Returns notices. An unfinished run needs no tag, because its last savepoint is protected."""
        try:
            log = self._ask("log", limit=VERSIONS_SEARCHED)[0]
            present = self._find_present(log)
            if not present or not set(savepoint_names(key)).isdisjoint(log.get("autosaves") or {}):
                return []
            self._ask("tag", name=TAG, version=present)
        except (Refusal, Closed) as error:
            return [message("going-back-unrecorded", why=error, version=self._version)]
        return [message("went-back", places=f"version {present} (tag {TAG})")]

    def _find_present(self, log: dict[str, Any]) -> int:
        """The marker with the variables from before any opening of savepoints and this continuing, or 0."""
        entries = {entry["version"]: entry for entry in log["versions"]}
        entry, present = entries.get(log["head"]), 0
        while entry and entry["version"] > self._version:
            if marker := markers.read(entry):
                is_this_attempt = marker.savepoint == self._version and entry["version"] == log["head"]
                if marker.verb == markers.CONTINUE and not is_this_attempt:
                    break
                present = entry["version"]
            entry = entries.get(entry["parent"])
        return present

    def _move_names(self, names: dict[str, int], key: str, name: str) -> int:
        """Returns the run's last savepoint, or 0 if it had finished. Each step leaves it continuable."""
        own = [each for each in savepoint_names(key) if each in names]
        last = max((names.get(each, 0) for each in (*own, left_name(key))), default=0)
        if last:
            try:
                self._ask("autosave", name=left_name(key), version=last)
            except Refusal as error:
                if not error.is_absence:
                    raise
                last = 0  # it has expired, or was erased
        self._ask("autosave", name=name, version=self._version)
        for other in own:
            if other != name:
                self._ask("autosave", name=other)
        return last


class Ranks(Protocol):
    """The processes that must save together with this one; see reitos.script.ranks."""

    def may_meet(self) -> bool:
        """Returns whether meet() is worth a try at this boundary. It does not wait for other ranks."""

    def works_alone(self) -> bool:
        """Returns whether this rank's present loop seems to issue no collectives."""

    def meet(self) -> bool:
        """Returns whether all ranks save at this boundary. If they do, part() must follow."""

    def find_obstacle(self) -> str | None:
        """Returns why the ranks cannot continue from the savepoint that they are taking, or None."""

    def part(self, is_resumable: bool) -> bool:
        """Reports this rank's save to the others. Returns whether all have taken an exact savepoint."""

    def prepare_repeat(self) -> None:
        """Lets this rank save once more in the same round. It replaces part()."""

    def require_set_up(self, library: str) -> bool:
        """Records that only the set-up can make a library's state. Returns False if the job is not rebuilt."""

    def agree_to_load(self, is_last: bool) -> bool:
        """Returns whether all ranks end their set-up here. If not, raises NotResumable at the last loop."""

    def agree_on_further_steps(self, ties: list[str], seconds: float) -> bool:
        """Returns whether all ranks go on after their last savepoint. All that ask within `seconds` agree."""

    def exchange_for_pause(self, topic: str, value: object, seconds: float) -> list[Any]:
        """Waits for the values of all ranks, during any stop. A late rank's is None."""

    def can_save(self) -> bool:
        """Returns whether all ranks may still take a savepoint."""

    def can_step_aside(self) -> bool:
        """Returns whether one launcher has started all ranks, and they still save."""

    def share_verification(self, record: dict[str, Any]) -> list[dict[str, Any]] | None:
        """Publishes this rank's result without waiting. Returns those of all ranks, if it was the last."""


class WorkClock:
    """How long an execution has run, over all its attempts. Its savepoints carry this; see spared_work.py."""

    def __init__(self) -> None:
        self.is_counted = True  # false in a job's ranks other than the first, which run at the same time
        self._seconds = self._continued_at = 0.0
        self._since: float | None = time.monotonic()  # None while it is stopped

    @property
    def seconds(self) -> float:
        """Returns the reading at the last savepoint or wait."""
        return self._seconds

    def read(self) -> float:
        """Returns the present reading. For any thread."""
        seconds, since = self._seconds, self._since
        return seconds if since is None else seconds + time.monotonic() - since

    def capture(self) -> dict[str, float] | None:
        assert self._since is None
        return {"seconds": self._seconds, "continued_at": self._continued_at} if self.is_counted else None

    def resume(self, captured: dict[str, float] | None) -> None:
        """Older savepoints have no reading."""
        self._seconds = self._continued_at = captured["seconds"] if captured else 0.0
        self._since = time.monotonic()

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """Surrounds savepoints, and waits for commands, which have clocks of their own."""
        if self._since is None:
            yield
            return
        self._seconds += time.monotonic() - self._since
        self._since = None
        try:
            yield
        finally:
            self._since = time.monotonic()


class Standing(NamedTuple):
    """The fields of an Execution that describe its last savepoints."""

    last_name: str
    last_log: str
    where: str | None
    time: str
    inexact: str | None
    caveat: str | None
    writable_files: list[str]
    timeline: Timeline
    exact_log: str | None  # a folder
    last_taken: tuple[float, dict[str, Any]] | None


class Worth(enum.IntEnum):
    """A deferred savepoint gives way only to one that is worth at least as much."""

    SNAPSHOT = enum.auto()
    INEXACT = enum.auto()
    EXACT = enum.auto()

    @classmethod
    def of(cls, obstacle: str | None) -> Worth:
        if obstacle is None:
            return cls.EXACT
        return cls.INEXACT if isinstance(obstacle, Inexact) else cls.SNAPSHOT


class Execution:
    """A cell that continues from the savepoint called `name` belongs to the execution that took it.

    The parts of the running cell publish their results here, for its status and its savepoints: Protection
    `verdict` and `loaded`, Rebuilding `gaps`, Divergence `divergence`, and Witnessing `verification`.
    """

    def __init__(self, cells: CellTracker, files: WrittenFiles, on_change: Callable[[], None],
                 name: str = "", transcript: Transcript | None = None) -> None:
        self.source, self.began, self.count = cells.source, cells.began, cells.count
        self._cells = cells
        self.cell_id = ""  # in the notebook, if the client sent it
        self._files, self._on_change, self._transcript = files, on_change, transcript
        self.key = key_of(name) or os.urandom(8).hex()
        self.last_name = name  # of the last savepoint that it can continue from; or empty
        self.in_gpu_job = self.is_last_job = False
        self.describe_generation: Callable[[str], dict[str, Any]] | None = None  # of a rank, given the undo log
        self.describe_run: Callable[[], dict[str, Any]] = dict  # of a script
        self.describe_attempts: Callable[[], object] = lambda: None  # likewise; see status/attempts.py
        self.loaded_attempts: dict[str, Any] | None = None  # those that its savepoint had
        self.loaded_work: float | None = None  # the reading of `work` there, once it is loaded
        self.saved_work = 0.0  # and at its last exact savepoint
        self._written: Written | None = None
        self.has_saved = False  # other than provisionally, see RunningCell.save_before()
        self.has_provisional = False
        self.where: str | None = None  # of the last savepoint that it can continue from
        self.time = ""
        self.durable_time = ""  # while that savepoint is deferred: the time of the last one on disk
        self._stored: tuple[str | None, str] = None, ""  # `where` and `time` of the last one known to be there
        self._has_lost_last = False  # so they describe that one
        self._last_log = ""  # the name of the last undo log that a savepoint has started
        self.continued_from = 0  # the version of a savepoint
        self._created_ns = time.time_ns()  # tells two attempts from the same savepoint apart
        self.has_progressed = False  # this run has taken a savepoint that it can continue from
        self.obstacle: str | None = None  # why there is no later one
        self.inexact: str | None = None  # the obstacle of its latest savepoint, if that is only inexact
        self.caveat: str | None = None  # why its latest resumable savepoint is inexact; see needs.py
        self.gaps: Gaps | None = None  # why that savepoint can only be rebuilt
        self.verdict: Verdict | None = None  # see protection.py
        self.loaded: Verdict | None = None  # the outcome of the last attempt to load one of its savepoints
        self.verification: Verification | None = None  # of the steps that this attempt has repeated
        self.is_paused = False  # a script's process ends at its last savepoint, on request
        self.optimizer_steps = collections.Counter[int]()  # among the repeated steps, by id() of the optimizer
        self.witnessed_steps = 0  # after its last exact savepoint, up to the last one that the witness has
        self.writable_files: list[str] = []  # that are open in its last exact savepoint
        self.timeline = Timeline()
        self.work = WorkClock()
        self.unsaved = unsaved_time.UnsavedTime(files.unobserved)
        self.state_files = state_files.StateFiles(lambda: self.unsaved.log)
        self._outputs = Outputs()
        self.changed_outputs: set[str] = set()  # those that the plan for continuing has named
        self.ranks: Ranks | None = None  # set once the run has joined a job
        self.gather: evidence.Gather = evidence.alone
        self.point: Point | None = None  # of the savepoint that is being taken
        self.counters: str | None = None  # of its loops; None if it is not at a loop's boundary
        self.step_lines: list[int] = []  # see Details
        self._loss: dict[str, Any] | None = None  # at that boundary
        self._loop_counts: list[dict[str, list[int]]] | None = None  # likewise, if it is that of a training
        self.divergence: str | None = None  # a clause, for as long as its loss has diverged
        self.loss_name = ""  # the same for all its savepoints
        self.last_taken: tuple[float, dict[str, Any]] | None = None  # the last exact one's time and progress
        self.origin: dict[str, object] | None = None  # what has started a script or a batch notebook
        self.read_last_line: Callable[[], str] = transcript.last_line if transcript else str
        self.going_back: GoingBack | None = None  # if it continues from an earlier savepoint than its last
        self.rewound: Event[[]] = Event()  # its files are those of the savepoint again

    @property
    def files(self) -> WrittenFiles:
        return self._files

    def decline(self, obstacle: str) -> None:
        """From any thread: a savepoint is due and cannot be taken. Completes "cannot continue because"."""
        if obstacle != self.obstacle:
            self.obstacle = obstacle
            self._on_change()

    @property
    def has_status(self) -> bool:
        """Whether a savepoint has been due, so that describe() has something to say."""
        return bool(self.where or self.obstacle or self.verdict)

    @property
    def failure(self) -> str | None:
        """Why its savepoints are not offered, if one has failed to load or to continue."""
        verdict = self.verdict
        return verdict.why if verdict and verdict.state == FAILED else None

    def describe(self) -> str:
        """Returns whether and where the cell could continue, with its verdict."""
        verdict = self.verdict
        if verdict is None:
            return self._describe_savepoints()
        if self.failure or not (self.where or self.inexact):
            text = f"Cell [{self.count}] cannot continue after a crash because {verdict.why}."
            return f"{text} {advise(verdict.why)}"
        if verdict.why in (self.obstacle, self.inexact):
            return f"{self._describe_savepoints()} {advise(verdict.why)}"
        return f"{self._describe_savepoints()} {verdict.describe()}"

    def describe_verification(self) -> str:
        """Returns how the steps that it has repeated compare. Call it only if it has a verification."""
        assert self.verification
        if self.verification.has_stopped:
            return message("status-continued-and-stopped", count=self.count, result=self.verification.text)
        return message("status-continued", count=self.count, result=self.verification.text)

    def _describe_savepoints(self) -> str:
        if self.inexact:
            text = f"Cell [{self.count}] needs `%reitos continue --inexact` because {self.inexact}."
            return text + f" Its last exact savepoint is from {self.time}, {self.where}." * bool(self.where)
        if self.where:
            text = f"Cell [{self.count}] can continue at its savepoint from {self.time}, {self.where}."
            if self.obstacle:
                text += f" It has no later one because {self.obstacle}."
            if self.durable_time:
                text += " " + message("savepoint-in-memory", time=self.durable_time)
            return text
        if self.obstacle:
            return f"Cell [{self.count}] cannot continue after a crash because {self.obstacle}."
        return f"Cell [{self.count}] has no savepoint yet."

    @contextlib.contextmanager
    def saving(self) -> Iterator[None]:
        """Surrounds each save."""
        self.has_saved, open_files.saved = True, {}
        native_files.is_rewindable = True
        compressed_logs.prepare_known()
        try:
            with self.work.stopped():
                yield
        finally:
            open_files.saved = self._written = self.point = self.counters = None
            native_files.is_rewindable = False
            self._on_change()

    def capture_output(self) -> bytes | None:
        return self._transcript.capture() if self._transcript else None

    def note_boundary(self, levels: list[Level], log: Callable[[str], None]) -> None:
        """Reads the counters and the loss for the savepoint that is about to be taken."""
        from reitos.autosave.frames import loss
        self.counters = progress.describe_counters(levels)
        try:
            self._loss = loss.find(levels, self.loss_name)
        except Exception as error:  # the savepoint is worth as much without it
            self._loss = None
            log(f"cannot read the loss: {error!r}")
        if self._loss:
            self.loss_name = self._loss["name"]

    def note_training(self, levels: list[Level], trains: Callable[[list[Level]], bool],
                      log: Callable[[str], None]) -> None:
        """Reads what the floor needs of the savepoint that is about to be taken."""
        from reitos.autosave.frames import loop_counts
        self._loop_counts = None
        try:
            self._loop_counts = loop_counts.capture(levels) if trains(levels) else None
        except Exception as error:  # the other ways need no counts
            log(f"cannot count the loops' items: {error!r}")

    @property
    def is_in_training(self) -> bool:
        """What note_training() has last found."""
        return self._loop_counts is not None

    @property
    def loss(self) -> dict[str, Any] | None:
        """The `name` and `value` that note_boundary() has last read."""
        return self._loss

    def describe_progress(self, taken_at: float) -> dict[str, Any]:
        """For the record of the savepoint that is being taken."""
        details = {"time": moment(taken_at), "counters": self.counters, "output": self.read_last_line(),
                   "origin": self.origin, "continued_from": self.continued_from,
                   "attempt": f"{self._created_ns:x}"}
        if self.counters is not None:
            details["loss"] = self._loss
        return {field: value for field, value in details.items() if value}

    def find_first_unsaved(self) -> int | None:
        """Returns the first earlier cell that no version is known to have."""
        first = self._cells.first_undurable
        return None if first == self.count else first

    def describe_savepoint(self, where: str, obstacle: str | None, first_unsaved: int | None) -> Details:
        """For the record of the savepoint that has just been encoded."""
        log = self._written.log if self._written else ""
        return Details(
            where=where,
            obstacle=obstacle,
            inexact=obstacle if isinstance(obstacle, Inexact) else None,
            caveat=self.caveat if obstacle is None else None,
            gaps=self.gaps if obstacle is None else None,
            recorded_verdict=self.loaded,
            verification=self.verification,
            in_gpu_job=self.in_gpu_job,
            first_unsaved=first_unsaved,
            undo_log=log,
            ranks=self.describe_generation(log) if log and self.describe_generation else None,
            run=self.describe_run(),
            loop_counts=self._loop_counts if self.counters is not None else None,
            step_lines=self.step_lines if any(self.step_lines) else [],
            work_s=round(self.work.seconds))

    def capture_files(self) -> Written:
        """Returns the record of files for the savepoint that is being taken."""
        written = self._written = self._files.capture(self.key)
        written.outputs = self._outputs.capture(written.signatures)
        written.host = os.uname().nodename
        written.delays = self.unsaved.capture()
        written.seconds = self.work.seconds
        written.loss_name = self.loss_name
        written.attempts = self.describe_attempts()
        return written

    def resume_clocks(self, work: dict[str, float] | None, written: Written | None) -> None:
        """Measures from the savepoint that has just been loaded. Older savepoints lack either argument."""
        self.work.resume(work)
        if written is None:
            return
        self.loss_name = written.loss_name
        log = self._files.find_log(written.log)
        if work is None:  # only a job's first rank stores its clock there
            self.work.resume({"seconds": written.seconds})
        self.loaded_attempts = written.attempts
        self.loaded_work = self.saved_work = self.work.seconds
        self.unsaved.restart(log, self.work.seconds)
        self.unsaved.resume(written.delays)
        if log is not None:
            with self._files.unobserved():
                unsaved_time.remove_marks(log)
                state_files.remove_list(log)

    def rewind_files(self, written: Written | None, has_waited: bool = False) -> list[str]:
        """Takes the result of capture_files(), which older savepoints lack. Returns notices.

        has_waited: for a child that returns its own files.
        """
        from reitos.state.objects import temporary_folders
        reopening, open_files.reopening = open_files.reopening, None
        reopened, notices = reopening.files if reopening else [], []
        if written:
            notices = self._files.rewind(written, reopened, self.going_back is not None, has_waited)
        if written and reopening and not has_waited:
            notices += self._check_outputs(written, reopening)
        if reopening:
            notices += temporary_folders.create_missing(reopening.temporary_folders)
        if self.going_back:
            exact, _, inexact = savepoint_names(self.key)
            self.last_name = inexact if self.inexact else exact
            notices.insert(0, self.going_back.complete(self.key, self.last_name))
        self.rewound.emit()
        self._files.watch()
        return notices

    def _check_outputs(self, written: Written, reopening: open_files.Reopening) -> list[str]:
        """Returns a notice if an earlier output is still not as it was at the savepoint."""
        from reitos.autosave.files.checks import replaced_outputs
        if continue_options.KEEP_FILES in continue_options.chosen() or not self._files.may_have_run_on:
            return []
        unreturned = replaced_outputs.find_unreturned(written, self._files, reopening)
        deviations.files_may_differ |= bool(unreturned or self.changed_outputs)
        unnamed = sorted(unreturned - self.changed_outputs)
        return [message("outputs-not-returned", files=list_files(unnamed))] if unnamed else []

    def standing(self) -> Standing:
        """Returns what return_to() needs, should the next savepoint be withdrawn."""
        return Standing(self.last_name, self._last_log, self.where, self.time, self.inexact, self.caveat,
                        self.writable_files, self.timeline.copy(), self.unsaved.log, self.last_taken)

    def return_to(self, standing: Standing) -> None:
        """Forgets the last savepoint, which the store will never see. The next one takes its name and point."""
        self.unsaved.return_to(standing.exact_log)
        if self._last_log != standing.last_log:
            self._files.remove_log(self._last_log)
        self._last_log = standing.last_log
        self.last_name = standing.last_name
        self.where = standing.where
        self.time = standing.time
        self.durable_time = ""
        self.inexact = standing.inexact
        self.caveat = standing.caveat
        self.writable_files = standing.writable_files
        self.timeline = standing.timeline
        self.last_taken = standing.last_taken
        self._on_change()

    def note_outcome(self, place: tuple[str | None, str], is_stored: bool) -> None:
        """Keeps `where` and `time` from describing an exact savepoint that the store lacks. For any thread."""
        if is_stored:
            self._stored = place
        else:
            self._has_lost_last = True
        if self._has_lost_last and (self.where, self.time) != self._stored:
            self.where, self.time = self._stored
            self.durable_time = ""
            self._on_change()

    def on_encoded(self, where: str, obstacle: str | None, is_successor: bool = False) -> dict[str, bool]:
        """Returns the names that the savepoint takes (True) and releases (False)."""
        first, second, snapshot = savepoint_names(self.key)
        self.obstacle = obstacle
        if obstacle is not None or self.counters is not None:  # not one between statements, for a GPU job
            self.point = self.timeline.add_point(self.key, is_exact=obstacle is None)
        if obstacle is not None and not isinstance(obstacle, Inexact):
            return {} if self.inexact else {snapshot: True}
        self.inexact = obstacle
        if self._written:
            self._files.start_log(self._written, open_files.saved or {}, not obstacle, self.point, is_successor)
            self._last_log = self._written.log
        if obstacle:
            return {snapshot: True}
        if self._written:
            self.unsaved.restart(self._files.find_log(self._written.log), self.work.seconds)
        if not self.has_progressed:  # it may have continued from one
            self._stored = self.where, self.time
        self._has_lost_last = False
        self.where, self.time = where, time.strftime("%H:%M")
        self.last_name = second if self.last_name == first else first
        self.has_progressed = True
        self.writable_files = list(open_files.saved or ())
        self._on_change()  # the process may exit at this savepoint
        return {self.last_name: True, snapshot: False}


class AutosaveRecord(Savepoint):
    """find_obstacle() is called once the state is encoded, and returns why the cell cannot continue, if so."""

    autosave = True

    def __init__(self, execution: Execution, host: Host, where: str,
                 find_obstacle: Callable[[], str | None]) -> None:
        super().__init__(execution.source, execution.began, execution.count, host)
        self.execution_key = execution.key
        self._execution, self._where, self._find_obstacle = execution, where, find_obstacle
        self.resumable = False
        self.is_encoded = False
        self.worth = Worth.SNAPSHOT
        self._place: tuple[str | None, str] = None, ""
        self.admit: Callable[[str | None], bool] = lambda obstacle: False  # whether it is a successor
        self.decide_deferral: Callable[[bool], bool] = lambda is_exact: False  # see durability.py
        self._taken_at = time.time()
        self.progress = execution.describe_progress(self._taken_at)  # further entries of its field `autosave`
        self._first_unsaved = execution.find_first_unsaved()

    @staticmethod
    def on_outcome(save: Save, is_stored: bool) -> None:
        """Tells an exact savepoint's execution whether it is stored. For SaveQueue.outcome."""
        record = save.cell
        if isinstance(record, AutosaveRecord) and record.resumable:
            record._execution.note_outcome(record._place, is_stored)

    def record(self, notes: list[str]) -> dict[str, Any]:
        obstacle = self._find_obstacle()
        is_successor = self.admit(obstacle)
        self.worth = Worth.of(obstacle)
        self.resumable = obstacle is None
        self.is_encoded = True
        self.may_defer = self.decide_deferral(self.resumable)
        self.autosave_names = self._execution.on_encoded(self._where, obstacle, is_successor)
        self._place = self._execution.where, self._execution.time
        self.timeline_name = str(self._execution.point or "")
        if self.resumable:
            self._execution.last_taken = self._taken_at, self.progress
            self._execution.saved_work = self._execution.work.seconds
        details = self._execution.describe_savepoint(self._where, obstacle, self._first_unsaved)
        self.undo_log = details.undo_log
        return {**super().record(notes), "autosave": details.to_record(self.progress)}
