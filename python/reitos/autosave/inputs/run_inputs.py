"""Records the inputs of one run of a cell or script, and compares those of a savepoint with the present."""

from __future__ import annotations

import contextlib
import os
import shlex
from typing import Any

from reitos.autosave.configuration_files import ConfigurationFiles
from reitos.autosave.inputs.changed import ChangedInputs
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict

arguments: list[str] = []  # of this process's script


def _read(path: str) -> bytes | None:
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return file.read()
    return None


class RunInputs:
    """For the main thread."""

    def __init__(self, configuration: ConfigurationFiles) -> None:
        self._configuration = configuration
        self._files: dict[str, bytes | None] = {}

    def capture(self) -> dict[str, Any]:
        """Returns the record for a savepoint."""
        for path, checksum in self._configuration.capture().items():
            if checksum is None:
                self._files.pop(path, None)
            elif path not in self._files:
                self._files[path] = _read(path)
        return {"arguments": list(arguments), "files": dict(self._files)}

    def draft(self, running: dict[str, Any], plan: ChangePlan, as_saved: bool) -> ChangedInputs:
        """Adds a line to the plan for each input that differs from the savepoint's, and returns them."""
        changed = ChangedInputs()
        saved = running.get("inputs")
        if saved is None or as_saved:
            return changed
        if saved["arguments"] != arguments:
            changed.arguments = saved["arguments"]
            plan.add(Change(Kind.ARGUMENT, "arguments", Verdict.CONFIRM, shlex.join(saved["arguments"]),
                            shlex.join(arguments)))
        for path, contents in saved["files"].items():
            if _read(path) != contents:
                changed.files[path] = contents
                plan.add(Change(Kind.FILE, os.path.relpath(path), Verdict.CONFIRM))
        return changed
