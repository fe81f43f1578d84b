"""Decides whether a running cell's savepoints keep gaps, and holds them back while its set-up runs again.

A savepoint is first encoded for restoring. If that lacks an object, the cell saves again with gaps, and does so
until the object is gone. So it does if a reducer leaves out an attribute. The savepoint names the gaps that
feed the loop or hold results (kinds.py). Gaps do not help if a needed variable is missing all the same, or if a
loop that does not train has a feeder, because it must neither skip nor repeat an item. The obstacle is then
reported, and that boundary is not tried again with gaps, unless its loop turns out to train.

A loop below a running generator or a constructor cannot be re-entered. Its boundaries count once the cell has
found no other for a while, and such a savepoint can only be rebuilt too.

A script's training that has an autograd graph pending at every boundary is saved without it, for the floor.

After a training, such savepoints have no floor, and their set-up would include that training. So they replace
the training's last savepoint only once as much work has followed it as it holds.

A savepoint that would lose results is of no use without the user's consent. So it replaces one that loses none
only once LITTLE_WORK_S have followed that, by when the writer may have been closed.
"""

from __future__ import annotations

import ast
import contextlib
import time
import types
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, NoReturn

from reitos.autosave import NotResumable
from reitos.autosave.frames import progress
from reitos.autosave.frames.call_stack import Level, list_loops
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records import ways
from reitos.autosave.records.ladder import LITTLE_WORK_S
from reitos.autosave.records.ways import Gaps
from reitos.autosave.saving.workers import workers
from reitos.state.common.continue_options import INEXACT, REBUILD, chosen
from reitos.state.common.event import Event
from reitos.state.common.reflection import class_name
from reitos.state.objects import pool_results
from reitos.state.objects.findings import Gap, Kind
from reitos.state.process import library_state
from reitos.wording.losses import code_of
from reitos.wording.messages import has_code, in_file, message, reason_of

if TYPE_CHECKING:
    from reitos.autosave.checking.reach.needs import Needs
    from reitos.autosave.frames.boundaries import Site
    from reitos.autosave.frames.position import Position

UNSAVED_CODES = {"value-unsaved"}
NOT_REENTERED_CODES = {"inside-generator", "inside-ignite-generator", "called-by-native-code",
                       "top-level-code-running"}
BLOCKED_MAX_S = 10  # or half an interval: how long the cell looks for a loop that can be re-entered
RESTORABLE_KEPT_S = 600  # the same, if its last savepoint was in such a loop
STOP_BLOCKED_S = 1  # how long a stop looks for a boundary without a pending graph
NAMES_MAX = 20
WORKER_FAILURES_MAX = 3  # in a row; a worker that is busy once must not cost the run its exactness


