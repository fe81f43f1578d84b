"""Writes the facts that step_files.py judges, and tells the job how the step has ended.

A step follows the process's recorder (autosave/files/inputs/recorder.py), because it needs its facts on disk
before a crash. The reports arrive in any thread, so each fact is one append. If recording fails, the step is
not skipped. The program never sees the error.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import sys
import time
from collections.abc import Iterable, Iterator

from reitos.autosave.files import module_files, named_files
from reitos.autosave.files.inputs import mentions, recorder
from reitos.autosave.files.inputs.mentions import Mention, Mentions
from reitos.kernel import current
from reitos.patches.patching import is_from_signal_handler
from reitos.resources import job_values
from reitos.script import report
from reitos.script.common.job import FILES, Attempt, forget
from reitos.script.common.source import Script
from reitos.script.common.step import Step
from reitos.script.running.run import Run, is_reading_input
from reitos.script.steps import step_files
from reitos.script.steps.step_files import (
    APPENDED,
    CACHE,
    CODE,
    HOLDS,
    LISTED,
    LONG,
    MENTIONED,
    MISSING,
    NAMED,
    OBSTACLE,
    OPENED,
    PREFIX,
    READ,
    STARTED,
    VARIABLE,
    WRITTEN,
)
from reitos.state.common import continue_options, fingerprints, ignored_paths
from reitos.state.common.audit_events import Use
from reitos.state.common.fingerprints import Fingerprint
from reitos.wording.messages import message

FACTS_MAX = 4 * step_files.FILES_MAX
LONG_S = 5  # a shorter step without a savepoint is a helper
# Libraries start these to describe the machine or the checkout.
PROBES = re.compile(r"git|uname|file|ldconfig|lscpu|nproc|hostname|which|nvidia-smi|nvcc|rocm-smi|fc-list"
                    r"|lsb_release|gcc|g\+\+|cc|c\+\+|ld|objdump|wandb-core|date|echo|sleep|true")
FORWARDERS = {"SLURM_STEP_ID", "OMPI_COMM_WORLD_RANK", "PMI_RANK"}  # set by launchers that pass output on
FACT_OF_USE = {
    Use.READ: READ,
    Use.WRITE: WRITTEN,
    Use.APPEND: APPENDED,
    Use.LIST: LISTED,
    Use.RUN: CODE,  # in the state in which it runs, since a sweep may rewrite it
    Use.CONNECT: MENTIONED,  # an input, unless it turns out to have changed
}


def _may_be_data(path: str) -> bool:
    if path.endswith(".resume") or ignored_paths.is_incidental(path):
        return False
    return not ignored_paths.SYSTEM.match(path)


def _particular(words: Iterable[str]) -> set[str]:
    """Returns the words that can name particular files, unlike ".." or "*.csv"."""
    return {word for word in words if named_files.has_name(word.partition("*")[0])}


class StepWatch:
    """Records one process of a step. Create it before the savepoint is loaded, which changes files."""

    def __init__(self, step: Step, script: Script, run: Run) -> None:
        self._step = step
        self._script = script
        self._run = run
        self._attempt = Attempt(step.attempt)
        self._started = time.monotonic()
        self._started_ns = time.time_ns()
        self._folder = os.getcwd()
        self._seen: set[tuple[str, str]] = set()  # the kind and subject of each recorded fact
        self._budget = fingerprints.Budget(step_files.HASHED_TOTAL_MAX)
        assert current.keeper is not None
        self._news = current.keeper.files.follow()
        self._is_recording = False  # from start() until an error, unless the step is the whole command
        self._data = self._attempt.settings["data"] + os.sep
        run.set_attempt_start(step_files.find_death_ns(step.path) or self._attempt.started_ns)
        self._rewritten = ""
        if step.number == 0:
            rewrites = step_files.find_rewrites(step.path, self._attempt.started_ns, step.path)
            self._rewritten = next((rewrite.name for rewrite in rewrites), "")

    def start(self) -> None:
        """Starts recording. Call it just before the script's code runs."""
        self._run.ended.subscribe(self._on_end)
        self._run.is_setup = self._is_setup
        if self._run.has_continued and not self._run.returns and self._step.number == 0:
            self._report_differences()
        if self._step.is_alone:
            return
        self._is_recording = True
        with self._recording():
            self._note_start()
        assert recorder.current is not None
        recorder.current.followers.append(self._on_use)
        self._run.capturing.subscribe(self._note_written)

    def _report_differences(self) -> None:
        is_forwarded = not FORWARDERS.isdisjoint(self._attempt.own_variables())
        if not (self._attempt.has_stream(1) or is_forwarded or self._run.logs.knows_output):
            report(message("redirected-output-incomplete"))
        if self._rewritten and continue_options.APPLY not in continue_options.chosen():
            start_over = message("start-run-over", path=step_files.shown(self._attempt.folder))
            report(message("step-input-rewritten", path=self._rewritten, start_over=start_over))

    # ---- recording ----

    @contextlib.contextmanager
    def _recording(self) -> Iterator[None]:
        """Turns an error into the fact that the step cannot be skipped, or else deletes the record."""
        try:
            yield
        except Exception as error:
            self._is_recording = False
            try:
                self._append(OBSTACLE, message("step-files-unrecorded", why=error), None)
            except OSError:
                with contextlib.suppress(OSError):  # without a start, seal() writes no record
                    os.unlink(self._step.path + FILES)
            if is_from_signal_handler(error.__traceback__):
                raise

    def _on_use(self, use: Use, path: str, earlier: Fingerprint | None) -> None:
        if not self._is_recording:
            return
        with self._recording():
            if use is Use.LOST:
                raise OverflowError("there are too many")
            if use is Use.PROMPT:
                self._note(OBSTACLE, message("step-reads-input"))
            elif use is Use.START:
                self._note_program(path)
            else:
                self._note_path(FACT_OF_USE[use], path, earlier)

    def _note_written(self) -> None:
        """Records the new written paths. A continued run does not repeat those that precede its savepoint."""
        if not self._is_recording:
            return
        with self._recording():
            for path in filter(os.path.lexists, self._news.take()):
                is_data = _may_be_data(path) and not ignored_paths.is_tools_own(path)
                if (WRITTEN, path) not in self._seen and (is_data or ignored_paths.is_cached_data(path)):
                    self._note_path(OPENED, path)
            if not self._news.is_complete:
                self._note(OBSTACLE, message("step-files-unrecorded", why="some writes were not observed"))

    def _note_program(self, command: str) -> None:
        """Records that the step cannot be skipped, unless the program is known to be harmless."""
        words = command.split() or [""]
        program = os.path.basename(words[0])
        if len(words) > 1 or not PROBES.fullmatch(program):  # a shell may do more, as in `echo done > log`
            self._note(OBSTACLE, message("step-starts-program", program=program))

    def _append(self, kind: str, subject: str, state: object) -> None:
        """Writes one fact. Keeps no descriptor open, which the program could close or count."""
        fd = os.open(self._step.path + FILES, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            os.write(fd, json.dumps([kind, subject, state]).encode() + b"\n")
        finally:
            os.close(fd)

    def _note(self, kind: str, subject: str, state: object = None, earlier: Fingerprint | None = None) -> None:
        """Records a fact once, with the present or `earlier` state of its subject if its kind has one."""
        if (kind, subject) in self._seen:
            return
        is_essential = kind in (OBSTACLE, LONG, CODE) or subject.endswith(named_files.SETTINGS_SUFFIXES)
        if len(self._seen) > FACTS_MAX and not is_essential:  # those still tell a sweep's settings apart
            self._note(OBSTACLE, message("step-files-unrecorded", why="there are too many"))
            return
        self._seen.add((kind, subject))
        if len(self._seen) > 2 * FACTS_MAX:
            raise OverflowError("there are too many")
        if kind in step_files.INPUTS:
            state = step_files.state_of(subject, self._budget, earlier)
        elif kind == APPENDED and earlier:
            state = max(earlier.size, 0)
        elif kind == APPENDED:
            state = os.path.getsize(subject) if os.path.isfile(subject) else 0
        elif kind in (LISTED, HOLDS):
            state = step_files.list_names(subject)
        self._append(kind, subject, state)

    def _note_path(self, kind: str, path: str, earlier: Fingerprint | None = None) -> None:
        whole = os.path.abspath(path)
        if (kind, whole) in self._seen or (whole + os.sep).startswith(self._data):
            return
        if ignored_paths.is_followed(whole):
            self._note(kind, whole, earlier=earlier)
        elif ignored_paths.is_cached_data(whole):
            self._note_in_cache(kind, whole)

    def _note_in_cache(self, kind: str, path: str) -> None:
        if kind in (WRITTEN, APPENDED):
            if not os.path.lexists(path):
                self._note(CACHE, path)
            self._note(kind, path)
        elif kind in (READ, MENTIONED, OPENED) and os.path.isfile(path):
            self._note(kind, path)

    def _note_start(self) -> None:
        if not self._run.has_continued:
            if self._step.size == 1:
                forget(self._step.path)
            self._note(STARTED, "first", {"python": step_files.describe_python(), "size": self._step.size})
        if not self._attempt.has_stream(0):
            self._note(OBSTACLE, message("step-input-redirected"))
        self._note_path(CODE, self._script.path)
        self._note_mentions()

    def _note_mentions(self, sources: Iterable[str] = ()) -> None:
        """Records what the arguments, the script and these files of code or settings name."""
        words = _particular(named_files.strings_in(self._script.text))
        for argument in self._script.arguments:
            words |= {argument, argument.partition("=")[2]}
        for path in sources:
            words |= _particular(mentions.words_of_file(path, named_files.strings_in))
        for mention, subject in Mentions(self._folder, _may_be_data, step_files.FILES_MAX).find(words):
            if mention is Mention.VARIABLE and job_values.is_setting(subject):
                self._note(VARIABLE, subject, step_files.hash_variable(subject))
            elif mention is Mention.PATH:
                self._note_named(subject)
            elif mention is Mention.FILE:
                self._note_path(MENTIONED, subject)
            elif mention is Mention.FOLDER:
                self._note(HOLDS, subject)
            elif mention is Mention.TOO_MANY:
                self._note(OBSTACLE, message("step-files-unrecorded", why="there are too many"))

    def _note_named(self, path: str) -> None:
        if os.path.isfile(path):
            self._note_path(NAMED, path)
        elif ignored_paths.is_cached_data(path):
            self._note(CACHE, path)
        elif not os.path.lexists(path):
            self._note_path(MISSING, path)

    def _note_code(self, path: str) -> None:
        """Records a source file at the step's end, since it may have been corrected after a savepoint."""
        self._note(READ, os.path.abspath(path))
        if os.stat(path).st_mtime_ns > self._started_ns:
            self._note(OBSTACLE, message("step-edited-while-running", path=step_files.shown(path)))

    def _note_modules(self) -> list[str]:
        """Records the script and the imported modules. Returns the files of those that are not installed."""
        own = []
        self._note_code(self._script.path)
        for package, path in module_files.imported():
            if package in sys.stdlib_module_names or not os.path.isfile(path):
                continue
            self._note(READ, os.path.abspath(path))
            if ignored_paths.is_output(path) and path.endswith(".py"):
                self._note_code(path)
                own.append(path)
        return own

    def _note_variables(self) -> None:
        """Records the variables that the run has read, also those that its code does not spell out."""
        assert recorder.current is not None
        record = recorder.current.record
        for name, (value, _) in record.encode_variables().items():
            self._note(VARIABLE, name, step_files.hash_value(value))
        for prefix in sorted(record.prefixes):
            self._note(PREFIX, prefix, step_files.variables_with(prefix, recorder.inherited()))

    def _is_short(self) -> bool:
        return not self._run.has_saved() and time.monotonic() - self._started < LONG_S

    def _is_setup(self) -> bool:
        """Returns whether the step is short, and has started a program or filled a cache."""
        return self._is_short() and any(kind in (OBSTACLE, CACHE) for kind, _ in list(self._seen))

    def _note_end(self) -> None:
        if self._is_short():
            return
        self._note(LONG, "")
        self._note_written()
        if is_reading_input(self._script.text):
            self._note(OBSTACLE, message("step-reads-input"))
        if {"multiprocessing.popen_spawn_posix", "multiprocessing.popen_forkserver"} & sys.modules.keys():
            self._note(OBSTACLE, message("step-spawns-processes"))
        self._note_variables()
        settings = [path for kind, path in list(self._seen)
                    if kind == READ and path.endswith(named_files.SETTINGS_SUFFIXES)]
        self._note_mentions(self._note_modules() + settings)  # what it has made there is needed too

    # ---- ending ----

    def _on_end(self, has_succeeded: bool) -> None:
        is_complete = has_succeeded and not self._run.is_ending_early()
        if is_complete and self._is_recording:
            with self._recording():
                self._note_end()
        self._is_recording = False
        try:
            if is_complete and self._step.size == 1:
                step_files.seal(self._step.path, self._attempt)
            self._record_outcome(has_succeeded)
        except OSError as error:
            report(message("step-end-not-recorded", program=self._script.name, why=error))

    def on_returned(self) -> None:
        """Records that the mirror's result stands in for the step. Call it in place of start()."""
        if member := self._attempt.member(self._step.member):
            member.outcome = "finished"
            self._attempt.record(member)

    def _record_outcome(self, has_succeeded: bool) -> None:
        if member := self._attempt.member(self._step.member):
            if has_succeeded:
                member.outcome = "succeeded" if self._step.size > 1 else "finished"
            member.error = self._run.error
            self._attempt.record(member)
