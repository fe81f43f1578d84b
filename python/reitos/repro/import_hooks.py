"""Calls functions when libraries are imported, so that a notebook loads only those that it uses."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

Hook = Callable[[Any], None]


class ImportHooks:
    """A finder for sys.meta_path. Each hook runs once, after its module has been executed."""

    def __init__(self) -> None:
        self._hooks: dict[str, list[Hook]] = {}

    def add(self, name: str, hook: Hook) -> None:
        if name in sys.modules:
            hook(sys.modules[name])
        else:
            self._hooks.setdefault(name, []).append(hook)

    def find_spec(self, name: str, path: Any, target: Any = None) -> Any:
        if name not in self._hooks:
            return None
        specs = (finder.find_spec(name, path, target) for finder in sys.meta_path
                 if finder is not self and hasattr(finder, "find_spec"))
        spec: Any = next(filter(None, specs), None)
        if spec is not None and spec.loader is not None:
            execute = spec.loader.exec_module

            def exec_module(module: Any) -> None:
                execute(module)
                # Libraries may replace themselves in sys.modules.
                for hook in self._hooks.pop(module.__name__, ()):
                    hook(sys.modules[module.__name__])

            spec.loader.exec_module = exec_module
        return spec
