"""Runs a set-up with its saved and its present inputs, and adds what differs to the plan.

pair.py runs the two in the sandbox, autosave/continuing/settings compares them, and effects.py adds the other
effects. If the sandbox has seen everything, and only variables differ, accepting the plan applies exactly those
lines.

Otherwise the lines are a preview, and one more line says why. Accepting it runs the set-up for real
(real_run.py), and applies what that run builds. If no run is possible, a new setting is refused. Corrected code
then only needs consent, because it applies either way.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pickle
import time
from collections.abc import Iterator
from dataclasses import replace

from reitos.autosave import NotResumable
from reitos.autosave.continuing.comparing import outline, scopes
from reitos.autosave.continuing.corrections import running_loops
from reitos.autosave.continuing.corrections.corrections import Corrections
from reitos.autosave.continuing.corrections.running_loops import TOP_LEVEL, SavedFrame
from reitos.autosave.continuing.corrections.verdicts import SetUpResult
from reitos.autosave.continuing.first_start.outputs import FirstStart
from reitos.autosave.continuing.merge.loop_code import parse
from reitos.autosave.continuing.settings import transplant
from reitos.autosave.continuing.setup import (
    effects,
    known_outcomes,
    library_options,
    option_statements,
    pair,
)
from reitos.autosave.continuing.setup.effects import NAME
from reitos.autosave.continuing.setup.job import Job, Outcome, Side
from reitos.autosave.continuing.setup.loop_stop import find_route
from reitos.autosave.continuing.setup.program import CellProgram, Program, ScriptProgram, SetUpFailed
from reitos.autosave.continuing.setup.real_run import RealRun
from reitos.autosave.files.nodes import with_parents
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.files.stored import Written
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.sandbox import devices
from reitos.state.common import continue_options, mark
from reitos.state.common.notices import Notice
from reitos.state.common.record import text_of
from reitos.state.daemon.channel import close_all
from reitos.state.process import environment, modules, patches
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message

READ_BY_PYTHON = ".yaml", ".yml", ".toml", ".ini", ".cfg", ".py"


def _may_lack_input(inputs: ChangedInputs) -> bool:
    """Returns whether the control may be unable to see a file as it was."""
    if inputs.folders:
        return True
    return any(contents is None or not path.endswith(READ_BY_PYTHON) for path, contents in inputs.files.items())


def _has_refusal(changes: list[Change]) -> bool:
    return any(change.verdict is Verdict.REFUSED for change in changes)


def _find_directory() -> str:
    return mark.script_folder or os.getcwd()


def describe_unseen(before: Outcome, after: Outcome, has_changes: bool) -> str:
    """Returns why either side may have built a fallback, or an empty string."""
    if denied := before.denied + after.denied:
        return message("set-up-denied", place=denied[0])
    queries = before.queries | after.queries
    if queries and (has_changes or before.queries.keys() != after.queries.keys()):
        return message("set-up-reads-program", place=min(queries.values()))
    return ""


class SetUp:
    """For one attempt to continue. Use it between resume() and draft() of the corrections.

    `written` is the savepoint's record of the files that the run has written.
    """

    def __init__(self, checkout: Checkout, corrections: Corrections, inputs: ChangedInputs, plan: ChangePlan,
                 written: Written | None, files: WrittenFiles) -> None:
        self._checkout = checkout
        self._corrections = corrections
        self._inputs = inputs
        self._plan = plan
        self._is_rank = files.ranks is not None
        self._first = FirstStart(files, written or Written("", 0, False, {}))  # old savepoints lack it
        self.new_paths: set[str] = set()  # that only the edited set-up uses

        # Set by compare().
        self._work: Job
        self._saved: scopes.Scopes
        self._outer_loops: list[running_loops.RunningLoop]
        self._added: list[Change] = []

    def draft_script(self) -> None:
        """Adds to the plan what an edit does to this process's script, or why that is unknown."""
        corrections = self._corrections
        if not self._inputs and not corrections.needs_setup:
            return
        namespace = self._checkout.host.namespace
        module = getattr(namespace.get("__spec__"), "name", "")
        path = namespace["__file__"]
        name, *present = patches.start.argv  # loading the savepoint may have replaced sys.argv
        saved = present if self._inputs.arguments is None else self._inputs.arguments
        try:
            self.compare(ScriptProgram(path, corrections.saved_source, [name, *saved], module),
                         ScriptProgram(path, corrections.source, [name, *present], module))
        except SetUpFailed as failure:
            self._add([self._describe_failure(failure)])

    def _describe_failure(self, failure: SetUpFailed) -> Change:
        why = failure.why
        if continue_options.chosen().isdisjoint(self._words()):
            if self._inputs or failure.is_caused_by_edit:
                return Change(Kind.SETTING, NAME, Verdict.REFUSED, note=message("set-up-failed", why=why))
            if self._corrections.edits_settings():
                return Change(Kind.SETTING, NAME, Verdict.REFUSED, note=message("set-up-needed", why=why))
        return Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=message("set-up-unchecked", why=why))

    def compare(self, control: Program, edited: Program) -> None:
        """Adds the effects of the edit to the plan. Raises SetUpFailed."""
        corrections = self._corrections
        host = self._checkout.host
        old = running_loops.frames_of(corrections.saved_position, corrections.saved_source, host)
        new = running_loops.frames_of(corrections.position, corrections.source, host)
        outer = running_loops.outer_progress(old)
        self._work = self._make_job(Side(control, find_route(old, outer), self._saved_inputs()),
                                    Side(edited, find_route(new, outer)))
        self._outer_loops = running_loops.loops_of(new)[:len(outer)]
        self._saved = self._saved_scopes(new, len(outer))
        if _may_lack_input(self._inputs):
            self._work.reference = pickle.dumps(outline.record(self._saved, is_savepoint=True))
        try:
            before, after = self._run_in_sandbox()
        except SetUpFailed as failure:
            if not failure.may_be_sandbox:
                raise
            self._on_unseen(failure.why, [])
            return
        changes = self._list_changes(before, after)
        if not _has_refusal(changes) or not self._draft_with_caches(before):
            self._draft(before, after, changes)

    def _draft_with_caches(self, control: Outcome) -> bool:
        """Compares the set-ups again while they see their own caches. Returns whether that has added lines.

        For example, a deleted sample would renumber a vocabulary that is built again. A program that has
        stored its vocabulary loads that file instead, and can continue.
        """
        first_job, first_paths = self._work, self.new_paths
        caches = effects.find_caches(control, first_job.outputs)
        if not caches:
            return False
        self._work = replace(first_job, outputs=first_job.outputs.without(caches), caches=caches, known=None)
        with contextlib.suppress(SetUpFailed):  # the first comparison's refusal then stands
            before, after = self._run_in_sandbox()
            changes = self._list_changes(before, after)
            if changes and not _has_refusal(changes):
                reused = effects.of_files(set(caches), message("set-up-reuses-files"))
                self._draft(before, after, [*changes, *reused])
                return True
        self._work, self.new_paths = first_job, first_paths
        return False

    def _make_job(self, control: Side, edited: Side) -> Job:
        outputs, contents = self._first.survey()
        for path in map(os.path.realpath, control.inputs.files):  # the user has edited it, whoever has made it
            contents.pop(path, None)
            for each in with_parents(path):
                outputs.origins.pop(each, None)
        has_free_gpus = devices.are_free()
        # A rank runs alone, and may need what another rank's set-up has written.
        return Job(control, edited, environment.start["path"],
                   pair.choose_preload(list(self._inputs.environment), has_free_gpus), devices.describe(),
                   outputs, own_modules=list(modules.sums()), first_contents=dict(contents),
                   sees_outputs=self._is_rank, has_free_gpus=has_free_gpus)

    def _draft(self, before: Outcome, after: Outcome, changes: list[Change]) -> None:
        """Adds the lines for two outcomes of the sandbox. `changes` are those within this process."""
        doubts = self._list_doubts(before, after)
        if why := describe_unseen(before, after, bool(changes)):
            preview = [change for change in changes + doubts if change.verdict is not Verdict.REFUSED]
            if len(before.denied) != len(after.denied):  # the differences are those of a fallback
                preview = []
            self._on_unseen(why, preview)
            return
        outdated = effects.list_outdated(before, after)
        kept = set(filter(os.path.lexists, outdated))
        if kept:
            kept -= effects.find_products(before, self._work.outputs)
        changes += effects.of_files(kept, message("set-up-keeps-files"))
        changes += effects.of_files(outdated & after.folders, message("set-up-makes-folder"))
        changes += effects.of_files(outdated - kept - after.folders, message("set-up-writes-files"))
        if outdated - kept or self._needs_programs(before, after):
            self._offer_real_run(message("set-up-runs-really"), before, changes + doubts)
            return
        self._corrections.set_up = SetUpResult(len(self._outer_loops), has_changes=bool(changes))
        if not changes and not doubts:
            self._plan.note_same_set_up()
        self._add(changes + doubts)

    def _needs_programs(self, before: Outcome, after: Outcome) -> bool:
        """Returns whether a program that the sandbox has skipped gets another command, variable or file."""
        if after.skipped - before.skipped and not before.failure:
            return True
        if self._inputs.environment or before.environment != after.environment:
            return bool(after.skipped)
        commands = " ".join(after.skipped)
        return any(os.path.basename(path) in commands for path in self._inputs.files)

    def _list_changes(self, before: Outcome, after: Outcome) -> list[Change]:
        """Returns the lines for what the edit changes in this process."""
        self.new_paths = after.list_paths() - before.list_paths()
        host = self._checkout.host
        changes = self._draft_settings(after, self._saved)
        changes += list(effects.outer_loops(self._outer_loops, changes))
        setters = option_statements.find(parse(self._corrections.source, host), host.namespace)
        changes += option_statements.lines(setters, changes)
        changes += library_options.find_changes(before.options, after.options)
        changes += effects.new_environment(before, after)
        if self._inputs and not changes and not before.draws.items() <= after.draws.items():  # another seed
            note = message("setting-kept")
            changes.append(Change(Kind.SETTING, "the random state", Verdict.CONFIRM, note=note))
        return changes

    def _list_doubts(self, before: Outcome, after: Outcome) -> list[Change]:
        """Returns the lines for the changed inputs whose effect the comparison may have missed."""
        unread = set(before.unread).intersection(after.unread).difference(self._corrections.saved_modules)
        return [*effects.unread_inputs(sorted(unread)), *effects.unknown_inputs(before)]

    def _on_unseen(self, why: str, preview: list[Change]) -> None:
        """Adds the lines for a set-up that the sandbox has not shown completely."""
        self._offer_real_run(message("set-up-unseen", why=why), None, preview)

    def _offer_real_run(self, note: str, control: Outcome | None, preview: list[Change]) -> None:
        """Adds the line that runs the set-up for real. `control` is the sandbox's, if that can be trusted."""
        self._corrections.set_up = SetUpResult(len(self._outer_loops), has_changes=True)
        self._work.known = control
        # Ranks that run alone may read each other's unfinished files, so the sandbox's values are safer.
        settled = preview if self._is_rank and control else None
        line = Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=note, words=(continue_options.UNPROTECTED,))
        self._plan.completing = functools.partial(self._running_really, settled)
        self._add([*(replace(change, apply=None, is_in_effect=None) for change in preview), line])

    @contextlib.contextmanager
    def _running_really(self, settled: list[Change] | None) -> Iterator[None]:
        """Replaces the preview with what the real set-up builds. Its files stay unless the block raises."""
        self._plan.completing = contextlib.nullcontext  # a cycle would keep the savepoint's objects alive
        run = RealRun(self._work, _find_directory(), self._first, self._show)
        with contextlib.ExitStack() as files:
            try:
                with self._starting(message("set-up-running-really")):
                    before, after = files.enter_context(run.running())
            except SetUpFailed as failure:
                changes = [self._describe_failure(failure)]
                if changes[0].verdict is Verdict.REFUSED or not self._checkout.host.is_script:
                    raise NotResumable(message("real-set-up-failed", why=failure.why)) from failure
            else:
                changes = settled or self._list_changes(before, after) + self._list_doubts(before, after)
                changes += effects.of_files(effects.list_outdated(before, after), message("set-up-keeps-files"))
            self._replace_preview(changes)
            yield

    def _replace_preview(self, changes: list[Change]) -> None:
        """Puts these lines into the plan, and shows the remarks that are new. Raises NotResumable."""
        lines = self._plan.changes
        start = min(lines.index(change) for change in self._added if change in lines)
        lines[start:] = changes + [change for change in lines[start:] if change not in self._added]
        self._plan.require_applicable()
        shown = {(change.name, change.note) for change in self._added}
        for change in changes:
            if change.is_in_effect is None and (change.name, change.note) not in shown:
                self._show(message("real-set-up-remark", name=change.name, note=change.note))

    def _show(self, notice: str) -> None:
        self._checkout.host.show(Notice(notice))

    def _saved_inputs(self) -> ChangedInputs:
        """Returns the changed inputs, with the old text of each edited module, and of a script under %run."""
        texts = {path: text for path, text in self._corrections.saved_modules.items() if text is not None}
        for level in self._corrections.saved_position["top_levels"]:
            if "script" in level and "text" in level["script"]:
                texts[level["script"]["path"]] = level["script"]["text"].encode()
        return replace(self._inputs, files={**self._inputs.files, **texts})

    def _saved_scopes(self, frames: list[SavedFrame], depth: int) -> scopes.Scopes:
        corrections = self._corrections
        namespace = [frame.namespace for frame in frames if frame.name == TOP_LEVEL][-1]  # %run has its own
        saved = scopes.from_position(namespace, corrections.position, corrections.source, self._checkout.host)
        loops = running_loops.loops_of(frames)
        for frame, described in zip(frames, saved.frames, strict=True):
            if frame is loops[depth].frame:
                described.outer_loops = frame.loops().index(loops[depth].node)
                break
            described.outer_loops = len(described.loops())
        saved.iterator = loops[depth].iterator
        return saved

    def _run_in_sandbox(self) -> tuple[Outcome, Outcome]:
        """Returns both outcomes, and runs only the sides that no earlier attempt has run."""
        work = self._work
        known = known_outcomes.find(self._first, work)
        if len(known) == 2 and continue_options.APPLY in continue_options.chosen():
            return known[0], known[1]
        work.known = known[0] if known else None
        started_ns = time.time_ns()
        with self._starting(message("set-up-running")):
            outcomes = pair.run(work, _find_directory())
        known_outcomes.keep(self._first, work, outcomes, started_ns)
        return outcomes

    @contextlib.contextmanager
    def _starting(self, notice: str) -> Iterator[None]:
        """Announces a run, and opens the stored versions that its cells need until the block ends."""
        work = self._work
        if os.environ.get("RANK", "0") == "0":
            self._show(notice)
        with contextlib.ExitStack() as cleanup:
            for side in work.control, work.edited:
                if isinstance(side.program, CellProgram) and side.program.version:
                    side.image = self._checkout.saver.ask("checkout", version=side.program.version)[1]
                    cleanup.callback(close_all, side.image)
            try:
                yield
            except OSError as error:
                raise SetUpFailed(message("set-up-raised", error=text_of(error), place="its start")) from error

    def _draft_settings(self, edited: Outcome, saved: scopes.Scopes) -> list[Change]:
        comparisons = list(map(pickle.loads, edited.differences))
        for comparison, varied in zip(comparisons, map(pickle.loads, edited.varied), strict=False):
            comparison.mark_noise(varied)
        with self._corrections.previewing():
            return transplant.find_changes(comparisons, saved)

    def _words(self) -> tuple[str, ...]:
        """Returns the words that accept the set-up's lines. None does if an input may have caused them."""
        return () if self._inputs else self._corrections.accepting_words()

    def _add(self, changes: list[Change]) -> None:
        self._added = [replace(change, words=change.words + self._words()) for change in changes]
        for change in self._added:
            self._plan.add(change)
