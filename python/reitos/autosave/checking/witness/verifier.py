"""Compares a continued run with the witness of its savepoint, while it repeats the steps.

The normal path:

1. The constructor reads the witness, from the disk or else from the mirror.
2. start() holds back the run's savepoints, and follows the witness's loops from the cell's first line.
3. At each pass that the witness has, the same probes are read and compared (comparison.py).
   Between two of them that are many steps of an optimizer apart, the loop runs without tracing.
4. After the last step, the written files are compared (outputs.py). One notice gives the result, tracing
   stops, and savepoints are taken again.

A difference in the training is reported at once. The run goes on, and its loss is still watched. If that is far
worse than the witness's, the run is stopped as by a pause. The witness then gets a mark, with which `--apply`
overrules that.

A run that is known not to be exact (state/common/deviations.py) is not verified, and only its loss matters. Nor
is one with a gap whose state is unknown, because that state may first act after the repeated steps.

The comparison ends early, with a result for the steps so far, if a savepoint is forced, a debugger takes over
the tracing, the next step does not come in time, or our own code fails. Such an error is logged.
"""

from __future__ import annotations

import collections
import functools
import os
import textwrap
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from reitos import _state
from reitos.autosave.checking.witness import observation, outputs, places, probes, steps, volatile
from reitos.autosave.checking.witness.comparison import Comparison, Difference, LossWatch
from reitos.autosave.checking.witness.follower import Follower
from reitos.autosave.checking.witness.places import Position, Route
from reitos.autosave.checking.witness.recorder import NEAR_STEPS
from reitos.autosave.checking.witness.steps import StepRecord
from reitos.autosave.files.rewind import TakenBack, shown
from reitos.autosave.frames import progress, watcher
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.autosave.planning.changes import Change, Kind, Verdict, words_in
from reitos.autosave.records.verification import CLOSE, DIFFERS, NOT_VERIFIED, PENDING, VERIFIED, Verification
from reitos.patches.patching import is_from_signal_handler
from reitos.resources import gate
from reitos.state.common import continue_options, deviations, names
from reitos.state.common.quiet_warnings import saving_quietly
from reitos.state.common.reflection import class_name
from reitos.state.common.restored import abridged
from reitos.state.common.user_code import own_modules
from reitos.state.daemon.witness_store import WitnessStore
from reitos.state.process import modules
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.saving.timeline.savepoints import Autosave

POLL_S = 1
SLOWDOWN = 3  # times the first attempt's seconds, which the next step may take, and:
FIRST_STEP_INTERVALS = 5  # for the first step, which may compile the model or replay a loader
PATIENCE_MIN_S = 20
LAG_MAX_S = 20  # with as long again as the steps took: how far the repetition may fall behind
SEARCH_FREE_S = 0.5  # with SEARCH_SHARE of the time so far: what reading the positions of one loop may cost
SEARCH_SHARE = 0.5
LEAD_STEPS = 8  # of an optimizer: how early tracing resumes, since a gradient scaler may skip other steps now
FILES_MAX = 100  # that are compared
FILE_CLOCK_S = 0.01  # by which a file's time may lag
DIGITS = 4, 8, 17  # tried in turn, for two numbers in a notice


# ---- the result, in one line ----


class StepLabel(NamedTuple):
    """How a notice names a compared step."""

    steps: int  # since the savepoint
    counters: str  # as in "epoch=3 step=120"; may be empty
    loop: str = ""  # the one whose iterations were counted, if they may not be the run's steps

    def describe(self) -> str:
        if self.counters:
            return message("witness-step-with-counters", number=self.steps, counters=self.counters)
        return message("witness-step", number=self.steps)


def _format_apart(first: float, second: float) -> tuple[str, str]:
    """Returns both numbers, with as few digits as tell them apart."""
    for digits in DIGITS:
        texts = f"{first:.{digits}g}", f"{second:.{digits}g}"
        if texts[0] != texts[1]:
            break
    return texts


