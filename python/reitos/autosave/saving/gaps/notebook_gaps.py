"""Decides whether the savepoints of a notebook's cell keep gaps.

A rebuild runs earlier cells again, and takes no corrections. So a cell keeps gaps only as a last resort:

1. A savepoint is encoded for restoring, and lacks an object. Its obstacle is recorded as usual.
2. The cell has no savepoint to restore, and no loop further out is likely to give one: the object is older than
   the cell, or a running `with` block holds it, or this loop is the outermost or has failed before.
3. Earlier cells can make the older objects again (earlier_cells.py).
4. The cell saves again, with gaps. If it cannot continue from that either, it saves a third time without them.

Versions other than such savepoints never have gaps, so each change of the encoding writes all variables.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from reitos.autosave import NotResumable
from reitos.autosave.checking.protection import LOAD_FAILURE_CODES
from reitos.autosave.checking.reach.obstacles import LOOPS, Inexact
from reitos.autosave.frames.boundaries import Site, site_of
from reitos.autosave.frames.call_stack import Level, list_loops
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records import ways
from reitos.autosave.records.verdict import FAILED
from reitos.autosave.records.ways import Gaps
from reitos.autosave.saving.gaps.service import NOT_REENTERED_CODES, Rebuilding
from reitos.state.common.continue_options import REBUILD
from reitos.state.common.reflection import class_name
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.objects import placeholders
from reitos.state.objects.findings import Gap, Kind
from reitos.wording.losses import Note, code_of
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.checking.reach.needs import Needs
    from reitos.autosave.frames.position import Position
    from reitos.state.saving.changes import Changes
    from reitos.state.saving.saver import Saver

WORKER_MODULES = {f"multiprocessing.{name}" for name in ("connection", "context", "pool", "process")}


class Candidate(NamedTuple):
    """A savepoint that gaps may make resumable."""

    reached: set[str]  # the variables that the rest of the cell can reach
    is_inexact: bool  # `--inexact` accepts its obstacle
    is_lasting: bool  # it lacks an object that is older than the cell, or that a running `with` block holds


def _list_incomplete(changes: Changes) -> set[str]:
    """Returns the variables that the last save lacks a part of, with those that refer to them."""
    found = set(changes.unsaved_names())
    pending = list(found)
    for name in pending:
        users = changes.users.get(name, set()) - found - {None}
        found |= users
        pending += users
    return found


class NotebookRebuilding(Rebuilding):
    """`is_possible` becomes true once the earlier cells are known."""

    def __init__(self, context: CellContext, changes: Changes, saver: Saver,
                 on_rebuildable: Callable[[str], None]) -> None:
        """on_rebuildable(why) is called if a savepoint that has failed its rehearsal can be rebuilt instead."""
        super().__init__(context, changes.forget)
        self._host = context.host
        self._notices = context.notices
        self._on_rebuildable = on_rebuildable
        self._ask = saver.ask
        self.is_allowed = ways.is_allowed(REBUILD) and not self._host.is_guest
        self.incomplete = _list_incomplete(changes)  # before the cell's first attempt
        self._set_up = Gaps("")  # its fields about the notebook go into each savepoint with gaps
        self._candidate: Candidate | None = None  # the last savepoint, until after_save()
        self._failed: set[Site] = set()  # the boundaries that have given a candidate before
        self._has_gaps_in_image = False  # the last save, on which the next would be based, has gaps
        self._has_no_plan = False  # earlier cells cannot make what the cell needs, so they are not tried again

    # ---- the earlier cells ----

    def _find_head(self) -> int | None:
        try:
            head: int | None = self._ask("log", limit=0)[0]["head"]
        except Refusal as error:
            if not error.is_absence:
                raise
            return None  # this is the notebook's first cell
        return head

    def _find_set_up(self, reached: set[str]) -> bool:
        """Returns whether earlier cells can make what the cell needs, and remembers them. Not during a save."""
        from reitos.autosave.saving.gaps import earlier_cells
        if self._has_no_plan:
            return False
        execution = self._execution
        try:
            taken, own = earlier_cells.find_accesses(execution.source, self._host)
            past = earlier_cells.Past(self._ask, self._find_head(), execution.key, execution.count)
            plan = earlier_cells.plan(past, taken | (reached - own), self.incomplete, self._host)
        except (NotResumable, Refusal, Closed) as error:
            self._notices.log(f"cell [{execution.count}] cannot be rebuilt: {error}")
            self._has_no_plan = isinstance(error, NotResumable)
            return False
        self._set_up = self._set_up._replace(cells=plan.counts, variables=tuple(sorted(plan.names)),
                                             incomplete=tuple(sorted(self.incomplete)))
        self.is_possible = True
        return True

    def end_set_up(self, gaps: Gaps | None, trains: bool) -> None:
        if gaps:
            self._set_up = gaps
            self.incomplete = set(gaps.incomplete)
            self.is_possible = True
        super().end_set_up(gaps, trains)

    def _review_rehearsal(self) -> None:
        """Protects a cell whose savepoint has not loaded on trial, if its set-up can make the variable."""
        loaded = self._execution.loaded
        if not self.is_allowed or loaded is None or loaded.state != FAILED or self._execution.inexact:
            return
        why = Note(loaded.why)
        if why.code not in LOAD_FAILURE_CODES:
            return
        name = str(why.fields.get("name", ""))
        if name and not name.isidentifier():
            return
        self.incomplete.update(filter(None, [name]))
        if self._find_set_up({name}):
            reason = message("restoring-fails", why=why)
            self._on_rebuildable(ways.name_cells(reason, self._set_up.cells))

    def on_search(self, obstacle: str | None) -> bool:
        if code_of(obstacle) in NOT_REENTERED_CODES and self._is_last_resort() and not self.is_possible:
            self._find_set_up(set())
        return super().on_search(obstacle)

    # ---- saving ----

    def _is_last_resort(self) -> bool:
        execution = self._execution
        return self.is_allowed and (execution.where is None or execution.gaps is not None)

    @contextlib.contextmanager
    def encoding(self) -> Iterator[None]:
        """Surrounds the encoding of any save. Only one at a loop's boundary may have gaps."""
        execution = self._execution
        is_at_loop = execution.counters is not None
        has_gaps = self.keeps_gaps and is_at_loop
        if not has_gaps:
            self.drop_gaps()
        elif not self._has_gaps_in_image:
            self._forget_image()
            self._has_gaps_in_image = True
        gaps, last_name = execution.gaps, execution.last_name
        if not is_at_loop:
            execution.gaps = None
        try:
            with placeholders.keeping_gaps() if has_gaps else contextlib.nullcontext():
                yield
        finally:
            if execution.last_name == last_name:  # the savepoint that `gaps` describes is still the last
                execution.gaps = gaps

    def drop_gaps(self) -> None:
        if self._has_gaps_in_image:
            self._has_gaps_in_image = False
            self._forget_image()

    def review(self, needs: Needs, missing: Mapping[str, str], site: Site, position: Position) -> str | None:
        """Returns the obstacle of the savepoint that was just encoded. The steps are those at the top."""
        execution = self._execution
        if self.keeps_gaps:  # step 4
            obstacle = super().review(needs, missing, site, position) or self._find_caveat(needs)
            if obstacle is not None:
                self._notices.log(f"gaps do not make the savepoint resumable, because {obstacle}")
                obstacle = Note(obstacle)  # no Inexact, because `--inexact` would restore the gaps
                self._hopeless.add((site, self.trains(needs.levels)))
                self.keeps_gaps = False
            self.wants_repeat = not self.keeps_gaps  # gaps were useless or needless: it saves without them
        else:  # step 1; after_save() goes on with the candidate
            obstacle = needs.find_obstacle(missing)
            if obstacle is None:
                obstacle = super().review(needs, missing, site, position)
            elif (site, self.trains(needs.levels)) not in self._hopeless and self._may_help(
                    obstacle, needs, missing):
                reached = {*needs.search().variables, *position["needs"], *dict(needs.list_gaps())}
                trimmed = needs.list_trimmed()
                self.incomplete.update(filter(str.isidentifier, trimmed))  # so that their cells run again
                is_lasting = Note(obstacle).fields.get("name") == LOOPS or bool(reached & self.incomplete)
                # A restore would put a placeholder where the reducer would have made a new attribute.
                is_inexact = isinstance(obstacle, Inexact) and not trimmed
                self._candidate = Candidate(reached, is_inexact, is_lasting)
        if obstacle is None and execution.gaps:
            set_up = self._set_up
            execution.gaps = execution.gaps._replace(cells=set_up.cells, variables=set_up.variables,
                                                     incomplete=set_up.incomplete, is_inexact=set_up.is_inexact)
        return obstacle

    def _find_caveat(self, needs: Needs) -> Inexact | None:
        from reitos.autosave.checking.reach.needs import obstacle_for
        return obstacle_for(needs.find_caveat(), self._host)

    def _may_help(self, obstacle: str, needs: Needs, missing: Mapping[str, str]) -> bool:
        """Returns False if an ordinary savepoint already shows that gaps would not make it resumable."""
        if not self._may_fill(obstacle, needs) or not self._is_last_resort() or self._has_no_plan:
            return False
        if why := self._find_caveat(needs) or self._find_unfillable(needs, missing):
            self._notices.log(f"gaps would not make the savepoint resumable, because {why}")
        return not why

    def _find_unfillable(self, needs: Needs, missing: Mapping[str, str]) -> str:
        """Returns, for the log, what the cell needs that no set-up brings back, or an empty string."""
        gaps = [gap for _, gap in needs.list_gaps()]
        if any(gap.only_through and gap.kind is Kind.UNFILLABLE for gap in gaps):
            return "a thread has unfinished work"
        lacking = [name for name in missing if needs.find_missing({name: ""})]
        in_modules = {name for name in self.incomplete if not name.isidentifier()}
        has_other_cause = gaps or lacking or needs.list_trimmed()
        if in_modules.intersection(lacking) or (in_modules and not has_other_cause):
            return "no record says which cell has made an object in a module"
        return ""

    def _lacks_workers(self, gap: Gap) -> bool:
        return any(class_name(type(part))[0] in WORKER_MODULES for part in gap.trail)

    def after_save(self, levels: list[Level]) -> None:
        """Takes steps 2 and 3, which ask the daemon and so cannot be part of the save."""
        self._review_rehearsal()
        candidate, self._candidate = self._candidate, None
        if candidate is None:
            return
        site = site_of(levels)
        is_outermost = len(list_loops(levels)) <= 1
        is_lasting = candidate.is_lasting or site in self._failed or is_outermost
        self._failed.add(site)
        if is_lasting and self._find_set_up(candidate.reached):
            self._set_up = self._set_up._replace(is_inexact=candidate.is_inexact)
            self.keeps_gaps = self.wants_repeat = True
