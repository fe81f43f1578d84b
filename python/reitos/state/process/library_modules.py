"""Modules that a library has loaded by their paths, and must load itself after a restore.

Such a library keeps a record of each module, and may give it arguments. An ordinary import would bypass both.
The library's adapter therefore notes how each module was loaded, and every version stores these notes. After a
restore, the first import of the module calls load_module() of that adapter. If that raises, the import fails.

The modules count as the library's, so their variables are not saved as those of the user's modules are.
"""

from __future__ import annotations

from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from reitos import adapters
from reitos.patches import import_hooks
from reitos.state.common.user_code import loaded_by_libraries

Origin = tuple[str, dict[str, Any]]  # the adapter's package, and plain arguments for its load_module()


class LibraryLoader:
    """Hands the import system a module that its library has already executed."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        package, arguments = loaded_by_libraries[spec.name]
        module: ModuleType = adapters.built_in(package).load_module(spec.name, **arguments)
        self._own_spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        module.__spec__ = self._own_spec  # the import system has replaced it


def note(name: str, package: str, **arguments: Any) -> None:
    """Records that the library `package` is about to load a module. For any thread."""
    loaded_by_libraries[name] = package, arguments


def capture() -> dict[str, Origin] | None:
    return dict(loaded_by_libraries) or None


def restore(origins: dict[str, Origin]) -> None:
    """Makes each of these modules importable. One that this process has loaded keeps its own origin."""
    for name, origin in origins.items():
        loaded_by_libraries.setdefault(name, origin)
        import_hooks.set_loader(name, LibraryLoader())  # type: ignore[arg-type]
