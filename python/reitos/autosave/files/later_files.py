"""Keeps the later files (gaps.py) that a continued or restarted run is about to overwrite or delete.

Each call that changes a file is checked just before it happens. If it would destroy a later file, that file is
renamed aside (aside.py), or copied if the call needs its content. While the clean-up code of a paused cell
runs, every file is treated so. The undo logs learn the new name, so that continuing renames the file back.

The observing library keeps files from native code and children by itself, judging only by their times. Its
records arrive afterwards, and the protected files among them then get their kept names. It cannot stop a call.

If a file cannot be kept, FileNotKept stops the cell before the call. The exception is what an interrupted
attempt wrote and the run now writes again: plain Python would overwrite that too, so there is only a notice.

A kept file is *expendable* if the program has deleted it, or has written again what an interrupted attempt
wrote. Such files are removed, oldest first, as soon as they take more than half as much space as is free.
The files of an unfinished run that this one replaces are never expendable: they are its only results.

The caller serializes access, and does not report the calls that are made here as the cell's.
"""

from __future__ import annotations

import collections
import contextlib
import errno
import os
import shutil
from collections.abc import Iterator

from reitos.autosave.files import aside, databases
from reitos.autosave.files.events import CONNECT, REMOVE, RENAME, WRITE, Change, Effect
from reitos.autosave.files.gaps import Gaps
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.kept_copies import FREE_SHARE, SUFFIX, move_aside, unused_name
from reitos.autosave.files.nodes import FILE, Node, free_bytes, is_folder, is_real_folder, node_at, survey
from reitos.autosave.files.records import Changes
from reitos.autosave.files.rewind import shown
from reitos.state.common import continue_options, file_prefix
from reitos.state.common.notices import Notices
from reitos.wording.losses import Note
from reitos.wording.messages import message

PAUSED = ".paused"  # in the name of a file that was kept from clean-up code, and so is not a later one


class FileNotKept(BaseException):
    """Stops the cell. It is no Exception, because code that catches errors would skip the write unnoticed."""

    def _render_traceback_(self) -> list[str]:
        """Returns what IPython shows instead of the frames."""
        return [f"FileNotKept: {self}"]


class Expendable:
    """The expendable files of one disk."""

    def __init__(self) -> None:
        self._files: collections.deque[tuple[str, Node]] = collections.deque()
        self._bytes = 0

    def add(self, kept: str, node: Node) -> None:
        self._files.append((kept, node))
        self._bytes += node.size

    def release(self) -> Iterator[str]:
        """Removes files until the rest fit, and yields their names. One that the user has changed stays."""
        while self._files and self._bytes > free_bytes(self._files[-1][0]) // FREE_SHARE:
            kept, node = self._files.popleft()
            self._bytes -= node.size
            if node_at(kept) != node:
                continue
            with contextlib.suppress(FileNotFoundError):  # another rank was first
                os.unlink(kept)
            aside.remove_empty_folders(kept)
            yield kept


