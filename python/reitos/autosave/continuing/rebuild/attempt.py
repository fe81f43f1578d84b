"""One attempt to continue a cell or script by rebuilding.

begin() runs before the program's first line. It checks what has changed (changes.py), as far as that is known
without running anything, and starts to follow the program. The follower then calls arrive() at the savepoint's
loops. That pairs the objects, and if the set-up is complete, loads the savepoint and returns the files.

The floor takes the same steps, with its own rules for the route (floor_route.py) and the objects (floor.py).

Until then the cell takes no savepoints. A failure of begin() raises NotResumable, as one of a restore does. A
later one goes to `cell.rebuilding.give_up`, which does not return.
"""

from __future__ import annotations

import ast
import contextlib
import math
import os
from collections.abc import Iterator
from typing import Any, NoReturn

from reitos import _state
from reitos.autosave import NotResumable
from reitos.autosave.checking.witness.verifier import Verifier
from reitos.autosave.clocks.downtime import Downtime
from reitos.autosave.continuing import answers, file_guard, loader_replay, spared_work
from reitos.autosave.continuing.continued_output import ContinuedOutput
from reitos.autosave.continuing.corrections.corrections import Corrections
from reitos.autosave.continuing.corrections.running_loops import TOP_LEVEL, progress_of, skip_to
from reitos.autosave.continuing.first_start.outputs import FirstStart
from reitos.autosave.continuing.following import copies
from reitos.autosave.continuing.rebuild.changes import Changes
from reitos.autosave.continuing.rebuild.floor import FloorLoader, FloorPairing
from reitos.autosave.continuing.rebuild.floor_route import FloorFollower, Loops, advance_feeder
from reitos.autosave.continuing.following.follower import Follower
from reitos.autosave.continuing.rebuild.frames import Frames, cut_to_running
from reitos.autosave.continuing.rebuild.process import ProcessState
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.files.checks import evidence
from reitos.autosave.frames import displays, lightning_display, redirection
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.cell_code import shape_of
from reitos.autosave.frames.constants import Constants
from reitos.autosave.frames.position import Position, waits_for_command
from reitos.autosave.planning.changes import Change, ChangePlan, Verdict
from reitos.autosave.records import ways
from reitos.autosave.records.command import Command
from reitos.autosave.records.savepoint import PLAIN_FIELDS, SavedCell
from reitos.autosave.saving.running_cell import VARIABLE, RunningCell
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.autosave.saving.workers import workers
from reitos.autosave.walk import graph, loading
from reitos.autosave.walk.loading import Loader
from reitos.autosave.walk.pairing import Pairing
from reitos.autosave.walk.pairs import Mismatch
from reitos.state.common import continue_options, deviations, names, native_files
from reitos.state.common.quiet_warnings import saving_quietly
from reitos.state.common.record import text_of
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import CARRIED, abridged
from reitos.state.daemon.channel import close_all
from reitos.state.daemon.link import Refusal
from reitos.state.frames import definitions, frame_reader
from reitos.state.frames.syntax import Body
from reitos.state.objects import generators, load_notes, restored_threads
from reitos.state.process import ambient, modules
from reitos.state.pytorch import autograd
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message, reason_of

POLL_S = 2
ADVANCE_MIN_S = 60  # for each iterator of the floor, besides the time that the run has worked


def _read_steps(frames: dict[str, Any]) -> list[RouteStep]:
    """Returns the route of a position that was read as an outline."""
    steps = [RouteStep(TOP_LEVEL, top["point"], stack=top["stack"], may_reenter=top is frames["top_levels"][-1])
             for top in frames["top_levels"]]
    for saved in frames["functions"]:
        code = loading.build(saved["function"].args[0], {})
        body = definitions.from_text(code, saved["text"]).body
        steps.append(RouteStep(code.co_name, saved["point"], saved["text"], body, saved["stack"], code,
                               may_reenter=True))
    for step, lines in zip(steps[len(frames["top_levels"]):], frames.get("launch_lines", ()), strict=False):
        step.launch_lines = lines
    steps[-1].is_last = True
    for step in steps[:frames.get("reached", 0)]:
        step.may_reenter = False
    return steps


