"""What a run's result depends on besides its command: its own modules, input files and environment variables.

They are the first files that the recorder reports, and whatever the arguments, the code or its settings files
name (autosave/files/inputs). A file gets its fingerprint at the next save. The fingerprints travel with each
savepoint, because a run that continues does not read its inputs again. A file whose content at the time of its
use is in doubt matches nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.files import module_files, named_files
from reitos.autosave.files.inputs import mentions, recorder
from reitos.autosave.files.inputs.mentions import Mention, Mentions
from reitos.carry.path_rules import PathRules
from reitos.script.steps.step_files import shown
from reitos.state.common import fingerprints, ignored_paths
from reitos.state.common.audit_events import Use
from reitos.state.common.fingerprints import UNKNOWN, Fingerprint, Match
from reitos.state.common.user_code import PYTHON_FOLDER, REITOS_FOLDER, is_users_file
from reitos.state.process import secret_values
from reitos.wording.messages import message

FOLDER_ENTRIES_MAX, NAMED_FILES_MAX = 2000, 10_000
HASHED_BYTES_MAX = 512 << 20  # in all; further files are sampled
READS_MAX = 1000
LOG = re.compile(r"\.(log|out|err|pid)$")
OF_THE_LOGIN = {"HOME", "USER", "LOGNAME", "SHELL", "TERM", "LANG", "DISPLAY", *ignored_paths.CACHE_VARIABLES}


@dataclass
class Inputs:
    files: dict[str, str] = field(default_factory=dict)  # path to fingerprint
    read: set[str] = field(default_factory=set)  # those that the run has opened or imported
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
            if not _matches(path, fingerprint):  # one of the two may be sampled
                self.files[path] = UNKNOWN


def _matches(path: str, fingerprint: str) -> bool:
    if fingerprint == UNKNOWN:
        return False
    size = int(fingerprint.split()[1])
    return Fingerprint(size, -1, fingerprint).compare(path) in (Match.SAME, Match.SAME_SAMPLES)


class InputWatch:
    """Follows the recorder of this process. Create it before the run's code starts. For the main thread."""

    def __init__(self, rules: PathRules, code: str, arguments: list[str], ignored: Collection[str]) -> None:
        self.found = Inputs()
        self.variable_names: list[str] = []  # the words that could name one, whether or not it is set
        self._rules = rules
        self._ignored = ignored
        self._folder = os.getcwd()
        self._environment = dict(os.environ)
        self._started_ns = time.time_ns()
        self._budget = fingerprints.Budget(HASHED_BYTES_MAX)
        self._mentions = Mentions(self._folder, self._may_search, FOLDER_ENTRIES_MAX)
        self._opened: set[str] = set()
        assert recorder.current is not None
        self._recorder = recorder.current
        self._recorder.followers.append(self._on_use)
        self._add_words({*arguments, *named_files.words_in(" ".join(arguments))})
        self._add_words(named_files.words_in_code(code))

    def _may_search(self, path: str) -> bool:
        return path != self._folder and self._rules.is_ordinary(path)

    def _on_use(self, use: Use, path: str, earlier: Fingerprint | None) -> None:
        if use in (Use.READ, Use.CONNECT) and os.access(path, os.F_OK):
            self._opened.add(os.path.abspath(path))
        if len(self._opened) >= READS_MAX:
            with contextlib.suppress(ValueError):  # another thread has just done so
                self._recorder.followers.remove(self._on_use)

    def update(self) -> dict[str, Any]:
        """Adds what the run has imported and read. Returns all inputs."""
        modules = {os.path.join(self._folder, path) for package, path in module_files.imported()
                   if package != "__mp_main__" and is_users_file(path)}
        for path in sorted({*self._opened, *map(os.path.normpath, modules)} - self.found.read):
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

    def _add_read(self, path: str) -> None:
        if path.startswith((PYTHON_FOLDER, REITOS_FOLDER)) or not self._add_file(path):
            return
        self.found.read.add(path)
        if mentions.is_source(path):
            self._add_words(mentions.words_of_file(path, named_files.words_in_code))

    def _add_file(self, path: str) -> bool:
        """Returns whether it counts as an input."""
        if path in self.found.files:
            return True
        if path in self._ignored or not os.path.isfile(path):
            return False
        try:
            if not self._rules.is_ordinary(path):
                return False
            status = os.stat(path)
        except OSError:  # it has just been removed
            return False
        if status.st_ctime_ns >= self._started_ns:
            self.found.files[path] = UNKNOWN
        else:
            self.found.files[path] = self._budget.take(path, status.st_size)
        return True

    def _add_words(self, words: Iterable[str]) -> None:
        patterns = (named_files.WORD_FIELD.sub("*", word) for word in words)
        for mention, subject in self._mentions.find(filter(named_files.has_name, patterns)):
            if mention is Mention.VARIABLE:
                self.variable_names.append(subject)
                if self._is_setting(subject):
                    self.found.variables[subject] = fingerprints.of_text(self._environment[subject])
            elif mention is Mention.FILE and len(self.found.files) < NAMED_FILES_MAX:
                if not LOG.search(subject):
                    self._add_file(subject)

    def _is_setting(self, name: str) -> bool:
        """Returns whether it is an environment variable that says what to compute, not where or as whom."""
        if name not in self._environment or name in OF_THE_LOGIN:
            return False
        return not secret_values.is_secret_variable(name, self._environment[name])

    def find_change(self, saved: Inputs, outputs: set[str]) -> str:
        """Returns how this machine differs from a finished run's inputs, or "". It completes "because"."""
        files = {path: fingerprint for path, fingerprint in saved.files.items()
                 if path in saved.read or path not in outputs}
        present = set(filter(os.path.lexists, files))
        for path in sorted(present):
            if not _matches(path, files[path]):
                return message("input-changed", path=shown(path))
        # Nobody should have to fetch a data set to get a model back. A part of one is other data, though.
        data_folders = set(map(os.path.dirname, present)) - set(map(os.path.dirname, outputs)) - {self._folder}
        sources = set(filter(mentions.is_source, saved.read))
        for path in sorted(files.keys() - present - outputs):
            if path in sources or os.path.dirname(path) in data_folders:
                return message("input-missing", path=shown(path))
        for path in sorted(sources):
            self._add_words(mentions.words_of_file(path, named_files.words_in_code))
        if new := self.found.files.keys() - files.keys() - outputs:
            return message("input-new", path=shown(min(new)))
        for name, fingerprint in saved.variables.items():
            if name not in self._environment or fingerprints.of_text(self._environment[name]) != fingerprint:
                return message("input-variable-changed", name=name)
        return ""
