"""Turns a cell's file events into inputs and outputs, identified by content."""

from __future__ import annotations

import contextlib
import copy
import fcntl
import itertools
import logging
import os
import stat
import time
from pathlib import Path

from reitos.audit import events
from reitos.audit.cache import PIECE_BYTES, Cache, Json
from reitos.audit.events import Event
from reitos.audit.host import (
    DIRECTORY,
    UNKNOWN,
    UNLISTED,
    Host,
    list_folder,
    signature_of,
    stat_or_none,
    stat_token,
)
from reitos.repeat import open_logs

OUTPUT_BYTES_MAX = 4 << 30  # a larger file is not copied; the cell runs again if the file is lost
DISCARDS_CONTENT = events.REPLACE, events.REMOVE, events.CREATED
WRITE_ONLY = "W"  # besides the kinds of events: a descriptor that can overwrite a file, but not read it
USES_CONTENT = {events.READ, events.UPDATE, events.EXECUTE}
# Pillow checks whether an image exists only to clean up after an error.
IMAGE_SUFFIXES = ".png", ".jpg", ".jpeg", ".gif", ".tif", ".tiff", ".webp", ".bmp"


def find_open_files(libraries: tuple[str, ...]) -> dict[str, str]:
    """The files that the kernel can use without opening them again, with the kind of access."""
    found: dict[str, str] = {}
    for line in os.fsdecode(Path("/proc/self/maps").read_bytes()).splitlines():
        fields, slash, rest = line.partition(" /")
        if slash and not f"/{rest}".startswith(libraries):
            found["/" + rest] = events.UPDATE if " rw-s " in fields else found.get("/" + rest, events.READ)
    logs = open_logs.find_paths()
    for fd in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # closed in the meantime
            flags, path = fcntl.fcntl(int(fd), fcntl.F_GETFL), os.readlink(f"/proc/self/fd/{fd}")
            kind = events.UPDATE if flags & os.O_ACCMODE else events.READ
            if flags & os.O_WRONLY:
                kind = events.APPEND if flags & os.O_APPEND or path in logs else WRITE_ONLY
            found[path] = kind if found.get(path, kind) == kind else events.UPDATE
    return {
        path: kind
        for path, kind in found.items()
        if path.startswith("/")
        and not path.startswith(libraries)
        and not events.is_ignored(path)
        and os.path.isfile(path)
    }


def switch_logs_to_appending() -> None:
    """A logging handler flushes each record to the end of its file, even if it opened that with mode "w".

    With O_APPEND, its writes are recorded as appends, and follow the text that reused cells add.
    """
    for reference in list(vars(logging)["_handlerList"]):
        handler = reference()
        if isinstance(handler, logging.FileHandler) and handler.stream:
            with contextlib.suppress(OSError, ValueError):  # it is closed, or not a regular file
                fd = handler.stream.fileno()
                if handler.stream.tell() == os.fstat(fd).st_size:
                    fcntl.fcntl(fd, fcntl.F_SETFL, fcntl.fcntl(fd, fcntl.F_GETFL) | os.O_APPEND)


