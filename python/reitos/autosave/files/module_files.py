"""Finds the files of the imported modules, which are inputs of a run even if no audit event names them."""

from __future__ import annotations

import os
import pathlib
import sys
from collections.abc import Iterator

# The folders of the standard library and of this package.
NOT_USERS_CODE = os.path.dirname(os.__file__) + os.sep, str(pathlib.PurePath(__file__).parents[2]) + os.sep


def is_users_code(path: str) -> bool:
    """Returns whether a module's file belongs to neither Python, REITOS nor an installed package."""
    return "-packages/" not in path and not path.startswith(NOT_USERS_CODE)


def imported() -> Iterator[tuple[str, str]]:
    """Yields the top-level package and the file of each module, except for the main module and ours."""
    for name, module in list(sys.modules.items()):
        if type(module) is not type(sys):  # a lazy module would load when it is inspected
            continue
        package = name.partition(".")[0]
        path = vars(module).get("__file__")
        if isinstance(path, str) and package not in ("reitos", "__main__"):
            yield package, path
