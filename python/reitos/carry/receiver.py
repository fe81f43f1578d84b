"""Decides which files of a version this machine needs, and has arrival.py put them in place.

| The version was saved                      | Files that are placed                               |
| On these disks                             | None                                                |
| Elsewhere, but in this very working folder | Those outside that folder, as when a volume moves   |
| Elsewhere                                  | All                                                 |

A mark records that a version's files have arrived, so loading it again changes no file. If a file cannot be
placed, the user is told, no mark is set, and the next load tries again.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import os
from collections.abc import Callable, Sequence

from reitos.autosave.files.rewind import shown
from reitos.autosave.files.written_files import WrittenFiles
from reitos.carry import requirements
from reitos.carry.arrival import Arrival, exclusive, placed_by_others, version_at
from reitos.carry.inventory import Inventory, Reasons, describe
from reitos.carry.manifest import FILE, FOLDER, Item, Manifest
from reitos.carry.origin import birth_ns
from reitos.carry.repeats import Repeats
from reitos.carry.variables import StoredContents
from reitos.demand.mounts import is_below
from reitos.state.common.restored import abridged
from reitos.state.process import moved_folder
from reitos.wording.messages import message

VANISHED = "no longer on this disk"

Tell = Callable[[str, bool], None]  # shows a text to the user, and takes whether it is a warning


def _list(paths: Sequence[str]) -> str:
    return abridged([shown(path) for path in paths])


def _are_the_originals(items: list[Item], saved_ns: int) -> bool:
    """Returns whether the disk has the saved files themselves, not those of an image or a new download."""
    files = [item for item in items if item.kind == FILE]
    if not files:
        return all(os.path.lexists(item.path) for item in items)
    has_original = False
    for item in files:
        with contextlib.suppress(OSError):  # it was deleted, or is lost
            status = os.lstat(item.path)
            if status.st_mtime_ns < item.mtime_ns:
                return False
            created_ns = birth_ns(item.path) or status.st_ctime_ns
            if created_ns <= saved_ns:
                has_original = True
    return has_original


def _report_losses(left: Reasons, failures: Reasons, tell: Tell) -> Reasons:
    """Reports and returns what is missing here, because it was left behind or could not be placed."""
    lost = {path: why for path, why in left.items() if not os.path.isfile(path)}
    lost |= failures
    if lost:
        tell(message("files-not-restored", files=describe(lost)), True)
    return lost


class Receiver:
    """Receives the files of versions that are loaded, and of finished runs."""

    def __init__(self, inventory: Inventory, files: WrittenFiles, repeats: Repeats, is_script: bool) -> None:
        self.brought: dict[str, list[int]] = {}  # the versions of what has arrived, and its folders
        self._inventory = inventory
        self._files = files
        self._repeats = repeats
        self._is_script = is_script
        self._equal: dict[Item, list[int]] = {}  # the versions of local files that had an item's content
        self._pending_report: Callable[[], None] | None = None  # of missing files that the undo may bring back
        files.rewound.subscribe(self._on_rewound)

    def forget_last_load(self) -> None:
        """Withdraws what receive() has told the undo log and the restore about the previous version."""
        self._files.arrived_ns = None
        self._files.unlike_mirror = None
        self._pending_report = None
        moved_folder.carried = None

    def _on_rewound(self) -> None:
        if report := self._pending_report:
            self._pending_report = None
            report()

    def _report_still_missing(self, left: Reasons, tell: Tell) -> None:
        missing = {path: why for path, why in left.items() if not os.path.lexists(path)}
        self._inventory.lost |= _report_losses(missing, {}, tell)

    def receive(self, manifest: Manifest, image: Sequence[int], tell: Tell) -> None:
        """Places the files of a version that is about to be loaded, and adopts them as this run's."""
        inventory = self._inventory
        origin = manifest.origin
        is_local = inventory.marks.is_local(origin)
        has_only_notebook_moved = is_local and origin.folder_id != inventory.origin.folder_id
        if not has_only_notebook_moved:
            moved_folder.carried = origin.folder, inventory.origin.folder

        # Translate the paths to this machine's working folder.
        items = [item._replace(path=moved_folder.after_arrival(item.path)) for item in manifest.items]
        left = {moved_folder.after_arrival(path): why for path, why in manifest.left.items()}
        inventory.removed = [moved_folder.after_arrival(path) for path in manifest.removed]
        manifest = dataclasses.replace(manifest, removed=inventory.removed)

        inventory.rules.read_environment()
        if not is_local:
            for note in requirements.describe_differences(manifest.packages, self._is_script):
                tell(note, True)
            with exclusive(inventory.records_folder):
                self._arrive(manifest, items, left, image, tell)

        paths = [item.path for item in items]
        inventory.written.known.update(filter(inventory.rules.is_carried, [*paths, *left]))
        inventory.present = set(filter(os.path.lexists, paths))

    def receive_result(self, manifest: Manifest, image: Sequence[int], tell: Tell) -> Reasons:
        """Places all files of a finished run at their saved paths. Returns the failures."""
        with self._files.unobserved(), exclusive(self._inventory.records_folder):
            failures = self._place(manifest, manifest.items, image, tell)
        _report_losses(manifest.left, failures, tell)
        return failures

    def compare_with_disk(self, manifest: Manifest) -> tuple[list[str], list[str]]:
        """Returns the files of another machine that this one lacks, and those of which it has its own.

        It lacks a file also if it has only the version that an earlier step's result has brought.
        """
        lacking: list[str] = []
        differing: list[str] = []
        if self._has_disk(manifest, manifest.items):  # somebody has deleted what is missing
            return lacking, differing
        brought = placed_by_others(self._inventory.records_folder, manifest.machine)
        for item in manifest.items:
            found = version_at(item.path)
            if item.kind == FOLDER or found == item.version:
                continue
            if found is None or item.path in brought:
                lacking.append(item.path)
            else:
                differing.append(item.path)
        return lacking, differing

    def _has_disk(self, manifest: Manifest, items: list[Item]) -> bool:
        """Returns whether the working folder is the very one that the version was saved in.

        A folder that has the same identity but not the files is marked, so that the answer stays the same
        after the files have arrived.
        """
        here = self._inventory.origin
        if manifest.origin.folder_id != here.folder_id:
            return False
        marks = self._inventory.marks
        emptied = f"emptied {here.folder_id}"
        if marks.time_of(emptied):
            return False
        inside = [item for item in items if is_below(item.path, here.folder)]
        if _are_the_originals(inside, manifest.time_ns):
            return True
        marks.add(emptied)
        return False

    def _arrive(self, manifest: Manifest, items: list[Item], left: Reasons, image: Sequence[int],
                tell: Tell) -> None:
        """Places another machine's files once. `items` and `left` are the manifest's, with local paths."""
        origin = manifest.origin
        here = self._inventory.origin
        has_disk = self._has_disk(manifest, items)
        if has_disk:  # the working folder stays as it is, and what it lacks is only reported
            left = left | {item.path: VANISHED for item in items if is_below(item.path, here.folder)}
            left = {path: why for path, why in left.items() if not os.path.lexists(path)}
            items = [item for item in items if not is_below(item.path, here.folder)]
            if self._is_script and self._files.has_logs():  # the run itself may have deleted them later
                self._pending_report = functools.partial(self._report_still_missing, left, tell)
                left = {}

        marks = self._inventory.marks
        arrived = f"files {here.folder_id} {origin.token} {manifest.time_ns}"
        failures: Reasons = {}
        if marks.time_of(arrived) is None:
            failures = self._place(manifest, items, image, tell)
            if not failures:
                marks.add(arrived)

        if not has_disk:  # the undo log stayed behind, so continuing relies on these two facts instead
            differing = self._find_differing(manifest, items)
            if not self._inventory.rules.is_shared(here.folder):
                self._files.unlike_mirror = differing - failures.keys()
            if not differing:
                self._files.arrived_ns = marks.time_of(arrived) or 0

        self._inventory.lost = _report_losses(left, failures, tell)
        is_other_folder = origin.folder != here.folder and origin.folder_id != here.folder_id
        if is_other_folder and items:
            tell(message("files-in-other-folder", old=origin.folder, new=here.folder), True)

    def _find_differing(self, manifest: Manifest, items: list[Item]) -> set[str]:
        """Returns the paths that are not as saved, unless another run of the same machine has brought them."""
        differing = set()
        for item in items:
            if version_at(item.path) != self._equal.get(item, item.version):
                differing.add(item.path)
        return differing - placed_by_others(self._inventory.records_folder, manifest.machine).keys()

    def _place(self, manifest: Manifest, items: list[Item], image: Sequence[int], tell: Tell) -> Reasons:
        """Writes the items to the disk, and reports what has changed there. Returns the failures."""
        inventory = self._inventory
        arrival = Arrival(inventory.records_folder, inventory.rules, items, StoredContents(image).read,
                          self._repeats.has_written)
        arrival.run(manifest, inventory.marks.first_save_ns())
        self.brought |= {os.path.dirname(path): [] for path in arrival.placed}
        self.brought |= {item.path: item.version for item in items}
        self.brought |= {item.path: version for item, version in arrival.equal.items()}
        self._equal |= arrival.equal
        if arrival.placed:
            tell(message("files-restored", files=_list(arrival.placed)), False)
        if arrival.kept:
            tell(message("carried-writes-kept", paths=_list(arrival.kept)), False)
        if arrival.conflicts:
            tell(message("files-not-replaced", files=_list(arrival.conflicts), folder=arrival.copies), True)
        return arrival.failures
