"""Finds the files of the imported modules, which are inputs of a run even if no audit event names them."""

from __future__ import annotations

import sys
from collections.abc import Iterator


def imported() -> Iterator[tuple[str, str]]:
    """Yields the top-level package and the file of each module, except for the main module and ours."""
    for name, module in list(sys.modules.items()):
        if type(module) is not type(sys):  # a lazy module would load when it is inspected
            continue
        package = name.partition(".")[0]
        path = vars(module).get("__file__")
        if isinstance(path, str) and package not in ("reitos", "__main__"):
            yield package, path
