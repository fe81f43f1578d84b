"""One attempt of a rank to continue from the savepoints of another number of ranks.

The batch sizes are known only once the set-up has run, so the plan comes after the load. That is safe, because
the set-up's writes stay in its view of the files until then, and a plan that stops ends the process. No step is
repeated in the same way, so there is no comparison with a witness.
"""

from __future__ import annotations

import itertools
import math
import sys
from collections.abc import Iterator
from typing import Any, NoReturn

from reitos import random_generators
from reitos.autosave import NotResumable
from reitos.autosave.continuing import answers, file_guard
from reitos.autosave.continuing.following.follower import Follower
from reitos.autosave.continuing.rebuild.attempt import Attempt
from reitos.autosave.continuing.rebuild.changes import Changes
from reitos.autosave.continuing.rebuild.floor_route import Loops
from reitos.autosave.continuing.rebuild.frames import write_variables
from reitos.autosave.continuing.resizing import loop_names, passes, plan, route, slots, trainers
from reitos.autosave.continuing.resizing.slots import Slot, fields_of
from reitos.autosave.continuing.resizing.transfer import Transfer
from reitos.autosave.files.rewind import list_files
from reitos.autosave.files.stored import Written
from reitos.autosave.frames import progress
from reitos.autosave.frames.call_stack import Level, is_library
from reitos.autosave.frames.cell_code import shape_of
from reitos.autosave.planning import report
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.saving.running_cell import VARIABLE
from reitos.autosave.saving.timeline.savepoints import Resize
from reitos.autosave.walk import graph
from reitos.state.common import deviations
from reitos.state.common.reflection import ABSENT
from reitos.state.process import ambient, modules
from reitos.state.pytorch import loader_steps
from reitos.wording.messages import message

STREAMS = *ambient.STREAMS, "cuda_random"


