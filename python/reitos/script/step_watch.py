"""Records, inside a step's run, the facts that step_files.py judges, and tells the job how the step has ended.

A step gets the evidence of autosave/files/activity.py through a hook of its own, because it needs every input
in the state in which it was opened, and needs the facts on disk before a crash.

The audit hook runs in any thread and in forked workers, so each fact is one append. If recording fails, the
record is deleted, and the step is not skipped. The program never sees the error.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

from reitos.autosave.files import named_files
from reitos.patches.patching import Patch
from reitos.script import report, step_files
from reitos.script.job import FILES, PLACEMENT, Attempt, forget
from reitos.script.run import Run, is_reading_input
from reitos.script.source import Script
from reitos.script.step import Step
from reitos.script.step_files import (
    APPENDED,
    CACHE,
    CODE,
    HOLDS,
    LISTED,
    LONG,
    MENTIONED,
    MISSING,
    NAMED,
    NOT_OWN_CODE,
    OBSTACLE,
    READ,
    SEARCHED,
    SETTINGS_MAX,
    SETTINGS_SUFFIXES,
    STARTED,
    VARIABLE,
    VARIABLE_NAME,
    WORD,
    WRITTEN,
)
from reitos.state.common import audit_events, ignored_paths, native_writes
from reitos.state.common.audit_events import Use
from reitos.wording.messages import message

LONG_S = 5  # a shorter step without a savepoint is a helper
# Libraries start these to describe the machine or the checkout.
PROBES = re.compile(r"git|uname|file|ldconfig|lscpu|nproc|hostname|which|nvidia-smi|nvcc|rocm-smi|fc-list"
                    r"|lsb_release|gcc|g\+\+|cc|c\+\+|ld|objdump|wandb-core|date|echo|sleep|true")
EVENTS = {*audit_events.EVENTS, "builtins.input", "exec"}
FACT_OF_USE = {
    Use.READ: READ,
    Use.WRITE: WRITTEN,
    Use.APPEND: APPENDED,
    Use.LIST: LISTED,
    Use.CONNECT: MENTIONED,  # an input, unless it turns out to have changed
}
IMPORT_SEARCHERS = "importlib", "pkg_resources", "pkgutil"  # they list the folders of sys.path

AUDIT = Patch("sys.addaudithook",
              "Records the files that a step of a command uses, to tell if it can be skipped.")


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
        self._states = step_files.States()
        self._thread = threading.local()
        self._is_recording = not step.is_alone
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
        if self._run.has_continued and self._step.number == 0:
            self._report_differences()
        if not self._is_recording:
            return
        with self._recording():
            self._note_start()
        AUDIT.install(sys.addaudithook, self._on_event)
        native_writes.announced.subscribe(self._on_native_write)

    def _report_differences(self) -> None:
        is_forwarded = "SLURM_STEP_ID" in self._attempt.own_variables()  # by the command's srun
        if not self._attempt.has_stream(1) and not is_forwarded:
            report(message("redirected-output-incomplete"))
        if self._rewritten:
            start_over = message("start-run-over", path=step_files.shown(self._attempt.folder))
            report(message("step-input-rewritten", path=self._rewritten, start_over=start_over))

    # ---- recording ----

    @contextlib.contextmanager
    def _recording(self) -> Iterator[None]:
        """Hides our own use of files from the hook, and turns any error into an obstacle to skipping."""
        self._thread.is_busy = True
        try:
            yield
        except Exception as error:  # noqa: BLE001
            self._give_up(message("step-files-unrecorded", why=error))
        finally:
            self._thread.is_busy = False

    def _give_up(self, reason: str) -> None:
        self._is_recording = False
        try:
            self._append(OBSTACLE, reason, None)
        except OSError:
            with contextlib.suppress(OSError):  # without a start, seal() writes no record
                os.unlink(self._step.path + FILES)

    def _append(self, kind: str, subject: str, state: object) -> None:
        """Writes one fact. Keeps no descriptor open, which the program could close or count."""
        fd = os.open(self._step.path + FILES, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            os.write(fd, json.dumps([kind, subject, state]).encode() + b"\n")
        finally:
            os.close(fd)

    def _note(self, kind: str, subject: str, state: object = None) -> None:
        """Records a fact once, with the present state of its subject if its kind has one."""
        if (kind, subject) in self._seen:
            return
        self._seen.add((kind, subject))
        if len(self._seen) > 4 * step_files.FILES_MAX:
            raise OverflowError("there are too many")
        if kind in step_files.INPUTS:
            state = self._states.of(subject)
        elif kind == APPENDED:
            state = os.path.getsize(subject) if os.path.isfile(subject) else 0
        elif kind in (LISTED, HOLDS):
            state = step_files.list_names(subject)
        self._append(kind, subject, state)

    def _note_path(self, kind: str, path: object) -> None:
        if not isinstance(path, (str, bytes, os.PathLike)):  # a descriptor
            return
        whole = os.path.abspath(os.fsdecode(path))
        if (kind, whole) in self._seen or (whole + os.sep).startswith(self._data):
            return
        if ignored_paths.is_followed(whole):
            self._note(kind, whole)
        elif ignored_paths.is_cached_data(whole):
            self._note_in_cache(kind, whole)

    def _note_in_cache(self, kind: str, path: str) -> None:
        if kind in (WRITTEN, APPENDED):
            if not os.path.lexists(path):  # it may become a folder, which native code fills or a rename brings
                self._note(CACHE, path)
            self._note(kind, path)
        elif kind in (READ, MENTIONED) and os.path.isfile(path):
            self._note(kind, path)

    def _note_start(self) -> None:
        if not self._run.has_continued:
            if self._step.size == 1:
                forget(self._step.path)
            self._note(SEARCHED, self._folder)
            self._note(STARTED, "first", {"time": os.stat(self._step.path + FILES).st_ctime_ns,
                                          "python": step_files.describe_python(), "size": self._step.size})
        if not self._attempt.has_stream(0):
            self._note(OBSTACLE, message("step-input-redirected"))
        self._note_path(CODE, self._script.path)
        self._note_own_mentions()

    def _note_own_mentions(self) -> None:
        for argument in self._script.arguments:
            for word in {argument, argument.partition("=")[2]}:
                self._note_mention(word)
        self._note_source(self._script.text)

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event not in EVENTS or not self._is_recording or getattr(self._thread, "is_busy", False):
            return
        if event == "exec":
            self._on_code(getattr(arguments[0], "co_filename", ""))
            return
        caller = sys._getframe().f_back
        module = str(caller.f_globals.get("__name__")) if caller else ""
        if module.startswith(("reitos.", "importlib._bootstrap", "_frozen_importlib", "linecache")):
            return
        with self._recording():
            self._note_event(event, arguments, module)

    def _on_code(self, path: str) -> None:
        """Records a module of the user's as it runs. A sweep may rewrite it, and an import need not open it."""
        if path.endswith(".py") and not path.startswith(NOT_OWN_CODE) and "-packages/" not in path:
            with self._recording():
                self._note_path(CODE, path)

    def _on_native_write(self, path: object) -> None:
        if self._is_recording:
            with self._recording():
                self._note_path(WRITTEN, path)

    def _note_event(self, event: str, arguments: tuple[Any, ...], module: str) -> None:
        """Records an audit event that code in `module` has raised."""
        if event == "builtins.input":
            self._note(OBSTACLE, message("step-reads-input"))
            return
        for use, path in audit_events.uses_of(event, arguments):
            if use is Use.LIST and module.startswith(IMPORT_SEARCHERS):
                continue
            if use is Use.START:
                self._note_program(os.fsdecode(path), uses_shell=event == "os.system")
            else:
                self._note_path(FACT_OF_USE[use], path)

    def _note_program(self, command: str, uses_shell: bool) -> None:
        """Records that the step cannot be skipped, unless the program is known to be harmless."""
        words = command.split() or [""]
        program = os.path.basename(words[0])
        may_do_more = uses_shell and len(words) > 1  # as in `echo done > log`
        if may_do_more or not PROBES.fullmatch(program):
            self._note(OBSTACLE, message("step-starts-program", program=program))

    def _note_source(self, source: str) -> None:
        for text in set(named_files.strings_in(source)):
            self._note_word(text)

    def _note_word(self, text: str) -> None:
        """Records the environment variable or the path that a text may name."""
        if VARIABLE_NAME.fullmatch(text) and not PLACEMENT.fullmatch(text):
            self._note(VARIABLE, text, step_files.hash_variable(text))
            self._note_mention(os.environ.get(text, ""))
        if text.strip("./~*"):
            self._note_mention(text)

    def _note_mention(self, text: str) -> None:
        """Records the file that a text names, or all files in that folder, as inputs of native code."""
        mention = named_files.Mention.of(text, self._folder)
        if mention is None:
            return
        parent = os.path.dirname(mention.path)
        if mention.is_pattern and self._is_data_folder(parent):
            self._note(HOLDS, parent)
        for found in mention.expand():
            if os.path.isfile(found):
                self._note_path(MENTIONED, found)
                if not mention.is_pattern:
                    self._note_path(NAMED, found)
            elif ignored_paths.is_cached_data(found):
                self._note(CACHE, found)
            elif self._is_data_folder(found) and (SEARCHED, found) not in self._seen:
                self._note(SEARCHED, found)
                self._note(HOLDS, found)
                for file in list(step_files.walk([found])):
                    self._note_path(MENTIONED, file)
                    self._note(HOLDS, os.path.dirname(file))
            elif not os.path.lexists(found):
                self._note_path(MISSING, found)

    def _is_data_folder(self, path: str) -> bool:
        if not os.path.isdir(path) or ignored_paths.is_shared(path) or ignored_paths.SYSTEM.match(path):
            return False
        return ignored_paths.is_followed(path) and not self._folder.startswith(path + os.sep)

    def _note_code(self, path: str) -> None:
        """Records a source file at the step's end, since it may have been corrected after a savepoint."""
        self._note(READ, os.path.abspath(path))
        if os.stat(path).st_mtime_ns > self._started_ns:
            self._note(OBSTACLE, message("step-edited-while-running", path=step_files.shown(path)))

    def _note_modules(self) -> None:
        self._note_code(self._script.path)
        for name, module in list(sys.modules.items()):
            path = vars(module).get("__file__") if type(module) is type(sys) else None
            if not isinstance(path, str) or name.partition(".")[0] in ("reitos", "__main__"):
                continue
            if name.partition(".")[0] in sys.stdlib_module_names or not os.path.isfile(path):
                continue
            self._note(READ, os.path.abspath(path))
            if ignored_paths.is_output(path) and path.endswith(".py"):  # it is not installed
                self._note_code(path)
                with open(path, encoding="utf-8-sig", errors="replace") as file:
                    self._note_source(file.read())

    def _note_settings(self) -> None:
        for kind, path in list(self._seen):
            if kind == READ and path.endswith(SETTINGS_SUFFIXES) and os.path.isfile(path):
                with open(path, errors="replace") as file:
                    words = set(WORD.findall(file.read(SETTINGS_MAX)))
                for word in words:
                    self._note_word(word)

    def _is_short(self) -> bool:
        return not self._run.has_saved() and time.monotonic() - self._started < LONG_S

    def _is_setup(self) -> bool:
        """Returns whether the step is short, and has started a program or filled a cache."""
        return self._is_short() and any(kind in (OBSTACLE, CACHE) for kind, _ in list(self._seen))

    def _note_end(self) -> None:
        if self._is_short():
            return
        self._note(LONG, "")
        if is_reading_input(self._script.text):
            self._note(OBSTACLE, message("step-reads-input"))
        if {"multiprocessing.popen_spawn_posix", "multiprocessing.popen_forkserver"} & sys.modules.keys():
            self._note(OBSTACLE, message("step-spawns-processes"))
        self._note_own_mentions()  # what it has made there is needed too
        self._note_modules()
        self._note_settings()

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
