"""The files as a set-up sees them when it runs again: without the outputs of its run.

The outputs stay where they are, and are only left out of the view. What the set-up writes at one of their paths
goes to the overlay's upper folder. What does not exist yet is really created, and noted in a journal.

A hidden folder appears, empty, once the set-up makes it. It is still the real folder, so it can be the working
directory, and native code that reads a file there finds the one that the first set-up wrote. A file that
anybody has written since the set-up started is visible, but the set-up really changes only its own.

All ranks and workers of a run share one scratch folder, and so see each other's files.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import pathlib
import sys
from dataclasses import asdict, dataclass, replace

from reitos.autosave.files import first_states, journal
from reitos.autosave.files.first_states import CREATED
from reitos.autosave.files.imports.view import View
from reitos.autosave.files.kept_copies import SUFFIX
from reitos.autosave.files.nodes import is_real_folder, os_error, with_parents
from reitos.autosave.files.views.overlay import Overlay
from reitos.state.common.ignored_paths import is_followed

JOURNAL = "created"
OBSERVED = "-observed"  # ends the name of the observer's folder, beside the scratch folder
FOLDERS_MAX = 10_000


@dataclass
class RunOutputs:
    """What all ranks of a run have changed. Paths are resolved."""

    origins: dict[str, str]  # see first_states.origin_of()
    known: list[str]  # every path that is known by name, whether or not it existed at the first start
    logged: list[str]  # those of them that an undo log names, and expects to be as the run left them
    since_ns: int = 0  # a file with a later status time is not the run's

    def list_created(self) -> list[str]:
        return [path for path in self.known if first_states.origin_of(path, self.origins) == CREATED]

    def without(self, paths: list[str]) -> RunOutputs:
        """Returns outputs in which these paths and their folders do not count as created by the run."""
        origins = self.origins | dict.fromkeys(self.list_created(), CREATED)  # some inherit from a folder
        shown = {each for path in paths for each in with_parents(path)}
        return replace(self, origins={path: origin for path, origin in origins.items() if path not in shown})

    def dumps(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def loads(cls, text: str) -> RunOutputs:
        return cls(**json.loads(text))


def read_journal(folder: str) -> list[str]:
    """Returns the paths that the set-up has really created and that still exist, each folder first."""
    try:
        with open(os.path.join(folder, JOURNAL), "rb") as file:
            paths = set(map(os.fsdecode, file.read().split(b"\0")[:-1]))
    except FileNotFoundError:
        return []
    return sorted(filter(os.path.lexists, paths))


def forget_created(folder: str, paths: set[str]) -> None:
    """Takes these paths out of the journal, because older files have returned to them."""
    if paths:
        names = [os.fsencode(path) + b"\0" for path in read_journal(folder) if path not in paths]
        os.makedirs(folder, exist_ok=True)
        pathlib.Path(folder, JOURNAL).write_bytes(b"".join(names))


class FirstView(View):
    """`folder` is the scratch folder."""

    def __init__(self, folder: str, outputs: RunOutputs) -> None:
        super().__init__(folder)
        self.folder = folder
        self.is_unchanged = False
        self.is_far: dict[str, bool] = {}  # by a folder as the program spells it: no entry concerns the view
        self.is_lasting: dict[str, bool] = {}  # by an absolute path: it is a folder that the run has not made
        self._was_missing: dict[str, bool] = {}  # by each path that the observer has recorded
        self._observed_bytes = 0
        self._since_ns = outputs.since_ns
        self._origins = outputs.origins
        self._known = set(outputs.known)
        self._logged = set(outputs.logged)
        self._beside = set(map(os.path.dirname, self._known))  # folders with an output in them
        self._around = {parent for folder in self._beside for parent in with_parents(folder)}

    # ---- what the set-up sees ----

    def concerns(self, path: str) -> bool:
        """Returns whether the path is an output, holds one, or lies beside or in one. The rest is real."""
        if path in self._around or os.path.dirname(path) in self._beside:
            return True
        return self._is_changed(path)

    def _is_changed(self, path: str) -> bool:
        """Returns whether the run or the set-up has changed the path, or a folder above it."""
        return any(each in self._known or each in self._hidden or each in self.created
                   for each in with_parents(path))

    def classify(self, folder: str) -> None:
        """Adds an absolute path to `is_far`."""
        if len(self.is_far) >= FOLDERS_MAX:
            self.is_far.clear()
        real = self.shown(os.path.realpath(folder or "/"))
        self.is_far[folder] = real != "/" and real not in self._around and not self.concerns(real + "/entry")

    def classify_lasting(self, path: str) -> None:
        """Adds an absolute path to `is_lasting`."""
        if len(self.is_lasting) >= FOLDERS_MAX:
            self.is_lasting.clear()
        real = os.path.realpath(path)
        is_changed = self._is_changed(real) or self._is_changed(os.path.normpath(path)) or self.is_output(real)
        self.is_lasting[path] = os.path.isdir(real) and not is_changed

    def locate(self, path: str, follows_link: bool) -> str | None:
        located = Overlay.locate(self, path, follows_link)
        if located is None or not self.concerns(located) or not is_followed(located):
            return None
        return super().locate(path, follows_link)

    def is_output(self, path: str) -> bool:
        """Returns whether the run has created the path, or a folder above it."""
        return first_states.origin_of(path, self._origins) == CREATED or SUFFIX in os.path.basename(path)

    def is_remade(self, path: str) -> bool:
        return os.path.lexists(self.upper + path)

    def _is_fresh(self, path: str) -> bool:
        """Returns whether the real file has been written during this set-up."""
        try:
            return path in self.created or os.lstat(path).st_ctime_ns > self._since_ns
        except OSError:
            return False

    def _is_hidden(self, path: str) -> bool:
        if self._hidden.isdisjoint(with_parents(path)) and not self.is_output(path):
            return False
        if not os.path.lexists(path):
            return False
        if not is_real_folder(path):
            return not self._is_fresh(path)
        if self.is_remade(path):
            return False
        return path in self._hidden or not self._is_fresh(path)

    def is_listed_plainly(self, path: str) -> bool:
        return False

    def _is_real(self, path: str) -> bool:
        """Returns whether the set-up may really change the path, because that cannot harm the run."""
        if path in self._logged or self.to_read(path) != path:
            return False
        if not os.path.lexists(path):
            return os.path.isdir(os.path.dirname(path))
        if path in self.created:
            return True
        if path in self._known or is_real_folder(path) or not self._is_fresh(path):
            return False
        records, self._observed_bytes = journal.peek(self.folder + OBSERVED, self._observed_bytes)
        for observed in records:
            self._was_missing.setdefault(observed.change.path, observed.was is None)
        return self._was_missing.get(path, False)

    def protects(self, path: str) -> bool:
        """Returns whether changing or removing the real path could destroy an output."""
        is_output = path in self._known or path in self._around or self.is_output(path)
        return is_output and os.path.lexists(path) and not self._is_real(path)

    # ---- changes ----

    def to_enter(self, path: str) -> str:
        """Returns the real path for os.chdir()."""
        self.reveal(path)
        return self.to_read(path)

    def to_create(self, path: str) -> str:
        self.reveal(os.path.dirname(path))
        is_new = not os.path.lexists(path)
        real = super().to_create(path)
        if real == path and is_new and not first_states.is_downloading(sys._getframe()):
            with open(os.path.join(self.folder, JOURNAL), "ab", buffering=0) as file:
                file.write(os.fsencode(path) + b"\0")
        return real

    def to_change(self, path: str) -> str:
        real = self.to_read(path)
        return real if os.path.isdir(real) else super().to_change(path)

    def to_open(self, path: str, flags: int) -> str:
        is_missing = not os.path.lexists(self.to_read(path))
        if is_missing and not flags & os.O_CREAT:
            return self.to_read(path)
        if not is_missing and flags & os.O_CREAT and flags & os.O_EXCL:
            raise os_error(errno.EEXIST, path)
        return super().to_open(path, flags)

    def make_folder(self, path: str) -> None:
        if os.path.lexists(self.to_read(path)):
            raise os_error(errno.EEXIST, path)
        os.mkdir(self.to_create(path))

    def remove(self, path: str) -> None:
        real = self.to_read(path)
        os.lstat(real)  # raises if it is missing
        if not is_real_folder(real):
            if real != path or self._is_real(path):
                os.unlink(real)
        else:
            for name in self.names_in(path):
                self.remove(os.path.join(path, name))
            with contextlib.suppress(FileNotFoundError):  # the set-up has written nothing in it
                os.rmdir(self.upper + path)
            if self._is_real(path):
                with contextlib.suppress(OSError):  # it holds a cache or a lock, and is hidden instead
                    os.rmdir(path)
        self.created.discard(path)
        self.is_far.clear()
        self.is_lasting.clear()
        if os.path.lexists(path):
            self._hidden.add(path)

    def take_in(self, source: str, target: str) -> None:
        """Moves a real file or folder that is not an output."""
        if not is_real_folder(source):
            os.lstat(source)  # raises if it is missing
            self._move_created(source, target)
            return
        os.makedirs(self.to_create(target), exist_ok=True)  # entry by entry, since it may be a hidden folder
        for name in os.listdir(source):
            self.take_in(os.path.join(source, name), os.path.join(target, name))
        os.rmdir(source)

    def move(self, source: str, target: str) -> None:
        if source != target and self._is_real(source):
            self.take_in(source, target)
            self.created.discard(source)
        else:
            super().move(source, target)