def _describe(difference: Difference) -> str:
    name = difference.probe.describe()
    if difference.probe.role == probes.GENERATOR:
        return message("witness-other-generator", name=name)
    if difference.probe.role == probes.BATCH:
        return message("witness-other-batch", name=name)
    if len(difference.old.sums) == len(difference.new.sums) == 1 and difference.distance:
        new, old = _format_apart(difference.new.sums[0], difference.old.sums[0])
        if not difference.old.rounding and not difference.new.rounding:
            new, old = f"{difference.new.sums[0]:.0f}", f"{difference.old.sums[0]:.0f}"
        return message("witness-other-number", name=name, new=new, old=old)
    return message("witness-other-values", name=name)


def _count(steps: int, is_complete: bool) -> str:
    if steps == 1:
        return message("witness-one-step" if is_complete else "witness-first-step")
    return message("witness-all-steps" if is_complete else "witness-first-steps", count=f"{steps:,}")


def _without_witness(is_expected: bool) -> Verification:
    return Verification(NOT_VERIFIED, message("witness-missing" if is_expected else "witness-not-needed"))


def _without_comparison() -> Verification:
    return Verification(NOT_VERIFIED, message("witness-not-reached"))


def _result_of_match(comparison: Comparison, place: StepLabel, is_complete: bool) -> Verification:
    """Returns the result of a comparison that has found no difference that counts."""
    matched = _count(place.steps, is_complete)
    if place.loop:
        matched = message("witness-steps-of-loop", matched=matched, loop=place.loop)
    if not comparison.has_evidence:
        return Verification(NOT_VERIFIED, message("witness-without-values"), place.steps)
    if close := comparison.first_close:
        if comparison.platform_change:
            what, old, new = comparison.platform_change
            text = message("witness-other-platform", what=what, old=old, new=new)
            return Verification(NOT_VERIFIED, text, place.steps)
        if comparison.first_sample and comparison.first_sample.probe.role == probes.BATCH:
            text = message("witness-other-sample", difference=_describe(comparison.first_sample))
            return Verification(NOT_VERIFIED, text, place.steps)
        text = message("witness-close", matched=matched, name=close.probe.describe())
        return Verification(CLOSE, text, place.steps)
    return Verification(VERIFIED, message("witness-verified", matched=matched), place.steps)


def _result_of_difference(difference: Difference, place: StepLabel, is_decisive: bool,
                          has_changes: bool) -> Verification:
    """If a plan has changed the run, a difference proves nothing."""
    step = place.describe()
    if has_changes:
        text = message("witness-changed", step=step, difference=_describe(difference))
        return Verification(NOT_VERIFIED, text, place.steps)
    text = message("witness-differs", step=step, difference=_describe(difference))
    return Verification(DIFFERS, text, place.steps, is_decisive=is_decisive)


def _result_of_file(taken: TakenBack, place: StepLabel, has_changes: bool) -> Verification:
    if has_changes:
        return Verification(NOT_VERIFIED, message("witness-changed-file", path=shown(taken.path)), place.steps)
    text = message("witness-other-file", path=shown(taken.path), kept=shown(taken.kept))
    return Verification(DIFFERS, text, place.steps)


def _result_of_damage(name: str, loss: float, worst: float, place: StepLabel) -> Verification:
    text = message("witness-damage", step=place.describe(), name=name, new=f"{loss:.4g}",
                   old=f"{worst:.4g}")
    return Verification(DIFFERS, text, place.steps, has_stopped=True)


def _result_of_error(error: BaseException, passes: int) -> Verification:
    text = message("witness-raised", number=passes + 1, error=class_name(type(error))[1])
    return Verification(DIFFERS, text, passes, has_stopped=True, is_decisive=True)


# ---- the comparison ----


class RunStopped(BaseException):
    """Ends a cell whose continuation is damaged. As for CellPaused, few handlers catch it."""

    def _render_traceback_(self) -> list[str]:
        """IPython shows this instead of the frames."""
        return [f"RunStopped: {self}"]


