"""Lists the run's files for a version that is about to be saved.

update() takes the status of the run's files, chooses those that travel if anything has changed, and sets the
internal variables. The contents are read later, while the save encodes them (contents.py). What that read
finds, such as a secret, counts from the next update on.

The manifest names each file that stays behind. The user is warned once for each reason.
"""

from __future__ import annotations

import contextlib
import functools
import os
import stat
import time
from typing import Any

from reitos.autosave.files import events
from reitos.autosave.files.activity import Files
from reitos.carry import contents
from reitos.carry.contents import FileSource
from reitos.carry.inventory import Inventory, Reasons, describe
from reitos.carry.manifest import FILE, FOLDER, LINK, Item, Manifest
from reitos.carry.origin import identify_machine
from reitos.carry.requirements import Requirements
from reitos.carry.selection import NOT_OBSERVED, Choice
from reitos.carry.size_limit import SizeLimit
from reitos.carry.variables import Variables
from reitos.state.common.notices import Notices
from reitos.state.objects import open_files
from reitos.wording.messages import message

LEFT_MAX = 100  # paths that a manifest names
TURNED_OFF = "REITOS_MIRROR_FILES was off"


def _make_item(path: str, status: os.stat_result) -> Item:
    mode = stat.S_IMODE(status.st_mode)
    if stat.S_ISDIR(status.st_mode):
        return Item(path, FOLDER, mode)
    if stat.S_ISLNK(status.st_mode):
        return Item(path, LINK, mode, status.st_size, status.st_mtime_ns, os.readlink(path))
    return Item(path, FILE, mode, status.st_size, status.st_mtime_ns)


