"""The file names under which IPython compiled cells, for tracebacks and inspect.getsource().

Only a cell that defines code can be referred to after a restore. Leaving the others out keeps the cost
of a save from growing with every cell that has run.
"""

from __future__ import annotations

import itertools
import linecache
import re
from collections.abc import Sequence
from typing import Any

DEFINES_CODE = re.compile(r"def\b|class\b|lambda\b")  # also in a magic's body, where "\n" precedes it

_defining: dict[str, int] = {}  # execution counts by file name, in order
_examined = 0  # entries of IPython's map, which only grows


def _take_new(files: dict[str, Any]) -> list[tuple[str, Any]]:
    """Returns the entries that IPython's map has gained since the last call."""
    global _examined
    new = len(files) - _examined if len(files) >= _examined else len(files)
    _examined = len(files)
    return list(itertools.islice(reversed(files.items()), new))[::-1]


def _find_input(source: str, inputs: Sequence[object]) -> int | None:
    """Returns the execution count of the last cell with this source."""
    lines = source.rstrip().splitlines()
    for count in reversed(range(len(inputs))):
        if str(inputs[count]).rstrip().splitlines() == lines:
            return count
    return None


def _capture_by_source(inputs: Sequence[object]) -> dict[str, int]:
    """Maps file names to execution counts under IPython 7, which records only the lines of each file."""
    for name, (_, _, lines, _) in _take_new(getattr(linecache, "_ipython_cache", {})):
        source = "".join(lines)
        if DEFINES_CODE.search(source) and (count := _find_input(source, inputs)):
            _defining[name] = count
    return dict(_defining)


def capture(shell: Any) -> dict[str, int]:
    """Maps file names to execution counts."""
    files, inputs = getattr(shell.compile, "_filename_map", None), shell.user_ns.get("_ih", ())
    if files is None:
        return _capture_by_source(inputs)
    for name, count in _take_new(files):
        if count >= len(inputs) or DEFINES_CODE.search(str(inputs[count])):
            _defining[name] = count
    return {name: files[name] for name in _defining if name in files}


def restore(shell: Any, files: dict[str, int], inputs: Sequence[str]) -> None:
    """Makes the sources of the cells that capture() has listed available under their file names."""
    counts = getattr(shell.compile, "_filename_map", _defining)
    for name, count in files.items():
        if count < len(inputs):
            linecache.cache[name] = len(inputs[count]), None, inputs[count].splitlines(True), name
            counts[name] = count
