"""The files and programs of a set-up that runs outside the sandbox. They are those of a rebuild's set-up.

New paths are really created, and the run's outputs are hidden. A change to an existing file stays private,
unless that file is one of the job's products.
"""

from __future__ import annotations

import functools
import os
import subprocess
from collections.abc import Callable
from typing import Any

from reitos.autosave.continuing.first_start.first_view import FirstView
from reitos.autosave.continuing.setup.job import Job
from reitos.autosave.files.imports.programs import Programs
from reitos.autosave.files.views.file_calls import FileCalls
from reitos.autosave.files.views.overlay import Overlay, checksum_of
from reitos.patches.patching import Patch

PROGRAMS = Patch("subprocess.Popen, os.system",
                 "Only while a set-up runs again: shows it the folders that its commands make.")


class RealView(FirstView):
    """`private` is the folder of the scratch process."""

    def __init__(self, private: str, work: Job) -> None:
        assert work.real is not None
        super().__init__(work.real.folder, work.outputs)
        self._untranslated = (*self._untranslated, private + "/")
        self._products = set(work.real.products)
        self._inputs = set(map(os.path.realpath, [*work.control.inputs.files, *work.control.inputs.folders]))

    def concerns(self, path: str) -> bool:
        return True

    def locate(self, path: str, follows_link: bool) -> str | None:
        located = Overlay.locate(self, path, follows_link)
        if located in self._inputs:  # the control needs its saved contents, even in a cache
            return located
        return super().locate(path, follows_link)

    def to_create(self, path: str) -> str:
        if path in self._products:
            self._products.remove(path)
            if self._is_hidden(path):
                os.unlink(path)
            self._hidden.discard(path)
            self.created.add(path)
        return super().to_create(path)

    def make_folder(self, path: str) -> None:
        """Creates a folder. As in the sandbox, that succeeds once for an existing one."""
        if path in self.made or not os.path.isdir(self.to_read(path)):
            super().make_folder(path)
        self.made.add(path)

    def checksums(self, is_wanted: Callable[[str], bool]) -> dict[str, int]:
        fresh = filter(self._is_fresh, self.created | self._known)
        real = {path: checksum_of(path) for path in fresh if os.path.isfile(path) and is_wanted(path)}
        return real | super().checksums(is_wanted)


def guard_programs(files: FileCalls) -> None:
    """Lets this process start its programs as a rebuild's set-up does."""
    assert isinstance(files.overlay, RealView)
    programs = Programs(files.overlay)
    plain = subprocess.Popen.__init__

    @functools.wraps(plain)
    def start(*args: Any, **named: Any) -> None:
        with files.plainly():
            programs.start(plain, args, named)

    PROGRAMS.replace(subprocess.Popen, "__init__", start)
    PROGRAMS.replace(os, "system", files.plainly()(programs.wrap_system(os.system)))