class Sender:
    """Keeps `variables` in step with the files of the inventory."""

    def __init__(self, inventory: Inventory, notices: Notices) -> None:
        self.variables = Variables(inventory.origin)
        self.limit = SizeLimit()
        self.inputs: dict[str, Any] = {}  # for Manifest.inputs
        self.withheld: Reasons = {}  # what must stay behind; call forget_choice() after changing it
        self._inventory = inventory
        self._notices = notices
        self._machine = identify_machine()
        self._sources: dict[str, FileSource] = {}
        self._left: Reasons = {}  # what the last choice has left out
        self._basis: object = None  # what the last choice was made from
        self._warned = {TURNED_OFF}  # reasons that need no further warning

    def carried_bytes(self) -> int:
        return sum(item.size for item in self.variables.manifest.items)

    def forget_choice(self) -> None:
        """Makes the next update choose again, even if no file has changed."""
        self._basis = None

    def send_no_files(self, why: str, packages: Requirements) -> None:
        """Sets a manifest that names the whole working folder as left behind."""
        self._sources = {}
        self.forget_choice()
        self._publish([], {self._inventory.origin.folder: why}, packages)

    def update(self, folders: set[str], descriptors: dict[int, str], packages: Requirements) -> None:
        """Sets the variables. `folders` are the working directories, and `descriptors` the writable ones."""
        writing = set(descriptors.values())
        files = self._inventory.written.survey()
        basis = self._basis_of_choice(files)
        items = self.variables.manifest.items
        if basis != self._basis:
            self._inventory.note_present(files)
            items, self._left = self._choose(files, writing, folders)
            self._basis = basis
        self._prepare_sources(descriptors)
        self._publish(items, self._left, packages)

        if open_files.saved is None:  # this save is not a savepoint of a running cell
            return
        unflushed = writing & {item.path for item in items}
        if unflushed:
            self.variables.defer_manifest(functools.partial(self._encode_after_flush, unflushed))

    def _basis_of_choice(self, files: Files) -> object:
        """Returns a value that changes whenever the files have to be chosen again."""
        identities = {path: contents.identify(status) for path, status in files.items()}
        outcomes = [source.outcome for source in self._sources.values()]
        return identities, outcomes, self._inventory.written.is_complete, self.limit.bytes_max

    def _choose(self, files: Files, writing: set[str], folders: set[str]) -> tuple[list[Item], Reasons]:
        """Returns what the next version has, and what it lacks."""
        secret = {path for path, status in files.items() if self._is_secret(path, status)}
        allowed = {path: files[path] for path in files.keys() - secret - self.withheld.keys()}
        choice = Choice(allowed, writing, folders, self.limit.bytes_max)
        self._renew_sources(choice.chosen, secret)
        items = [_make_item(path, status) for path, status in sorted(choice.chosen.items())]

        left = {} if self._inventory.written.is_complete else {self._inventory.origin.folder: NOT_OBSERVED}
        left |= {path: why for path, why in self.withheld.items() if path in files}
        left |= dict.fromkeys(secret, contents.PROBLEMS[contents.SECRET])
        left |= dict.fromkeys(choice.left, self.limit.reason())
        return items, left

    def _is_secret(self, path: str, status: os.stat_result) -> bool:
        """Returns whether the path is a credential's, or a save has found a secret in the unchanged file."""
        if stat.S_ISDIR(status.st_mode):
            return False
        source = self._sources.get(path)
        if source and source.outcome == contents.SECRET and source.identity == contents.identify(status):
            return True
        return self._inventory.rules.is_credential(path)

    def _renew_sources(self, chosen: Files, secret: set[str]) -> None:
        """Gives each chosen file a source, which is a new one only if the file has changed.

        The source of a file with a secret stays too, so that the file is not read again.
        """
        before = self._sources
        self._sources = {path: before[path] for path in before.keys() & secret}
        for path, status in chosen.items():
            if not stat.S_ISREG(status.st_mode):
                continue
            source = before.get(path)
            if source is None:
                source = FileSource(path, status, has_grown=False)
            elif not source.is_current(status):
                source = FileSource(path, status, has_grown=source.has_grown)
            self._sources[path] = source

    def _prepare_sources(self, descriptors: dict[int, str]) -> None:
        """Gives each source the run's own descriptor of its file, if that is readable, and a checksum."""
        readable = {}
        for fd, path in descriptors.items():
            if path in self._sources and events.is_readable(fd):
                readable[path] = fd
        for path, source in self._sources.items():
            source.descriptor = readable.get(path)
            source.note_checksum()

    def _publish(self, items: list[Item], left: Reasons, packages: Requirements) -> None:
        """Makes the manifest, and sets the variables from it."""
        self._warn_once(left)
        inventory = self._inventory
        inventory.forget_replaced_losses()
        absent = sorted((inventory.lost | left).items())
        time_ns = self.variables.manifest.time_ns
        if items != self.variables.manifest.items:
            time_ns = time.time_ns()
        manifest = Manifest(inventory.origin, time_ns, items, left=dict(absent[:LEFT_MAX]), packages=packages,
                            removed=inventory.removed, machine=self._machine, inputs=self.inputs)
        self.variables.update(manifest, [self._sources[item.path] for item in items if item.kind == FILE])

    def _warn_once(self, left: Reasons) -> None:
        unwarned = {path: why for path, why in left.items() if why not in self._warned}
        if unwarned:
            self._warned.update(unwarned.values())
            self._notices.tell(message("files-not-mirrored", files=describe(unwarned)), True)

    def _encode_after_flush(self, paths: set[str]) -> str:
        """Returns the manifest's text, with the present size and time of these open files.

        A savepoint flushes file objects as it encodes them, so their files may have grown since update().
        """
        manifest = self.variables.manifest
        for index, item in enumerate(manifest.items):
            if item.path not in paths:
                continue
            with contextlib.suppress(OSError):  # the source reports it
                status = os.lstat(item.path)
                source = self._sources[item.path]
                if stat.S_ISREG(status.st_mode) and not source.is_current(status):
                    source.reset(status)
                    source.note_checksum()
                    manifest.items[index] = _make_item(item.path, status)
                    manifest.time_ns = time.time_ns()
        return manifest.encode()

    def find_secrets(self) -> Reasons:
        """Reads all listed files now, and returns those that hold a secret."""
        for source in self._sources.values():
            for offset in range(0, source.size, contents.CHUNK_BYTES):
                source.read(offset, contents.CHUNK_BYTES)
        return {path: contents.PROBLEMS[contents.SECRET] for path, source in self._sources.items()
                if source.outcome == contents.SECRET}

    def find_absent(self) -> Reasons:
        """Returns this machine's files that the last save has left out, or could not read whole."""
        left = self.variables.manifest.left
        absent = {path: why for path, why in left.items() if path not in self._inventory.lost}
        for path, source in self._sources.items():
            if source.outcome != contents.WHOLE:
                absent[path] = contents.PROBLEMS[source.outcome]
        return absent
