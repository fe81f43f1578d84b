"""Makes %%time and %time count all processes of a cell that has stepped aside.

The magic reads the wall clock and then clock2() just before it runs its code. A cell that returns enters the
magic again, and those two readings are then replaced.
"""

from __future__ import annotations

import importlib
import resource
import sys
import time
import traceback
import types
from typing import Any

from reitos.patches.patching import Patch

MODULE = "IPython.core.magics.execution"

STARTS = Patch("time and clock2 in IPython's %time",
               "While a cell that has stepped aside returns: gives the magic its original start.")


def capture() -> list[list[float]]:
    """Returns the start, user time and system time of each running magic, outermost first."""
    found: list[list[float]] = []
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if (frame.f_globals.get("__name__"), frame.f_code.co_name) != (MODULE, "time"):
            continue
        match frame.f_locals:
            case {"wall_st": started, "st": (user, system)}:
                now = resource.getrusage(resource.RUSAGE_SELF)
                found.insert(0, [started, now.ru_utime - user, now.ru_stime - system])
    return found


class EarlierStarts:
    """Gives the results of capture() to the next magics that start, until close()."""

    def __init__(self, starts: list[list[float]]) -> None:
        assert starts
        self._starts = list(starts)
        self._module: Any = importlib.import_module(MODULE)
        self._clocks: Any = self._module
        if not hasattr(self._module, "clock2"):  # newer versions import it inside the magic
            self._clocks = importlib.import_module("IPython.utils.timing")
        self._clock2 = self._clocks.clock2
        STARTS.replace(self._module, "time", types.SimpleNamespace(**vars(time) | {"time": self._read_wall}))
        STARTS.replace(self._clocks, "clock2", self._read_processor)

    def _read_wall(self) -> float:
        return self._starts[0][0] if self._starts else time.time()

    def _read_processor(self) -> tuple[float, float]:
        user = system = 0.0
        if self._starts:
            _, user, system = self._starts.pop(0)
        if not self._starts:
            self.close()
        now = self._clock2()
        return now[0] - user, now[1] - system

    def close(self) -> None:
        self._starts.clear()
        self._module.time = time
        self._clocks.clock2 = self._clock2