class FileAudit:
    """Create it just before a cell runs. `unrelated` has the files that the kernel itself keeps open."""

    def __init__(self, cache: Cache, host: Host, libraries: tuple[str, ...], unrelated: set[str]) -> None:
        self.inputs: dict[str, str] = {}
        self.outputs: Json = {}
        self.sizes: dict[str, int | None] = {}  # of the outputs before the cell; None if absent
        # New folders, and files that were created because they were absent. Next time, the name may differ.
        self.claimed: list[str] = []
        self.volatile: str | None = None
        self._cache, self._host, self._libraries, self._unrelated = cache, host, libraries, unrelated
        self._started_ns = time.time_ns()
        self._accesses: dict[str, list[Event]] = {}
        self._known: dict[str, str | None] = {}  # contents before the cell, which the host forgets after peek()
        for path, kind in find_open_files(libraries).items():
            if path not in unrelated and (status := stat_or_none(path)):
                host.file_token(path)  # the content before the cell
                self._accesses[path] = [Event(kind, path, mode=status.st_mode, signature=signature_of(status))]

    def finish(self, found: list[Event], tests_existence: bool) -> None:
        """`tests_existence`: the cell's own code may depend on whether its outputs already exist."""
        self._resolve_write_only()
        for event in found:
            if event.kind not in events.FILE_KINDS or event.text in self._unrelated:
                continue
            if event.kind == events.EXECUTE or not f"{event.text}/".startswith(self._libraries):
                self._accesses.setdefault(event.text, []).append(event)
            elif event.kind in events.WRITES - {events.MKDIR}:
                self.volatile = "changes installed packages"
        before = {
            path: stat_token(accesses[0].mode, 0)
            for path, accesses in self._accesses.items()
            if any(event.kind in events.WRITES for event in accesses)
        }
        for path, accesses in self._accesses.items():
            kinds = [event.kind for event in accesses]
            name = self._host.portable(path)
            if events.LIST in kinds:
                self._add_listing(path, accesses[0], before)
            if events.READLINK in kinds and not self._is_ancestor(path):
                self.inputs[f"link:{name}"] = self._host.token(f"link:{name}", {}) or ""
            try:
                self._add_path(path, accesses[0], kinds, tests_existence)
            except OSError as error:
                self.volatile = f"cannot read {name}: {error.strerror}"
        if self.outputs:
            self._check_complete()

    def peek(self, found: list[Event], tests_existence: bool) -> FileAudit:
        """Returns a finished audit of the running cell's events so far."""
        so_far = copy.copy(self)
        so_far.inputs, so_far.outputs, so_far.sizes, so_far.claimed = {}, {}, {}, []
        so_far._accesses = {path: list(accesses) for path, accesses in self._accesses.items()}
        so_far.finish(found, tests_existence)
        return so_far

    def _resolve_write_only(self) -> None:
        """A file that was open only for writing concerns the cell only if it has changed."""
        for path, (first, *_) in list(self._accesses.items()):
            if first.kind != WRITE_ONLY:
                continue
            if (status := stat_or_none(path)) and signature_of(status) == first.signature:
                del self._accesses[path]
            else:
                self._accesses[path] = [first._replace(kind=events.UPDATE)]

    def _is_ancestor(self, path: str) -> bool:
        """Resolving a path examines these, and they differ on another machine."""
        prefix = path.rstrip("/") + "/"
        return any(
            folder.startswith(prefix)
            for folder in (self._host.folder + "/", self._host.home + "/", *self._libraries)
        )

    def _add_listing(self, path: str, first: Event, before: dict[str, str]) -> None:
        name, status = self._host.portable(path), stat_or_none(path)
        self.inputs[f"list:{name}"] = self._host.listing_token(path, before)
        if status is None or not first.mode or signature_of(status) == first.signature:
            return
        ours = {child for child in (*before, self._host.output) if os.path.dirname(child) == path}
        others = {f"{path}/{entry}" for entry in list_folder(path) if not UNLISTED.fullmatch(entry)} - ours
        if not ours or any(
            other and stat.S_ISREG(other.st_mode) and other.st_ctime_ns > self._started_ns
            for other in map(stat_or_none, others)
        ):
            self.volatile = f"folder {name} changed while the cell ran"

    def _add_path(self, path: str, first: Event, kinds: list[str], tests_existence: bool) -> None:
        name, status = self._host.portable(path), stat_or_none(path)
        early = set(itertools.takewhile(lambda kind: kind not in DISCARDS_CONTENT, kinds))
        written = not events.WRITES.isdisjoint(kinds)
        before = stat_token(first.mode, first.signature[0])
        if before == DIRECTORY and self._is_ancestor(path):
            return
        # A child interpreter only stats a source file whose bytecode is cached.
        reads = bool(early & USES_CONTENT) or (
            first.pid != os.getpid() and early == {events.STAT} and path.endswith(".py") and not written
        )
        content = before
        if stat.S_ISREG(first.mode) and (reads or events.APPEND in early):
            content = self._known.setdefault(path, self._host.known_token(path, first.signature)) or UNKNOWN
            untouched = status and signature_of(status) == first.signature and events.REPLACE not in kinds
            if untouched and (content == UNKNOWN or not written):
                content = self._host.file_token(path)
        if reads and (content in (UNKNOWN, "other") or (before == DIRECTORY and events.UPDATE in early)):
            self.volatile = f"{name} changed while the cell ran"
        if reads:
            self.inputs[f"file:{name}"] = content
        elif not written or status is None or (tests_existence and early - {events.APPEND}):
            self.inputs[f"stat:{name}"] = before
        if not written or not (first.mode or status):
            return
        token = self._host.file_token(path, rehash=events.UPDATE in kinds)
        if token == content and (reads or (kinds == [events.APPEND] and not first.pid)):
            return
        self.sizes[name] = first.signature[0] if first.mode else None
        was_sought = events.STAT in early and not path.endswith(IMAGE_SUFFIXES)
        if not first.mode and (token == DIRECTORY or was_sought or events.CREATED in kinds):
            self.claimed.append(name)
        appends = not reads and events.WRITES.intersection(kinds) == {events.APPEND}
        entry = self._add_output(path, token, first.signature[0] if appends else 0)
        if appends:
            entry["appended_to"] = content if content != UNKNOWN else None
        elif not first.mode and was_sought:
            entry["if_absent"] = True
            if token == DIRECTORY and kinds[0] == events.STAT:
                entry["may_empty"] = True  # as in: if exists(folder): rmtree(folder)
        if token == DIRECTORY and {events.REPLACE, events.UPDATE}.intersection(kinds) and not first.mode:
            for child in map(str, Path(path).rglob("*")):  # a renamed folder
                self.sizes[self._host.portable(child)] = None
                self._add_output(child, self._host.file_token(child), 0)

    def _add_output(self, path: str, token: str, offset: int) -> Json:
        entry: Json = {"token": token, "pieces": []}
        if token.startswith("file:"):
            with open(path, "rb") as file:
                status = os.fstat(file.fileno())
                file.seek(offset)
                entry["mode"] = status.st_mode & 0o777
                entry["pieces"] = (
                    None
                    if status.st_size - offset > OUTPUT_BYTES_MAX
                    else [
                        name
                        for piece in iter(lambda: file.read(PIECE_BYTES), b"")
                        for name in self._cache.put(piece)
                    ]
                )
        elif token not in ("", DIRECTORY):
            self.volatile = f"writes to {self._host.portable(path)}, which is not a readable file"
        self.outputs[self._host.portable(path)] = entry
        return entry

    def _check_complete(self) -> None:
        """An output that is still open can change after the cell without an event."""
        paths = {os.path.realpath(self._host.absolute(name)) for name in self.outputs}
        switch_logs_to_appending()
        still_open = find_open_files(self._libraries)
        held = {path for path, kind in still_open.items() if kind in (events.UPDATE, WRITE_ONLY)}
        writers = {e.pid for accesses in self._accesses.values() for e in accesses if e.kind in events.WRITES}
        for pid in writers - {0, os.getpid()}:
            held.update(os.path.realpath(f"/proc/{pid}/fd/{fd}") for fd in list_folder(f"/proc/{pid}/fd"))
        if paths & held:
            self.volatile = f"leaves {self._host.portable(min(paths & held))} open for writing"
