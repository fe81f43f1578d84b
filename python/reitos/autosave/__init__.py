"""Savepoints inside long cells, and continuing a cell from one (docs/internals/design.md).

A cell runs unchanged until a save is due. It is then stopped between two iterations of a loop, and its frames
are saved with its variables. To continue, they are re-entered from source. service.py connects the packages to
a host, and ARCHITECTURE.md shows their order.

This code runs inside the user's program, and must not disturb it:

- Our threads do not parse, compile or import. The timer asks the main thread to do that, which
  tests/saving/autosave/test_harmless.py checks.
- Parse with analysis/parsing.py, and hide warnings with analysis/own_warnings.py.
- Within a save, wait with state/common/waiting.py, so that all waits share one limit.
- Read the program's files with state/common/locked_files.py, which keeps its POSIX locks.
"""

from reitos.state.frames import NotResumable

__all__ = ["NotResumable"]
