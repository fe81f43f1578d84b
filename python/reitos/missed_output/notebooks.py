"""Writes missed output into notebook files, and reconciles it with what clients read and save."""

from __future__ import annotations

import asyncio
import itertools
import weakref
from dataclasses import dataclass, field
from typing import Any

import nbformat
from jupyter_server.utils import ensure_async

from reitos.missed_output.cells import Place, code_cells

Model = dict[str, Any]


@dataclass
class WrittenCell:
    """A cell whose outputs in the file are ahead of some tab's."""

    execution_count: int | None
    done: bool
    seen: bool  # a tab has had the complete output, so a cell without output was cleared on purpose
    place: Place | None  # only if the file has no ID for it


@dataclass
class Written:
    """`visible` holds the time and hash that clients get while the file's time is `modified`."""

    visible: Model = field(default_factory=dict)
    modified: Any = None
    revision: int = 0
    cells: dict[str, WrittenCell] = field(default_factory=dict)

    def places(self) -> dict[str, Place]:
        return {cell_id: cell.place for cell_id, cell in self.cells.items() if cell.place}

    def find(self, cell_id: str, source: str) -> list[str]:
        """Returns the IDs of the cells that a request may run again. `source` is a digest."""
        return [known for known, cell in self.cells.items()
                if known == cell_id or (cell.place and cell.place.source == source)]


def set_outputs(cell: Model, outputs: list[Model], execution_count: int | None) -> None:
    """JupyterLab, too, trusts a cell that the user has run."""
    cell.update(outputs=outputs, execution_count=execution_count,
                metadata={**(cell.get("metadata") or {}), "trusted": True})


class Notebooks:
    """Paths are the contents API's, without a leading slash. Runs on the server's loop."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        self._written: dict[str, Written] = {}
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        self._served: dict[str, Model] = {}  # the time and hash with which a client last read each file
        self._revisions = itertools.count(1)

    def _lock(self, path: str) -> asyncio.Lock:
        """Held between reading a file and writing it back."""
        return self._locks.setdefault(path, asyncio.Lock())

    @property
    def manager(self) -> Any:
        """Extensions such as jupytext replace it while they load."""
        return self._settings["contents_manager"]

    async def _read(self, path: str) -> Model:
        try:
            return await ensure_async(self.manager.get(path, type="notebook", require_hash=True))
        except TypeError:  # a manager written before Jupyter Server 2.11
            return await ensure_async(self.manager.get(path, type="notebook"))

    def _find(self, path: str, model: Model) -> Written | None:
        """None if another program has changed the file, which clients must see as a conflict."""
        written = self._written.get(path)
        if written and written.modified != model["last_modified"]:
            del self._written[path]
            return None
        return written

    async def write(self, path: str, executions: list[Model], shown: set[str]) -> Model:
        """Writes the daemon's `executions`, and returns the file's cells by ID. Other output is dropped.

        A tab shows the output of the cells in `shown` itself.
        """
        async with self._lock(path):
            model = await self._read(path)
            written = self._find(path, model) or Written()
            places = written.places()  # later reads of the journal start after the previous execution
            for execution in executions:
                place = Place(execution.get("source_sha256", ""), execution.get("previous_sha256", ""))
                places.setdefault(execution["id"], place)
            cells = code_cells(model["content"], places)
            executions = [execution for execution in executions if execution["id"] in cells]
            if not executions:
                return cells
            served = self._served.get(path, {})
            if served.get("last_modified") == model["last_modified"]:  # a kernel proxy's writes keep the time
                written.visible = written.visible or served
            written.visible = written.visible or {key: model.get(key) for key in ("last_modified", "hash")}
            for execution in executions:
                outputs = nbformat.from_dict(execution["outputs"])
                set_outputs(cells[execution["id"]], outputs, execution["execution_count"])
            update = {"type": "notebook", "content": model["content"], "reitos_unseen": True}  # keeps notices
            saved = await ensure_async(self.manager.save(update, path))
            written.modified, written.revision = saved["last_modified"], next(self._revisions)
            for execution in executions:
                cell_id, done = execution["id"], execution["done"]
                seen = done and cell_id in shown
                written.cells[cell_id] = WrittenCell(execution["execution_count"], done, seen,
                                                     None if "id" in cells[cell_id] else places[cell_id])
            self._written[path] = written
            return cells

    async def get(self, path: str, **options: Any) -> Model:
        """For a client."""
        async with self._lock(path):
            model = await ensure_async(self.manager.get(path=path, **options))
            if written := self._find(path, model):
                model.update({name: value for name, value in written.visible.items() if model.get(name)})
                if options.get("content"):
                    self.mark_seen(path)
            elif options.get("content") and model.get("hash"):
                self._served[path] = {key: model[key] for key in ("last_modified", "hash")}
            return model

    async def save(self, model: Model, path: str) -> Model:
        """For a client. Its cells keep the outputs that it has not had."""
        async with self._lock(path):
            kept = await self._keep_outputs(path, model) if path in self._written else {}
            saved = await ensure_async(self.manager.save(model, path))
            written = self._written.pop(path, None)
            self._served.pop(path, None)
            if written and kept:
                self._written[path] = Written({}, saved["last_modified"], written.revision, kept)
            return saved

    async def _keep_outputs(self, path: str, model: Model) -> dict[str, WrittenCell]:
        try:
            disk = await self._read(path)
        except Exception:  # the client's save replaces whatever cannot be read
            self.manager.log.warning("REITOS cannot read the outputs in %s", path, exc_info=True)
            return {}
        written = self._find(path, disk) or Written()
        on_disk = code_cells(disk["content"], written.places())
        kept = {}
        for cell_id, cell in code_cells(model.get("content"), written.places()).items():
            ahead = written.cells.get(cell_id)
            count = cell.get("execution_count")
            empty = count is None and not cell.get("outputs")
            if not ahead or cell_id not in on_disk or (ahead.seen and empty):
                continue
            set_outputs(cell, on_disk[cell_id]["outputs"], ahead.execution_count)
            if not ahead.seen or count != ahead.execution_count:
                kept[cell_id] = ahead
        return kept

    async def changes(self, path: str, revision: int) -> Model:
        """The written cells for a tab that last had `revision`; none if it is up to date."""
        async with self._lock(path):
            written = self._written.get(path)
            if not written or written.revision == revision:
                return {"revision": written.revision if written else 0, "cells": []}
            model = await self._read(path)
            ahead = written.cells if self._find(path, model) else {}
            cells = [{"id": cell_id, "outputs": cell["outputs"], "execution_count": cell["execution_count"],
                      "done": ahead[cell_id].done}
                     for cell_id, cell in code_cells(model["content"], {}).items() if cell_id in ahead]
            for cell in cells:
                ahead[cell["id"]].seen = cell["done"]
            return {"revision": written.revision, "cells": cells}

    def mark_seen(self, path: str) -> None:
        for cell in self._written[path].cells.values() if path in self._written else ():
            cell.seen = cell.done

    def may_have_written(self, cell_id: str, source: str) -> bool:
        """Returns whether a request may run a cell again that was written, or is being written."""
        return bool(self._locks) or any(written.find(cell_id, source) for written in self._written.values())

    async def forget_cell(self, cell_id: str, source: str, path: str) -> None:
        """Forgets a cell that a tab runs again, once any write in progress has ended."""
        async with self._lock(path):
            written = self._written.get(path, Written())
            for known in written.find(cell_id, source):
                del written.cells[known]
