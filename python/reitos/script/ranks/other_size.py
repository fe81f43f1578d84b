"""Finds the savepoints from which a job continues if another number of ranks has taken them.

Rank 0 keeps its run file whatever the size (steps/step_choice.py), so its history orders the generations of all
sizes. Each new rank reads the other old ranks' histories through its own store. Nothing is changed here.
The old generation stays protected until the new ranks have one in common. The run files of ranks that the job
no longer has are released when it has finished (steps/job_end.py).
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from reitos.autosave.saving.timeline import savepoints
from reitos.autosave.saving.timeline.execution import key_of, savepoint_names
from reitos.autosave.saving.timeline.savepoints import Autosave, Resize
from reitos.script import Refused
from reitos.script.back import of_job
from reitos.script.common.run_file import RunFile
from reitos.state.daemon.link import Refusal


def label_of(found: Autosave) -> dict[str, Any]:
    """Returns the savepoint's field `ranks`, or the like for one that a single process has taken."""
    return found.ranks or {"generation": f"0-{found.version}", "size": 1, "follows": "", "log": found.undo_log}


class OtherSize:
    """For the rank `rank` of a job of `size`. `step` starts the paths of its run files."""

    def __init__(self, ask: Callable[..., Any], options: list[str], file: RunFile, step: str, rank: int,
                 size: int) -> None:
        self._ask = ask
        self._options = options  # of `reitos run`, which name the store
        self._file = file
        self._step = step
        self._rank = rank
        self._size = size

    def _find_part(self, rank: int, generation: str) -> tuple[str | None, Autosave] | None:
        """Returns an old rank's lineage, which is None for the own one, and its savepoint."""
        paths = [f"{self._step}.rank{rank}.resume", *[f"{self._step}.resume"] * (rank == 0)]
        for path in paths:
            with contextlib.suppress(Refused, Refusal):  # it has no history here
                lineage = None
                if path != self._file.path:
                    log = of_job.ask_reitos("log", "--output=json", "--lines=1", *self._options, path)
                    lineage = log["lineage"]
                ask = functools.partial(self._ask, lineage=lineage)
                for name, version in savepoints.current_names(ask).items():
                    found = replace(Autosave.read(ask, version), name=name)
                    is_exact = name in savepoint_names(key_of(name))[:2]
                    if is_exact and label_of(found)["generation"] == generation:
                        return lineage, found
        return None

    def find(self, generation: str, saved_size: int) -> Autosave | None:
        """Returns this rank's source, or None unless it can read all parts of the generation. Raises Closed."""
        parts = [part for rank in range(saved_size) if (part := self._find_part(rank, generation))]
        if len(parts) < saved_size:
            return None
        resize = Resize([(each, found.version) for each, found in parts], self._rank, self._size)
        lineage, source = parts[resize.source]
        if lineage:
            source = replace(source, name="", parent=None, undo_log="", verification=None)
        return replace(source, resize=resize, step_lines=parts[0][1].step_lines, is_earlier=False,
                       previous=None, point=None)
