"""The files as a repeated import sees them.

A write to an existing file goes to a copy in the overlay's upper folder, unless the file is too large to copy
(see below). What does not exist is really created, since that destroys nothing, and native code or a program
may have to read it. leftovers.py decides whether it stays. Caches, installed packages, lock files and devices
are not part of the view.

A file of more than overlay.COPY_BYTES_MAX is never copied. If the import truncates it, only appends to it or
renames it, a private file takes its place, without the old contents. If the import opens it to change it in
place, as with "r+" or SQLite, it gets the real file. Its writes are then real, like those of native code and
programs, which pass the view by. They are put back, or else a notice names the file (repairs.py).

The views inherit from each other, so a change here also applies to the last two:

    Overlay     files/views/overlay.py                 No change is real.
    View        this file                              For a repeated import.
    FirstView   continuing/first_start/first_view.py   For the set-up of a rebuild.
    RealView    continuing/setup/real_view.py          For a set-up that runs outside the sandbox.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat

from reitos.autosave.files import file_clock, journal
from reitos.autosave.files.nodes import delete, is_real_folder, with_parents
from reitos.autosave.files.views import overlay
from reitos.state.common.ignored_paths import is_output


class View(overlay.Overlay):
    """`folder` is an empty scratch folder."""

    def __init__(self, folder: str) -> None:
        super().__init__(folder, os.path.join(folder, "upper"))
        self.is_unchanged = True  # the real files show all that the import has done
        self.created: set[str] = set()  # real files and folders
        self.moved: set[str] = set()  # the new names of older files and folders
        self.missed: set[str] = set()  # paths that the import has looked for in vain
        self.moves: dict[str, str] = {}  # the path that takes the place of a real file, once the code has run
        self._bytes_to_move = overlay.COPY_BYTES_MAX  # of older files, which are copied for that
        self._since_ns = file_clock.now()
        self._removed_ns: dict[str, int] = {}  # by path: the real file's ctime when it was hidden
        overlay._real_folder.cache_clear()  # links may have changed since the last restore

    def shown(self, path: str) -> str:
        path = super().shown(path)
        for fresh in with_parents(path) if self.moves else ():
            if fresh in self.moves:
                return self.moves[fresh] + path.removeprefix(fresh)
        return path

    def locate(self, path: str, follows_link: bool) -> str | None:
        located = super().locate(path, follows_link)
        if located is None or not is_output(located):
            return None
        is_special = os.path.exists(located) and not os.path.isfile(located) and not os.path.isdir(located)
        return None if is_special else located

    def _is_hidden(self, path: str) -> bool:
        """Shows a file that a thread or a program has written since. The module may be waiting for it."""
        if not super()._is_hidden(path):
            return False
        if path in self.created or os.path.lexists(self.upper + path):
            return True
        try:
            status = os.lstat(path)
        except OSError:
            return True
        if stat.S_ISDIR(status.st_mode) or status.st_ctime_ns < self._since_ns:
            return True
        return status.st_ctime_ns == self._removed_ns.get(path)

    def _note_removed(self, path: str) -> None:
        with contextlib.suppress(OSError):  # only the view has it
            self._removed_ns[path] = os.lstat(path).st_ctime_ns

    def _is_real(self, path: str) -> bool:
        """Returns whether the path is missing or was created by the import, so that it may really change."""
        if self.to_read(path) != path:
            return False
        if path in self.created:
            return True
        return not os.path.lexists(path) and os.path.isdir(os.path.dirname(path))

    def reveal(self, folder: str) -> None:
        """Shows a real folder without its entries, as if native code or a child process had just made it."""
        if self._is_hidden(folder) and is_real_folder(folder):
            os.makedirs(self.upper + folder, exist_ok=True)

    def _to_create_privately(self, path: str) -> str:
        self.is_unchanged = False
        return super().to_create(path)

    def to_create(self, path: str) -> str:
        if path in self.moved or not self._is_real(path):
            return self._to_create_privately(path)
        self.created.add(path)
        return path

    def to_change(self, path: str) -> str:
        """Returns the path of a file that keeps its contents, and may be changed."""
        if not os.path.lexists(self.to_read(path)):  # the call fails, unless it creates the file
            return self.to_create(path)
        if self._is_real(path):
            return path
        if self._is_too_large(path):
            # Here a write really changes an older file. The import needs its contents, as of a database, and
            # Overlay's refusal to copy it would fail an import that works in plain Python.
            journal.before_update(path)
            return path
        return super().to_change(path)

    def to_open(self, path: str, flags: int) -> str:
        only_appends = flags & os.O_APPEND and flags & os.O_ACCMODE == os.O_WRONLY and not flags & os.O_TRUNC
        if only_appends and self._is_too_large(path):
            return self._to_hollow_copy(path)
        if flags & os.O_TRUNC and self._is_too_large(path):
            return self.to_create(path) if flags & os.O_CREAT else self._to_hollow_copy(path)
        return super().to_open(path, flags)

    def _is_too_large(self, path: str) -> bool:
        """Returns whether it is an older file that has no copy, and is too large to get one."""
        if self.to_read(path) != path or path in self.created or not os.path.isfile(path):
            return False
        return os.path.getsize(path) > overlay.COPY_BYTES_MAX

    def _to_hollow_copy(self, path: str) -> str:
        """Returns a private file that has the size of the real one, and takes no disk space."""
        upper = self._to_create_privately(path)
        with open(upper, "wb") as file:
            file.truncate(os.path.getsize(path))
        return upper

    def to_truncate(self, path: str) -> str:
        """Returns the real path for os.truncate()."""
        return self.to_open(path, os.O_WRONLY | os.O_TRUNC)

    def remove(self, path: str) -> None:
        if path in self.created and self._is_real(path) and os.path.lexists(path):
            delete(path)
        else:
            super().remove(path)
            self._note_removed(path)

    def move(self, source: str, target: str) -> None:
        real = self.to_read(source)
        os.lstat(real)  # raises if it is missing
        if source == target:
            return
        if source in self.created and real == source:
            self._move_created(source, target)
            return
        self.moved.add(target)
        if is_real_folder(real):
            super().move(source, target)
            return
        upper = self._to_create_privately(target)
        if real != source:
            os.replace(real, upper)
        elif not os.path.islink(source) and os.lstat(source).st_size > self._bytes_to_move:
            os.replace(self._to_hollow_copy(source), upper)
        else:
            self._bytes_to_move -= os.lstat(source).st_size
            shutil.copy2(source, upper, follow_symlinks=False)
        self._hidden.add(source)
        self._note_removed(source)

    def _move_created(self, source: str, target: str) -> None:
        real = self.to_create(target)
        if real == target:
            os.replace(source, target)
            return
        if os.path.lexists(real):
            delete(real)
        shutil.move(source, real)  # the upper folder may be on another file system
