"""Examines what surrounds the variables: the state of libraries and modules, and the process's settings.

Normally each save examines all of it. The last result is reused only if nothing can have changed it since:

- The process was *quiet* when it was examined: nothing but the kernel could run code between two cells.
  Only a kernel can say so (kernel/quiet_process.py). A script's surroundings are always examined.
- Since then, the kernel has only run plain cells (analysis/plain_cells.py). It calls forget() for other code.
- No module was imported, no thread has started, and the garbage collector has freed nothing, which could have
  run a finalizer.

The background check always examines everything.
"""

from __future__ import annotations

import _thread
import gc
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

from reitos.state.common.errors import capture_errors
from reitos.state.common.host import Host
from reitos.state.process import ambient, library_state, modules


class Examination(NamedTuple):
    entries: dict[str, Any]  # of modules.collect()
    settings: dict[str, Any]  # of ambient.capture()
    counts: tuple[int, ...]  # of _count_events(), from before it


def _count_events() -> tuple[int, ...]:
    return len(sys.modules), _thread._count(), sum(generation["collected"] for generation in gc.get_stats())


def _is_data(entry: str) -> bool:
    """Returns False for a patch, a handler, a hook, a widget and whatever else the kernel itself may call."""
    return library_state.is_entry(entry) or entry.startswith(modules.REGISTRY) or modules.of_own_module(entry)


class Surroundings:
    """For the main thread, except forget()."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._last: Examination | None = None
        self.is_quiet: Callable[[], bool] = lambda: False

    def forget(self) -> None:
        """Makes the next save examine everything, and releases the objects that were found."""
        self._last = None

    def find_current(self) -> Examination | None:
        """Returns the last examination if it still holds."""
        last = self._last
        if last is None or last.counts != _count_events():
            return None
        return last

    def examine(self) -> Examination:
        """Examines everything."""
        self._last = None
        counts = _count_events()
        is_quiet = self.is_quiet()  # first, because a thread may change a setting and then end
        shell = self._host.ipython
        found = Examination(modules.collect(self._host.namespace, shell), ambient.capture(shell), counts)
        if is_quiet and not capture_errors and all(map(_is_data, found.entries)):
            self._last = found
        return found

    def renew(self, last: Examination) -> Examination:
        """Returns a current examination with the parts that the kernel itself changes, such as the history."""
        return last._replace(settings=ambient.renew(last.settings, self._host.ipython))