class Verifier:
    """Of one continuation. For the main thread, except _on_timer()."""

    def __init__(self, context: CellContext, savepoint: Autosave, store: WitnessStore,
                 report: Callable[[Verification, bool], None],
                 stop: Callable[[BaseException, list[Level]], None]) -> None:
        """report(result, is_shown) gets each result. stop(error, levels) ends a damaged run at a boundary."""
        self._context = context
        self._files = context.execution.files
        self._schedule = context.schedule
        self._report = report
        self._stop = stop
        self._log = savepoint.undo_log
        self._earlier = savepoint.verification
        self._is_awaited = bool(savepoint.gaps and not savepoint.gaps.feeders)  # a notice has promised a result
        self._gaps = savepoint.gaps
        self._store = store
        self._pid = os.getpid()
        self._folder = self._files.find_log(self._log)
        # The mark of a stop stays on the node that has taken the savepoint.
        self._has_failed_over = self._files.is_in_cluster and savepoint.trains and not self._folder
        self._text = self._read()
        self._witness = steps.parse(self._text)
        # Every rank overrules the stop, even if another one has ended the job before it could stop itself.
        marks = context.execution.gather("witness", sorted(self._witness.marks))
        self._may_stop = steps.STOPPED not in marks or not continue_options.has_just_accepted()

        self._follower = Follower(context.code, context.host, self._on_pass, self._guarded)
        self._find_volatile = functools.cache(lambda: volatile.find(self._list_sources()))
        self._comparison = Comparison(self._witness, self._find_volatile)
        self._losses = LossWatch(self._witness)
        self._has_changes = False  # a plan has changed the run
        self._running_texts: list[str] = []  # of the functions that run at the compared step
        self._changed_names: set[str] = set()  # the variables of that plan, if it has changed nothing else
        self._is_before_edits = False  # that plan only edits code which cannot have run yet
        self._waiting = list(self._witness.steps)
        self._passes: collections.Counter[Route] = collections.Counter()
        self._inner_loops: dict[Route, str] = {}  # see progress.name_inner_loop()
        self._search_s: dict[Route, float] = collections.defaultdict(float)
        self._place = StepLabel(0, "")  # of the last compared step
        self._result_place = self._place  # of the comparison's first_result
        self._outputs: list[TakenBack] = []
        self._is_complete = steps.INCOMPLETE not in self._witness.marks

        self._started = 0.0
        self._deadline = 0.0  # monotonic
        self._origin: float | None = None  # when the savepoint would have been, to judge by the first step
        self._optimizer_steps = 0  # of the main thread
        self._untraced_until: int | None = None  # the count of those at which tracing resumes
        self._is_busy = False
        self._is_polled = False
        self.is_active = False

    def _read(self) -> str:
        try:
            text = steps.read(self._files, self._folder) if self._folder else None
        except OSError:
            self._context.notices.log_error("cannot read the witness")
            text = None
        if text is None and self._log:
            self._folder = None
            text = self._store.fetch(self._log)
        return text or ""

    def _list_sources(self) -> Iterator[str]:
        context = self._context
        for source in dict.fromkeys([context.execution.source, *names.cell_sources(context.namespace)]):
            python = context.host.to_python(source)
            yield python
            if source.lstrip().startswith("%%"):  # the body of a magic has become a string
                yield context.host.to_python(source.lstrip().partition("\n")[2])
        yield from map(textwrap.dedent, self._running_texts)
        for name in sorted(own_modules):
            yield from (text.decode(errors="replace") for text in modules.known_texts(name)[-1:])

    def _guarded(self, action: Callable[[], None]) -> None:
        if self._is_busy or not self.is_active:
            return
        self._is_busy = True
        began = time.thread_time()
        try:
            action()
        except Exception as error:
            self.finish()
            if is_from_signal_handler(error.__traceback__):
                raise
            self._context.notices.log_error("cannot compare with the witness")
        finally:
            self._context.schedule.total_cost += time.thread_time() - began
            self._is_busy = False

    # ---- starting and ending ----

    def start(self, is_expected: bool, has_changes: bool, running: Sequence[Level] = ()) -> None:
        """Call it just before the cell's code runs.

        is_expected: the first attempt went on after the savepoint. has_changes: a plan has changed the run.
        running: the frames that a set-up has entered already.
        """
        self._has_changes = has_changes
        if not self._waiting:
            is_expected &= steps.FINAL not in self._witness.marks
            result = _without_witness(is_expected)
            if self._earlier and self._earlier.state != PENDING and not is_expected and not has_changes:
                result = self._earlier  # a pause, as after a drill, does not undo it
            has_stopped = steps.FINAL in self._witness.marks or self._has_failed_over
            self._publish(result, is_shown=is_expected or (has_stopped and not self._earlier))
            return
        routes = {self._witness.series[step.series].route for step in self._waiting}
        if not self._follower.start(routes, running):
            self._publish(_without_comparison())
            return
        self._find_outputs()
        self.is_active = self._schedule.is_held = True
        self._started = time.monotonic()
        self._extend_deadline(0, 1 if has_changes else FIRST_STEP_INTERVALS)
        self._publish(Verification(PENDING, message("witness-pending")), is_shown=False)
        timer = self._context.host.timer
        timer.call_soon(timer.call_later, POLL_S, self._on_timer)

    def _find_outputs(self) -> None:
        """Finds the first attempt's files. The witness keeps the list, since a later undo takes another's."""
        if self._witness.outputs is not None:
            self._outputs = self._witness.outputs
        elif self._folder is not None:
            self._outputs = sorted(self._files.taken, key=lambda each: each.changed_at or 0)[:FILES_MAX]
            self._append(steps.outputs_line(self._outputs))

    def note_changes(self, edits: list[Change], applied: list[str], is_code_ahead: bool = False) -> None:
        """Takes the lines of the run's plan, and the names that they have changed. Call it before start().

        is_code_ahead: no edited code runs before the savepoint's outermost loop has ended.
        """
        self._is_before_edits = is_code_ahead and all(
            each.kind is Kind.CODE and each.verdict is Verdict.CERTAIN for each in edits)
        if all(each.kind in (Kind.VARIABLE, Kind.ENVIRONMENT) for each in edits):
            self._changed_names = words_in(edits).union(applied)

    def _is_excused(self) -> bool:
        """Returns whether the changes of a plan can have caused a difference."""
        if self._context.execution.inexact:
            return True
        if self._changed_names:
            return not all(map(self._find_volatile().only_sets_sleep, self._changed_names))
        return self._has_changes and not self._is_before_edits

    def _extend_deadline(self, seconds: float, intervals: float = 1) -> None:
        """Sets the time by which the next step must come. `seconds` is the last one's in the first attempt."""
        patience = max(intervals * self._schedule.interval, PATIENCE_MIN_S)
        self._deadline = time.monotonic() + SLOWDOWN * (self._waiting[0].seconds - seconds) + patience

    def _on_timer(self) -> None:
        if not self.is_active:
            return
        self._context.host.timer.call_later(POLL_S, self._on_timer)
        watcher.prevent_spinning()
        if gate.is_waiting():
            self._deadline += POLL_S
        if time.monotonic() >= self._deadline:
            self._schedule.is_held = False  # the main thread may be in a long call
        if not self._is_polled:
            self._is_polled = True
            if not _state.call_in_main_thread(self._on_poll):
                self._is_polled = False

    def _on_poll(self) -> None:
        self._is_polled = False
        is_following = self._follower.is_tracing or self._untraced_until is not None
        if os.getpid() == self._pid and not (self._schedule.is_held and is_following):
            self._guarded(self.finish)

    def on_optimizer_step(self) -> None:
        self._optimizer_steps += 1
        if self._optimizer_steps == self._untraced_until and self.is_active and os.getpid() == self._pid:
            self._follower.resume()
            self._untraced_until = None

    def _skip_to_next_step(self) -> None:
        """Stops the costly tracing, if an optimizer's count can tell when the next step is near."""
        if self._losses.has_doubt or any(step.passes is not None for step in self._waiting):
            return
        near = self._waiting[0].optimizer_steps - LEAD_STEPS
        if 0 < self._optimizer_steps < near:
            self._untraced_until = near
            self._follower.stop()

    def _end(self) -> None:
        self.is_active = False
        self._schedule.release()
        self._follower.stop()

    def finish(self, is_quiet: bool = False, seconds: float = 0) -> None:
        """Ends the comparison with the result so far. If `is_quiet`, having no result gets no notice.

        `seconds` is the first attempt's time of the step at which the loop is now, if that is known.
        """
        if not self.is_active or os.getpid() != self._pid:
            return
        self._end()
        if self._comparison.first_difference:
            return  # it has been reported
        if not self._place.steps:
            self._publish(_without_comparison(), is_shown=not is_quiet)
            return
        is_complete = self._is_complete and not self._waiting and not self._comparison.first_sample
        result = self._compare_results(seconds)
        self._publish(result or _result_of_match(self._comparison, self._place, is_complete))

    def _compare_results(self, seconds: float) -> Verification | None:
        """Returns a result if a value beside the weights differs, or else a file."""
        place = self._result_place
        if difference := self._comparison.first_result:
            if self._is_excused():
                return _result_of_difference(difference, place, False, True)
            text = message("witness-other-result", name=difference.probe.describe(), step=place.describe())
            return Verification(DIFFERS, text, place.steps)
        self._is_before_edits &= seconds > 0  # or else code after the loop may have written the files
        until = self._witness.series[0].started_at + seconds - FILE_CLOCK_S
        try:
            with self._files.unobserved():
                for taken in () if self._comparison.first_close else self._outputs:
                    if outputs.differs(taken, until, self._find_volatile):
                        return _result_of_file(taken, self._place, self._is_excused())
        except Exception as error:  # finish() also runs outside _guarded()
            if is_from_signal_handler(error.__traceback__):
                raise
            self._context.notices.log_error("cannot compare the written files")
            return _without_comparison()
        return None

    def on_error(self, error: BaseException) -> None:
        """Reports an exception that ends the cell before it has come as far as the first attempt."""
        if not self.is_active or os.getpid() != self._pid or not isinstance(error, Exception):
            return
        self._end()
        self._publish(_result_of_error(error, self._count_steps()))

    def _publish(self, result: Verification, is_shown: bool = True) -> None:
        inexact = deviations.listed()
        if inexact and result.state != PENDING and not result.has_stopped:  # the user has been told
            result = Verification(NOT_VERIFIED, message("witness-inexact", why=inexact[0]), result.steps)
            is_shown &= self._is_awaited
        elif result.state in (VERIFIED, CLOSE) and (doubt := self._describe_doubt()):
            result = Verification(NOT_VERIFIED, doubt, result.steps)
        self._report(result, is_shown)

    def _describe_doubt(self) -> str:
        """Returns why matching steps do not verify this run, or an empty string."""
        if deviations.files_may_differ:
            return message("witness-files-differ")
        if self._gaps and self._gaps.losses:
            return message("witness-lost-results")
        if self._gaps and self._gaps.unchecked:
            return message("witness-unchecked", names=abridged(self._gaps.unchecked))
        return ""

    # ---- at a boundary ----

    def _on_pass(self, route: Route, levels: list[Level]) -> None:
        if route not in self._passes:
            self._inner_loops[route] = progress.name_inner_loop(levels)
        self._passes[route] += 1
        seconds = 0.0
        index = self._find_step(route, levels)
        if index is not None:
            self._is_complete &= index == 0 or self._waiting[index].passes is None
            old = self._waiting[index]
            seconds = old.seconds
            del self._waiting[:index + 1]
            self._compare(old, levels)
            if self._waiting and self._lags(old.seconds):
                self._is_complete = False
                self._waiting.clear()
            if self._waiting:
                self._extend_deadline(old.seconds)
                self._skip_to_next_step()
        elif self._losses.has_doubt and observation.await_devices():  # the witness's next step may be far off
            self._watch_loss(observation.read_loss(levels, self._witness.loss_name)[1], levels)
        is_expected = self._has_changes or bool(deviations.listed())
        is_settled = is_expected and self._comparison.first_difference is not None
        if is_settled and self._passes[route] >= NEAR_STEPS:  # positions may have changed too
            self._waiting.clear()
        if not self._waiting and not self._losses.has_doubt:
            self.finish(seconds=seconds)

    def _lags(self, seconds: float) -> bool:
        """Returns whether tracing has slowed the loop down too much. `seconds` is the present step's."""
        if self._origin is None:
            self._origin = time.monotonic() - seconds
        return time.monotonic() - self._origin > 2 * seconds + LAG_MAX_S

    def _find_step(self, route: Route, levels: list[Level]) -> int | None:
        """Returns the index of the waiting step that this pass repeats, if there is one."""
        began = time.thread_time()
        position: Position | None = None
        is_awaited = False
        for index, step in enumerate(self._waiting):
            if self._witness.series[step.series].route != route:
                continue
            if step.passes is not None:
                return index if step.passes == self._passes[route] else None
            is_awaited = True
            position = position or places.position_of(levels)
            if step.position == position:
                return index
        self._search_s[route] += time.thread_time() - began
        if not is_awaited and not self._losses.has_doubt:
            self._follower.drop(route)
        elif self._search_s[route] > SEARCH_FREE_S + SEARCH_SHARE * (time.monotonic() - self._started):
            self._give_up_positions(route)
        return None

    def _give_up_positions(self, route: Route) -> None:
        """Leaves out the steps of a loop that are known only by their positions."""
        self._is_complete = False
        self._waiting = [step for step in self._waiting
                         if step.passes is not None or self._witness.series[step.series].route != route]

    def _compare(self, old: StepRecord, levels: list[Level]) -> None:
        if not observation.await_devices():
            return
        series = self._witness.series[old.series]
        self._is_before_edits &= old.series == 0  # any other loop may follow the savepoint's
        self._running_texts = [level.definition.text for level in levels if level.definition]
        with saving_quietly():
            new = StepRecord(old.series, old.passes, places.position_of(levels), 0,
                             observation.read_values(levels, series.probes, old.values),
                             self._read_loss(old, levels))
        if None not in (new.position, old.position) and new.position != old.position:
            self._give_up_positions(series.route)  # a plan or a restored iterator has shifted them
        comparison = self._comparison
        place = self._describe_place(levels)
        if not self._place.steps:
            comparison.note_platform(series.platform, observation.describe_platform())
        if not comparison.first_result:
            self._result_place = place
        had_differed = comparison.first_difference is not None
        comparison.add(old, new)
        if not comparison.first_sample:
            self._place = place
        if not had_differed and (difference := comparison.first_difference):
            is_decisive = comparison.is_decisive and not self._has_changes
            self._publish(_result_of_difference(difference, place, is_decisive, self._is_excused()))
        self._watch_loss(new.loss, levels)

    def _read_loss(self, old: StepRecord, levels: list[Level]) -> float | None:
        """Returns the loss of the step that repeats `old`, or None if the two cannot be compared.

        A savepoint leaves out a library's local variable that is never read again, such as Trainer's last loss.
        Until the next loss is computed, the search can therefore find another value, such as the logged mean.
        """
        loss = observation.read_loss(levels, self._witness.loss_name)[1]
        is_from_before_savepoint = repr(old.loss) == repr(self._witness.series[0].loss)  # it may be NaN
        if is_from_before_savepoint and loss != old.loss:
            return None
        return loss

    def _count_steps(self) -> int:
        """Returns the steps of the busiest optimizer, or if none has stepped, the passes of the busiest loop.

        A followed loop may be an evaluation's or the one over the epochs, so its passes come second.
        """
        return max((self._context.execution.optimizer_steps or self._passes).values(), default=0)

    def _describe_place(self, levels: list[Level]) -> StepLabel:
        [(busiest, _)] = self._passes.most_common(1)
        loop = "" if self._context.execution.optimizer_steps else self._inner_loops[busiest]
        return StepLabel(self._count_steps(), progress.describe_counters(levels), loop)

    def _watch_loss(self, loss: float | None, levels: list[Level]) -> None:
        if not self._may_stop or not self._losses.shows_damage(loss):
            return
        if not self._comparison.have_weights_differed:
            return  # the value may only be named like a loss (training.py)
        assert loss is not None
        self._end()
        self._mark_stopped()
        place = self._describe_place(levels)
        self._publish(_result_of_damage(self._witness.loss_name, loss, self._losses.worst, place))
        error = SystemExit(1) if self._context.host.is_script else RunStopped(message("witness-stop-error"))
        self._stop(error, levels)

    def _mark_stopped(self) -> None:
        line = steps.mark_line(steps.STOPPED)
        if steps.STOPPED in self._witness.marks:
            return
        if self._folder is None:
            self._store.send(self._log, self._text + line)
        else:
            self._append(line)

    def _append(self, line: str) -> None:
        assert self._folder is not None
        try:
            steps.append(self._files, self._folder, line)
        except OSError:
            self._context.notices.log_error("cannot add a mark to the witness")
