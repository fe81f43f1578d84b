"""Lets `--apply` overrule a check that fails only once a run is continuing, such as that of repeated batches.

Such a check stops the run, and leaves a file in the savepoint's undo log. The next plan has a line for it.
Without `--apply`, that attempt simply checks again, because the user may have removed the cause. If the file
cannot be written, only the check's word of REITOS_CONTINUE overrules it.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field
from pathlib import Path

from reitos.state.common import continue_options

WORDS = (continue_options.OTHER_BATCHES,)


@dataclass
class LateChecks:
    log: str | None = None  # the folder of the undo log
    trains: bool = False  # the savepoint's loop does, so other samples do not stop it (replays.py)
    accepted: list[str] = field(default_factory=list)

    def list_failed(self) -> list[str]:
        """Returns the words of the checks that have stopped an earlier attempt at this savepoint."""
        return [word for word in WORDS if self.log and Path(self.log, word).exists()]

    def must_stop(self, word: str) -> bool:
        """Returns whether a check that has just failed stops the run, and records that for the next plan."""
        assert word in WORDS
        if word in self.accepted or word in continue_options.chosen():
            return False
        if self.log:
            with contextlib.suppress(OSError):  # the caller's error names the word too
                Path(self.log, word).touch()
        return True


current = LateChecks()  # of the run that has continued last
