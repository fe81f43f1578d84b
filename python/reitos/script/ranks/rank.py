"""This process as one rank of a job: where it continues, and its part in each round (agreement.py).

The timer's thread opens rounds and publishes the counts, because the main thread may be blocked in a
collective. The main thread waits at boundaries and saves. No collective is added to the script's own.

A rank that validates or draws alone is behind the others, which wait in their next collective. No boundary is
of use until it has issued that too, so it passes them without a capture, and may stop tracing altogether.

A round that takes too long is abandoned, with one notice per cause. If the launcher's store is lost, or the
job uses something that cannot be saved, it runs on without further savepoints, and keeps those that it has.
They soon become stale (autosave/files/checks), so that they cannot displace what the job writes from then on.
The limits of a round do not count the time in which a rank on this host waits for a processor.
"""

from __future__ import annotations

import contextlib
import math
import os
import time
from collections.abc import Callable, Collection
from dataclasses import asdict, replace
from typing import Any, NamedTuple

from reitos import _state, script
from reitos.autosave import NotResumable
from reitos.autosave.files import other_writers
from reitos.autosave.files.undo_log import UndoLog
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline import savepoints
from reitos.autosave.saving.timeline.execution import savepoint_names
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.autosave.saving.timing.schedule import RESUMABLE_SHARE
from reitos.kernel.keeper import Keeper
from reitos.script import Refused, report
from reitos.script.back import of_ranks
from reitos.script.back.choice import SavepointChoice
from reitos.script.common import launch, outcomes
from reitos.script.common.launch import Job
from reitos.script.common.run_file import RunFile
from reitos.script.exchange import agreement, local_meeting
from reitos.script.exchange.agreement import (
    COPYING,
    FLUSH,
    IDLE,
    MEETING,
    REPLACE,
    SAVING,
    Advice,
    Board,
    Holding,
    Start,
)
from reitos.script.exchange.meeting import Absent, Meeting, count_restarts, pace, raise_alarm
from reitos.script.exchange.store import LauncherStore, Store
from reitos.script.ranks import hosts, layout, mpi_calls, other_size
from reitos.script.ranks.address import PresentAddress
from reitos.script.ranks.mirrored import Mirrored
from reitos.script.ranks.notices import CONTINUING_CODES, describe_absence, name_ranks, topic_of
from reitos.script.ranks.other_channels import MPI4PY, OtherChannels
from reitos.script.ranks.rounds import Rounds
from reitos.script.ranks.set_up import SetUpRound
from reitos.script.ranks.shared_undo import SharedUndo
from reitos.script.recovery import stale_savepoint
from reitos.script.recovery.fallback import Fallback
from reitos.state.adapters import _torch_distributed as distributed
from reitos.state.common import continue_options
from reitos.state.common.own_time import PeerTime
from reitos.state.common.record import text_of
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.pytorch import job_meeting, lightning_signals, process_groups
from reitos.wording.losses import code_of
from reitos.wording.messages import message, reason_of

IDLE_TICK_S, ROUND_TICK_S, WAIT_POLL_S = 0.1, 0.02, 0.003
WATCH_S = 0.25  # between renewals of the boundaries that are watched
ALONE_S = 0.1  # without a collective, after which a rank skips the loops in which it cannot meet the others
ALONE_EVENTS = 100_000  # traced lines and calls without a collective, after which tracing is worth stopping
START_S = 120  # for all ranks to be started
PATIENCE_S = 2  # at one boundary
WAITING_MAX_S = 10  # at all boundaries of one round
ROUND_MIN_S = 60  # a round may also last for two intervals
CAPTURE_S = 600  # for the slowest rank to capture its state
PULL_S = 10  # at the start, for what other hosts have mirrored
CONFIRM_S = 0.25  # once in a round, to learn that the last savepoint is in the mirror
MIRROR_S = 120  # at the end


class Stored(NamedTuple):
    name: str
    version: int
    label: dict[str, Any]  # see RankProcess.describe()


def count_collectives() -> agreement.Counts:
    """Returns this rank's counts. For any thread. Raises RuntimeError if a back end has none."""
    return {**process_groups.counts(), **mpi_calls.counts()}


