"""The modules that variables need when they are taken out of a version.

The user's own modules are also looked for where the notebook found them. One that is imported only for the
variables gets the values that it had in the version. One that this process had already is never changed; its
differences are reported. So are edited files, and the attributes that the notebook had replaced in libraries.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import importlib.util
import os
import sys
import types
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.state.common.restored import abridged, shown
from reitos.state.objects.fingerprint import Fingerprint
from reitos.state.process import computed_defaults, modules


def import_submodules(namespace: dict[str, Any], paths: Iterable[tuple[str, ...]]) -> None:
    """`import a.b` binds only `a`, which need not import `b`."""
    for first, *attributes in paths:
        value = namespace.get(first)
        for attribute in attributes:
            if type(value) is not types.ModuleType or "__path__" not in vars(value):
                break
            name = f"{value.__name__}.{attribute}"
            if attribute not in vars(value) and importlib.util.find_spec(name):
                importlib.import_module(name)
            value = vars(value).get(attribute)


class SavedModules:
    """`ambient` is the version's state of the process. `folder` has the notebook or script now.

    `imported` names the modules that this process had before its first attempt, and defaults to all it has.
    """

    def __init__(self, ambient: dict[str, Any], folder: str | None, imported: set[str] | None) -> None:
        self._sums: dict[str, int | None] = ambient.get("own_modules", {})
        self._imported_before = imported or set(sys.modules)
        self._differing: list[str] = []
        cwd = ambient.get("folder", "")
        added = [os.path.join(cwd, entry) for entry in ambient.get("path", ())]
        for file in ambient.get("elsewhere", {}).values():
            added.append(os.path.dirname(file.removesuffix("/__init__.py")))
        self._folders = [entry for entry in dict.fromkeys([folder, cwd, *added])
                         if entry and self._has_own_module(entry)]

    def _has_own_module(self, folder: str) -> bool:
        paths = [os.path.join(folder, name) for name in modules.top_level(self._sums)]
        return any(os.path.isdir(path) or os.path.isfile(path + ".py") for path in paths)

    @contextlib.contextmanager
    def searched(self) -> Iterator[None]:
        added = [folder for folder in self._folders if folder not in sys.path]
        sys.path += added
        try:
            yield
        finally:
            sys.path[:] = [entry for entry in sys.path if entry not in added]

    def is_own(self, module: object) -> bool:
        """Unlike user_code.is_own_module(), this asks about the process that has saved the version."""
        return module in self._sums

    def _module_of(self, segment: str) -> str | None:
        """The user's module that has the variable, such as helpers.Base.count."""
        if " " in segment:
            return None
        owners = [module for module in self._sums if segment.startswith(module + ".")]
        return max(owners, key=len, default=None)

    def variables(self, segments: Iterable[str], used: set[str]) -> list[str]:
        """Those that code from the `used` modules may read."""
        if used.isdisjoint(self._sums):
            return []
        return [name for name in segments if self._module_of(name) in sys.modules and shown(name)]

    def apply(self, segment: str, value: object) -> None:
        module = self._module_of(segment)
        assert module is not None
        if computed_defaults.STEP in segment:
            if module not in self._imported_before:
                computed_defaults.write(sys.modules[module], segment.removeprefix(module + "."), value)
            return
        *path, attribute = segment.removeprefix(module + ".").split(".")
        try:
            holder = functools.reduce(getattr, path, sys.modules[module])
            if module not in self._imported_before:
                setattr(holder, attribute, value)
            elif Fingerprint("", getattr(holder, attribute)).tables() != Fingerprint("", value).tables():
                self._differing.append(segment)
        except AttributeError:
            self._differing.append(segment)

    def describe(self, segments: Iterable[str], used: set[str]) -> list[str]:
        notes = []
        if not used.isdisjoint(self._sums):
            loaded = {name: sys.modules[name] for name in self._sums if name in sys.modules}
            if edited := [name for name in loaded if modules.sum_of(loaded[name]) != self._sums[name]]:
                notes.append(f"These modules differ from those that the version used: {abridged(edited)}.")
        packages = modules.top_level(used)
        patched = [name for name in segments if "." in name and " " not in name and shown(name)
                   and name.partition(".")[0] in packages and self._module_of(name) is None]
        if differing := sorted([*self._differing, *patched]):
            notes.append(f"These had other values in the version, and were not set: {abridged(differing)}.")
        return notes
