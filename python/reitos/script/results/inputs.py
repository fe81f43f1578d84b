"""What a run's result depends on besides its command: its own modules, input files and environment variables.

Python reports the modules and the first files that a run opens. Native code and workers report nothing, so
each path and variable that the arguments, the code or its settings files name counts too. A file gets its
fingerprint when it is first found. The fingerprints travel with each savepoint, because a run that continues
does not read its inputs again. A file whose content at the time of its use is in doubt matches nothing.
"""

from __future__ import annotations

import contextlib
import fnmatch
import itertools
import os
import re
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.files import module_files, named_files
from reitos.autosave.files.named_files import SETTINGS_LENGTH_MAX, SETTINGS_SUFFIXES, VARIABLE_NAME
from reitos.autosave.inputs import fingerprints
from reitos.autosave.inputs.fingerprints import SAMPLED, UNKNOWN, WHOLE
from reitos.carry.contents import opened_unseen
from reitos.carry.path_rules import PathRules
from reitos.resources.job_values import PLACEMENT
from reitos.script.step_files import shown
from reitos.state.common import audit_events, ignored_paths
from reitos.state.process import secret_values
from reitos.wording.messages import message

FOLDER_ENTRIES_MAX, NAMED_FILES_MAX = 2000, 10_000
HASHED_BYTES_MAX = 512 << 20  # in all; further files are sampled
CODE_BYTES_MAX = 1 << 20
LOG = re.compile(r"\.(log|out|err|pid)$")
OF_THE_LOGIN = {"HOME", "USER", "LOGNAME", "SHELL", "TERM", "LANG", "DISPLAY", *ignored_paths.CACHE_VARIABLES}


@dataclass
class Inputs:
    files: dict[str, str] = field(default_factory=dict)  # path to fingerprint
    read: set[str] = field(default_factory=set)  # those that Python has opened or imported
    variables: dict[str, str] = field(default_factory=dict)  # name to fingerprint, for those that are set

    def encode(self) -> dict[str, Any]:
        return {"files": dict(self.files), "read": sorted(self.read), "variables": dict(self.variables)}

    @classmethod
    def decode(cls, fields: dict[str, Any]) -> Inputs:
        return cls(dict(fields.get("files", {})), set(fields.get("read", ())),
                   dict(fields.get("variables", {})))

    def add_files(self, other: Inputs) -> None:
        """Adds those of an earlier process of the run, or of another rank."""
        self.read |= other.read
        for path, fingerprint in other.files.items():
            if self.files.setdefault(path, fingerprint) == fingerprint:
                continue
            if not fingerprints.matches(path, fingerprint):  # one of the two may be sampled
                self.files[path] = UNKNOWN


def _is_source(path: str) -> bool:
    return path.endswith((".py", *SETTINGS_SUFFIXES))


def _words_of_file(path: str) -> set[str]:
    try:
        with opened_unseen(os.path.realpath(path)) as fd:
            text = os.read(fd, CODE_BYTES_MAX).decode(errors="replace")
    except OSError:  # its fingerprint reflects that
        return set()
    if path.endswith(".py"):
        return named_files.words_in_code(text)
    return named_files.words_in(text[:SETTINGS_LENGTH_MAX])


def _list(folder: str) -> list[str]:
    try:
        return sorted(os.listdir(folder))
    except OSError:
        return []


def _own_modules() -> Iterator[str]:
    for package, path in module_files.imported():
        if package != "__mp_main__" and module_files.is_users_code(path):
            yield path


