"""Saves the inputs of one run of a cell or script, and compares those of a savepoint with the present.

The inputs are the files, folders and environment variables that the run has read (recorder.py), its command
line, and the versions of its packages. capture() returns them as the entry "inputs" of a savepoint's record.
draft() and commit() take that whole record as `running`.

draft() adds each difference to the plan, and keeps its findings for commit(). It changes no file. It tells
WrittenFiles which inputs were replaced, and in a dry run it sets the environment variables that only the
savepoint knows. Once the run continues, commit() sets the baseline of later savepoints: the present inputs if
the user has accepted them, and otherwise the saved ones, which it also puts in os.environ and sys.argv.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from reitos.autosave.files import named_files
from reitos.autosave.files.checks import evidence
from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.files.inputs import arguments, file_states, older_savepoints, recorder
from reitos.autosave.files.inputs.arguments import CommandLine
from reitos.autosave.files.inputs.completion import Completion
from reitos.autosave.files.inputs.file_changes import Comparison, FileChanges
from reitos.autosave.files.inputs.file_states import FileState, FolderState
from reitos.autosave.files.inputs.record import Record, Variable, is_secret
from reitos.autosave.files.inputs.scratch_files import ScratchFiles
from reitos.autosave.files.inputs.sites import RunningCall, is_read_by_loop
from reitos.autosave.files.records import Changes
from reitos.autosave.files.rewind import list_files
from reitos.autosave.files.stored import SavedInputs, Written
from reitos.autosave.files.written_files import WrittenFiles
from reitos.resources import job_values
from reitos.state.common import continue_options
from reitos.state.frames import NotResumable
from reitos.state.process import moved_folder, packages
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.files.inputs.changed import ChangedInputs
    from reitos.autosave.planning.changes import ChangePlan


def _set_variable(name: str, value: str | None) -> None:
    if value is None:
        os.environ.pop(name, None)
    else:
        os.environ[name] = value


class RunInputs:
    """For the main thread. Create it before the cell's code runs."""

    def __init__(self, files: WrittenFiles) -> None:
        assert recorder.current is not None
        self._recorder = recorder.current
        self._files = files
        self._scratch = ScratchFiles()
        self._completion = Completion(self._recorder, time.time_ns())
        self.command_line = arguments.given  # with which the run's state was computed

        # The findings of draft().
        self._stored = SavedInputs()
        self._saved = Record()
        self._saved_line = CommandLine()
        self._variables: list[str] = []
        self._file_changes = FileChanges()
        self._as_saved = False

    # ---- saving ----

    def note_loops(self, calls: Iterable[RunningCall]) -> None:
        """Takes the running calls of the savepoint that is about to be captured, from the outermost."""
        self._recorder.note_loops(list(calls))

    def capture(self) -> SavedInputs:
        record, contents = self._completion.capture()
        return SavedInputs(record, contents, arguments.masked(self.command_line.words),
                           job_values.present() | self.command_line.job, packages.capture_imported(),
                           self._scratch.capture(self._recorder.record))

    # ---- comparing ----

    def draft(self, stored: SavedInputs, written: Written | None, plan: ChangePlan,
              gather: Gather) -> ChangedInputs:
        """Adds a line to the plan for each input that differs. Returns those that concern the set-up."""
        from reitos.autosave.files.inputs import lines
        from reitos.autosave.files.inputs.changed import ChangedInputs
        self._as_saved = continue_options.AS_SAVED in continue_options.chosen()
        self._read_saved(stored)
        present_job = job_values.present() | arguments.given.job
        self._variables = self._find_variables(present_job)
        self._file_changes = self._find_files(written, present_job, gather)
        plan.changes += lines.of_packages(stored.packages)
        self._scratch.draft(stored, plan, gather)
        changed = ChangedInputs()
        old_words = self._saved_line.spelled_as(arguments.given)
        if self._as_saved:
            if missing := arguments.describe_missing(old_words):
                raise NotResumable(missing)
            return changed
        if old_words != arguments.given.words:
            changed.arguments = old_words
            plan.changes += lines.of_arguments(old_words, arguments.given.words)
        for name in self._variables:
            variable = self._saved.variables[name]
            plan.add(lines.of_variable(name, variable, recorder.inherited().get(name)))
            if not is_read_by_loop(variable.sites):
                changed.environment[name] = variable.value
        if not self._keeps_files():
            found = self._file_changes
            plan.changes += lines.of_files(found, self._saved)
            changed.files = {path: self._saved.files[path].contents for path in found.changed + found.unchecked}
            changed.folders = {path: self._saved.folders[path].names for path in found.folders}
        return changed

    def list_changed(self) -> list[str]:
        """Returns the paths and "$VARIABLES" that draft() has found changed, also if they stay as saved."""
        found = self._file_changes
        return [*found.changed, *found.unchecked, *found.folders, *(f"${name}" for name in self._variables)]

    def _keeps_files(self) -> bool:
        """Returns whether the run is to continue with the files as it has read them."""
        chosen = continue_options.chosen()
        if continue_options.CHANGED_INPUTS in chosen and continue_options.APPLY not in chosen:
            return True
        return self._as_saved

    def _read_saved(self, stored: SavedInputs) -> None:
        self._stored = stored
        if stored.record:
            self._saved = Record.decode(stored.record, stored.contents)
            self._saved_line = CommandLine(stored.arguments, stored.job)
        else:
            self._saved = Record(files=older_savepoints.read_files(stored.configuration))
            self._saved_line = CommandLine(arguments.of_run_file)

    def _set_unknown_variables(self) -> dict[str, str]:
        """Sets the variables that a dry run cannot know (script/dry_job.py) as saved, and returns them."""
        values = {}
        for name in os.environ.get(continue_options.UNKNOWN_VARIABLES, "").split():
            if (saved := self._saved.variables.get(name)) and saved.value is not None:
                values[name] = saved.value
        os.environ.update(values)
        return values

    def _find_variables(self, present_job: job_values.Values) -> list[str]:
        """Returns the names of the variables that were read, and have another value in this process."""
        present = recorder.inherited()
        present.update(self._set_unknown_variables())
        for name in present:
            if name.startswith(tuple(self._saved.prefixes)) and job_values.is_setting(name):
                self._saved.variables.setdefault(name, Variable(None))
        names = []
        for name, variable in self._saved.variables.items():
            old = variable.value
            new = present.get(name)
            if old == new or is_secret(name, new):
                continue
            if old and new and name not in job_values.ARRAY_INDICES:
                if job_values.generalize(old, self._saved_line.job) == job_values.generalize(new, present_job):
                    continue
            names.append(name)
        return sorted(names)

    def _find_files(self, written: Written | None, present_job: job_values.Values,
                    gather: Gather) -> FileChanges:
        """Returns the files and folders that differ, leaving out what the run itself has `written`."""
        log = None
        outputs = set()
        is_other_disk = self._files.unlike_mirror is not None
        is_same_host = False
        if written:
            log = evidence.read_log(self._files.find_log(written.log), self._files.crashed_by_ns)
            outputs = set(map(moved_folder.after_arrival, written.signatures))
            is_same_host = written.host == os.uname().nodename and not is_other_disk
        jobs = self._saved_line.job, present_job
        return Comparison(self._saved, log or Changes(), outputs, jobs, is_same_host, is_other_disk).run(gather)

    # ---- continuing ----

    def forget(self, is_obsolete: Callable[[str], bool]) -> None:
        """Drops files and folders from the saved inputs. Call it between draft() and commit()."""
        changed = set(self.list_changed())
        for states in self._saved.files, self._saved.folders:
            for path in states.keys() - changed:
                if is_obsolete(os.path.realpath(path)):
                    del states[path]

    def commit(self, ask: older_savepoints.Ask, parent: int | None) -> list[str]:
        """Adopts what draft() has found, and returns notices. `parent` is the version before the cell."""
        notes = self._scratch.commit() + self._commit_files()
        for name in self._variables:
            variable = self._saved.variables[name]
            if not self._as_saved:
                variable.value = recorder.inherited().get(name)
            _set_variable(name, variable.value)
        self._recorder.resume(self._saved)
        notes += self._commit_arguments()
        if parent and not self._stored.record:
            notes += older_savepoints.describe_earlier_cells(ask, parent, set(self._stored.configuration))
        return notes

    def _commit_files(self) -> list[str]:
        """Makes the changed files the baseline, unless the run keeps those that it read. Returns notices."""
        found = self._file_changes
        notes: list[str] = []
        if found.sampled:
            notes.append(message("inputs-sampled", files=list_files(found.sampled)))
        paths = sorted([*found.changed, *found.unchecked, *found.folders])
        if self._keeps_files():
            self._completion.outdated.update(paths)
            if paths:
                notes.append(message("configuration-changed", files=list_files(paths)))
            return notes
        for path in found.changed + found.unchecked:
            del self._saved.files[path]
            if state := FileState.examine(path):
                self._recorder.copy_if_small(path, state)
                self._saved.files[path] = state
        for path in found.folders:
            self._saved.folders[path] = FolderState(file_states.folder_time(path) or 0)
        return notes

    def _commit_arguments(self) -> list[str]:
        """Sets `command_line` and sys.argv, keeping the values of the saved job. Returns notices."""
        given = arguments.given
        saved = self._saved_line
        respelled = saved.spelled_as(given)
        present = respelled if self._as_saved else given.words
        kept = CommandLine(present, given.job).spelled_as(saved)
        words = [new if job_values.MASK in old else old for old, new in zip(kept, present, strict=True)]
        self.command_line = CommandLine(words, given.job | saved.job)
        if words != given.words or respelled != given.words:
            sys.argv[1:] = words
        # The set-up has read these in another process.
        self._recorder.note_named(named_files.words_in(" ".join(set(present).difference(respelled))))
        differing = [f"{each.name} {each.old}" for each in arguments.differences(words, present)]
        if not differing:
            return []
        return [message("job-values-kept", arguments=", ".join(differing))]
