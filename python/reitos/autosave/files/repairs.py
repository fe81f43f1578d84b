"""Puts back the files that a repeated set-up or import has really changed, because no view could divert it.

The normal path: create() makes a journal of its own for that code, and a Recording sends the changes there. The
observer keeps each file just before a call destroys it (journal.py). Repair.run() then gives each path what it
had at first. The contents that this displaces are kept too, unless they are the same. New paths stay.

A file stays as it is if it was not kept, or if a running writer has it open and would write into the earlier
contents. A notice names it, and the run is not verified. A repair consumes no record, so the next process can
make or finish it after a kill. All functions raise OSError.
"""

from __future__ import annotations

import contextlib
import filecmp
import os
import pathlib
import re
import shutil
import time
from collections.abc import Collection, Iterable

from reitos.autosave.files import aside, events, import_writers, journal, kept_copies, other_writers
from reitos.autosave.files.journal import PRELOAD, VARIABLE, Journal, Keeping, Observed
from reitos.autosave.files.kept_copies import SUFFIX, move_aside
from reitos.autosave.files.nodes import FILE, LINK, SPECIAL, Node, is_folder, node_at, survey
from reitos.autosave.files.rewind import list_files
from reitos.state.common import deviations
from reitos.state.common.ignored_paths import is_cached_data, is_incidental, is_output
from reitos.state.process.moved_folder import is_below
from reitos.wording.messages import message

# A larger file that is opened for an update may be a data set that is only read. It gets a copy only if it has
# changed since the run started, as it has if the same code changed it the first time.
UPDATE_BYTES_MAX = 256 << 20
NAMES_MAX = 3  # of kept files in a notice
# Locks, unfinished downloads, the settings of libraries, and our own run files. Their newest state is right.
NEVER_RETURNED = re.compile(r"(\block|/lock\.mdb|-shm|\.incomplete)$|/\.config/|\.resume(\.\w+)*$")


def create(folder: str, ignored: str, since_ns: int) -> None:
    """Makes a journal that keeps every file from before `since_ns`, except in the folder `ignored`."""
    Journal(folder, ignored).configure(Keeping(True, -1, since_ns, UPDATE_BYTES_MAX, journal.run_start_ns))


class Recording:
    """Sends the changes of this process, and of those that it starts, to a journal from create().

    A child may outlive the recording, and then belongs to the run. It therefore gets the name of a link, which
    stop() turns to the run's own journal. With `includes_python`, the interpreter's calls count too, in all
    threads. That covers the paths which are no part of the view, such as those in a cache.
    """

    def __init__(self, folder: str, includes_python: bool = False) -> None:
        self._before = {name: os.environ.get(name) for name in (VARIABLE, PRELOAD)}
        name = f"repeated-{os.getpid()}-{time.time_ns()}.lock"  # with this ending, it is no output of a cell
        self._link = os.path.join(self._before[VARIABLE] or folder, name)
        os.makedirs(os.path.dirname(self._link), 0o700, exist_ok=True)
        os.symlink(folder, self._link)
        os.environ[VARIABLE] = self._link
        journal.add_library(os.environ)
        if includes_python:
            journal.exempt_interpreter(False)

    def stop(self) -> None:
        journal.exempt_interpreter()
        if journal.is_preloaded():  # only the program can have changed this
            del self._before[PRELOAD]
        for name, value in self._before.items():
            os.environ.pop(name, None)
            if value is not None:
                os.environ[name] = value
        os.symlink(os.curdir, self._link + ".lock")
        os.replace(self._link + ".lock", self._link)


def _has_signature(node: Node | None, was: Node) -> bool:
    return node is not None and (node.kind, node.size, node.mtime_ns) == (FILE, was.size, was.mtime_ns)


def _is_damaged(path: str, was: Node) -> bool:
    now = node_at(path)
    if now == was or was.kind == SPECIAL or NEVER_RETURNED.search(path):
        return False
    if is_folder(was) and is_folder(now):
        return False
    if is_cached_data(path):
        return True
    return is_output(path) if now is None else not is_incidental(path)