class RankProcess:
    """Implements execution.Ranks. For the main thread, except where noted."""

    def __init__(self, job: Job, program: str, keeper: Keeper, fallback: Fallback) -> None:
        self._fallback = fallback
        self._job, self._keeper, self._timer, self._pid = job, keeper, keeper.host.timer, os.getpid()
        self._obstacle = job.obstacle  # once set, this rank takes part in no more rounds
        self._has_left = False
        self._pids: list[int] = []  # of the ranks on this host
        self._run_files: list[str] = []
        self._warning = ""  # what is not protected across hosts
        self._attempt, self._last_number = "", 0  # see agreement.name_generation()
        self._round, self._is_open = 0, False  # the latest that the timer has seen
        self._round_time = PeerTime([])
        self._next_round = self._next_watch = 0.0  # monotonic
        self._alone_since: float | None = None  # when another rank was seen to have ended
        self._waited = 0.0  # in that round
        self._reason = ""  # why it last passed a boundary in that round
        self._board = Board()  # as the timer has last seen it
        self._counts: agreement.Counts = {}  # its own, likewise, in a round
        self._counted_at = 0.0  # monotonic: when the timer first saw those
        self._counted_events = 0  # the count of traced events at that time, or at the last request to stop
        self._is_untraced = False  # it is behind, and seeks no boundary until its counts change
        self._may_stop_tracing = True
        self._stock: dict[str, Stored] = {}
        self._taken_at: dict[str, float] = {}  # monotonic, of this attempt's recent generations
        self._stock_round = 0  # in which it was read
        self._holds = False  # it had a deferred savepoint at that time
        self._agreed: Board | None = None  # while it saves
        self._offered: agreement.Counts = {}  # its counts at the boundary where it last waited
        self._limit_round = 0  # the last one that it has opened because of the job's time limit
        self._is_deserted = False  # a rank has ended, and no savepoint is being taken
        self._saved_round = 0  # the last one in which it has tried to save
        self._wants_pause = False  # until a round has taken the request
        self._pause_round = 0  # that round, until it has ended
        self._meeting: Meeting | None = None
        self._set_up: SetUpRound | None = None  # while the set-up runs again
        self._libraries: set[str] = set()  # in use, with state that only the set-up can make
        self._saved_libraries: list[str] = []  # those of the savepoint that it continues from
        self._resized: Autosave | None = None  # that savepoint, if another number of ranks has taken it
        self._program, self._token = program, os.urandom(4).hex()
        self._mirrored = Mirrored(keeper.ask_about_stored) if job.spans_hosts else None
        self._awaits_mirror = self._awaits_others = False  # at its end
        if not job.obstacle:
            try:
                store: Store = LauncherStore(job.host, job.task_port or job.port, job.secret)
                if job.folder:
                    store = local_meeting.FileStore(job.folder)
                if fallback.failures.alarm:  # a crash has had no time for that
                    raise_alarm(store, fallback.failures.alarm, fallback.failures.why)
                if job.spans_hosts:
                    program = os.path.basename(program)  # -o may differ between hosts
                    job = replace(job, restarts=count_restarts(store, job, program, START_S))
                self._meeting = Meeting(store, job, job.folder or program)
            except Absent as error:
                self._obstacle = reason_of(error)
            except OSError as error:
                self._obstacle = message("launcher-unreachable", why=error)
        script.is_news = self._is_news
        if self._meeting:
            self._rounds = Rounds(self._meeting, job)
            self._undo = SharedUndo(self._meeting, job.rank, self._on_loaded)
            keeper.share_undo(self._undo)
            UndoLog.notes_times = True
            job_meeting.current = job_meeting.JobMeeting(job.launcher, job.rank, job.size, job.local_rank,
                                                         job.host, self._meeting.exchange)
            distributed.follow(job.restarts, self._stop_saving, self.require_set_up)
        if job.folder:
            local_meeting.follow_rendezvous(job, keeper.files.ignore, self._stop_saving)

    # ---- notices ----

    def _is_news(self, line: str) -> bool:
        """From any thread: whether this rank is the one to print a notice."""
        if self._meeting is None and self._job.spans_hosts:  # rank 0 may be the one that is absent
            return self._job.is_first_on_host
        code = code_of(line) or ""
        if code in CONTINUING_CODES or self._meeting is None or os.getpid() != self._pid:
            return self._job.rank == 0
        try:
            return self._meeting.claim(topic_of(line))
        except OSError:
            return self._job.rank == 0

    def share_verification(self, record: dict[str, Any]) -> list[dict[str, Any]] | None:
        """Publishes this rank's result without waiting. Returns those of all ranks, if it was the last."""
        if self._meeting is None:
            return [record]
        try:
            self._meeting.post("verification", record)
            return self._meeting.collect("verification")
        except OSError as error:  # the launcher is gone, and the job with it
            self._keeper.notices.log(f"cannot share the result of the comparison: {error}")
            return None

    def _stop_saving(self, obstacle: str) -> None:
        """From any thread."""
        if self._obstacle or os.getpid() != self._pid:
            return
        self._obstacle = obstacle
        if cell := self._keeper.running_cell:
            cell.execution.unsaved.has_stopped_saving = True
            cell.protection.stop_saving(obstacle)
        report(message("ranks-saving-stopped", why=obstacle))
        self.leave()

    def _lose_store(self, error: OSError) -> None:
        self._stop_saving(message("launcher-unreachable", why=error))

    # ---- starting ----

    def _read_stock(self, key: str) -> dict[str, Stored]:
        """Returns the stored savepoints by generation, the oldest first. Raises Refusal or Closed."""
        ask = self._keeper.ask_about_stored
        try:
            names = savepoints.current_names(ask)
        except Refusal as error:
            if error.is_absence:
                return {}
            raise
        stock = {}
        for name in sorted(names.keys() & savepoint_names(key)[:2], key=names.__getitem__):
            found = Autosave.read(ask, names[name])
            if found.ranks is None and self._job.folder:  # rank 0 took it before it started the others
                continue
            label = other_size.label_of(found)
            stock[label["generation"]] = Stored(name, names[name], label)
        return stock

    def _read_lasting_stock(self) -> dict[str, Stored]:
        """Returns the stored savepoints, without the one that a deferred savepoint may replace at any time."""
        execution = self._cell.execution
        replaced = execution.last_name if self._cell.durability.holds_exact else None
        stock = self._read_stock(execution.key)
        return {generation: each for generation, each in stock.items()
                if each.name != replaced and each.label["size"] == self._job.size}

    def _read_first_stock(self, key: str) -> dict[str, Stored]:
        if self._mirrored is None:
            return self._read_stock(key)
        self._mirrored.catch_up(PULL_S)
        stock = self._read_stock(key)
        self._mirrored.assume(each.label["follows"] for each in stock.values())
        return {generation: each for generation, each in stock.items() if self._mirrored.is_whole(each.version)}

    def find_savepoint(self, file: RunFile, choice: SavepointChoice,
                       find_source: Callable[[str, int], Autosave | None]) -> Autosave | None:
        """Returns this rank's part of the chosen generation, or else of the newest common one.

        find_source() is OtherSize.find(). Raises Refused, Refusal or Closed.
        """
        self._find_source = find_source
        fallback = self._fallback
        fallback.watch(self._meeting)
        stock = self._read_first_stock(file.key) if file.earlier and not fallback.is_exhausted else {}
        has_saved = bool(file.earlier and file.earlier["saved_on"])
        if self._job.spans_hosts and not file.earlier:  # its run file may be in another host's working folder
            has_saved = launch.has_any_rank_saved(self._program)
        holding = Holding({generation: each.label["size"] for generation, each in stock.items()},
                          bool(file.earlier), has_saved, any(each.label["follows"] for each in stock.values()),
                          goes_back=bool(choice.version))
        if self._job.spans_hosts or os.path.isdir(hosts.undo_folder(self._program)):
            logs = f"{hosts.undo_folder(self._program)}/{self._job.rank}"
            self._keeper.files.keep_logs_in(logs)
        holdings = self._exchange_holdings(holding, file)
        if holdings is None and (stock or holding.has_saved or choice.version):
            advice = file.advise(self._obstacle)
            raise Refused(message("ranks-cannot-meet", why=self._obstacle, start_over=advice))
        if holdings is None:
            outcomes.keep_only(self._program, [])
            report(message("ranks-unsaved", why=self._obstacle))
            return None
        try:
            return (self._find_chosen(choice, holdings)
                    or self._find_resized(agreement.list_of_other_sizes(holdings), holdings)
                    or self._find_newest(stock, holdings, file))
        except NotResumable as error:
            raise Refused(message("ranks-cannot-continue", why=error, start_over=file.advise(error))) from error

    def _find_chosen(self, choice: SavepointChoice, holdings: list[Holding]) -> Autosave | None:
        if not any(each.goes_back for each in holdings):
            return None
        found = of_ranks.agree(choice, self._job, self._undo.gather)
        if found is None:
            return None
        label = found.ranks
        assert label is not None
        generations = [generation for each in holdings for generation in each.sizes]
        self._last_number = max(map(agreement.number_of, [label["generation"], *generations]))
        if self._warning:
            report(self._warning)
        self._expect(label)
        return found

    def _find_resized(self, generations: list[str], holdings: list[Holding]) -> Autosave | None:
        """Returns this rank's source in the first of rank 0's generations that all ranks can read whole."""
        for generation in generations:
            found = self._find_source(generation, holdings[0].sizes[generation])
            if not self._undo.gather(f"unreadable {generation}", [] if found else [generation]):
                assert found is not None
                self._last_number = max(agreement.number_of(name) for each in holdings for name in each.sizes)
                self._resized = found
                self._undo.kept_log = found.undo_log
                return found
        return None

    def _find_newest(self, stock: dict[str, Stored], holdings: list[Holding], file: RunFile) -> Autosave | None:
        fallback = self._fallback
        start = agreement.choose(holdings)
        if start.other_size or (start.missing and not fallback.is_allowed):
            raise Refused(self._describe_refusal(start, holdings, file))
        self._last_number = start.last_number
        if self._warning:
            report(self._warning)
        if fallback.failures.count:
            start.generation = "" if fallback.is_exhausted else agreement.previous_common(holdings)
        if fallback.failures.count and not start.generation:
            fallback.start_plainly()
            return None
        if start.missing:
            fallback.start_plainly(message("rank-savepoint-not-here", ranks=name_ranks(start.missing),
                                           remedy=self._advise_on_missing()))
            return None
        if not start.generation:
            if any(each.has_run for each in holdings):
                report(message("ranks-start-over"))
            return None
        chosen = stock[start.generation]
        found = Autosave.read(self._keeper.ask, chosen.version)
        if found.ranks is None:
            raise Refusal(message("saved-without-launcher"))
        if not fallback.admits(found, self._undo.gather):
            return None
        if stale_savepoint.starts_plainly(found, self._keeper.files, self._undo.gather):
            return None
        try:
            self._expect(chosen.label)
        except NotResumable:  # the ranks have other places on their hosts, which a new set-up can follow
            is_elastic = continue_options.ELASTIC in continue_options.chosen()
            if is_elastic and (source := self._find_resized([start.generation], holdings)):
                return source
            raise
        return replace(found, name=chosen.name, is_earlier=False, previous=None, point=None)

    def _expect(self, label: dict[str, Any]) -> None:
        """Prepares for loading the savepoint with this label. Raises NotResumable."""
        layout.require_same(self._job.rank, self._job.local_rank, label.get("local_rank"), self._undo.gather)
        self._undo.kept_log = label["log"]
        self._saved_libraries = label.get("libraries", [])
        if MPI4PY in self._saved_libraries:  # a launcher lets each of its processes start MPI only once
            self._fallback.stay_in_process()
        assert job_meeting.current
        address = PresentAddress(job_meeting.current, self._job.port)
        address.install()
        process_groups.expect(label["groups"], address.open_store)

    def start_late(self, file: RunFile) -> None:
        """In place of find_savepoint(), in a running script that has just started the other ranks."""
        if self._exchange_holdings(Holding({}, False, False, False), file) is None:
            report(message("ranks-unsaved", why=self._obstacle))

    def _describe_refusal(self, start: Start, holdings: list[Holding], file: RunFile) -> str:
        intact = next((name for name, each in zip(self._run_files, holdings, strict=True) if each.sizes), "")
        if start.other_size:
            return launch.describe_other_size(start.other_size, self._job.size, intact, file.pattern)
        return message("rank-savepoint-missing", ranks=name_ranks(start.missing),
                       remedy=self._advise_on_missing(), advice=launch.describe_exits(intact, file.pattern))

    def _advise_on_missing(self) -> str:
        if self._job.spans_hosts:
            return ("Give all hosts the same --mirror and working folder as before, or run each rank on its "
                    "earlier host")
        return "Use the same data folder and run files as before, or run `reitos store repair`"

    def _exchange_holdings(self, holding: Holding, file: RunFile) -> list[Holding] | None:
        if self._meeting is None:
            return None
        post = {"holding": asdict(holding), "attempt": self._token, "pid": self._pid, "file": file.path}
        post["failures"] = self._fallback.describe()
        if self._mirrored:
            outcomes.note_start(self._program, self._token)
            data = self._keeper.files.data
            post["place"] = asdict(hosts.find_place(data, self._mirrored.find_name(), self._program))
        posts = self._meeting.exchange("start", post, START_S)
        if None in posts:
            self._obstacle = reason_of(Absent(posts.index(None)))
            return None
        self._attempt, self._run_files = posts[0]["attempt"], [post["file"] for post in posts]
        self._fallback.agree([post["failures"] for post in posts])
        tokens = [post["attempt"] for post in posts]
        outcomes.keep_only(self._program, tokens)
        if self._job.spans_hosts:
            shared = os.path.realpath(self._program) if outcomes.have_started(self._program, tokens) else ""
            self._undo.hosts = hosts.Hosts([hosts.Place(**post["place"]) for post in posts], shared)
            self._warning = self._undo.hosts.describe_gap()
        first_beside = self._undo.hosts.first_beside
        self._pids = [post["pid"] for rank, post in enumerate(posts)
                      if first_beside(rank) == first_beside(self._job.rank)]
        other_writers.ranks.update(self._pids)
        return [Holding(**post["holding"]) for post in posts]

    def _on_loaded(self) -> None:
        assert self._meeting
        meeting = self._meeting
        try:
            distributed.finish_loading(lambda value: meeting.exchange("models", value, CAPTURE_S))
        except (RuntimeError, ValueError) as error:
            raise NotResumable(message("process-groups-not-restored", why=text_of(error))) from error

    def attach(self, cell: RunningCell) -> None:
        """The script is about to run."""
        self._cell, cell.execution.ranks = cell, self
        cell.execution.describe_generation = self.describe
        cell.execution.work.is_counted = self._job.rank == 0
        cell.schedule.is_round_open = self._seeks_boundary
        lightning_signals.claim_sigterm = self._claim_sigterm
        if self._meeting and cell.rebuilding.is_setting_up:
            self._set_up = SetUpRound(self._meeting, self._rounds, self._job.rank, count_collectives)
            cell.rebuilding.loaded.subscribe(self._end_set_up)
        if self._obstacle:
            cell.protection.stop_saving(self._obstacle)
        else:
            self._timer.schedule(self._tick)
        if self._job.task_port:
            cell.capturing.subscribe(OtherChannels(self._stop_saving, self.require_set_up).check)

    def _claim_sigterm(self) -> bool:
        """Returns whether SIGTERM can take a savepoint. The program must have no handler."""
        if self._obstacle or self._has_left or os.getpid() != self._pid or not self._keeper.interval:
            return False
        self._keeper.catch_sigterm()  # an earlier Trainer may have removed it
        return True

    # ---- rebuilding ----

    def require_set_up(self, library: str) -> bool:
        """Records that only the set-up can make a library's state. Returns False if the job is not rebuilt."""
        cell = self._keeper.running_cell
        if cell is None or not cell.rebuilding.require(message("made-by-set-up", name=library)):
            return False
        self._libraries.add(library)
        return True

    def agree_to_load(self, is_last: bool) -> bool:
        assert self._set_up is not None
        if self._obstacle:
            raise NotResumable(self._obstacle)
        lacking = sorted(set(self._saved_libraries) - self._libraries)
        if not lacking and not self._resized and not process_groups.can_follow_set_up():
            lacking = ["the same process groups"]
        if lacking and is_last:
            raise NotResumable(message("set-up-lacks-library", name=lacking[0]))
        if lacking:
            return False
        try:
            is_agreed = self._set_up.await_others(is_last, self._pace(ROUND_TICK_S))
        except OSError as error:
            raise NotResumable(message("launcher-unreachable", why=error)) from error
        if is_agreed and not self._resized:
            process_groups.follow_set_up()
        return is_agreed

    def _end_set_up(self) -> None:
        assert self._set_up is not None
        try:
            self._set_up.close()
        except OSError as error:
            self._lose_store(error)
        self._set_up = None

    # ---- rounds: the timer's thread ----

    def _pace(self, seconds: float) -> float:
        return pace(seconds, self._job.size)

    def _wants_round(self) -> bool:
        schedule = self._cell.schedule
        if self._agreed is not None:
            return False
        if schedule.urgent or schedule.requested or self._wants_pause:
            return True
        if schedule.interrupting:
            return not self._cell.is_engaged  # it may have just saved
        if schedule.preempting and self._job.rank == 0:
            return not self._cell.is_engaged  # it may be voting on the last round
        if self._job.rank != 0 or self._is_open:
            return False
        has_limit_round_failed = self._limit_round > self._saved_round
        if schedule.is_due_before_limit() and not has_limit_round_failed and not self._cell.is_engaged:
            self._limit_round = self._round + 1
            return True
        return time.monotonic() >= self._next_round and schedule.is_own_time()

    def _step_of_timer(self) -> Board:
        """Opens a round if one is due, publishes the counts while one is open, and returns the board."""
        assert self._meeting
        with self._meeting.lock:  # so that it cannot touch PyTorch once leave() has returned
            if self._has_left:
                return self._rounds.read()
            if self._wants_round():
                board = self._rounds.open(self._round, self._cell.schedule.urgent, self._wants_pause)
            else:
                board = self._rounds.read()
            self._board = board
            if board.phase == MEETING:
                counts = count_collectives()
                self._rounds.publish(board.round, counts, self._reason or self._cell.execution.obstacle or "")
                self._review_tracing(counts)
            return board

    def _review_tracing(self, counts: agreement.Counts) -> None:
        """Stops the tracing of a rank that works alone, and renews it with that rank's next collective.

        The renewal may come too late for the boundary after that collective, which leaves the other ranks
        behind in turn. Each rank therefore stops only once for a savepoint, or they might never meet.
        """
        events = _state.count_traced_events()
        if counts != self._counts:
            if self.works_alone():
                self._next_watch = 0.0
            self._counts = counts
            self._counted_at = time.monotonic()
            self._counted_events = events
            self._is_untraced = False
        if events < self._counted_events + ALONE_EVENTS or not agreement.is_ahead(self._board.front, counts):
            return
        if self._may_stop_tracing or self._is_untraced:  # a busy main thread ignores the request
            self._may_stop_tracing = False
            self._is_untraced = True
            self._counted_events = events
            self._cell.end_search()

    def works_alone(self) -> bool:
        """Returns whether this rank has issued no collective of late. For any thread, during a round."""
        return time.monotonic() > self._counted_at + ALONE_S

    def _seeks_boundary(self) -> bool:
        """Returns whether a round needs this rank's boundaries. For any thread."""
        if self._is_untraced and not self._cell.schedule.is_forced():
            return False
        return self._is_open

    def _tick(self) -> None:
        if self._has_left:
            return
        try:
            if set_up := self._set_up:
                set_up.publish()
            else:
                self._follow(self._step_of_timer())
        except OSError as error:
            self._lose_store(error)
        except RuntimeError as error:  # a back end without the count
            self._stop_saving(message("collectives-not-counted", why=text_of(error)))
        self._timer.call_later(self._pace(ROUND_TICK_S if self._is_open else IDLE_TICK_S), self._tick)

    def _share_job_end(self, board: Board) -> None:
        """Gives all ranks the same time after SIGTERM, although only rank 0 asks Slurm for the job's end."""
        stop = self._keeper.stop_terms
        if self._job.rank != 0:
            stop.job_end = board.job_end or stop.job_end
        elif stop.job_end != board.job_end:
            self._rounds.announce_job_end(stop.job_end)

    def _follow(self, board: Board) -> None:
        self._share_job_end(board)
        self._follow_pause(board)
        self._is_deserted = board.ended is not None and board.phase == IDLE
        now, interval = time.monotonic(), self._cell.schedule.interval
        if board.round != self._round:
            self._round_time = PeerTime(self._pids)
            self._waited, self._reason, self._next_watch = 0.0, "", now
        if self._is_open and board.phase == IDLE:  # without this, an abandoned round would open again at once
            self._next_round = max(self._next_round, now + self._waited / RESUMABLE_SHARE)
        if board.ended is not None and self._alone_since is None:
            self._alone_since = now
        if self._alone_since is not None and now > self._alone_since + max(ROUND_MIN_S, 2 * interval):
            self._alone_since = math.inf
            self._cell.protection.report(message("rank-has-ended", rank=board.ended))
        self._round, self._is_open = board.round, board.phase == MEETING and not self._has_left
        if self._is_open and self._has_round_expired():
            self._abandon(board.round, MEETING)
        elif self._is_open and now >= self._next_watch:
            self._next_watch = now + WATCH_S
            self._cell.poll()

    def _has_round_expired(self) -> bool:
        return self._round_time.has_reached(max(ROUND_MIN_S, 2 * self._cell.schedule.interval))

    def _abandon(self, number: int, phase: str) -> None:
        """From either thread."""
        absences = self._rounds.abandon(number, phase)
        late = list(absences)
        if not late:
            return
        why = describe_absence(late, self._job.size)
        reasons = [reason for reason in absences.values() if reason]
        if phase == SAVING:
            why = message("ranks-slow-to-save", ranks=name_ranks(late), seconds=CAPTURE_S)
        elif reasons:
            why = message("ranks-absent-because", absence=why, why=reasons[0])
        self._cell.protection.report(why)

    # ---- rounds: the main thread ----

    def may_meet(self) -> bool:
        """Returns False if what this rank already knows rules the boundary out."""
        if not self._is_open or self._board.copier not in (None, self._job.rank):
            return False
        if agreement.is_ahead(self._board.front, count_collectives()):
            return False
        if self._reason:  # most reasons last for many boundaries
            self._reason = self._find_reason_to_pass(self._round)
        return not self._reason

    def meet(self) -> bool:
        number = self._round
        if not self._is_open:
            return False
        self._reason = self._find_reason_to_pass(number)
        if self._reason:
            return False
        try:
            if number == self._limit_round and not self._cell.schedule.is_own_time():  # see Schedule.is_warned
                self._rounds.abandon(number, MEETING)
            board, advice = self._wait(number)
        except OSError as error:
            self._lose_store(error)
            return False
        if advice is not Advice.SAVE:
            return False
        if board.plan == FLUSH:
            self._flush(board)
            return False
        self._agreed, self._is_open = board, False
        self._may_stop_tracing = True
        self._cell.schedule.pausing = board.is_pause
        if board.is_pause and not self._cell.schedule.urgent:
            self._cell.further_steps.allow(math.inf)
        self._cell.durability.follow_ranks(board.defers, board.plan == REPLACE, self._taken_at.get(board.keep))
        self._taken_at = {name: at for name, at in self._taken_at.items() if name in self._stock}
        self._protect(board.keep)
        return True

    def _protect(self, generation: str) -> None:
        """Makes the next save take the other name than this generation, if there is one."""
        if generation:
            kept = self._stock[generation]
            self._cell.execution.last_name, self._undo.kept_log = kept.name, kept.label["log"]
        elif self._resized and self._resized.name:  # the new ranks have no savepoint in common yet
            self._cell.execution.last_name = self._resized.name

    def prepare_repeat(self) -> None:
        assert self._agreed
        self._cell.durability.follow_ranks(defers=False, replaces=False, common_at=None)
        self._protect(self._agreed.keep)

    def _flush(self, board: Board) -> None:
        """Writes this rank's deferred savepoint in place of a new one. The next round follows at once."""
        self._is_open = False
        self._cell.durability.write()
        if board.is_pause and self._pause_round:
            self._wants_pause = True
        try:
            self._rounds.note_captured(board.round)
            self._await_captures(board.round, is_resumable=False)
        except OSError as error:
            self._lose_store(error)

    def _find_reason_to_pass(self, number: int) -> str:
        holds = self._cell.durability.write_unless_replaceable()
        if holds != self._holds:
            self._holds = holds
            self._stock_round = 0
        if self._keeper.is_storing and self._cell.schedule.urgent:
            self._keeper.await_last_save(CAPTURE_S)  # the stop's deadline may come before the next boundary
        if self._keeper.is_storing:
            return message("rank-still-storing")
        is_urgent, patience = self._cell.schedule.urgent, 0.0
        try:
            if self._stock_round != number:
                self._stock, self._stock_round = self._read_lasting_stock(), number
                patience = PATIENCE_S if is_urgent else CONFIRM_S
            if self._mirrored and self._mirrored.is_copying(self._stock, patience) and not is_urgent:
                return message(COPYING)
        except (Refusal, Closed) as error:
            return message("rank-savepoints-unlisted", why=error)
        return distributed.find_unsettled() or self._obstacle

    def _safe_generations(self, stock: Collection[str]) -> list[str]:
        """Those that this rank would find wherever it is started next."""
        return sorted(self._mirrored.among(stock) if self._mirrored else stock)

    def _age_of(self, generation: str) -> float | None:
        """Returns the seconds since this process took the generation, or None if it did not."""
        if generation not in self._taken_at:
            return None
        return time.monotonic() - self._taken_at[generation]

    def _wait(self, number: int) -> tuple[Board, Advice]:
        counts = self._offered = count_collectives()
        stock = self._safe_generations(self._stock)
        write_gap = self._cell.durability.propose_gap()
        waited = PeerTime(self._pids)
        patience = self._pace(PATIENCE_S)
        try:
            while not waited.has_reached(patience) and not self._has_round_expired():
                board, advice = self._rounds.wait(number, counts, stock, write_gap, self._age_of, self._holds)
                if advice is not Advice.WAIT:
                    return board, advice
                if board.is_urgent or self._cell.schedule.urgent:
                    patience = math.inf  # the stop has its own deadline
                elif self._waited >= WAITING_MAX_S:  # only now, so that this rank is not named as absent
                    self._abandon(number, MEETING)
                time.sleep(self._pace(WAIT_POLL_S))
            return self._rounds.give_way(number)
        except KeyboardInterrupt:  # the others must not count on this rank
            self._rounds.abandon(number, MEETING)
            self._rounds.abandon(number, SAVING)
            raise
        finally:
            self._waited += waited.read()

    def find_obstacle(self) -> str | None:
        assert self._agreed
        number = self._agreed.round
        if count_collectives() != self._offered:
            return message("collective-in-other-thread")
        try:
            if not self._rounds.read().is_in(number, SAVING):
                return message("rank-left-behind")
        except OSError as error:
            return message("launcher-unreachable", why=error)
        return None

    def describe(self, log: str) -> dict[str, Any]:
        assert self._agreed
        generation = agreement.name_generation(self._last_number + self._agreed.round, self._attempt)
        self._taken_at[generation] = time.monotonic()
        return {"generation": generation, "follows": self._agreed.keep, "size": self._job.size, "log": log,
                "groups": process_groups.describe(), "local_rank": layout.describe(self._job.local_rank),
                "libraries": sorted(self._libraries)}

    def end_rounds(self) -> dict[str, Any]:
        """Prepares the save of the final state. Returns the label by which an export finds all ranks'."""
        process_groups.has_script_ended = True
        return {"generation": f"end-{self._attempt}", "size": self._job.size}

    def _await_captures(self, number: int, is_resumable: bool) -> Board:
        """Waits until the round has ended, or this rank is to exit at its savepoint. Raises OSError."""
        waited = PeerTime(self._pids)
        board = self._rounds.poll_captures(number)
        while board.is_in(number, SAVING) and not (is_resumable and self._cell.schedule.urgent):
            if waited.has_reached(CAPTURE_S):
                self._abandon(number, SAVING)
            time.sleep(self._pace(WAIT_POLL_S))
            board = self._rounds.poll_captures(number)
        return board

    def part(self, is_resumable: bool) -> bool:
        assert self._agreed
        number = self._agreed.round
        self._saved_round = number
        try:  # a rank that is stopping exits here, and so changes no file
            exits = is_resumable and self._cell.schedule.urgent
            # A rank that exits has its deferred savepoint written, so the others must keep theirs.
            self._rounds.note_captured(number, exits, is_exact=is_resumable and not exits)
            if exits:
                return False
            board = self._await_captures(number, is_resumable)
            if board.is_last and is_resumable and (self._job.spans_hosts or self._job.folder):
                self._stop_too()
            return board.completed == number
        except OSError as error:
            self._lose_store(error)
            return False
        finally:
            if not is_resumable:  # the others have saved, and would do so again at once
                self._next_round = time.monotonic() + self._cell.schedule.interval
                self._cell.preemption.decline(self._cell.last_obstacle)
                self.vote_to_leave(False, 0)
                self._decline_pause()
            self._agreed, self._is_open = None, False

    # ---- stepping aside ----

    @property
    def job(self) -> Job:
        return self._job

    def can_step_aside(self) -> bool:
        """Returns whether one launcher has started all ranks, and they still save. For any thread."""
        return not (self._job.spans_hosts or self._job.folder or self._obstacle or self._has_left)

    def vote_to_leave(self, is_ready: bool, seconds: float) -> bool:
        """Returns whether all ranks are ready to end at the savepoint that they have just taken.

        All get the same answer. A rank that does not vote within `seconds` is not ready.
        """
        assert self._meeting
        if not self.can_step_aside():
            return False
        topic = f"leave {self._saved_round}"
        try:
            if is_ready:
                return None not in self._meeting.exchange(topic, True, seconds)
            self._meeting.decline(topic)
        except OSError as error:
            self._lose_store(error)
        return False

    # ---- pausing ----

    def request_pause(self) -> None:
        """Asks for a round after which the ranks vote on stopping. For the timer's thread."""
        self._wants_pause = True

    def _follow_pause(self, board: Board) -> None:
        if self._wants_pause and board.is_pause and board.phase == MEETING:
            self._wants_pause = False
            self._pause_round = board.round
        elif board.round != self._pause_round or board.phase == IDLE:
            self._pause_round = 0

    def find_pause_failure(self) -> str:
        """Returns why the requested round has not stopped the job, or "" if it may. For the timer's thread."""
        if self.can_save() and (self._wants_pause or self._pause_round):
            return ""
        return self._obstacle or self._cell.execution.obstacle or message("pause-ranks-unsaved")

    def exchange_for_pause(self, topic: str, value: object, seconds: float = CAPTURE_S) -> list[Any]:
        """Returns the values of all ranks, with None for any that is late or cannot be reached."""
        assert self._meeting
        try:
            return self._meeting.exchange(f"pause {self._saved_round} {topic}", value, seconds)
        except OSError as error:
            if not self._has_left:  # otherwise a faster rank has ended the launcher
                self._lose_store(error)
            return [None]

    def _decline_pause(self) -> None:
        assert self._meeting
        if self._cell.schedule.pausing:
            self._cell.schedule.pausing = False
            with contextlib.suppress(OSError):  # the others have lost the store too
                self._meeting.decline(f"pause {self._saved_round} vote")

    # ---- ending ----

    def agree_on_further_steps(self, ties: list[str], seconds: float) -> bool:
        """Implements execution.Ranks. A socket is no tie if it leads to a rank, or to the job's store."""
        from reitos.state.idling.sockets import list_places
        votes = self.exchange_for_pause("further steps", [ties, list_places()], seconds)
        if None in votes or not self._undo.hosts.shared:  # the hosts could not return each other's files
            return False
        own = {str(self._job.port)}.union(*(places for _, places in votes))
        return all(own.issuperset(theirs) for theirs, _ in votes)

    def _stop_too(self) -> None:
        """SIGTERM may reach another host, or a child, later. A rank that ran on would block in a collective."""
        if self._cell.schedule.urgent:
            return
        self._keeper.request_stop()
        deadline = time.monotonic() + PATIENCE_S
        while not self._cell.schedule.urgent and time.monotonic() < deadline:
            time.sleep(WAIT_POLL_S)

    def on_ended(self, has_succeeded: bool) -> None:
        if has_succeeded and self._job.spans_hosts:
            try:
                outcomes.note_success(self._program, self._token)
            except OSError as error:
                report(message("ranks-end-not-recorded", why=error))

    def await_mirror(self) -> None:
        """Once this rank's saves have settled. After SIGTERM, the stop's own deadline may end the wait."""
        if self._mirrored is None:
            return
        self._awaits_mirror = True
        try:
            if self._mirrored.is_copying(self._read_stock(self._cell.execution.key), MIRROR_S):
                report(message("ranks-not-mirrored", why="the time ran out"))
            elif self._mirrored.problem:
                report(message("ranks-not-mirrored", why=self._mirrored.problem))
        except (Refusal, Closed) as error:
            report(message("ranks-not-mirrored", why=error))
        self._awaits_mirror = False

    def report_overdue_stop(self) -> None:
        """From the timer's thread, which is about to end the process."""
        if self._awaits_mirror:
            report(message("stop-while-copying"))
        elif not self._awaits_others and not self.has_lost_rank():
            report(message("stop-without-savepoint"))
        if self._meeting and self._job.spans_hosts:
            with contextlib.suppress(OSError):  # the others have lost the store too
                self._meeting.post("ended", [])
                self._meeting.stop_polling("ended")

    def leave(self) -> None:
        """From any thread. There are no more rounds in this attempt."""
        self._has_left, self._is_open = True, False
        if self._meeting:
            with contextlib.suppress(OSError):  # the others have lost the store too
                self._rounds.end()

    def can_save(self) -> bool:
        """Returns whether all ranks may still take a savepoint, as far as this one knows. For any thread."""
        return not (self._obstacle or self._has_left or self._is_deserted or self.has_lost_rank())

    def has_lost_rank(self) -> bool:
        """From any thread. The launcher then stops the others, which cannot take a savepoint any more."""
        return not all(os.path.exists(f"/proc/{pid}") for pid in self._pids)

    def _exchange_last_stocks(self, own: list[str]) -> list[Any] | None:
        """Returns the generations with which each rank ends, or None if some have not ended yet."""
        assert self._meeting
        deadline = time.monotonic() + CAPTURE_S * self._cell.schedule.urgent
        self._meeting.post("ended", own)
        while time.monotonic() < deadline and not self.has_lost_rank():
            if stocks := self._meeting.poll("ended"):
                return stocks
            time.sleep(self._pace(ROUND_TICK_S))
        self._meeting.stop_polling("ended")
        return self._meeting.collect("ended")

    def report_savepoint(self) -> None:
        """Once this rank's saves have settled: says where the job would continue, if all ranks get here.

        After SIGTERM it waits for them, because this rank's helper may be the one that stores their savepoints.
        The stop's own deadline ends that wait.
        """
        if self._meeting is None or not self._attempt:
            return
        try:
            found = {generation: Autosave.read(self._keeper.ask, each.version)
                     for generation, each in self._read_stock(self._cell.execution.key).items()}
            self._awaits_others = True
            stocks = self._exchange_last_stocks(self._safe_generations(found))
        except (OSError, Refusal, Closed) as error:  # the next start looks for itself
            self._keeper.notices.log(f"cannot tell where the job would continue: {error}")
            return
        if stocks and (generation := agreement.newest_common(stocks)):
            last = found[generation]
            stale_savepoint.report_at_exit(self._cell.execution, last.time, last.where)
