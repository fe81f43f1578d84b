"""Adds the run's files and packages to each version, and deals with those of a version from another machine.

Neither fails a save or a restore. What cannot travel is named when it is first left out, and again before the
run continues elsewhere. A version that was saved on these disks changes no file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import Any

from reitos.autosave.files import events
from reitos.autosave.files.activity import FileActivity
from reitos.autosave.files.written_files import WrittenFiles
from reitos.carry import contents, requirements
from reitos.carry.inventory import Inventory, Reasons, describe
from reitos.carry.manifest import Manifest
from reitos.carry.origin import Marks, Origin
from reitos.carry.path_rules import PathRules
from reitos.carry.receiver import Receiver
from reitos.carry.repeats import Repeats
from reitos.carry.selection import NOT_OBSERVED
from reitos.carry.selection import LOG_FOLDER
from reitos.carry.sender import TURNED_OFF, Sender
from reitos.carry.variables import read_manifest
from reitos.state.common import mark
from reitos.state.common.event import Event
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.common.record import text_of
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.process import moved_folder
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.cell_tracker import CellTracker
from reitos.wording.messages import message


class Carrier:
    """Connects a Sender and a Receiver to the process's cells, saves and loads.

    Create it before a restore, and use it on the main thread. Without `sends_files`, it only receives files.
    """

    def __init__(self, host: Host, queue: SaveQueue, cells: CellTracker, notices: Notices, recovery: Recovery,
                 files: WrittenFiles, sends_files: bool) -> None:
        self.sends_files = sends_files
        self.repeats = Repeats()
        self.describe_inputs: Callable[[], dict[str, Any]] = dict  # for Manifest.inputs
        self.inputs_loaded: Event[[dict[str, Any]]] = Event()  # those of a version that the run continues from
        self._cells = cells
        self._notices = notices
        self._recovery = recovery
        self._files = files
        assert cells.watch.files is not None
        activity: FileActivity = cells.watch.files.activity
        self._own_files = events.open_for_writing()
        self._final_paths: set[str] = set()  # see finish()

        start = os.path.realpath(moved_folder.start_folder() or mark.script_folder or os.curdir)
        self._inventory = Inventory(start, files)
        self._sender = Sender(self._inventory, notices)
        self._receiver = Receiver(self._inventory, files, self.repeats, is_script=host.is_script)

        files.is_mirrored = True
        recovery.before_load.subscribe(self._on_load)
        activity.ended.subscribe(lambda: self.repeats.on_cell_end(cells.source, activity.started_ns))
        queue.failed.subscribe(self._on_failure)
        queue.became_durable.subscribe(self._on_durable)

    @property
    def origin(self) -> Origin:
        return self._inventory.origin

    @property
    def rules(self) -> PathRules:
        return self._inventory.rules

    @property
    def marks(self) -> Marks:
        return self._inventory.marks

    @property
    def manifest(self) -> Manifest:
        """The manifest of the last capture."""
        return self._sender.variables.manifest

    @property
    def brought(self) -> dict[str, list[int]]:
        """The size and time of each file that has arrived from another machine. Folders have an empty list."""
        return self._receiver.brought

    # ---- saving ----

    def capture(self) -> dict[str, Any]:
        """Returns the internal variables. They are the same objects for as long as nothing changes."""
        try:
            with self._files.unobserved():
                self._update()
        except Exception as error:
            self._notices.log_error("cannot list the files for the mirror")
            self._sender.send_no_files(text_of(error), self.manifest.packages)
        return self._sender.variables.values

    def _update(self) -> None:
        sender = self._sender
        if not sender.variables.values:  # the first save: later processes here will know our versions as local
            self.marks.add(self.origin.token)
        packages = requirements.find_imported(self._recovery.imports.capture())
        if not self.sends_files:
            sender.send_no_files(TURNED_OFF, packages)
            return
        sender.inputs = self.describe_inputs()
        if self._recovery.mirror.is_full:
            sender.limit.shrink(sender.carried_bytes())

        folders = {self.origin.folder, os.getcwd()}
        descriptors = dict(events.writable_descriptors())
        self._inventory.written.update(folders, writing=set(descriptors.values()))
        self._inventory.written.known -= {*self._own_files, *self._files.ignored} - self._final_paths
        sender.update(folders, descriptors, packages)

    def _on_failure(self, count: int, why: str, code: str | None) -> None:
        self._sender.limit.on_failed_save(code, self._sender.carried_bytes())

    def _on_durable(self, seq: int, count: int) -> None:
        self._sender.limit.on_durable_save()

    # ---- restoring ----

    def _on_load(self, image: Sequence[int]) -> None:
        """Puts a version's files in place, before its variables are loaded and may open them."""
        self._receiver.forget_last_load()
        try:
            manifest = read_manifest(image)
            if manifest is None:
                return
            with self._files.unobserved():
                self._receiver.receive(manifest, image, self._tell)
                self._sender.forget_choice()
                self._files.observer.tell_parent(self._inventory.written.known)
                self.inputs_loaded.emit(manifest.inputs)
        except Exception as error:
            self._notices.log_error("cannot put back the files of a version")
            self._tell(message("files-not-restored", files=f"all that the run wrote ({text_of(error)})"))

    def _tell(self, text: str, loud: bool = True) -> None:
        """Shows a notice in the running cell or else the next one, unless the notice is already waiting."""
        if any(notice.text == text for notice in self._notices.pending):
            return
        if self._cells.busy:  # a cell is about to continue, or to be refused
            self._notices.show(text, loud)
        else:
            self._notices.tell(text, loud)

    # ---- the result of a finished run (reitos.script.results) ----

    def finish(self, paths: set[str], withheld: Reasons) -> None:
        """Captures the run's files and `paths`, which may be ignored otherwise, as its console log is.

        `withheld` maps those that must stay behind to the reason.
        """
        self._final_paths = paths
        self._inventory.written.known |= paths
        self._sender.withheld = withheld
        self._sender.forget_choice()
        self.capture()

    def describe_hidden(self, logs: set[str]) -> str:
        """Names those of `logs`, and of the run's caches and hidden files, that stay behind, or returns ""."""
        written = self._inventory.written
        paths = [path for path in (written.hidden | logs) - written.known if not self.rules.is_shared(path)
                 and (LOG_FOLDER.fullmatch(path) or (os.path.isfile(path) and os.path.getsize(path)))]
        return describe(dict.fromkeys(paths, message("file-in-cache")))

    def find_secrets(self) -> Reasons:
        """Returns the captured files that hold a secret, for a process that does not know our secrets."""
        return self._sender.find_secrets()

    def describe_absent(self) -> tuple[str, bool]:
        """Names this machine's files that the version which was just saved lacks, or returns "" if it has all.

        The flag is whether a result is known to be among them. A credential is meant to stay behind, and
        so is a data set that the run has unpacked into a temporary folder.
        """
        absent = self._sender.find_absent()
        if not absent:
            return "", False
        excuses = contents.PROBLEMS[contents.SECRET], NOT_OBSERVED
        failures = [path for path, why in absent.items() if why not in excuses]
        return describe(absent), not all(map(self.rules.is_temporary, failures))

    def compare_with_disk(self, manifest: Manifest) -> tuple[list[str], list[str]]:
        """Returns the files of another machine that this one lacks, and those of which it has its own."""
        return self._receiver.compare_with_disk(manifest)

    def receive_result(self, manifest: Manifest, image: Sequence[int], say: Callable[[str], None]) -> Reasons:
        """Puts a version's files in place, without loading it. Returns those that failed, and why."""
        return self._receiver.receive_result(manifest, image, lambda text, loud: say(text))