class InputWatch:
    """Finds the inputs of this process. Create it before the run's code starts. For the main thread."""

    def __init__(self, rules: PathRules, code: str, arguments: list[str], ignored: Collection[str]) -> None:
        self.found = Inputs()
        self._rules = rules
        self._ignored = ignored
        self._folder = os.getcwd()
        self._environment = dict(os.environ)
        self._started_ns = time.time_ns()
        self._bytes_left = HASHED_BYTES_MAX
        self._words: set[str] = set()
        self._opened: set[str] = set()
        self._searched: set[str] = set()
        self._add_words({*arguments, *named_files.words_in(" ".join(arguments))})
        self._add_words(named_files.words_in_code(code))

    def update(self, notes: Iterable[tuple[str, Any]]) -> dict[str, Any]:
        """Adds what the run has imported, and the reads among the audit hook's notes. Returns all inputs."""
        opened = {os.fsdecode(path) for event, path in list(notes) if event == audit_events.READ_NOTE}
        for name in sorted({*opened, *_own_modules()} - self._opened):
            self._opened.add(name)
            for path in self._resolve(name):
                self._add_read(path)
        return self.found.encode()

    def on_continued(self, fields: dict[str, Any]) -> None:
        """Takes the inputs of a savepoint. Its modules count as they are now, because corrections apply."""
        earlier = Inputs.decode(fields)
        for path in sorted(earlier.read):
            self._add_read(path)
            if path.endswith(".py") and path in self.found.files:
                earlier.files.pop(path, None)
        self.found.add_files(earlier)

    def variable_names(self) -> list[str]:
        """Returns the words that could name an environment variable, whether or not it is set."""
        return [word for word in self._words if VARIABLE_NAME.fullmatch(word) and not PLACEMENT.fullmatch(word)]

    def _resolve(self, name: str) -> set[str]:
        """Returns the paths that it may stand for, since the run may have changed its directory."""
        folders = {self._folder}
        with contextlib.suppress(FileNotFoundError):  # the run has removed it
            folders.add(os.getcwd())
        return {named_files.resolve(name, folder) for folder in folders}

    def _add_read(self, path: str) -> None:
        if path.startswith(module_files.NOT_USERS_CODE) or not self._add_file(path):
            return
        self.found.read.add(path)
        if _is_source(path):
            self._add_words(_words_of_file(path))

    def _add_file(self, path: str) -> bool:
        """Returns whether it counts as an input."""
        if path in self.found.files:
            return True
        if path in self._ignored or not os.path.isfile(path):
            return False
        try:
            if not self._rules.may_travel(path):
                return False
            status = os.stat(path)
        except OSError:  # it has just been removed
            return False
        if status.st_ctime_ns >= self._started_ns:
            self.found.files[path] = UNKNOWN
        elif status.st_size > self._bytes_left:
            self.found.files[path] = fingerprints.of_file(path, SAMPLED)
        else:
            self._bytes_left -= status.st_size
            self.found.files[path] = fingerprints.of_file(path, WHOLE)
        return True

    def _add_words(self, words: set[str]) -> None:
        for word in sorted(words - self._words):
            self._words.add(word)
            if self._is_setting(word):
                self.found.variables[word] = fingerprints.of_text(self._environment[word])
                self._add_named(self._environment[word])
            self._add_named(word)

    def _is_setting(self, name: str) -> bool:
        """Returns whether it is an environment variable that says what to compute, not where or as whom."""
        if name not in self._environment or name in OF_THE_LOGIN or PLACEMENT.fullmatch(name):
            return False
        return not secret_values.is_secret_variable(name, self._environment[name])

    def _add_named(self, word: str) -> None:
        """Adds the files that a path, a pattern or a format string may stand for."""
        pattern = named_files.pattern_of(word)
        if pattern is None:
            return
        for path in sorted(self._resolve(pattern)):
            for found in itertools.islice(self._expand(path), FOLDER_ENTRIES_MAX):
                if len(self.found.files) < NAMED_FILES_MAX and not LOG.search(found):
                    self._add_file(found)

    def _expand(self, path: str) -> Iterator[str]:
        if "*" not in path:
            yield from self._walk(path)
            return
        folder = os.path.dirname(path.partition("*")[0])
        if folder != self._folder:
            yield from self._walk(folder)
            return
        for name in fnmatch.filter(_list(folder), os.path.relpath(path, folder)):
            yield os.path.join(folder, name)

    def _walk(self, top: str) -> Iterator[str]:
        """Yields the path and all below it, in an order that is the same on each machine."""
        pending = [top]
        while pending:
            path = pending.pop()
            yield path
            if path not in self._searched and self._is_data_folder(path):
                self._searched.add(path)
                pending += [os.path.join(path, name) for name in reversed(_list(path)[:FOLDER_ENTRIES_MAX])]

    def _is_data_folder(self, path: str) -> bool:
        if not os.path.isdir(path) or os.path.join(self._folder, "").startswith(os.path.join(path, "")):
            return False
        return self._rules.may_travel(path) and not ignored_paths.is_shared(path)

    def find_change(self, saved: Inputs, outputs: set[str]) -> str:
        """Returns how this machine differs from a finished run's inputs, or "". It completes "because"."""
        files = {path: fingerprint for path, fingerprint in saved.files.items()
                 if path in saved.read or path not in outputs}
        present = set(filter(os.path.lexists, files))
        for path in sorted(present):
            if not fingerprints.matches(path, files[path]):
                return message("input-changed", path=shown(path))
        # Nobody should have to fetch a data set to get a model back. A part of one is other data, though.
        data_folders = set(map(os.path.dirname, present)) - set(map(os.path.dirname, outputs)) - {self._folder}
        sources = set(filter(_is_source, saved.read))
        for path in sorted(files.keys() - present - outputs):
            if path in sources or os.path.dirname(path) in data_folders:
                return message("input-missing", path=shown(path))
        for path in sorted(sources):
            self._add_words(_words_of_file(path))
        if new := self.found.files.keys() - files.keys() - outputs:
            return message("input-new", path=shown(min(new)))
        for name, fingerprint in saved.variables.items():
            if name not in self._environment or fingerprints.of_text(self._environment[name]) != fingerprint:
                return message("input-variable-changed", name=name)
        return ""