def _abridge(names: list[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(map(str, names)))[:NAMES_MAX]


class Rebuilding:
    """Of one cell. For the main thread, but any may read the attributes."""

    def __init__(self, context: CellContext, forget_image: Callable[[], None]) -> None:
        self._code = context.code
        self._execution = context.execution
        self._namespace = context.namespace
        self._schedule = context.schedule
        self._forget_image = forget_image  # makes the next save encode all variables
        self._is_script = context.host.is_script
        self.is_possible = context.host.is_script and ways.is_allowed(REBUILD)
        self.keeps_gaps = False  # the next savepoint has placeholders for the objects that it cannot save
        self.wants_repeat = False  # the last save has found that the cell must save again, in the other way
        self.reason = ""  # why this attempt was rebuilt, if it was
        self.cells: tuple[int, ...] = ()  # the earlier ones of a notebook that ran again for it
        self.is_setting_up = False  # the set-up is running again, so the cell takes no savepoint
        self.loaded: Event[[]] = Event()  # the set-up has ended, and the loop is about to go on
        self.fail: Callable[[str], NoReturn]  # ends a set-up; the host sets it
        self.give_up: Callable[[str], NoReturn]  # the same, for a cause that the host has found
        self._required = ""  # why no savepoint can be restored, whatever it holds
        self.step_lines: dict[int, int] = {}  # of the last step of an optimizer; the cell sets it
        self.has_saved_training = False  # the last savepoint lies in a loop that trains
        # The boundaries at which gaps have not helped, and whether their loops were known to train then.
        self._hopeless: set[tuple[Site, bool]] = set()
        self._blocked_since: float | None = None  # from then on, searches have found no loop to re-enter
        self._not_reentered = ""  # why the frames cannot be re-entered
        self._graph_since = 0.0  # from then on, each attempt has met a pending graph
        self.lacks_graph = False  # the savepoint that is being taken leaves one behind
        self._worker_obstacle: str | None = None  # why the present savepoint lacks the workers' state
        self._worker_failures = 0  # of the attempts since that state was last saved
        workers.observe_loaders()
        pool_results.observe()
        if self.is_possible:
            workers.observe()

    # ---- continuing ----

    def begin_set_up(self, why: str, give_up: Callable[[str], NoReturn]) -> None:
        self.reason = why
        self.give_up = give_up
        self.is_setting_up = self._schedule.is_held = True

    def end_set_up(self, gaps: Gaps | None, trains: bool) -> None:
        """Lets the cell take savepoints again, in the manner of the one that it has loaded."""
        self.is_setting_up = self._schedule.is_held = False
        self._schedule.restart_interval()
        self._execution.gaps = gaps
        self.has_saved_training = trains
        self.keeps_gaps |= bool(gaps and gaps.kinds)
        if gaps and code_of(gaps.why) == "loop-not-reentered":
            self._not_reentered = gaps.why
            self._code.passes_any_call = True
        self.loaded.emit()

    # ---- saving ----

    def require(self, why: str) -> bool:
        """Records that the run has state which only its set-up can make. Returns False if that is ruled out."""
        if self.is_possible:
            self._required = why
            self.keeps_gaps = True
        return self.is_possible

    def on_search(self, obstacle: str | None) -> bool:
        """Takes why the innermost frames have no boundary, if so. Returns whether to search them after all."""
        now = time.monotonic()
        if not self.is_possible or code_of(obstacle) not in NOT_REENTERED_CODES:
            self._blocked_since = None
            return False
        self._blocked_since = self._blocked_since or now
        patience = 0 if self._schedule.urgent else min(BLOCKED_MAX_S, self._schedule.interval / 2)
        has_restorable = self._execution.where is not None and self._execution.gaps is None
        if has_restorable and (self.has_saved_training or not self.step_lines):  # and not just of the set-up
            patience = RESTORABLE_KEPT_S
        if self._code.passes_any_call or now - self._blocked_since < patience:
            return False
        self._not_reentered = message("loop-not-reentered")
        self._code.passes_any_call = True
        return True

    def gives_up_graph(self, levels: list[Level], stepped_at: float) -> bool:
        """Returns whether to save at this boundary although a graph is pending, and sets `lacks_graph`.

        Losing one gradient is better than losing the training. A better boundary usually follows the
        optimizer's next step, so that must have passed. `stepped_at` is the time of its last one.
        """
        now = time.monotonic()
        self._graph_since = self._graph_since or now
        patience = STOP_BLOCKED_S if self._schedule.urgent else self._schedule.interval / 2
        if self.has_saved_training and not self._execution.gaps:
            patience = RESTORABLE_KEPT_S
        if self._is_script and self.is_possible and not self._execution.ranks:
            self.lacks_graph = self._graph_since < min(stepped_at, now - patience) and self.trains(levels)
        return self.lacks_graph

    def trains(self, levels: list[Level]) -> bool:
        """Returns whether the loop at this boundary trains, unlike one that evaluates or maps items.

        The witness cannot tell yet, because it only follows a savepoint.
        """
        from reitos.autosave.frames import learning
        level, loop = list_loops(levels)[-1]
        # Until an optimizer steps, any loop that acts seems to train. Below another one, it is an evaluation.
        if not self.step_lines and learning.acts(loop):
            return not any(learning.acts(outer) for _, outer in list_loops(levels[:-1]))
        return self._trains(level, loop)

    def is_beside_step(self, levels: list[Level]) -> bool:
        """Returns whether a run that expects the floor is in an inner loop of its training that does not train.

        The floor may not come back to such a loop, and would then leave out the rest of an evaluation.
        """
        gaps = self._execution.gaps
        if not (ways.is_floor(self.reason) or (gaps and gaps.feeders)) or self.trains(levels):
            return False
        return any(self._trains(*each) for each in list_loops(levels)[:-1])

    def is_in_training(self, levels: list[Level], below_line: int = 0) -> bool:
        """Returns whether any running loop trains, as that of the epochs around a validation does.

        A loop of the first level counts only if it starts below `below_line`.
        """
        if any(map(progress.ask_adapter, levels)):  # a trainer, whose loops may be in other objects' methods
            return True
        return any(self._trains(level, loop) for level, loop in list_loops(levels)
                   if level is not levels[0] or loop.lineno > below_line)

    def require_no_clean_up(self, levels: list[Level]) -> None:
        """Raises NotResumable in an `except` block, unless that block trains or only ends an iteration.

        Other blocks usually clean up after an error, and a savepoint there would hide the loop that has failed.
        """
        for index, level in enumerate(levels):
            for node in level.path:
                if not isinstance(node, ast.ExceptHandler) or getattr(node.type, "id", "") == "StopIteration":
                    continue
                if not self.is_in_training(levels[index:], node.lineno):
                    raise NotResumable(message("handling-exception",
                                               line=in_file(node.lineno, level.frame.f_code.co_filename)))

    def _trains(self, level: Level, loop: ast.stmt) -> bool:
        from reitos.autosave.frames import learning, loss
        if not self.step_lines:
            return loss.is_computed_in(level, loop) or learning.is_shown_by(loop)
        return self.step_lines.get(id(level.frame.f_code)) in range(loop.lineno, (loop.end_lineno or 0) + 1)

    def _may_fill(self, obstacle: str | None, needs: Needs) -> bool:
        """Returns whether the obstacle is an object that can become a gap."""
        if obstacle is None:
            return False
        return has_code(obstacle, UNSAVED_CODES) or (not self.keeps_gaps and bool(needs.list_trimmed()))

    def capture_workers(self) -> workers.SavedWorkers | None:
        """Returns the state of the workers, if the savepoint keeps gaps. review() reports a failure."""
        self._worker_obstacle = None
        try:
            saved = workers.capture() if self.keeps_gaps else None
        except NotResumable as error:
            self._worker_obstacle = reason_of(error)
            self._worker_failures += 1
            return None
        self._worker_failures = 0
        return saved

    def _may_omit_workers(self, levels: list[Level]) -> bool:
        """Returns whether a savepoint without the workers' state is better than the last one."""
        if code_of(self._worker_obstacle) == "worker-ended" or not self.trains(levels):
            return False
        last = self._execution.gaps
        is_last_exact = self._execution.where is not None and not (last and last.feeders)
        return not is_last_exact or self._worker_failures >= WORKER_FAILURES_MAX

    def encoding(self) -> contextlib.AbstractContextManager[None]:
        """Surrounds the encoding of a savepoint."""
        from reitos.state.objects import placeholders
        return placeholders.keeping_gaps() if self.keeps_gaps else contextlib.nullcontext()

    def review(self, needs: Needs, missing: Mapping[str, str], site: Site, position: Position) -> str | None:
        """Returns why the savepoint that was just encoded cannot be continued in either way, if so."""
        obstacle = needs.find_obstacle(missing)
        is_unsaved = self._may_fill(obstacle, needs)
        attempt = site, is_unsaved and self.trains(needs.levels)
        # An ordinary savepoint lacks an object. The cell is to save again at this boundary, with gaps.
        if is_unsaved and not self.keeps_gaps and self.is_possible and attempt not in self._hopeless:
            self.keeps_gaps = self.wants_repeat = True
            return message("saving-with-gaps")
        # A savepoint that lacks nothing may still need rebuilding: for a library's state, or because its loop
        # is reached through a call that cannot be re-entered. Its Gaps then have a reason and no names.
        why = self._required or (self._not_reentered if position.get("reached") else "")
        if self.lacks_graph:
            why = message("only-floor", why=message("backward-pending"))
        gaps = Gaps(why) if why else None
        if is_unsaved and self.keeps_gaps:
            assert obstacle is not None
            gaps = self._find_gaps(needs, missing, why or obstacle)
            if gaps is None:
                self._hopeless.add(attempt)
                self.keeps_gaps = bool(self._required)
            else:
                obstacle = needs.find_inexact()
        elif not self._required:  # no object is lacking any more, so the next savepoint is an ordinary one
            self.keeps_gaps = False
        if obstacle and self._prefers_set_up(obstacle, needs.levels):
            gaps, obstacle = gaps or Gaps(obstacle), None
        if gaps and self._worker_obstacle:
            if self._may_omit_workers(needs.levels):
                from reitos.autosave.saving.gaps import kinds
                lost = kinds.list_outputs_of(workers.list_pids())
                if has_code(self._worker_obstacle, {"worker-collects"}):
                    lost += workers.list_targets()
                gaps = gaps._replace(feeders=(*gaps.feeders, *workers.list_targets()),
                                     losses=(*gaps.losses, *lost))
            else:
                obstacle, needs.blamed = self._worker_obstacle, None  # it may have passed by the next attempt
        if gaps and not obstacle and self._would_discard_training():
            obstacle = message("would-repeat-training")
        if gaps and gaps.losses and not obstacle and self._has_recent_without_losses():
            obstacle, needs.blamed = ways.describe_losses(gaps), None  # a later attempt may succeed
        if obstacle is None:
            self._execution.gaps = gaps
            self.has_saved_training = self._execution.is_in_training
            # After a savepoint that can be restored, only loops that can be re-entered count again.
            self._code.passes_any_call &= gaps is not None
            self._blocked_since, self._graph_since = None, 0.0
        return obstacle

    def _prefers_set_up(self, obstacle: str, levels: list[Level]) -> bool:
        """Returns whether a savepoint that would be restored inexactly is to be rebuilt instead.

        A script would otherwise start over. One whose training can be restored waits for an exact savepoint.
        """
        if code_of(obstacle) != "value-inexact" or not self._is_script or not self.is_possible:
            return False
        has_restorable = self.has_saved_training and not self._execution.gaps
        return not has_restorable and self.trains(levels)

    def _would_discard_training(self) -> bool:
        """Returns whether rebuilding this savepoint would repeat more work than continuing from the last."""
        execution = self._execution
        if not self.has_saved_training or execution.is_in_training:
            return False
        return execution.work.seconds < 2 * execution.saved_work

    def _has_recent_without_losses(self) -> bool:
        """Returns whether the last savepoint loses no results, and little work has followed it.

        The other ranks of a job would mark it as stale meanwhile. A job therefore keeps it only while it has so
        little work in all that it would otherwise start over.
        """
        execution = self._execution
        if execution.where is None or (execution.gaps and execution.gaps.losses) or INEXACT in chosen():
            return False
        since = 0 if execution.ranks else execution.saved_work
        return execution.work.seconds - since < LITTLE_WORK_S

    def _find_gaps(self, needs: Needs, missing: Mapping[str, str], why: str) -> Gaps | None:
        """Returns the gaps that the rest of the cell can reach, or None if rebuilding cannot fill them."""
        from reitos.autosave.saving.gaps import kinds
        # A gap stands for a part of a variable, so none helps if a needed variable is missing as a whole.
        if needs.find_missing({name: missing[name] for name in missing if not library_state.is_entry(name)}):
            return None
        reached, commands = needs.search(), kinds.list_commands(needs.levels)
        names, classes, feeders, losses, unchecked = [], set(), [], [], []
        has_opaque = False
        for variable, gap in needs.list_gaps():
            kind = kinds.classify(gap, reached.attributes, commands)
            if kind is Kind.UNFILLABLE:
                return None
            # A gap's trail leads from a variable to the unsaved object. The user is given the first label along
            # it, or else the variable's name, with the class of that object.
            label = next(filter(None, map(reached.labels.get, map(id, gap.trail))), variable)
            module, name = class_name(type(gap.trail[-1]))
            classes.add(f"{module}.{name}")
            has_opaque |= gap.kind is not Kind.RENEWABLE
            if type(gap.trail[-1]) is not types.GeneratorType:
                names.append(f"{label} ({name})")
            if kind is Kind.RESULTS:
                losses.append(f"{label} ({name})")
            elif kind is Kind.FEEDER or self._lacks_workers(gap):
                feeders.append(kinds.name_feeder(gap, reached.labels, self._namespace) or label)
            elif kinds.may_have_state(gap):
                unchecked.append(label)
        if feeders and not self.trains(needs.levels):
            return None
        losses += kinds.list_fed_programs()
        if has_opaque:
            losses += kinds.list_native_outputs(self._execution.began)
        return Gaps(why, _abridge(names), tuple(sorted(classes)), losses=_abridge(losses),
                    feeders=_abridge(feeders), unchecked=_abridge(unchecked))

    def _lacks_workers(self, gap: Gap) -> bool:
        """Returns whether the gap leads to worker processes whose state only a script's savepoint has."""
        return False

    def after_save(self, levels: list[Level]) -> None:
        """Lets a notebook ask the daemon whether to save again, which it cannot do during the save."""

    def drop_gaps(self) -> None:
        """Makes a notebook's next version encode all variables in the ordinary way."""

    def prepare_repeat(self) -> None:
        self.wants_repeat = False
        self._forget_image()