class Repair:
    """`folder` has the journal, to which nobody writes any more."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self.before: dict[str, Node | None] = {}  # what each changed path had at first
        self.displaced: dict[str, str] = {}  # the path of each of the view's files, by its present name
        self._observed: list[Observed] = []  # those with a kept file
        self._copies: dict[Node | str, str] = {}  # by what they copy, or else by its inode
        self._overwritten: set[str] = set()  # the inodes that have done more than to grow or to move
        self._writers: dict[str, set[int]] = {}  # by path, the processes that write there without appending
        self._kept: list[str] = []
        for observed in journal.peek(folder)[0]:
            self._add(observed)
        names = [*(observed.kept for observed in self._observed), *self.before]
        self._homes = {node.inode: path for path, node in survey(names).items() if node and node.inode}
        self._older = {was.inode for was in self.before.values() if was and was.inode}

    def _add(self, observed: Observed) -> None:
        change, was, kept = observed.change, observed.was, observed.kept
        if change.kind == events.PROGRAM:  # most are harmless, and the check at the loop names a changed output
            return
        self.before.setdefault(change.path, was)
        overwrites = change.kind == events.WRITE and not change.keeps
        if overwrites:
            self._writers.setdefault(change.path, set()).add(observed.pid)
        if was is None:
            return
        if overwrites or (change.kind == events.REMOVE and not kept):
            self._overwritten.add(was.inode)
        if SUFFIX not in os.path.dirname(kept):  # it was named through the link of a Recording
            kept = os.path.join(self._folder, os.path.basename(kept))
        node = node_at(kept)
        if node is None or node.kind != FILE:
            return
        self._observed.append(observed._replace(kept=kept))
        if node.inode != was.inode:
            self._copies[was] = kept
            self._copies.setdefault(was.inode, kept)

    def release(self, paths: Iterable[str]) -> None:
        """Makes run() leave these paths as they are, and give up their earlier contents."""
        self.before.update(dict.fromkeys(paths))

    def list_older(self) -> set[str]:
        """Returns the changed paths that existed at first, and so are not the code's own after run()."""
        return {path for path, was in self.before.items() if was}

    def list_overwritten(self) -> set[str]:
        """Returns the older files that have new contents. Call it before run()."""
        return {path for path, was in self.before.items()
                if was and was.kind == FILE and os.path.isfile(path) and _is_damaged(path, was)}

    def run(self, spared: Collection[str], of_view: Collection[str] = (),
            staying: Collection[str] = ()) -> list[str]:
        """Puts the files back, and returns notices.

        `spared` are files and folders that are none of its concern. The paths `of_view` were created by Python
        code, which may have them open: see `displaced`. Those in `staying` keep their new contents.
        """
        lost = []
        for path, was in sorted(self.before.items()):  # a folder precedes its entries
            if was is None or any(is_below(path, each) for each in spared):
                continue
            if not _is_damaged(path, was) or self._is_marker(path, was):
                continue
            if path in staying:
                self._keep_earlier(path, was)
            elif path not in of_view and self._is_held(path):
                self._keep_earlier(path, was)
                lost.append(path)
            elif not self._put_back(path, was, path in of_view):
                lost.append(path)
        for observed in self._observed:
            journal.drop_precious(observed)
        return self._describe(lost)

    def _describe(self, lost: list[str]) -> list[str]:
        notices: list[str] = []
        if lost:
            notices.append(message("set-up-overwrote", paths=list_files(lost)))
            deviations.files_may_differ = True
        if kept := kept_copies.summarize(filter(os.path.lexists, self._kept), NAMES_MAX):
            notices.append(message("set-up-contents-kept", paths=list_files(kept)))
        return notices

    def _is_marker(self, path: str, was: Node) -> bool:
        """Returns whether it is an empty file in a cache, as for a stale lock, whose folder has stayed."""
        if was.kind != FILE or was.size:
            return False
        return is_cached_data(path) and os.path.dirname(path) not in self.before

    def _is_held(self, path: str) -> bool:
        """Returns whether a writer relies on the present contents. A log of this process can move on."""
        pids = self._writers.get(path, set())
        if any(path in other_writers.written_by(pid) for pid in pids - {os.getpid()}):
            return True
        return any(map(events.is_readable, self._descriptors_of(path)))

    def _descriptors_of(self, path: str) -> list[int]:
        if os.getpid() not in self._writers.get(path, ()):
            return []
        return [fd for fd, opened in events.writable_descriptors() if opened == path]

    # ---- one path ----

    def _find_home(self, was: Node) -> str:
        """Returns the present name of the file itself, if it still starts with its first contents."""
        home = self._homes.get(was.inode, "")
        now = node_at(home)
        if now is None or now.size < was.size:
            return ""
        return home if _has_signature(now, was) or was.inode not in self._overwritten else ""

    def _find_copy(self, was: Node) -> str:
        return self._copies.get(was) or self._copies.get(was.inode, "")

    def _keep_earlier(self, path: str, was: Node) -> None:
        source = self._find_copy(was) or self._find_home(was)
        if source and source not in self.before and not filecmp.cmp(source, path):
            self._kept.append(move_aside(source, path))

    def _put_back(self, path: str, was: Node, is_of_view: bool) -> bool:
        """Returns False, and changes nothing, if the first contents are gone."""
        if was.kind != FILE:
            self._vacate(path, "", is_of_view)
            if was.kind == LINK:
                os.symlink(was.target, path)
            else:
                os.mkdir(path, was.mode | 0o700)
            return True
        home, copy, now = self._find_home(was), self._find_copy(was), node_at(path)
        if was.size and not home and not copy:
            return _has_signature(now, was)
        descriptors = [] if is_of_view else self._descriptors_of(path)
        if now is None or now.inode != was.inode or is_of_view:
            self._vacate(path, home or copy, is_of_view)
            self._fill(path, was, home, copy)
        elif copy and not home and not filecmp.cmp(copy, path):  # in place, since an undo log knows the inode
            self._keep_from(path, 0)
            shutil.copyfile(copy, path)
        if os.path.getsize(path) > was.size:
            self._keep_from(path, was.size)
            os.truncate(path, was.size)
        with contextlib.suppress(PermissionError):  # only the owner may set these
            os.chmod(path, was.mode)
            os.utime(path, ns=(was.mtime_ns, was.mtime_ns))
        for fd in descriptors:
            import_writers.point_at(fd, path, set())
        return True

    def _keep_from(self, path: str, start: int) -> None:
        if os.path.getsize(path) > start:
            self._kept.append(aside.keep_copy(path, start))

    def _vacate(self, path: str, source: str, is_of_view: bool) -> None:
        """Takes away what is at the path. `source` has the contents that will take its place."""
        os.makedirs(os.path.dirname(path), exist_ok=True)
        now = node_at(path)
        if now is None:
            return
        is_needless = now.kind == LINK
        if now.kind == FILE and now.inode not in self._older and not is_of_view:
            is_needless = not now.size or (bool(source) and filecmp.cmp(source, path))
        if is_needless:
            os.unlink(path)
            return
        kept = move_aside(path, path)
        if now.inode:  # it may belong at another path, as when logs were rotated
            self._homes[now.inode] = kept
        if is_of_view and now.kind == FILE:
            self.displaced[kept] = path
        else:
            self._kept.append(kept)

    def _fill(self, path: str, was: Node, home: str, copy: str) -> None:
        if not home and not copy:
            pathlib.Path(path).touch()
        elif self.before.get(home) == was:  # the file had both names
            os.link(home, path)
        else:
            shutil.move(home or copy, path)
        self._homes[was.inode] = path
        folder = os.path.dirname(home)
        with contextlib.suppress(OSError):  # it has other entries
            while self.before.get(folder, was) is None:  # it is the new name of a folder
                os.rmdir(folder)
                folder = os.path.dirname(folder)
