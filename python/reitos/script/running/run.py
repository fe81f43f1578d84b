"""One process of a script's run: it starts or continues the script, and takes savepoints as a long cell does.

Nothing is saved between cells, because there is only one. Exit code 0 finishes the run, which releases its
savepoints and removes the run file. After any other end, the same command continues at the last savepoint.
ending.py has the waits at either end. With a mirror, a finished run leaves a result (results/). A savepoint
that cannot be taken is reported, and never disturbs the script.
"""

from __future__ import annotations

import ast
import atexit
import contextlib
import io
import os
import re
import signal
import sys
import threading
import traceback
import types
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NoReturn, Protocol

import reitos.script
from reitos.autosave import NotResumable
from reitos.autosave.continuing import load_failures
from reitos.autosave.files import events, journal
from reitos.autosave.files.checks import evidence
from reitos.autosave.files.gaps import Gap
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline import savepoints
from reitos.autosave.saving.timeline.execution import key_of
from reitos.autosave.saving.timeline.execution import savepoint_names as exact_names
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.kernel import current
from reitos.kernel.keeper import Keeper
from reitos.patches.patching import Patch
from reitos.resources import known_keys
from reitos.script import Refused, report
from reitos.script.back.choice import SavepointChoice, describe_run
from reitos.script.back.fork import ForkChoice
from reitos.script.common import (
    dry_run,
    earlier_attempts,
    failures,
    launch,
    preload,
    restarts,
    run_identity,
    runs,
    source,
    undo_folder,
)
from reitos.script.common.job import Attempt, Rank
from reitos.script.common.run_file import PYTHON, RunFile
from reitos.script.common.step import Step
from reitos.script.recovery import stale_savepoint
from reitos.script.recovery.fallback import Fallback
from reitos.script.running import finalizers
from reitos.script.running.console_logs import ConsoleLogs
from reitos.script.running.ending import Ending, has_durable_savepoint, savepoint_names
from reitos.script.running.host import ScriptHost
from reitos.script.running.signals import HandledSignals
from reitos.script.running.status import ScriptStatus
from reitos.script.running.store_process import StoreProcess
from reitos.script.running.time_limit import TimeLimit
from reitos.state.common import continue_options, departure, descriptor_origins, mark, names, native_crashes
from reitos.state.common.event import Event
from reitos.state.common.notices import Notice
from reitos.state.common.errors import is_interrupt
from reitos.state.common.record import text_of
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.frames import reentry
from reitos.state.process import ambient, environment, modules, registries, secret_values
from reitos.state.pytorch import launcher_calls
from reitos.wording import details, losses
from reitos.wording.messages import SCRIPT, message, reason_of, render

if TYPE_CHECKING:
    from reitos.autosave.records.verification import Verification
    from reitos.script.ranks.rank import RankProcess
    from reitos.script.results.label import Label
    from reitos.script.results.of_script import ScriptResult

READS_BYTES = re.compile(r"stdin\.buffer|stdin\.fileno|\b(read|open)\(0\b|/dev/stdin")
ROUTINE_CODES = {"continuing", "continuing-at"}  # not shown after the script has stepped aside

PROCESS = Patch("Exit handlers, os.register_at_fork",
                "Records how a script has ended, and keeps its forked children from saving.")


class OwnRanks(Protocol):
    """The other ranks that a script has started as copies of itself. children/same_script.py implements it."""

    def takes_new_arguments(self, key: str) -> bool: ...
    def start_again(self, key: str) -> launch.Job: ...
    def observe_again(self, key: str) -> None: ...
    def abandon(self) -> None: ...
    def await_stop(self) -> None: ...
    def await_end(self) -> None: ...


def is_reading_input(text: str) -> bool:
    """Whether a script may be in the middle of its standard input, which a new process gets from the start."""
    stdin = sys.__stdin__
    if stdin is None or stdin.closed or stdin.isatty() or os.path.samestat(os.fstat(0), os.stat(os.devnull)):
        return False
    try:
        stdin.reconfigure(encoding=stdin.encoding, errors=stdin.errors)
    except io.UnsupportedOperation:  # it has decoded some
        return True
    return bool(READS_BYTES.search(text))


def is_out_of_memory(error: BaseException | None) -> bool:
    """Returns whether the error says nothing about the way in which the run has continued."""
    return isinstance(error, MemoryError) or type(error).__name__ == "OutOfMemoryError"


def _place_of(error: BaseException) -> str:
    """Returns the innermost line of the traceback."""
    last = traceback.extract_tb(error.__traceback__)[-1]
    return f"{os.path.basename(last.filename)}:{last.lineno}"