class Attempt:
    """For the main thread. It is the cell's resumption until the top level is compiled."""

    def __init__(self, checkout: Checkout, output: ContinuedOutput, constants: Constants, autosave: Autosave,
                 cell: RunningCell, command: Command, corrections: Corrections | None = None) -> None:
        self._checkout = checkout
        self._output = output
        self._constants = constants
        self._autosave = autosave
        self._cell = cell
        self._command = command
        self._pid = os.getpid()
        self._lineage: str | None = None  # of the savepoint, if it is another rank's
        # A savepoint takes its changes by being restored or, if it has gaps, rebuilt. The floor takes them once
        # that has failed, which it has not if feeders have put the floor first.
        self._is_floor_last = autosave.trains and not (autosave.gaps and autosave.gaps.feeders)
        takes_changes = self._is_floor_last if ways.is_floor(command.rebuilds_because) else autosave.gaps
        if not takes_changes or cell.ranks or continue_options.AS_SAVED in continue_options.chosen():
            corrections = corrections if autosave.resize else None
        self._corrections = corrections
        self._changes: Changes | None = None  # if the attempt can take any
        self._is_edited = cell.source != autosave.source
        self._floor: Loops | None = None  # if it is the floor
        # A notebook cannot replace its process, so it takes the floor in the same set-up if nothing is loaded.
        self.may_take_floor = False

        # Set by begin().
        self._running: SavedCell  # only its PLAIN_FIELDS
        self._shapes: list[int] = []  # of the top levels that are not compiled yet
        self._steps: list[RouteStep] = []
        self._notes: list[str] = []
        self._edits: list[Change]  # those that are known before the set-up runs
        self._follower: Follower
        self._outputs: FirstStart
        self._verifier: Verifier

    @contextlib.contextmanager
    def _image(self, other: tuple[str | None, int] | None = None) -> Iterator[list[int]]:
        """Yields the descriptors of the savepoint's image and of its packs. Raises Refusal and Closed.

        `other` is the lineage and the version of another savepoint to take instead.
        """
        lineage, version = other or (self._lineage, self._autosave.version)
        image = self._checkout.saver.ask("checkout", version=version, here=None, lineage=lineage)[1]
        try:
            if not image:
                raise Refusal("the daemon sent no state")
            yield image
        finally:
            close_all(image)

    # ---- before the first line ----

    def begin(self, why: str, cells: tuple[int, ...] = ()) -> None:
        """Prepares the cell to run its set-up. Raises NotResumable.

        `why` completes "because". `cells` are the earlier ones that the caller runs first.
        """
        cell, autosave = self._cell, self._autosave
        frame_reader.require_supported_interpreter()
        if ways.is_floor(why):
            self._take_floor()
        if self._is_edited and self._corrections is None:
            raise NotResumable(message("rebuild-failed", why=message("rebuild-changed", what="its code")))
        plan = ChangePlan(autosave.version, autosave.where)
        file_guard.check_exactness(plan, autosave.caveat)
        file_guard.check_exactness(plan, autosave.gaps and ways.describe_losses(autosave.gaps))
        file_guard.check_newer_work(plan, cell, autosave)
        self._read_outline()
        assert self._running.written is not None
        self._outputs = FirstStart(cell.files, self._running.written, cell.execution.gather)
        if not self._command.dry_run:
            self._outputs.recover()
        self._check(plan)
        self._follower = self._start_following()
        self._outputs.enter()
        cell.resumption = self
        cell.rebuilding.begin_set_up(why, self.give_up)
        self._notes.append(message("rebuilding", place=autosave.where, why=ways.name_cells(why, cells)))
        cell.notices.show(self._notes[-1], False)  # a detail, which is wanted while the set-up runs
        if cells:
            self._notes.append(message("earlier-cells-ran", cells=ways.describe_cells(cells)))
        cell.host.timer.call_soon(cell.host.timer.call_later, POLL_S, self._on_timer)

    def _start_following(self) -> Follower:
        cell = self._cell
        self._verifier = Verifier(cell.context, self._autosave, cell.witness.store, cell.witness.report,
                                  cell.stop_at_boundary)
        if self._floor:
            return FloorFollower(self._steps, cell.code, self, self._floor)
        return Follower(self._steps, cell.code, self)

    def _take_floor(self) -> None:
        # An iterator may issue collectives, so all ranks must take the same items. Their meeting has a limit.
        seconds = ADVANCE_MIN_S + self._autosave.work_s
        if self._cell.execution.gather is not evidence.alone:
            seconds = math.inf
        self._floor = Loops(self._autosave.loop_counts or [], seconds, self._find_edited_progress)

    def _find_edited_progress(self, depth: int, index: int) -> int | None:
        """Returns progress_of() for an iterator on a saved stack, if an edit may have changed its length."""
        if not self._is_edited and continue_options.APPLY not in continue_options.chosen():  # as for a module
            return None
        return self._find_progress(self._steps[depth].stack[index])

    def _read_outline(self) -> None:
        with self._image() as image:
            self._checkout.recovery.before_load.emit(image)
            outline = graph.read_outline(image[0], image[1:], VARIABLE)
        running = outline.variables.get(VARIABLE)
        if running is None:
            raise NotResumable(message("loops-not-restored", why=outline.missing.get(VARIABLE)))
        if "frames" not in running:
            raise NotResumable(message("rebuild-failed", why=message("rebuild-without-loop")))
        plain = loading.build({key: running[key] for key in PLAIN_FIELDS if key in running}, {})
        self._running = SavedCell.from_record(plain)
        self._shapes = [top["shape"] for top in running["frames"]["top_levels"]]
        self._steps = _read_steps(running["frames"])

    def _check(self, plan: ChangePlan) -> None:
        """Raises NotResumable if the run cannot continue with its present inputs and outputs."""
        cell = self._cell
        file_guard.check_outputs(plan, cell, self._autosave, self._running.written, False)
        inputs = cell.inputs.draft(self._running.inputs, self._running.written, plan, cell.execution.gather)
        self._edits = [each for each in plan.changes if not each.is_unavoidable]
        changed = [each.name for each in self._edits if inputs or each.verdict is not Verdict.CERTAIN]
        changed = cell.execution.gather("inputs of the set-up", changed)
        if self._corrections:
            self._changes = Changes(self._checkout, cell, self._corrections, self._running, inputs)
            steps = self._changes.relocate(self._steps)
            if inputs or any(new.text != old.text for new, old in zip(steps, self._steps, strict=True)):
                self._is_edited = True
            if self._is_edited:
                self._steps = steps
                self._shapes = [shape_of(steps[0].body)]
                self._changes.draft(plan, is_floor=self._floor is not None)
        elif changed:
            what = abridged(list(dict.fromkeys(changed)))
            raise NotResumable(message("rebuild-failed", why=message("rebuild-changed", what=what)))
        answers.require(plan, cell, self._autosave, self._command)
        self._notes += plan.notices()
        plan.apply()

    def is_finished(self) -> bool:
        return not self._shapes

    def remainder_of(self, body: Body) -> list[ast.stmt]:
        """Returns all statements of the cell, or of a magic on the route, with the branches of copies.py."""
        step = [each for each in self._steps if each.code is None][-len(self._shapes)]
        is_root = step is self._steps[0]
        if not is_root and not self._follower.is_in_saved_call():
            return body.root.body  # another magic of the set-up
        if shape_of(body) != self._shapes.pop(0):
            raise NotResumable(message("compiled-differently"))
        step.body = body
        if self.is_finished() and not any(each.stops for each in self._steps):
            raise NotResumable(message("rebuild-failed", why=message("rebuild-without-loop")))
        if is_root:
            self._follower.start()
        if not step.reentries:
            return body.root.body
        entry = self._follower.copies.add_top_level()
        return copies.add_branches(step, body, self._constants.placeholder(entry))

    # ---- during the set-up ----

    def _on_timer(self) -> None:
        if self._cell.rebuilding.is_setting_up:
            _state.call_in_main_thread(self._require_tracing)
            self._cell.host.timer.call_later(POLL_S, self._on_timer)

    def _require_tracing(self) -> None:
        if self._cell.rebuilding.is_setting_up and os.getpid() == self._pid and self._follower.is_displaced():
            self.give_up(message("being-traced"))

    def give_up(self, why: str, is_load_failure: bool = False) -> NoReturn:
        self._follower.stop()
        self._outputs.abandon()
        for notice in self._outputs.notices:
            self._cell.notices.show(notice, True)
        floor_may_help = is_load_failure and self._is_floor_last and not self._floor
        if self._is_edited and not floor_may_help:  # the savepoint may be sound, so the run must not start over
            self._cell.rebuilding.fail(message("real-set-up-failed", why=why))
        self._cell.rebuilding.fail(message("rebuild-failed", why=why))

    def close(self) -> None:
        """Call it once a cell that has given up has ended."""
        self._outputs.close()

    def on_other_route(self, why: str) -> NoReturn:
        """Ends the set-up at once, so that it cannot turn into a whole training without savepoints."""
        self.give_up(why)

    def pass_loop(self, step: RouteStep, loop: ast.For, iterator: Any) -> None:
        saved = self._find_progress(step.saved_iterator(loop))
        if saved is not None:
            skip_to(iterator, saved)
        else:
            self.may_take_floor = False  # it keeps what the set-up makes of this item

    def _find_progress(self, saved: Any) -> int | None:
        """Returns progress_of() for the node of a saved iterator."""
        if not isinstance(saved, graph.Call):
            return None
        function = loading.build(saved.function, {})
        kind = loading.build(saved.args[0], {}) if function is generators.restore_combinator else None
        if kind is enumerate:
            return int(saved.args[1][1])
        if kind is zip:
            return self._find_progress(saved.args[1][0])
        if function is not iter:
            return None
        if type(saved.args[0]) in (list, tuple):
            return saved.state if type(saved.state) is int else None
        is_range = isinstance(saved.args[0], graph.Call) and loading.build(saved.args[0].function, {}) is range
        return progress_of(loading.build(saved, {})) if is_range else None

    # ---- at a loop ----

    def arrive(self, levels: list[Level], stop: ast.stmt | None, is_last: bool) -> bool:
        gaps, counts = self._autosave.gaps, self._autosave.loop_counts
        try:
            if self._floor:
                self._floor.advance_all(levels)
            elif stop is None and counts and gaps and gaps.feeders:
                advance_feeder(levels[-1], self._steps[-1].stack, counts[-1])
            with contextlib.ExitStack() as afterwards, saving_quietly(), restored_threads.deferred():
                return self._load(levels, stop, is_last or self._floor is not None, afterwards)
        except NotResumable as error:
            if self.may_take_floor and stop is None and not self._floor:
                self._cell.rebuilding.reason = message("only-floor", why=error)
                self._take_floor()
                return self.arrive(levels, stop, is_last)
            self.give_up(reason_of(error), isinstance(error, Mismatch))
        except Exception as error:
            self._cell.notices.log_error("cannot load a savepoint into the set-up's objects")
            self.give_up(message("load-raised", error=text_of(error)), is_load_failure=True)

    def _load(self, levels: list[Level], stop: ast.stmt | None, is_last: bool,
              afterwards: contextlib.ExitStack) -> bool:
        """Returns False, and has changed nothing, if the set-up is to go on."""
        cell, namespace = self._cell, self._cell.namespace
        # This notes what the set-up has replaced in libraries. A saved name stands for the original.
        modules.collect(namespace, cell.host.ipython)
        with self._image() as image:
            saved = graph.read(image[0], image[1:], namespace)
        if VARIABLE not in saved.variables:
            raise NotResumable(message("loops-not-restored", why=saved.missing.get(VARIABLE)))
        running = saved.variables.pop(VARIABLE)
        stored = running["frames"]  # a Position whose objects are still graph nodes
        self._require_usable(saved, stored)
        variables = {name: value for name, value in saved.variables.items()
                     if modules.is_variable(name) and name not in CARRIED}
        points = [step.point for step in self._steps]
        pairing = Pairing(saved)
        if self._floor:
            pairing = FloorPairing(saved, levels)
            if not self._is_edited:
                points = cut_to_running(stored, levels)
            elif [level.point for level in levels] != points:  # corrections start from the saved points
                raise NotResumable(message("rebuild-changed", what="its code"))
            # The libraries' state stays fresh. Its entries have a space in their names.
            saved.variables = {name: value for name, value in saved.variables.items() if " " not in name}
        frames = Frames(stored, levels, stop, points)
        process = ProcessState(saved, namespace, cell.host.ipython)

        frames.add_to(pairing, [step.describe() for step in self._steps])
        for name, value in variables.items():
            pairing.add(value, namespace.get(name, ABSENT), name, name not in stored["needs"])
        process.add_to(pairing)
        for name, stream in stored["output"]["streams"].items():
            pairing.add(stream, redirection.capture()["streams"].get(name, ABSENT), f"sys.{name}")
        if not self._pair(pairing, is_last):
            return False
        if cell.ranks and not cell.ranks.agree_to_load(is_last):
            return False

        self.may_take_floor = False
        self._outputs.arrive()
        with_bar = []
        with displays.guarded(cell.notices):
            with_bar = lightning_display.stop_rich_bar(
                [value for level in levels for value in frame_reader.read_variables(level.frame).values()])
        loader = FloorLoader(pairing, namespace) if self._floor else Loader(pairing, namespace)
        with native_files.rebuilding(), loader.loading():
            values = {name: loader.slot(variables[name], namespace.get(name, ABSENT)) for name in variables}
            process.load(loader)
            position = frames.load(loader)
        namespace.update((name, value) for name, value in values.items() if value is not ABSENT)
        deleted = names.find_deleted([cell.source, *names.cell_sources(namespace)])
        for name in deleted - variables.keys() - saved.missing.keys() - ambient.excluded:
            namespace.pop(name, None)
        self._notes += process.assign() + load_notes.take_notes({})
        self._report_fresh_objects(pairing, loader)
        if self._is_edited:
            self._notes += process.restore_ambient()  # first, because the changes may set options
            position = self._apply_changes(position)
            frames.correct(position)
        self._notes += Downtime(cell.host, cell.source, self._autosave.count,
                                self._running.clocks).skip(position, is_edited=self._is_edited)
        if not self._floor:
            self._notes += workers.load(self._running.workers)
        self._running.workers = None  # to free their states
        redirection.restore(position["output"])
        self._return_files(position, loader)
        self._follower.stop(frames.write())
        if not self._is_edited:
            self._notes += process.restore_ambient()
            afterwards.callback(process.restore_warnings)
        if cell.execution.gather is not evidence.alone:
            loader_replay.replay_and_meet(cell, position)
        self._start_loop()
        with displays.guarded(cell.notices):
            lightning_display.restart(with_bar)
        if not self._is_edited:  # an edited set-up may change more than the plan shows
            self._verifier.note_changes(self._edits, [])
        cell.witness.verify(self._verifier, self._output, self._running.witnessed,
                            self._is_edited or bool(self._edits or cell.execution.inexact), levels)
        return True

    def _apply_changes(self, position: Position) -> Position:
        assert self._changes is not None
        plan = ChangePlan(self._autosave.version, self._autosave.where)
        position, notes = self._changes.apply(position, plan)
        self._notes += notes
        return position

    def _require_usable(self, saved: graph.SavedState, frames: dict[str, Any]) -> None:
        if changed := modules.others(frames["modules"]):
            why = message("rebuild-changed", what=abridged(sorted(changed)))
            if self._changes is None:
                raise NotResumable(why)
            self._is_edited = True
            if continue_options.APPLY not in continue_options.chosen():
                raise NotResumable(message("rebuild-needs-consent", why=why))
        for name in saved.missing.keys() & frames["needs"]:
            raise NotResumable(message("needed-variable-not-restored", name=name, why=saved.missing[name]))

    def _pair(self, pairing: Pairing, is_last: bool) -> bool:
        """Returns whether the set-up is complete. Raises Mismatch at the last."""
        gaps, parameters = self._autosave.gaps, pairing.saved.parameters
        try:
            pairing.complete()
            if not self._floor:
                pairing.settle_gaps(gaps.kinds if gaps else ())
            is_complete = is_last or not parameters or any(id(each) in pairing.pairs for each in parameters)
        except Mismatch:
            if is_last:
                raise
            is_complete = False
        return is_complete

    def _report_fresh_objects(self, pairing: Pairing, loader: Loader) -> None:
        """Says where the run goes on with what the set-up has made."""
        gaps = self._autosave.gaps
        if gaps and gaps.feeders:
            deviations.report(message("feeders-start-again", names=abridged(gaps.feeders)))
        if isinstance(loader, FloorLoader):
            loader.report(has_named_feeders=bool(gaps and gaps.feeders))
            if self._cell.host.is_script:  # a notebook may have such tensors from other cells
                autograd.excuse_lost_graphs()
            return
        paths = [str(path) for path in (*pairing.gaps, *pairing.kept.values())]
        if paths and gaps and not gaps.feeders:
            self._notes.append(message("rebuilt-with-gaps", paths=abridged(list(dict.fromkeys(paths)))))

    def _return_files(self, position: Position, loader: Loader) -> None:
        cell = self._cell
        self._outputs.leave(loader.replaced, self._changes.new_paths if self._changes else set())
        self._notes += cell.execution.rewind_files(self._running.written, waits_for_command(position))
        self._notes += self._outputs.notices
        self._notes += cell.inputs.commit(self._checkout.saver.ask, self._autosave.parent)

    def _start_loop(self) -> None:
        """Starts the cell's clocks, output and savepoints, as continuation.py does after a restore."""
        cell, running = self._cell, self._running
        self._checkout.changes.forget()
        self._checkout.saver.coalescer.note_continued(running.includes)
        self._output.begin(self._autosave, running.transcript, self._notes)
        with displays.guarded(cell.notices):
            displays.show_bars()
        cell.execution.resume_clocks(running.work, running.written)
        if running.work:
            spared_work.record(cell, running.work, is_script=cell.host.is_script)
        self._changes = self._corrections = None  # they hold the loaded frames
        cell.rebuilding.end_set_up(self._autosave.gaps, self._autosave.trains)
        cell.protection.on_continued()
