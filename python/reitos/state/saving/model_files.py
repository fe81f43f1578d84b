"""Offers model files to the daemon with each save, and notices when one that a save refers to is lost."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections import Counter
from typing import TypedDict

from reitos.state.common import model_caches
from reitos.state.common.event import Event
from reitos.state.common.model_caches import FileVersion
from reitos.state.common.notices import Notices
from reitos.state.objects import model_references
from reitos.state.saving.changes import Changes
from reitos.state.saving.model_catalog import TENSOR_MIN, ModelCatalog
from reitos.wording.messages import message

POLL_S = 2
LOADERS = "torch", "safetensors"  # a kernel without these has no reason to search the caches


class Settings(TypedDict):
    folders: str
    mirror: str


class ModelFiles:
    """Runs on the kernel's loop, or in a cell of the main thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, changes: Changes, notices: Notices) -> None:
        self._loop, self._changes, self._notices = loop, changes, notices
        self._catalog = ModelCatalog(notices.log)
        self._settings: Settings | None = None  # None: everything is copied
        self._is_polling = False
        self.needs_save = False  # the last state refers to a file that is lost
        self.referenced: Counter[str] = Counter()  # estimated bytes of the last image, by variable
        self.lost: Event[[]] = Event()
        self.flush_requested: Event[[]] = Event()
        model_references.may_map = True
        model_caches.dependency_added.subscribe(self._start_polling)

    def on_welcome(self, settings: Settings | None) -> None:
        self._settings = settings
        if settings is not None:
            model_caches.configured[:] = settings["folders"].split(",")

    def on_referenced(self, files: list[tuple[str, int, int, int]]) -> None:
        for fields in files:
            model_caches.depend_on(FileVersion(*fields))

    def make_offer(self, total: int) -> dict[str, object] | None:
        """While an image with `total` bytes of changed buffers is written."""
        self.referenced.clear()
        if self._settings is None or total < TENSOR_MIN or sys.modules.keys().isdisjoint(LOADERS):
            return None
        buffers = self._changes.changed_buffers.values()
        sizes = {size for _, size, _, _ in buffers}
        if sizes and (files := self._catalog.find(sizes, total)):
            for name, size, changed, source in buffers:
                if changed == size and self._catalog.seems_cached(size, source):
                    self.referenced[name] += size
            return {"files": files, "mirror": self._settings["mirror"]}
        return None

    def _start_polling(self) -> None:
        """Any thread may load a variable."""
        if not self._is_polling:
            self._is_polling = True
            self._loop.call_soon_threadsafe(self._loop.call_later, POLL_S, self._poll)

    def _poll(self) -> None:
        if self._find_lost():
            self.lost.emit()
        self._loop.call_later(POLL_S, self._poll)

    def _find_lost(self) -> bool:
        # Without references, those of a restored state must become copies too.
        lost = {file for file in model_caches.dependencies.copy() if not (self._settings and file.is_current())}
        model_caches.dependencies.difference_update(lost)
        for file in lost:
            self.needs_save = True
            self._notices.log(f"the state can no longer refer to {file.path}, and is saved from memory")
            self._warn_if_mapped(file)
        return bool(lost)

    def _warn_if_mapped(self, file: FileVersion) -> None:
        model = model_references.mapped_files.pop(file, None)
        with contextlib.suppress(OSError):  # a mapping keeps the content of a deleted file
            if model and not file.is_current() and os.stat(file.path).st_ino == file.inode:
                self._notices.tell(message("model-overwritten", model=model), True)

    def is_in_use(self) -> bool:
        """Any thread."""
        return self.needs_save or bool(model_caches.dependencies)

    def flush(self) -> None:
        """Before the kernel stops: saves from memory what a file has lost since the last poll."""
        self._find_lost()
        if self.needs_save:
            self.lost.emit()
            self.flush_requested.emit()

    def before_save(self) -> None:
        """Makes the save complete if a file is lost."""
        self._find_lost()
        if self.needs_save:
            self._changes.forget()

    def after_save(self) -> None:
        self.needs_save = False