class LaterFiles:
    """Of one run. announce(path, kept) reports to the undo logs that a file is about to get a kept name."""

    def __init__(self, notices: Notices, announce: aside.Method) -> None:
        self._notices = notices
        self._announce = announce
        self.gaps = Gaps()
        self.is_paused = False
        self._has_continued = False  # and has not started again, which may give other results
        self._reported: set[tuple[str | None, str]] = set()  # message codes, with the folders that they named
        self._undone: dict[str, tuple[str, Node]] = {}  # path -> the kept name of what the undo has set aside
        self._expendable: dict[int, Expendable] = collections.defaultdict(Expendable)  # by device

    @property
    def is_active(self) -> bool:
        return self.is_paused or bool(self.gaps)

    def before_undo(self, changes: Changes) -> None:
        """Classifies the files of an undo log, whose status times the log's own links and renames disturb."""
        for path, node in survey(changes.names).items():
            if node is None or node.kind != FILE:
                continue
            original = changes.living_original(node)
            is_as_saved = original is not None and original.node == node
            if PAUSED + SUFFIX in path:
                self.gaps.mark_own(node)
            elif SUFFIX in path or (is_as_saved and self.gaps.has_gone_back):
                self.gaps.mark_later(node)
            elif is_as_saved and not self.gaps.was_modified_in_gap(node):
                self.gaps.mark_own(node)

    def after_undo(self, kept_names: dict[str, str]) -> None:
        """Notes which of the files that the undo has set aside an interrupted attempt wrote."""
        self._has_continued = True
        for path, kept in kept_names.items():
            node = node_at(kept)
            if node is not None and node.kind == FILE and self.gaps.is_repeated(node):
                self._undone[path] = kept, node

    def _add_expendable(self, kept: str, node: Node | None) -> None:
        if node is not None and os.path.exists(kept):
            self._expendable[os.stat(kept).st_dev].add(kept, node)

    def before_change(self, change: Change, effect: Effect = Effect.OTHER) -> None:
        """Keeps what the change would destroy. Its paths are resolved. Raises FileNotKept."""
        self._keep_affected(change, effect)
        self._make_space(change)

    def _make_space(self, change: Change) -> None:
        """Removes expendable files, now that the run may need their space."""
        if self.is_paused:
            return
        written = change.target or change.path
        if change.kind in (WRITE, RENAME) and not change.keeps and written in self._undone:
            self._add_expendable(*self._undone.pop(written))
        for files in self._expendable.values():
            for kept in files.release():
                self._show_once(message("kept-file-removed", path=shown(kept)), "")

    def _keep_affected(self, change: Change, effect: Effect) -> None:
        path = change.path
        node = node_at(path)
        if node is None or effect is Effect.CREATES:
            return
        if change.kind == RENAME:
            self._before_replacing(change.target, path, node)
        if effect is Effect.REMOVES_FOLDER:
            self._clear_folder(path)
            return
        if node.kind != FILE:
            return
        overwrites = change.kind == WRITE and change.keeps < node.size and os.access(path, os.W_OK)
        if change.kind == REMOVE:
            self._keep(path, node, [aside.rename, aside.copy], is_deleted=SUFFIX not in path)
        elif change.kind == CONNECT:
            self._before_update(path, node, [aside.copy_database, aside.copy])
        elif overwrites and effect in (Effect.TRUNCATES, Effect.MAY_TRUNCATE):
            may_move = effect is Effect.TRUNCATES and self._is_protected(path, node)
            moves = may_move and aside.is_replaceable(path)
            self._keep(path, node, [aside.rename, aside.copy] if moves else [aside.copy])
        elif overwrites:
            self._before_update(path, node, [aside.copy])
        elif not node.size or not self.gaps.is_later(path, node):
            self.gaps.mark_own(node)  # shutil.copy2() may be about to give it the time of a later file
        elif change.kind == WRITE or not self.gaps.was_modified_in_gap(node):
            self.gaps.mark_later(node)

    def _is_protected(self, path: str, node: Node) -> bool:
        if not node.size:
            return False
        return self.is_paused or self.gaps.is_later(path, node)

    def _before_update(self, path: str, node: Node, methods: list[aside.Method]) -> None:
        """Copies a later file that may change in place.

        A large array or database may only be read, and copying it after each crash would fill the disk. It is
        copied only if the run will not write it again: after going back, or if another program wrote it.
        """
        gaps = self.gaps
        if not gaps.is_later(path, node):
            return
        is_result = gaps.was_modified_in_gap(node) and not gaps.is_repeated(node)
        if is_result or node.size <= file_prefix.COPY_BYTES_MAX:
            self._keep(path, node, methods)
        else:
            gaps.mark_later(node)

    def _before_replacing(self, target: str, source: str, moved: Node) -> None:
        if is_folder(moved):
            self._clear_folder(target)
            return
        node = node_at(target)
        if node is None or node.kind != FILE or node.inode == moved.inode:
            return
        if os.stat(os.path.dirname(source)).st_dev == os.stat(os.path.dirname(target)).st_dev:  # or it fails
            self._keep(target, node, [os.link, aside.copy])  # the call takes only its first name

    def _clear_folder(self, folder: str) -> None:
        """Moves kept files out of a folder that is being removed, if plain Python would find it empty."""
        if not is_real_folder(folder) or any(SUFFIX not in entry for entry in os.listdir(folder)):
            return
        for parent, _, entries in os.walk(folder, topdown=False):
            for path, node in survey(os.path.join(parent, entry) for entry in entries).items():
                if node is not None and node.kind == FILE:
                    self._keep(path, node, [aside.rename, aside.copy], leaving=folder)
                os.unlink(path)
            if parent != folder:
                os.rmdir(parent)

    def _keep(self, path: str, node: Node, methods: list[aside.Method], leaving: str = "",
              is_deleted: bool = False) -> None:
        if not self._is_protected(path, node):
            return
        is_repeated = self.gaps.is_repeated(node) and not self.is_paused
        needed_bytes = 0  # to write the file again
        if is_repeated:
            needed_bytes = node.size * FREE_SHARE
        elif self.gaps.is_of_unfinished_run(node) and not is_deleted and os.link not in methods:
            needed_bytes = node.size
        try:
            if needed_bytes > free_bytes(path):
                raise OSError(errno.ENOSPC, "the run needs its disk space")
            label = "" if self.gaps.is_later(path, node) else PAUSED
            kept = aside.keep(path, methods, self._announce, label, leaving)
        except OSError as error:
            if node_at(path) == node:  # otherwise another rank has kept it
                self._on_failure(path, error, is_repeated)
                self.gaps.release(node)
            return
        remaining = node_at(path)
        if remaining is not None and not os.path.samefile(path, kept):
            self.gaps.release(remaining)
        self._after_keeping(path, node, kept, is_deleted)

    def _after_keeping(self, path: str, node: Node, kept: str, is_deleted: bool) -> None:
        is_unwanted = is_deleted and not self.gaps.is_of_unfinished_run(node)
        if not self.is_paused and (is_unwanted or self.gaps.is_repeated(node)):
            self._add_expendable(kept, node_at(kept))
        self._report_kept(path, kept, self.gaps.is_repeated(node))

    def _on_failure(self, path: str, error: OSError, is_repeated: bool) -> None:
        why = error.strerror or str(error)
        if not is_repeated and continue_options.KEEP_FILES not in continue_options.chosen():
            raise FileNotKept(message("file-cannot-be-kept", path=shown(path), why=why)) from None
        self._report_lost(path, why)

    def _report_lost(self, path: str, why: str) -> None:
        self._show_once(message("later-file-not-kept", path=shown(path), why=why), os.path.dirname(path))

    def _show_once(self, text: Note, place: str, is_warning: bool = True) -> None:
        if (text.code, place) not in self._reported:
            self._reported.add((text.code, place))
            self._notices.show(text, is_warning)

    def _report_kept(self, path: str, kept: str, is_repeated: bool) -> None:
        if self.is_paused:
            text = message("paused-file-kept", path=shown(path), kept=shown(kept))
        elif is_repeated and self._has_continued:
            text = message("repeated-file-kept", path=shown(path), kept=shown(kept))
        else:
            text = message("later-file-kept", path=shown(path), kept=shown(kept))
        self._show_once(text, kept.partition(SUFFIX)[0], is_warning=False)

    # ---- native code and child processes ----

    def note_unobserved(self, program: str) -> None:
        """Warns that nothing keeps the results of an earlier attempt from what a program starts elsewhere.

        The other unobserved programs are mostly tools such as git-lfs and ffmpeg, and get no warning.
        """
        if program.endswith(("/srun", "/ssh")) and self.gaps.find_first_result_ns():
            self._show_once(message("program-may-destroy", program=program), program)

    def after_change(self, observed: Observed, is_of_crash: bool = False) -> Observed:
        """Gives a protected file that the library has kept its kept name. Returns the record for the undo logs.

        If the file itself now has the kept name, that is the target of the record's change.
        is_of_crash: a process that has died has left the record. Its gaps are unknown,
        so the library's choice stands.
        """
        change, node, staged = observed.change, observed.was, observed.kept
        path = change.path
        self._make_space(change)
        if node is None or not node.size or observed.keeps_nothing():
            return observed
        if databases.main_file(path) != path and os.path.exists(databases.main_file(path)):
            return observed  # SQLite has taken the journal into its database
        is_precious = SUFFIX in os.path.dirname(staged)
        is_later = is_precious if is_of_crash else self.gaps.is_later(path, node, observed.changed_ns)
        if not is_later and not self.is_paused:
            return observed
        is_deleted = change.kind == REMOVE and not os.path.lexists(path)
        if staged and os.path.exists(staged):
            kept = self._adopt(staged, path, "" if is_later else PAUSED)
            is_link = change.kind == REMOVE and node_at(kept) == node
            if not is_link:
                self.gaps.release(node)
            self._after_keeping(path, node, kept, is_deleted)
            return observed._replace(change=change._replace(target=kept if is_link else ""), kept=kept)
        if is_later and not staged and (change.kind == REMOVE or observed.truncates):
            self._report_lost(path, os.strerror(errno.ENOSPC))
            self.gaps.release(node)
        elif is_later:
            self.gaps.mark_later(node)  # an append is about to change its times
        return observed

    def _adopt(self, staged: str, path: str, label: str) -> str:
        """Moves the file away from the library's name, which the caller removes. Returns its kept name."""
        try:
            return move_aside(staged, path + label)
        except OSError:  # the disk may have no space for a folder
            self._notices.log_error(f"cannot move {staged}")
            return str(shutil.move(staged, unused_name(staged)))