class Run:
    """For the main thread, except where noted. The constructor and prepare() raise Refused."""

    @descriptor_origins.opening_for_script()
    def __init__(self, script: source.Script, file: RunFile, data: str, kernel_id: str, control: int,
                 store_options: list[str], interval: str, rank: Rank | None = None,
                 is_forked: bool = False) -> None:
        self.rank = rank  # in a job with several
        self.ended: Event[[bool]] = Event()  # whether it has succeeded, after the script's exit handlers
        self.saved: Event[[]] = Event()  # it has taken a savepoint
        self.capturing: Event[[]] = Event()  # before a savepoint; a subscriber may raise NotResumable
        self.drifted: Event[[str]] = Event()  # it has continued as saved by itself; with the notice
        self.alerted: Event[[str, str]] = Event()  # "stalled" or "diverged", and the notice; in any thread
        self.error = ""  # why it has failed; empty if a signal has ended it
        self.has_continued = False
        self.returns = 0  # how often this process has stepped aside
        self.waits_for_ranks = False  # which it has started; they report what SIGTERM has saved
        self._ranks: RankProcess | None = None  # also if torchrun has started only this one
        self.is_setup: Callable[[], bool] = lambda: False  # whether each machine must run it for itself
        self._result: ScriptResult | None = None
        self._is_step = False
        self.step: Step | None = None
        self._store_options = store_options
        self.job_attempt = ""  # the folder of the attempt in which it is a step
        self._loading = contextlib.ExitStack()  # has the answer of restarts.py
        self._is_restart = False  # nobody has submitted this attempt, so it continues as saved
        self._script, self._file = script, file
        self._attempts = earlier_attempts.EarlierAttempts(data, file.path)
        descriptor_origins.declare(file.fileno())
        self._has_reported_closing = False
        self._host = ScriptHost(script.become_main(), self._show_notice, self._die_of_sigterm,
                                self._on_descriptors_closed)
        self._signals = HandledSignals(self._host.timer)
        self._has_succeeded = False
        self._own_ranks: OwnRanks | None = None
        self._first_interrupt_handler = signal.getsignal(signal.SIGINT)
        self._savepoints = 0  # that this process has taken
        self._has_reported_interval = False
        self._has_reported_deferral = False
        os.environ.setdefault("REITOS_STATE_AUTOSAVE", interval)
        log = os.open(f"{data}/run/scripts.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        keeper = Keeper(self._host, f"{data}/run/state.sock", False, log)
        self._keeper = current.keeper = keeper  # for reitos.savepoint()
        self._store = StoreProcess(keeper, file.path, control, store_options)
        self._ending = Ending(keeper, file, self._store)
        self.choice = SavepointChoice(keeper, file, script)
        self.fork = ForkChoice(keeper, file, script)
        self.fallback = Fallback(keeper, file)
        self._time_limit = TimeLimit(keeper)
        self.status = ScriptStatus(self, keeper, file)
        keeper.stop_terms.can_save = lambda: self._ending.can_save(self._ranks, self.waits_for_ranks)
        keeper.identify(kernel_id, data)
        self.logs = ConsoleLogs(keeper, file)
        keeper.files.ignored = {os.path.realpath(file.path), *self.logs.streams}
        keeper.files.console_logs = set(self.logs.files)
        if not reitos.script.notices_file and not (rank and rank.number):  # a cell's command appends instead
            self.capturing.subscribe(self.logs.record)
        self.capturing.subscribe(self.logs.check_redirection)
        native_crashes.report_to_stderr()
        run_identity.announce(script, file)
        names.script_sources[:], mark.script_folder = ("", script.text), os.getcwd()
        PROCESS.install(atexit.register, self._at_exit)  # it runs after the script's handlers
        PROCESS.install(os.register_at_fork, after_in_child=self._detach_child)
        if is_forked:  # what its parent has changed still counts as changed
            environment.begin()
        else:
            PROCESS.install(atexit.register, self._finish_objects)  # it runs just before _at_exit()
            secret_values.begin()
            ambient.begin()
            registries.saves_library_exits = True

    @property
    def script(self) -> source.Script:
        return self._script

    @property
    def ranks(self) -> RankProcess | None:
        return self._ranks

    @property
    def cell(self) -> RunningCell | None:
        return self._keeper.running_cell

    def _show_notice(self, notice: Notice) -> None:
        """Prints a notice of the engine, without its details. A cell that waits for the script gets those."""
        text = notice.text
        if not reitos.script.notices_file:
            text = details.set_aside(render(text, SCRIPT))[0]
        if self.returns:
            lines = losses.lines_of(text)
            text = losses.join([line for line in lines if losses.code_of(line) not in ROUTINE_CODES])
        report(text)

    def _on_descriptors_closed(self) -> None:
        """Says once that native code has closed them. For any thread."""
        if not self._has_reported_closing:
            self._has_reported_closing = True
            self._signals.abandon()
            report(message("script-closed-descriptors"))

    # ---- starting ----

    def _sends_files(self) -> bool:
        """Returns whether the run's files go to a mirror."""
        with contextlib.suppress(Closed):  # the next question to the store reports it
            self._keeper.connect()
        return bool(self._keeper.carrier and self._keeper.carrier.sends_files)

    def return_result(self, step: Step | None) -> bool:
        """Returns whether the files of a run that finished elsewhere stand in for this one, which then ends.

        Call it before prepare(). Without this call, the run leaves no result either. Raises Refused.
        """
        self._is_step = step is not None
        self._ending.attempt = step.attempt if step else ""
        if self.fork.is_fork or not self._sends_files():  # its command alone does not give a fork's result
            return False
        from reitos.script.results.of_script import ScriptResult
        self._result = ScriptResult(self._keeper, self._script, self._file, step)
        self._attempts.begin()  # so the next start keeps the files that are about to arrive
        try:
            if self.choice.version or not self._result.return_files():
                return False
        except (Refusal, Closed) as error:
            raise Refused(message("savepoints-unreadable", why=error,
                                  start_over=self._file.advise(error))) from error
        atexit.unregister(self._at_exit)
        self._file.remove()
        undo_folder.remove_if_unused(self._file)
        self._ending.await_store()
        return True

    def _read_savepoint(self, key: str) -> Autosave | None:
        """Returns the best savepoint of the run with this key, if it has one."""
        keys = set(map(key_of, savepoint_names(self._keeper)))
        if key not in keys:
            return None
        return next(iter(savepoints.find_all(self._keeper.ask, keys - {key})), None)

    def _find_savepoint(self) -> Autosave | None:
        keeper, file = self._keeper, self._file
        keeper.connect()
        if keeper.carrier and file.earlier is None:
            from reitos.script.recovery import other_machine
            other_machine.adopt(keeper.ask, file, self._script, keeper.carrier,
                                self.rank is None or self.rank.number == 0)
        if not self._ending.spans_hosts:
            undo_folder.choose(keeper, file, bool(self.choice.version))
        if self.fork.lacks_savepoint and not (file.earlier and self._read_savepoint(file.key)):
            self.fallback.is_allowed = False
            return self.fork.take()
        if not self._ranks and (version := self.choice.resolve()):
            return self.choice.take_alone(version)
        if file.kept and not self.choice.version and self._is_kept_wanted():
            file.try_kept()
        if self._ranks:
            chosen = self._ranks.find_savepoint(file, self.choice, self._find_resized)
            if chosen and file.earlier:
                file.require_same(self._script)
            return chosen
        if file.earlier is None:
            return None
        self.fallback.agree([self.fallback.describe()])
        if self.fallback.failures.count:
            return self._find_previous()
        if self._has_saved_with_own_ranks():
            return self._find_with_own_ranks()
        return self._find_alone()

    def _find_resized(self, generation: str, size: int) -> Autosave | None:
        """Returns this rank's source among the savepoints of `size` ranks, if it can read them all."""
        from reitos.script.ranks.other_size import OtherSize
        if self.step is None or self._own_ranks:
            return None
        return OtherSize(self._keeper.ask, self._store_options, self._file, self.step.path, self.step.number,
                         self.step.size).find(generation, size)

    def _resize_alone(self) -> Autosave | None:
        """Returns the newest savepoint that a single process can take from several ranks. Raises Refused."""
        names = savepoints.current_names(self._keeper.ask)
        own = names.keys() & exact_names(self._file.key)[:2]
        for version in sorted(map(names.__getitem__, own), reverse=True):
            found = Autosave.read(self._keeper.ask, version)
            if not found.ranks or found.ranks["size"] == 1:
                return found
            size = found.ranks["size"]
            if source := self._find_resized(found.ranks["generation"], size):
                return source
        raise Refused(launch.describe_other_size(size, 1, self._file.path, self._file.pattern))

    def _is_kept_wanted(self) -> bool:
        """Returns whether the user has chosen the kept run, or the run in its place has no savepoint."""
        if continue_options.KEPT in continue_options.chosen():
            return True
        if self._file.record["saved_on"] or self._file.record.get("has_launched") or self._file.reserve:
            return False
        if self.fallback.is_exhausted:  # its store may be unreadable
            return True
        return self._file.key not in map(key_of, savepoint_names(self._keeper))

    def _find_previous(self) -> Autosave | None:
        """Returns the savepoint before the one that has not loaded, if the script is to try that."""
        keeper = self._keeper
        found = None
        if not self.fallback.is_exhausted and not self._has_saved_with_own_ranks():
            found = savepoints.find_previous(keeper.ask, self._file.key)
        if found is None:
            self.fallback.start_plainly()
            return None
        self._file.require_same(self._script)
        return found if self.fallback.admits(found, evidence.alone) else None

    def _find_alone(self) -> Autosave | None:
        keeper, file = self._keeper, self._file
        assert file.earlier
        found = self._read_savepoint(file.key)
        if found and not found.obstacle:
            file.require_same(self._script)
            if found.ranks and found.ranks["size"] > 1:
                return self._resize_alone()
            if not self.fallback.admits(found, evidence.alone):
                return None
            if stale_savepoint.starts_with_reserve(found, keeper.files, file, self._script):
                return None
            if stale_savepoint.starts_plainly(found, keeper.files):
                return None
            return found
        reserve = self._read_savepoint(file.reserve)
        if reserve and not reserve.obstacle:
            if stale_savepoint.returns_to_reserve(reserve, keeper.files, file, self._script):
                return reserve
            if stale_savepoint.starts_with_reserve(reserve, keeper.files, file, self._script):
                return None
        if host := file.earlier["saved_on"]:
            if self.fallback.is_allowed:
                self.fallback.start_plainly(message("savepoint-not-here", host=host))
                return None
            raise Refused(message("savepoint-on-other-host", host=host, start_over=file.start_over))
        if file.earlier.get("has_launched"):  # its ranks have the savepoints
            return None
        if found:
            report(message("run-starts-over-because", why=found.obstacle))
        else:
            report(message("run-starts-over"))
        return None

    def _has_saved_with_own_ranks(self) -> bool:
        """Whether it has done so as rank 0, after join()."""
        if not runs.of_script or not runs.of_script.has_script_ranks(self._file.key):
            return False
        found = savepoints.current_names(self._keeper.ask) if savepoint_names(self._keeper) else {}
        return any(Autosave.read(self._keeper.ask, version).ranks
                   for name, version in found.items() if key_of(name) == self._file.key)

    def _find_with_own_ranks(self) -> Autosave | None:
        own_ranks: OwnRanks = launcher_calls.part("same_script")
        self._file.require_same(self._script)
        if not own_ranks.takes_new_arguments(self._file.key):
            run_identity.require_same_arguments(self._script, self._file)
        ranks, found = self._become_rank(own_ranks.start_again(self._file.key)), None
        self._own_ranks = own_ranks
        try:
            found = ranks.find_savepoint(self._file, self.choice, self._find_resized)
        finally:
            if found is None:
                own_ranks.abandon()
                self._ranks = self._keeper.files.ranks = None
                self._own_ranks = None
        return found

    def _become_rank(self, job: launch.Job) -> RankProcess:
        from reitos.script.ranks.rank import RankProcess
        program = self.rank.step if self.rank else self._file.path
        self._ranks = RankProcess(job, program, self._keeper, self.fallback)
        self.ended.subscribe(self._ranks.on_ended)
        self._ending.spans_hosts = job.spans_hosts
        return self._ranks

    def join(self, job: launch.Job) -> None:
        """The running script has started other ranks, and is rank 0 from here on."""
        cell = self._keeper.running_cell
        assert cell is not None and self._ranks is None
        ranks = self._become_rank(job)
        self._own_ranks = launcher_calls.part("same_script")
        ranks.start_late(self._file)
        ranks.attach(cell)

    def _describe_failure(self, failure: str) -> str:
        """Returns why the savepoint cannot be loaded, and the user's choices."""
        sentences = []
        saved = self._file.record.get("python", PYTHON)
        if saved != PYTHON:
            remedy = f"set REITOS_PYTHON to the path of a Python {saved}"
            if self._is_step:
                remedy = f"let the command start Python {saved}"
            sentences.append(message("script-needs-other-python", saved=saved, here=PYTHON, remedy=remedy))
        choices = losses.join([*sentences, self._file.advise(failure)], " ")
        return losses.join([failure, choices], ". ")

    def _show_plan(self, found: Autosave | None) -> NoReturn:
        """Ends a dry run."""
        if found:
            dry_run.show(self._keeper.preview_script(self._script.text, found))
        else:
            dry_run.show_start()
        if not self._file.earlier:
            self._file.remove()
        self._ending.await_store()
        os._exit(0)  # the exit handlers that the savepoint has restored are part of the program

    def _choose_savepoint(self) -> Autosave | None:
        """Returns the savepoint to load, if any. Raises Refused."""
        try:
            found = self._find_savepoint()
            if found and found.resize:
                self._require_resizable(found)
            self.fork.require_continuing(found)
            self.choice.keep_progress(found)
            run_identity.note_earlier(self._file, bool(found))
            return found
        except (Refusal, Closed) as error:
            if self._file.earlier and not self.fallback.is_exhausted and load_failures.is_lasting(error):
                self.fallback.watch(None)
                self.fallback.fail(reason_of(error))
            raise Refused(message("savepoints-unreadable", why=error,
                                  start_over=self._file.advise(error))) from error

    def _load(self, found: Autosave | None) -> ast.Module:
        """Continues at the savepoint, or starts a new run. Returns the tree of what is left. Raises Refused."""
        keeper = self._keeper
        script = self._script
        if found:
            preload.thaw()
            preload.import_for_saving()
        if self.returns and not found:
            raise Refused(message("return-without-savepoint"))
        if self.returns:
            self._is_restart = True
        elif found and not found.fork:
            self._is_restart = restarts.answer(found, keeper, self._file, script.text, self._loading)
        if found and continue_options.AS_SAVED in continue_options.chosen():
            script.text = names.script_sources[1] = known_keys.require(found.source, Refused)
            script.remember_lines()
        if dry_run.is_requested():
            self._show_plan(found)
        keeper.check_store()
        if found:
            journal.run_start_ns = earlier_attempts.first_start(self._file.record)
            with keeper.files.unobserved():
                self.logs.restore()
        else:
            self._require_space()
        self._settle_command_files(bool(found and not found.fork))
        rebuilds_because = ""
        if found and found.resize:
            rebuilds_because = message("ranks-differ")
        elif found:
            self.fallback.watch(None)
            rebuilds_because = self.fallback.choose_way(found, keeper.gather)
            if rebuilds_because and found.fork:
                raise self.fork.refuse(message("fork-needs-rebuilding"))
            self.fallback.count_load()
        else:
            self.fallback.finish()
            self._file.begin(script)
        with self.status.starting():
            try:
                keeper.begin_script(script.text, found, rebuilds_because)
            except SystemExit as error:  # of a module, or of an object that is rebuilt
                self.fallback.fail(message("load-raised", error=text_of(error)))
                raise
            tree = self._host.parse(script.text, script.path)
            if failure := keeper.continue_error:
                if why := load_failures.find_cause(failure):
                    self.fallback.fail(why)
                raise Refused(self._describe_failure(failure))
        return tree

    def _require_resizable(self, found: Autosave) -> None:
        """Raises Refused unless the savepoint can go to another number of ranks. A later failure is one too."""
        assert found.resize is not None
        self.fallback.finish()
        self.fallback.is_allowed = False
        libraries = (found.ranks or {}).get("libraries")
        if libraries or not found.trains:
            why = message("made-by-set-up", name=libraries[0]) if libraries else message("ranks-not-training")
            raise Refused(message("ranks-not-changed", why=why, saved=len(found.resize.parts)))
        if not self._file.earlier:
            self._file.begin(self._script)

    def _require_space(self) -> None:
        """Refuses a new start that would stop at an earlier result. It precedes any change to the run file."""
        if self.rank or continue_options.KEEP_FILES in continue_options.chosen():  # the other ranks would go on
            return
        if path := self._attempts.find_output_without_space(self._script.arguments):
            raise Refused(message("new-start-needs-space", path=path))

    def _settle_command_files(self, is_continued: bool) -> None:
        """Takes back the run's files that its job's command has deleted or overwritten. Raises OSError."""
        if self.step and earlier_attempts.of_job(self.job_attempt):
            from reitos.script.steps import command_files
            command_files.settle(Attempt(self.job_attempt), self._file.record if is_continued else None,
                                 self._keeper.files.console_logs, self.step.path)

    def _keep_earlier_files(self, is_continued: bool) -> None:
        """Makes a new start keep the files of unfinished attempts. A savepoint has these periods already."""
        earlier = self._file.earlier
        periods = [self._attempts.begin([earlier_attempts.first_start(earlier)] if earlier else [])]
        if self.job_attempt:
            periods.append(earlier_attempts.of_job(self.job_attempt))
        for period in periods:
            if period and not is_continued:
                self._keeper.files.add_gap(Gap(*period, status_start_ns=period.start_ns, is_unfinished=True))

    def prepare(self) -> types.CodeType:
        """Loads the savepoint, if there is one. Returns the script's code, or the rest of it."""
        keeper = self._keeper
        script = self._script
        is_demanded = self.choice.version or continue_options.KEPT in continue_options.chosen()
        self.fallback.is_allowed = not (is_demanded or self.returns or dry_run.is_requested())
        if started := launch.find(self.returns, self.fallback.failures.programs):
            self._become_rank(started)
        self.fallback.read_record()
        if started and started.start_over:
            self._file.pattern = started.start_over
        elif self.step and (self.rank or ".rank" in os.path.basename(self._file.path)):
            was_alone = os.path.exists(f"{self.step.path}.resume")  # see Choice.adopt()
            ending = ".*resume" if was_alone else ".rank*.resume"
            self._file.pattern = os.path.relpath(self.step.path) + ending
        try:
            found = self._choose_savepoint()
            tree = self._load(found)
        except BaseException:
            self.fallback.finish()
            raise
        if cell := keeper.running_cell:
            cell.execution.key = self._file.key
            cell.execution.describe_run = lambda: describe_run(self._file)
            if carrier := keeper.carrier:
                from reitos.script.recovery import other_machine
                cell.execution.describe_run = lambda: other_machine.describe(self._file, carrier)
            if self._ranks:
                self._ranks.attach(cell)
            cell.schedule.is_warned = self.is_ending_early
            if not self._ranks or self._ranks.job.rank == 0:
                self._time_limit.follow(cell)
            cell.capturing.subscribe(self._before_savepoint)
            cell.saved.subscribe(self._on_savepoint)
            for event in cell.saved, cell.rebuilding.loaded, reentry.arrived:
                event.subscribe(cell.note_last_calls)
            cell.further_steps.securing.subscribe(self.secure_savepoint)
            cell.witness.differed.subscribe(self._on_difference)
        self.has_continued = found is not None
        with keeper.files.unobserved():
            self._keep_earlier_files(self.has_continued)
        self.fork.on_loaded(found)
        if self.fork.is_fork:
            self._result = None
        if cell and cell.rebuilding.is_setting_up:
            cell.rebuilding.fail = self._abandon_set_up
            cell.rebuilding.loaded.subscribe(self._on_loaded)
        else:
            self._on_loaded()
        if self._own_ranks and not (cell and cell.rebuilding.is_setting_up):
            self._own_ranks.observe_again(self._file.key)
        self.status.follow_cell()
        keeper.watch_script()
        return self._host.compile(tree, script.path, script.flags)

    def _on_loaded(self) -> None:
        """Ends the start of the run, which has loaded its savepoint if it has one."""
        self.fallback.finish()
        self.fallback.forget()
        self._loading.close()
        if self.has_continued:
            self.choice.commit()
            self._file.confirm_kept()
            if not self.fork.has_just_forked:
                self._file.note_savepoint()
            self._keeper.notices.show_patch_notices()  # those of the restore's imports
        with self._keeper.files.unobserved():
            run_identity.note_submission(self._file, self._is_restart)
            if self._is_restart and (not self._ranks or self._ranks.job.rank == 0):
                self._report_drift()

    def _report_drift(self) -> None:
        from reitos.autosave.continuing import answers
        assert self.cell is not None
        present = source.Script(self._script.path, [])
        edited = [present.path] if present.text != self._script.text else []
        if drift := answers.describe_drift(self.cell, *edited):
            report(drift)
            self.drifted.emit(drift)

    def _abandon_set_up(self, why: str) -> NoReturn:
        """Takes the next way after a set-up has failed. If there is none, nothing more of the program runs."""
        from reitos.autosave.planning import report as plan_report
        is_whole = losses.code_of(why) == "ranks-not-changed" or plan_report.find_field(why)
        failure = self._describe_failure(why if is_whole else message("cannot-continue", why=why))
        try:
            if losses.code_of(why) != "real-set-up-failed":  # which the user can answer
                self.fallback.fail(why)
        except Refused as refusal:
            failure = reason_of(refusal)
        self.fallback.finish()
        report(failure)
        self.status.end("failed")
        self._ending.await_store()
        os._exit(2)

    def _on_difference(self, result: Verification) -> None:
        cell = self._keeper.running_cell
        if cell and not cell.applied_changes and not is_out_of_memory(sys.exc_info()[1]):
            self.fallback.on_difference(result.text)

    # ---- running ----

    def _require_loaded(self, error: BaseException | None) -> None:
        """Gives up a set-up that has ended the program before its loop. An interrupt is left to do that."""
        cell = self._keeper.running_cell
        if not cell or not cell.rebuilding.is_setting_up or self._keeper.is_forked:
            return
        if isinstance(error, KeyboardInterrupt) or self.is_terminating():
            self.fallback.finish()
        elif isinstance(error, Exception):
            cell.rebuilding.give_up(message("rebuild-raised", error=text_of(error), place=_place_of(error)))
        else:
            cell.rebuilding.give_up(message("rebuild-exited"))

    def _review_error(self, cell: RunningCell, error: BaseException) -> None:
        """Decides whether the way in which the run has continued is to blame. It may replace the process."""
        if self.error and not self._keeper.is_forked and not is_out_of_memory(error):
            has_progressed = cell.execution.has_progressed or bool(cell.applied_changes)
            if why := self.fallback.on_error(self.error, has_progressed, failures.is_external(error),
                                             cell.witness.is_repeating):
                cell.protection.on_failed_continuation(message("no-way-left", why=why))
        cell.witness.on_error(error)

    def execute(self, code: types.CodeType) -> None:
        try:
            self._script.import_package()
            try:
                exec(code, self._host.namespace)  # noqa: S102
            finally:
                if self._keeper.files.guard and not self._keeper.is_forked:
                    self._keeper.files.raise_stop()  # it explains the error of a refused call, if there is one
            self._require_loaded(None)
            self._has_succeeded = True
        except SystemExit as error:
            self._require_loaded(error)
            self._has_succeeded = error.code in (None, 0)
            if not self._has_succeeded:
                self.error = "" if is_interrupt(error) else f"SystemExit: {error.code}"
                self.status.note_error(error)
            raise
        except BaseException as error:
            self._require_loaded(error)
            if not isinstance(error, KeyboardInterrupt):
                self.error = failures.describe(error)
                run_identity.withdraw_offer(self._file)
            if (cell := self._keeper.running_cell) and not failures.has_killed_worker(error):
                self._review_error(cell, error)
            self.status.note_error(error)
            self._script.hide_our_frames()
            raise
        finally:
            if cell := self._keeper.running_cell:
                if self._has_succeeded and not self.rank and not self._ranks and not self.is_ending_early():
                    cell.durability.withdraw()  # the exit would wait for it to be written, and then release it
                cell.close()
            if self._ranks:
                self._ranks.leave()
            if cell:
                if self._has_succeeded and self._keeps_final_state():
                    with contextlib.suppress(Closed):  # the release of the savepoints reports it
                        self._keeper.poll()  # the run that served the store may have ended since the last save
                        self._keeper.connect()
                        cell.save_final_state(self._ranks.end_rounds() if self._ranks else None)
                cell.last_calls.clear()

    def _keeps_final_state(self) -> bool:
        """Returns whether the run has savepoints, and they will be kept for a while after it has finished."""
        if self._ending.drops_timeline or (self._ranks and self._ranks.job.launcher == "parent"):
            return False
        return self.has_saved() and not self.is_ending_early() and self._store.is_reachable()

    def _before_savepoint(self) -> None:
        keeper = self._keeper
        if not self._store.is_reachable():
            raise NotResumable(message("connection-closed-by-code"))
        preload.thaw()
        preload.import_for_saving()
        for stream in sys.stdout, sys.stderr, sys.__stdout__:  # the next process does not print it again
            with contextlib.suppress(OSError, ValueError, AttributeError):  # closed, or replaced
                stream.flush()  # type: ignore[union-attr]
        if has_durable_savepoint(keeper):
            self._file.note_savepoint()
        keeper.notices.show_pending()
        handler = signal.getsignal(signal.SIGINT)
        modules.start.interrupt = None if handler is self._first_interrupt_handler else handler
        if self._signals.is_terminating():  # its variables may now tell it to stop
            raise NotResumable(message("sigterm-handled"))
        distributed = sys.modules.get("torch.distributed")
        if not self._ranks and distributed and distributed.is_available() and distributed.is_initialized():
            raise NotResumable(message("distributed-without-launcher"))
        if is_reading_input(self._script.text):
            raise NotResumable(message("reading-standard-input"))
        self.capturing.emit()

    def _on_savepoint(self) -> None:
        run_identity.note_savepoint(self._file, self._keeper.running_cell)
        with self._keeper.files.unobserved():
            self._attempts.note_outputs(self._keeper.files.recent_paths(), self._script.arguments)
        self.fallback.on_savepoint()
        self._savepoints += 1
        self._signals.on_savepoint()
        cell = self._keeper.running_cell
        inform = details.recent.append if self.has_continued else report  # each attempt would say the same
        if cell and cell.long_interval.text and not self._has_reported_interval:
            self._has_reported_interval = True
            inform(cell.long_interval.text)
        if cell and not self._has_reported_deferral and (notice := cell.durability.describe_long_gap()):
            self._has_reported_deferral = True
            inform(notice)
        self.saved.emit()

    def _detach_child(self) -> None:
        self._store.detach()
        self._keeper.detach_child()

    # ---- ending ----

    def _finish_objects(self) -> None:
        """Writes out the files that the script has left open, and has its objects finalized.

        A run that can continue is finalized at once, while its undo log records what the finalizers write.
        """
        keeper = self._keeper
        if keeper.execution is None or keeper.continue_error:  # the script has not run
            return
        left_open = {fd: path for fd, path in events.writable_descriptors()
                     if path not in keeper.file_activity.own_files and not departure.is_own_file(path)}
        if not keeper.is_forked:
            events.flush(set(left_open.values()))
        descriptors = left_open.keys() - {1, 2}
        is_finished = self._has_succeeded and not self.is_ending_early()
        if is_finished or keeper.is_forked or not self.has_saved():
            finalizers.schedule(self._host.namespace, descriptors)
        else:
            finalizers.finalize_now(self._host.namespace, descriptors)

    def _end_without_store(self) -> None:
        """Ends a run whose descriptors native code has closed. Its savepoints are left to expire."""
        self._on_descriptors_closed()
        if self._has_succeeded and not self.rank:
            with self._keeper.files.unobserved(), contextlib.suppress(FileNotFoundError):
                os.unlink(self._file.path)
        self.status.on_exit(self._has_succeeded)
        self.ended.emit(self._has_succeeded)

    def _at_exit(self) -> None:
        keeper = self._keeper
        self.status.release_streams()
        if keeper.is_forked:
            return
        if not self._store.is_reachable():
            self._end_without_store()
            return
        execution = keeper.execution
        has_savepoint = bool(execution and execution.last_name) or bool(self._file.reserve)
        has_savepoint |= bool(self._file.kept) or self.fork.is_fork  # the latter can fork again
        is_finished = self._has_succeeded and not (has_savepoint and self._signals.may_have_stopped_early())
        has_succeeded = is_finished
        if self._file.is_tentative:  # it was refused
            self._file.remove()
        elif self.rank:  # another rank may yet fail, so its launcher finishes the run (job_end.py)
            is_finished = False
            if execution is None and not self._file.earlier:  # it was refused
                self._file.remove()
            elif not has_succeeded and not keeper.continue_error:
                self._ending.secure_savepoint(self._ranks, self.waits_for_ranks)
        elif is_finished or not has_savepoint and (execution or not self._file.earlier):
            self._remove_run_file()
        elif not keeper.continue_error:
            self._ending.secure_savepoint(self._ranks, self.waits_for_ranks)
        self._ending.drops_timeline |= self._own_ranks is not None
        with self._ending.finishing:
            self._ending.is_finished = is_finished
            label = self._finish_result() if has_succeeded else None
            keeper.end_script(is_finished)
            if has_succeeded:
                self._attempts.finish()
            has_versions = keeper.is_connected and (keeper.has_sent or self._file.earlier)
            if is_finished and (label or has_versions):
                self._ending.release_savepoints(self._script.text, label)
            undo_folder.remove_if_unused(self._file)
        if is_finished:
            self._release_own_ranks()
        self._ending.await_store()
        self.status.on_exit(has_succeeded)
        self.ended.emit(has_succeeded)

    def _remove_run_file(self) -> None:
        """Removes the file without a trace in the undo logs, which going back would try to reverse."""
        with self._keeper.files.unobserved():
            self._file.remove()

    def _finish_result(self) -> Label | None:
        """Returns the label of the result that this process is to send, if there is one."""
        if self._result is None or self.is_ending_early() or self.is_setup():
            return None
        try:
            if is_reading_input(self._script.text):  # nothing tells whether another run gets the same
                if self._result.has_local_files():
                    self._ending.fail_result(message("result-depends-on-input"))
                return None
            if self.rank:
                self._result.leave_to_launcher()
                return None
            if self._own_ranks:
                self._own_ranks.await_end()
            return self._result.finish()
        except OSError as error:
            self._ending.fail_result(error)
            return None

    def note_savepoint(self) -> None:
        """The last one is durable, and the next may be far off."""
        self._file.note_savepoint()

    def secure_savepoint(self) -> None:
        """Waits until the last savepoint is stored and mirrored, and says where the command continues."""
        if self._ranks:
            self._ranks.leave()
        self._ending.secure_savepoint(self._ranks, self.waits_for_ranks)

    def await_store(self) -> None:
        """Waits for the store's process, before this one exits. For any thread."""
        self._ending.await_store()

    def end_now(self) -> None:
        """In a process that runs no exit handlers, or only after it has reported to its parent."""
        atexit.unregister(self._at_exit)
        self._at_exit()

    def end_before_exec(self) -> None:
        """Finishes the run of a script that replaces itself with a launcher. It leaves no result."""
        atexit.unregister(self._at_exit)
        if cell := self._keeper.running_cell:
            cell.close()
        if self._ranks:
            self._ranks.leave()
        self._remove_run_file()
        self.status.end("finished")
        self._keeper.end_script(True)
        self._attempts.finish()
        if self.has_saved():
            self._ending.release_savepoints(self._script.text, None)
        undo_folder.remove_if_unused(self._file)
        self._ending.await_store()

    def _release_own_ranks(self) -> None:
        try:
            if self._own_ranks:
                self._own_ranks.await_end()
            if runs.of_script:
                runs.of_script.release(lambda name: True)
        except OSError as error:
            report(message("finished-ranks-not-released", why=error))

    def set_attempt_start(self, time_ns: int) -> None:
        """Before prepare(). What earlier steps have written since is not the work of the killed process."""
        self._keeper.files.crashed_by_ns = time_ns - 1

    def note_return(self, count: int, left_ns: int) -> None:
        """Records that the run has stepped aside at its savepoint, and when. Call it before prepare()."""
        self.returns = count
        self._keeper.files.may_have_run_on = False
        self.set_attempt_start(left_ns)

    def ignore_files(self, paths: Iterable[str]) -> None:
        """Before prepare(). Other programs write them, and the script does not read them."""
        self._keeper.files.ignored.update(map(os.path.realpath, paths))

    def has_saved(self) -> bool:
        return self.has_continued or self._savepoints > 0

    def is_ending_early(self) -> bool:
        return self._signals.may_have_stopped_early()

    def is_terminating(self) -> bool:
        """Returns whether SIGTERM has arrived, whoever handles it."""
        return self._signals.is_terminating() or self._keeper.is_stopping()

    def discard(self, step: Step) -> None:
        """In place of prepare() and execute(): finishes the run of a rank whose launcher has succeeded."""
        atexit.unregister(self._at_exit)
        self._ending.attempt = step.attempt
        self._ending.end_for_others(is_launchers_rank=bool(step.member))
        label = None
        if step.seals and self._sends_files():
            from reitos.script.results import of_script
            label = of_script.gather_ranks(self._keeper, step, self._file)
        self._ending.release_savepoints(self._script.text, label)
        self._file.remove()
        undo_folder.remove_if_unused(self._file)
        self._ending.await_store()

    def _die_of_sigterm(self) -> None:
        """At the last savepoint or after its further steps, or from the timer's thread if there is none."""
        try:
            self.status.end("interrupted")
            if self._ranks:
                self._ranks.leave()
            if threading.get_ident() == threading.main_thread().ident:
                self._ending.secure_savepoint(self._ranks, self.waits_for_ranks)
            else:
                self._ending.report_overdue_stop(self._ranks, self.waits_for_ranks)
            self._ending.await_store()
            if self._own_ranks:
                self._own_ranks.await_stop()
        finally:
            os.kill(os.getpid(), signal.SIGTERM)