class ResizeAttempt(Attempt):
    """Its savepoint is that of this rank's source."""

    @property
    def _resize(self) -> Resize:
        assert self._autosave.resize is not None
        return self._autosave.resize

    # ---- before the first line ----

    def _read_outline(self) -> None:
        self._lineage = self._resize.parts[self._resize.source][0]
        super()._read_outline()
        self._is_followed = [not (step.code and trainers.is_launcher(step.code)) for step in self._steps]
        self._steps = self._select(self._steps)
        if self._lineage and (written := self._running.written):  # the source's files are another rank's
            self._running.written = Written(written.log, written.time_ns, True, {})

    def _select(self, of_frames: list[Any]) -> list[Any]:
        """Takes an item for each saved frame, and returns those of the frames that this job has too."""
        return list(itertools.compress(of_frames, self._is_followed))

    def _check(self, draft: ChangePlan) -> None:
        """Starts the plan. Edits need no corrections, because the new set-up's code and settings stay."""
        cell, running = self._cell, self._running
        assert self._corrections is not None
        self._plan = draft
        plan.ask(draft, "ranks", len(self._resize.parts), self._resize.size)
        file_guard.check_outputs(draft, cell, self._autosave, running.written, False)
        inputs = cell.inputs.draft(running.inputs, running.written, draft, cell.execution.gather)
        self._steps = Changes(self._checkout, cell, self._corrections, running, inputs).relocate(self._steps)
        self._shapes = [shape_of(self._steps[0].body)]
        if self._is_edited:
            draft.add(Change(Kind.CODE, "code", Verdict.CONFIRM, note=message("ranks-take-edits")))
        if self._command.dry_run:
            answers.require(draft, cell, self._autosave, self._command)

    def _start_following(self) -> Follower:
        self._loops = Loops(self._select(self._autosave.loop_counts or []), math.inf,
                            lambda depth, index: self._find_progress(self._steps[depth].stack[index]))
        return route.ResizeFollower(self._steps, self._cell.code, self, self._loops)

    def give_up(self, why: str, is_load_failure: bool = False) -> NoReturn:
        self._follower.stop()
        self._outputs.abandon()
        if not report.find_field(why):
            why = message("ranks-not-changed", why=why, saved=len(self._resize.parts))
        self._cell.rebuilding.fail(why)

    # ---- at the loop ----

    def _list_frames(self, saved: graph.SavedState) -> list[dict[str, Any]]:
        position = saved.variables[VARIABLE]["frames"]
        return self._select([*position["top_levels"], *position["functions"]])

    def _list_variables(self, saved: graph.SavedState, levels: list[Level]) -> Iterator[Slot]:
        """Yields them all, except those that a loop which starts again has to itself."""
        names, needs = self._names, saved.variables[VARIABLE]["frames"]["needs"]
        skipped = loop_names.list_restarted(levels[-1], self._lines[len(levels) - 1]) if self._restarts else ()
        for path, value in saved.variables.items():
            module, _, name = path.rpartition(".")
            holder = getattr(sys.modules.get(module), "__dict__", {}) if module else self._cell.namespace
            if " " not in path and (name in holder or name in needs) and (name not in skipped or levels[1:]):
                yield Slot(holder, name, value, holder.get(name, ABSENT), path,
                           name in names.anywhere or name in names.of_frames[0])
        for depth, frame in enumerate(self._list_frames(saved)[1:len(levels)], 1):
            if self._restarts and not self._lines[depth]:
                break  # the set-up has just called this function
            cells = {name: cell.state[0] for name, cell in frame["cells"].items() if cell.state}
            fresh = progress.variables_of(levels[depth].frame)
            for name, value in (cells | frame["variables"]).items():
                changes = name in names.of_frames[depth] or (name in names.anywhere and name in cells)
                if name not in skipped or depth < len(levels) - 1:
                    yield Slot(self._assigned[depth], name, value, fresh.get(name, ABSENT), name, changes,
                               is_library(levels[depth].frame.f_code), scope=depth)

    def _survey(self, levels: list[Level], transfer: Transfer,
                is_cut: bool) -> tuple[graph.SavedState, list[Slot], passes.Pass | None]:
        """Reads each old rank's savepoint in turn. Returns the source's, its slots, and the running pass."""
        holders = {} if self._restarts else route.list_holders(levels[-1])
        running, places = None, set()
        for rank, part in enumerate(self._resize.parts):
            with self._image(part) as image:
                saved = graph.read(image[0], image[1:], self._cell.namespace)
            walked = list(slots.walk(self._list_variables(saved, levels), self._names.anywhere))
            transfer.survey(walked, rank)
            places.add(tuple(each["point"] for each in self._list_frames(saved)))
            if len(places) > 1:
                raise NotResumable(message("ranks-in-other-loops"))
            frame = self._list_frames(saved)[len(levels) - 1]
            scope = frame.get("variables", saved.variables)
            nodes = [frame["stack"][int(key)] if key.isdecimal() else scope.get(key) for key in holders]
            is_in_step = is_cut or any(fields_of(weight).get("grad") for weight in saved.parameters)
            if rank == 0:
                running = passes.Pass.find(list(holders.values()), walked)
            if running and not running.survey(nodes, walked, self._cell.namespace, is_in_step and self._lines):
                running = None
            if rank >= self._resize.size:  # no process undoes its changes
                self._orphans.update(saved.variables[VARIABLE]["written"]["signatures"])
            if rank == self._resize.source:
                source = saved, walked
        return *source, running if running and running.deal(self._resize.rank, self._resize.size) else None

    def _load(self, levels: list[Level], stop: object, is_last: bool, afterwards: object) -> bool:
        cell, resize, level = self._cell, self._resize, levels[-1]
        loader_steps.shorten_passes(False)
        if cell.ranks:
            cell.ranks.agree_to_load(True)
        modules.collect(cell.namespace, None)  # see Attempt._load()
        loop, is_last_frame = level.map.body.loop_at(level.point), len(levels) == len(self._steps)
        is_cut = not is_last_frame or loop is not self._steps[-1].own_loop
        self._lines = self._select(self._autosave.step_lines)
        self._restarts = bool(self._lines) and not is_cut and not (
            loop.lineno <= self._lines[-1] <= (loop.end_lineno or 0))
        self._names = loop_names.LoopNames(levels)
        self._assigned: list[dict[str, Any]] = [{} for _ in levels]  # stands for each function's variables
        self._orphans: set[str] = set()  # the files of the old ranks that the job no longer has
        transfer = Transfer(self._outputs.known, cell.execution.gather)
        saved, walked, running = self._survey(levels, transfer, is_cut)
        old, new = plan.read_batches(saved, walked, running)
        self._outputs.arrive()
        loader = transfer.load(saved, walked, cell.namespace, resize.rank == resize.source)
        for each, values in zip(levels, self._assigned, strict=True):
            write_variables(each.frame, values)

        plan.add_batch(self._plan, resize, old, new)
        if running:
            plan.ask(self._plan, "data", new=message("ranks-samples-left", count=f"{running.samples:,}"))
        elif not passes.list_loaders(walked) or (passes.is_under_way(saved) and not self._restarts):
            plan.ask(self._plan, "data", note=message("ranks-data-unknown"))
        is_after_step = is_last_frame and is_library(level.frame.f_code)  # as in Trainer's loop over a step
        if is_cut and not is_after_step and not (running and running.has_returned_batches):
            plan.ask(self._plan, "loop", note=message("iteration-cut-short"))
        if (orphans := sorted(self._orphans.difference(self._outputs.known))) and resize.rank == 0:
            plan.ask(self._plan, "files", note=message("ranks-files-stay", files=list_files(orphans)))
        plan.add_state(self._plan, transfer, resize.rank == 0, cell.execution.gather)
        answers.require(self._plan, cell, self._autosave, self._command)

        self._outputs.leave(loader.replaced, set())
        self._notes += self._plan.notices() + cell.execution.rewind_files(self._running.written)
        self._notes += self._outputs.notices
        self._notes += cell.inputs.commit(self._checkout.saver.ask, self._autosave.parent)
        self._follower.stop()
        # A program that seeds all ranks alike may rely on equal draws. Any other has seeded a new rank itself.
        seeds = cell.execution.gather("seeds", [str(sys.modules["torch"].initial_seed())])
        with random_generators.preserved():
            settled = route.list_restarted(level) if self._restarts else []
            self._loops.advance_all(levels, route.follow_pass(level, running, new[1]) if running else settled)
        scale = math.prod(old) / math.prod(new) if old[0] and new[0] else resize.size / len(resize.parts)
        trainers.follow(walked, level, running.done if running else None, scale)
        if resize.rank == resize.source or len(set(seeds)) == 1:
            streams = {part: loader.value(saved.ambient[part]) for part in saved.ambient.keys() & STREAMS}
            self._notes += ambient.restore(streams, parts=STREAMS)
        deviations.report(message("ranks-changed", saved=len(resize.parts), size=resize.size))
        self._start_loop()
        return True
