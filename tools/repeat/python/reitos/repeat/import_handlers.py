"""Keeps a module from adding its logging handler a second time.

Reuse restores the handlers that a cell left, but not the imports that a library made on demand, as for
`from transformers import Trainer`. When such a module is imported later, its handler is already in place.
A second one would double its messages, and count as a change to the inputs of every later cell.
"""

from __future__ import annotations

import functools
import logging
import sys
import traceback

from reitos.analysis.names import is_top_level
from reitos.audit.cache import Json
from reitos.patches.patching import Patch
from reitos.repeat.namespace_watch import get_globals
from reitos.state.process.modules import LOGGER

HANDLERS = Patch("logging.Logger.addHandler",
                 "Under reitos repeat, keeps an import from adding a restored handler again.")


def find_importing_module() -> str | None:
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if is_top_level(frame.f_code):
            spec = get_globals(frame).get("__spec__")
            return spec.name if spec and vars(spec).get("_initializing") else None
    return None


class ImportHandlers:
    """One per kernel. Create it before the audit, so that its hook does not count as the notebook's.

    `records` is the planner's list, which grows as cells finish.
    """

    def __init__(self, records: list[Json]) -> None:
        self._records = records
        self._added: list[list[str]] = []  # in this process: the module, and the logger's variable
        self._first = 0  # index of the running cell's first entry
        plain = logging.Logger.addHandler

        @functools.wraps(plain)
        def add_handler(logger: logging.Logger, hdlr: logging.Handler) -> None:
            if module := find_importing_module():
                entry = [module, f"handlers{LOGGER}{logger.name}"]
                if type(hdlr) in map(type, logger.handlers) and self._was_restored(entry):
                    return
                self._added.append(entry)
            plain(logger, hdlr)

        HANDLERS.replace(logging.Logger, "addHandler", add_handler)

    def _was_restored(self, entry: list[str]) -> bool:
        is_recorded = any(entry in record.get("import_handlers", ()) for record in self._records)
        return is_recorded and entry not in self._added

    def begin_cell(self) -> None:
        self._first = len(self._added)

    def find_saved(self, variables: Json) -> list[list[str]]:
        """The entries for the handlers that the cell's imports added, and that its `variables` include."""
        return [entry for entry in self._added[self._first :] if entry[1] in variables]
