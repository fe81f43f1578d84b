"""A private view of the file system, in which changes succeed without reaching the real files.

As in Linux's overlayfs, which containers seldom allow, a changed file is first copied to the *upper* folder,
where /data/a.csv is UPPER/data/a.csv. A removed path is *hidden*, with all that was below it. This class only
translates paths, and file_calls.py applies it to Python's functions. Methods take the results of locate(), and
raise OSError as the real call would.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import shutil
import zlib
from collections.abc import Callable

from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.files.nodes import delete, is_real_folder, os_error, walk, with_parents

COPY_BYTES_MAX = 256 << 20
BLOCK_BYTES = 1 << 20
LINKS_MAX = 40  # in a chain, as in Linux
UNTRANSLATED = "/dev/null/", "/dev/std", "/dev/fd/", "/dev/shm/torch_", "/dev/shm/pym-", "/proc/", "/sys/"

_real_folder = functools.lru_cache(4096)(os.path.realpath)


def checksum_of(path: str) -> int:
    checksum = 0
    with open(path, "rb") as file:
        while block := file.read(BLOCK_BYTES):
            checksum = zlib.crc32(block, checksum)
    return checksum


class Overlay:
    """Paths in `private`, which contains `upper`, are used as they are."""

    def __init__(self, private: str, upper: str) -> None:
        self._untranslated: tuple[str, ...] = (private + "/", *UNTRANSLATED)
        self.upper = upper
        self._hidden: set[str] = set()
        self.veiled: set[str] = set()  # folders that are hidden until a program is skipped
        self._orders: dict[str, list[str]] = {}  # of the saved listings
        self.unknown: set[str] = set()  # files whose saved contents cannot be shown
        self.read: set[str] = set()  # the files and folders that were opened or listed
        self.probed: set[str] = set()  # the paths that were looked for
        self.made: set[str] = set()  # the folders that were created
        os.makedirs(upper, exist_ok=True)

    def shown(self, path: str) -> str:
        """Returns the name under which the program knows a real path."""
        if path.startswith(self.upper + "/"):
            return path.removeprefix(self.upper)
        return path

    def locate(self, path: str, follows_link: bool) -> str | None:
        """Returns the absolute path without links, or None if it is not part of the view."""
        path = self.shown(path)
        if not os.path.isabs(path):
            path = os.path.join(self.shown(os.getcwd()), path)
        if (os.path.normpath(path) + "/").startswith(self._untranslated):
            return None
        folder, name = os.path.split(path.rstrip("/") or "/")
        path = os.path.normpath(os.path.join(_real_folder(folder), name))
        return self._follow_links(path) if follows_link else path

    def _follow_links(self, path: str) -> str:
        """Returns the end of a chain of links. realpath() alone stops at a link that only the view has."""
        for _ in range(LINKS_MAX):
            link = self.to_read(path)
            if not os.path.islink(link):
                break
            path = os.path.realpath(os.path.join(os.path.dirname(path), os.readlink(link)))
        return path

    def _is_hidden(self, path: str) -> bool:
        return any(each in self._hidden or each in self.veiled for each in with_parents(path))

    def to_read(self, path: str) -> str:
        """Returns the real path that has the present contents."""
        upper = self.upper + path
        if self._is_hidden(path):
            return upper
        if os.path.lexists(upper) and not os.path.isdir(path):
            return upper
        return path

    def to_probe(self, path: str) -> str:
        """Returns the real path for a call such as os.stat()."""
        self.probed.add(path)
        return self.to_read(path)

    def to_create(self, path: str) -> str:
        """Returns the real path at which to write the file from its start."""
        folder = os.path.dirname(path)
        if not os.path.isdir(self.to_read(folder)):
            raise os_error(errno.ENOENT, path)
        os.makedirs(self.upper + folder, exist_ok=True)
        if os.path.isdir(self.to_read(path)):
            os.makedirs(self.upper + path, exist_ok=True)
        return self.upper + path

    def to_change(self, path: str) -> str:
        """Returns the real path of a copy that may be changed."""
        upper = self.to_create(path)
        if self.to_read(path) == path and os.path.isfile(path):
            if os.lstat(path).st_size > COPY_BYTES_MAX:
                raise os_error(errno.EFBIG, path)
            shutil.copy2(path, upper, follow_symlinks=False)
        return upper

    def to_open(self, path: str, flags: int) -> str:
        """Returns the real path for os.open()."""
        if not flags & (os.O_WRONLY | os.O_TRUNC):
            self.read.add(path)
        if not flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC):
            return self.to_read(path)
        if flags & os.O_CREAT and flags & (os.O_TRUNC | os.O_EXCL):
            self.unknown.discard(path)
            return self.to_create(path)
        return self.to_change(path)

    def is_listed_plainly(self, path: str) -> bool:
        """Returns whether the real folder has the entries of the view."""
        return not self._is_hidden(path) and not os.path.lexists(self.upper + path)

    def names_in(self, path: str) -> list[str]:
        """Returns the entries of a folder."""
        names = os.listdir(self.to_read(path))
        with contextlib.suppress(FileNotFoundError):
            names += sorted(os.listdir(self.upper + path))
        return [name for name in dict.fromkeys([*self._orders.get(path, ()), *names])
                if os.path.lexists(self.to_read(os.path.join(path, name)))]

    def make_folder(self, path: str) -> None:
        """Creates a folder. That succeeds once for an existing one, which the saved run may have made."""
        real = self.to_read(path)
        if os.path.lexists(real) and (path in self.made or not os.path.isdir(real)):
            raise os_error(errno.EEXIST, path)
        os.makedirs(self.to_create(path), exist_ok=True)
        self.made.add(path)

    def remove(self, path: str) -> None:
        """Removes a file, or a folder with its contents."""
        if not os.path.lexists(self.to_read(path)):
            raise os_error(errno.ENOENT, path)
        upper = self.to_create(path)
        if os.path.lexists(upper):
            delete(upper)
        self._hidden.add(path)

    def is_folder(self, path: str) -> bool:
        """Returns whether the view has a folder at the path. A link to one does not count."""
        return is_real_folder(self.to_read(path))

    def remove_file(self, path: str) -> None:
        """Removes a file or a link, and refuses a folder, as os.remove() does."""
        if self.is_folder(path):
            raise os_error(errno.EISDIR, path)
        self.remove(path)

    def remove_tree(self, path: str) -> None:
        """Removes a folder with its contents, and refuses a file or a link, as shutil.rmtree() does."""
        if os.path.lexists(self.to_read(path)) and not self.is_folder(path):
            raise os_error(errno.ENOTDIR, path)
        self.remove(path)

    def remove_empty_folder(self, path: str) -> None:
        """Removes a folder without entries, as os.rmdir() does."""
        if self.is_folder(path) and self.names_in(path):
            raise os_error(errno.ENOTEMPTY, path)
        self.remove_tree(path)

    def move(self, source: str, target: str) -> None:
        if source == target:
            return
        if self.is_folder(source):
            os.makedirs(self.to_create(target), exist_ok=True)
            for name in self.names_in(source):
                self.move(os.path.join(source, name), os.path.join(target, name))
            self.remove(source)
            return
        os.replace(self.to_change(source), self.to_create(target))
        self._hidden.add(source)

    def checksums(self, is_wanted: Callable[[str], bool]) -> dict[str, int]:
        """Returns a checksum for each wanted file that has its own contents in the view."""
        return {self.shown(path): checksum_of(path) for path in walk(self.upper)
                if os.path.isfile(path) and not os.path.islink(path) and is_wanted(self.shown(path))}

    def read_contents(self, paths: set[str], bytes_max: int) -> dict[str, bytes]:
        """Returns the view's own contents of these files, the smallest first and as far as they fit."""
        contents = {}
        for size, path in sorted((os.path.getsize(self.upper + path), path) for path in paths):
            bytes_max -= size
            if bytes_max < 0:
                break
            with open(self.upper + path, "rb") as file:
                contents[path] = file.read()
        return contents

    def show_saved(self, inputs: ChangedInputs) -> None:
        """Gives files and folders their saved contents. An empty file stands for one that was deleted."""
        for folder, listed in inputs.folders.items():
            if listed is None:
                self.unknown.add(os.path.realpath(folder))
            else:
                self._show_listing(os.path.realpath(folder), listed)
        for name, contents in inputs.files.items():
            path = os.path.realpath(name)
            self.unknown.discard(path)
            if contents is None:
                self.unknown.add(path)
            if contents is not None or not os.path.lexists(path):
                self.write(path, contents or b"")

    def write(self, path: str, contents: bytes) -> None:
        """Gives a file these contents in the view, and makes its folders there."""
        os.makedirs(self.upper + os.path.dirname(path), exist_ok=True)
        with open(self.upper + path, "wb") as file:
            file.write(contents)

    def _show_listing(self, folder: str, listed: list[str]) -> None:
        os.makedirs(self.upper + folder, exist_ok=True)
        self._orders[folder] = [name.rstrip("/") for name in listed]
        present = set(self.names_in(folder))
        self._hidden.update(os.path.join(folder, name) for name in present.difference(self._orders[folder]))
        for name in listed:
            path = os.path.join(folder, name)
            if name.rstrip("/") in present:
                continue
            if name.endswith("/"):
                os.mkdir(self.upper + path)
            else:
                self.write(path, b"")
                self.unknown.add(path)

    def hide_outputs(self, paths: list[str]) -> None:
        """Hides what a run has created. A folder that has other files is only veiled: a program may fill it."""
        veiled = set()
        for path in sorted(filter(os.path.lexists, paths), reverse=True):
            if os.path.isdir(path) and self.names_in(path):
                veiled.add(path)
            else:
                self._hidden.add(path)
        self.veiled |= veiled
