"""Selects local variables that a frame no longer needs, but that a correction to its code might read."""

from __future__ import annotations

import builtins
import sys
import types
from typing import Any

from reitos.state.common.user_code import Owner, owner_of_file
from reitos.state.process import ambient, credentials

ITEMS_MAX = 2000  # in all containers of a value
BYTES_MAX = 64 << 10  # of one string or array
SCALARS = type(None), bool, int, float, complex, range
RECORDS = {"argparse.Namespace", "types.SimpleNamespace"}
PATHS = {"PosixPath", "PurePosixPath"}
SIMILARITY_MIN = 0.6


def _is_small(name: str, value: Any) -> bool:
    """It consists of built-in data, which can always be saved, and holds no credential."""
    todo, count = [(name, value)], 0
    while todo:
        name, value = todo.pop()
        kind = type(value)
        qualified = f"{kind.__module__}.{kind.__name__}"
        if qualified in RECORDS:
            value, kind = vars(value), dict
        if kind in (list, tuple, set, frozenset, dict):
            count += len(value) + 1
            if count > ITEMS_MAX:
                return False
            todo += ((name, item) for item in value)
            if kind is dict:
                todo += ((key if type(key) is str else name, item) for key, item in value.items())
        elif kind is str:
            if len(value) > BYTES_MAX or credentials.is_withheld(name.upper(), value):
                return False
        elif qualified == "numpy.ndarray":
            if value.base is not None or value.dtype.hasobject or value.nbytes > BYTES_MAX:
                return False
        elif kind not in SCALARS and not (qualified.startswith("pathlib.") and kind.__name__ in PATHS):
            return False
    return True


def _is_library(value: object) -> bool:
    return type(value) is types.ModuleType and sys.modules.get(value.__name__) is value


def select(frame: types.FrameType, dead: dict[str, Any], read: set[str]) -> set[str]:
    """Those that cost little, and those that resemble an undefined name which the frame will read.

    read: the global variables that the rest of its code may read.
    """
    # An excluded value must not be saved, and nobody corrects a library's code.
    if ambient.excluded or owner_of_file(frame.f_code.co_filename) is Owner.LIBRARY:
        return set()
    found = {name for name, value in dead.items() if _is_library(value) or _is_small(name, value)}
    for typo in read - frame.f_globals.keys() - vars(builtins).keys():
        import difflib  # a plain kernel starts without it
        found.update(difflib.get_close_matches(typo, dead, 2, SIMILARITY_MIN))
    return found
