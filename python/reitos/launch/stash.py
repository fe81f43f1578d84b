"""Hides preloaded modules, and hands each one over when a kernel first imports it."""

from __future__ import annotations

import importlib.util
import os
import sys
import warnings
from collections.abc import Collection
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from reitos.launch.package import FOLDER
from reitos.launch.threads import NativeThreads, native_libraries, native_threads
from reitos.launch.variables import differing, fixed_library_variables

REIMPORT = os.path.join(FOLDER, "patches", "reimport.py")


class Group:
    """What the import of one module of the preload list brought."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self.absent: set[str] = set()  # optional packages that it looked for in vain
        self.filters: list[Any] = []
        self.natives: list[NativeThreads] = []
        self.environ: dict[str, str] = {}


class StashLoader:
    """Hands over a module that is loaded already; else as its own loader."""

    def __init__(self, stash: Stash, module: Any) -> None:
        self.stash, self.module = stash, module
        self.spec = module.__spec__

    def __getattr__(self, name: str) -> Any:
        return getattr(self.spec.loader, name)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        self.stash.restore(spec.name)
        return self.module

    def exec_module(self, module: ModuleType) -> None:
        module.__spec__ = self.spec


class Stash:
    """Modules imported ahead, invisible until user code imports them.

    As a finder it stands first in sys.meta_path. A module is handed over only where a plain import
    would find the same file, unchanged. The first import of a module of the preload list gives back
    all that its import brought; the import of another one (a dependency) its own package. Once a
    package has been replaced on disk, those that are still hidden are imported again.
    """

    def __init__(self) -> None:
        self.hidden: dict[str, Any] = {}
        self.packages: dict[str, set[str]] = {}  # names of modules by the first part of theirs
        self.groups: dict[str, Group] = {}
        self.files: dict[str, tuple[int, int] | None] = {}
        self.touched: set[str] = set()
        self.sought: set[str] = set()  # top-level names
        self.basis: dict[str, str] = {}
        self.discarded: dict[str, ModuleType] = {}  # kept alive, so that their finalizers do not run
        self.reimport: Any = None

    # -- in the zygote --

    def load(self, name: str) -> None:
        """Imports `name`. Its group includes those of earlier ones that it imports."""
        modules, filters = set(sys.modules), list(warnings.filters)
        libraries, environ = native_libraries(), dict(os.environ)
        self.touched, self.sought = set(), set()
        __import__(name)
        group = self.groups[name] = Group()
        for other in self.touched & self.groups.keys():
            self.merge(group, self.groups[other])
        group.names |= set(sys.modules) - modules
        group.absent |= {n for n in self.sought - sys.modules.keys()
                         if not is_standard(n) and self.plain_spec(n, None, None) is None}
        group.filters = [f for f in warnings.filters if f not in filters] + group.filters
        group.natives += filter(None, map(native_threads, native_libraries() - libraries))
        group.environ.update((k, v) for k, v in os.environ.items() if k not in environ)
        for variable in group.environ:
            os.environ.pop(variable, None)

    @staticmethod
    def merge(group: Group, other: Group) -> None:
        group.names |= other.names
        group.absent |= other.absent
        group.filters += other.filters
        group.natives += other.natives
        group.environ.update(other.environ)

    def hide(self, names: list[str], filters: list[Any]) -> None:
        """Takes modules out of sys.modules and out of the packages that stay."""
        for name in names:
            self.hidden[name] = sys.modules.pop(name)
            self.packages.setdefault(name.partition(".")[0], set()).add(name)
        for name in names:
            parent, _, child = name.rpartition(".")
            owner = sys.modules.get(parent)
            if owner is not None and vars(owner).get(child) is self.hidden[name]:
                delattr(owner, child)
            if not parent:
                self.files[name] = file_identity(self.hidden[name])
        set_filters(filters)

    # -- in the kernel --

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if "." not in name:
            self.sought.add(name)
        if name in self.hidden and "." not in name and self.is_outdated(name):
            self.discard()
        if name in self.discarded:
            return self.reimport.find_spec(name, path)
        module = self.hidden.get(name)
        if module is None or getattr(module, "__spec__", None) is None:
            return None
        own = module.__spec__
        if "." not in name:
            found = self.plain_spec(name, path, target)
            if found is None or found.origin != own.origin:
                return None
        loader: Any = StashLoader(self, module)
        spec = importlib.util.spec_from_loader(name, loader, origin=own.origin, is_package=False)
        assert spec
        spec.submodule_search_locations = own.submodule_search_locations
        spec.has_location, spec.cached = own.has_location, own.cached
        return spec

    def plain_spec(self, name: str, path: Any, target: ModuleType | None) -> ModuleSpec | None:
        for finder in sys.meta_path:
            if finder is not self and hasattr(finder, "find_spec"):
                spec = finder.find_spec(name, path, target)
                if spec is not None:
                    return spec
        return None

    def restore(self, name: str) -> None:
        top = name.partition(".")[0]
        self.touched |= {name, top}
        group = self.groups.get(name) or self.groups.get(top)
        if group is None or name in self.hidden and name not in group.names:
            names: Collection[str] = self.packages.get(top, ())
        else:
            names = group.names
        names = sorted(n for n in names if n in self.hidden)
        for n in names:
            sys.modules.setdefault(n, self.hidden[n])
        for n in names:
            parent, _, child = n.rpartition(".")
            # A package may have rebound the name: torch.autograd.gradcheck is a function.
            if parent in sys.modules and child not in vars(sys.modules[parent]):
                setattr(sys.modules[parent], child, self.hidden[n])
        for n in names:
            del self.hidden[n]
        self.unbind(set(names))
        if group:
            set_filters(group.filters + [f for f in warnings.filters if f not in group.filters])
            for variable, value in group.environ.items():
                os.environ.setdefault(variable, value)
            self.apply_environment(group)

    def unbind(self, given: set[str]) -> None:
        """Modules that only others have imported are no attributes of their package yet: NumPy, for one,
        imports numpy.random when that is asked for."""
        for n, module in self.hidden.items():
            parent, _, child = n.rpartition(".")
            if parent in given and vars(sys.modules[parent]).get(child) is module:
                delattr(sys.modules[parent], child)

    def is_outdated(self, name: str) -> bool:
        """Whether importing it would hand over a package that was upgraded, removed or shadowed, or one that
        has missed an optional dependency which is there now."""
        group = self.groups.get(name)
        for owner, other in self.groups.items():
            if owner.partition(".")[0] == name and any(self.plain_spec(n, None, None) for n in other.absent):
                return True
        for n in {name, *(group.names if group else ())} & self.files.keys() & self.hidden.keys():
            spec = getattr(self.hidden[n], "__spec__", None)
            if self.files[n] is None or spec is None or spec.name != n or is_standard(n):
                continue
            found = self.plain_spec(n, None, None)
            if file_identity(self.hidden[n]) != self.files[n] or found and found.origin != spec.origin:
                return True
        return False

    def discard(self) -> None:
        """All hidden packages go, because any of them may refer to the one that has changed."""
        if self.reimport is None:
            spec = importlib.util.spec_from_file_location("reimport", REIMPORT)
            assert spec and spec.loader
            self.reimport = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(self.reimport)
        for top, names in self.packages.items():
            if top in self.hidden and not is_standard(top) and top != "__mp_main__":
                self.discarded.update((n, self.hidden.pop(n)) for n in names if n in self.hidden)

    def apply_environment(self, group: Group) -> None:
        late = differing(self.basis, fixed_library_variables(os.environ))
        if late:
            warnings.warn(f"{', '.join(late)}: set too late, numeric libraries are loaded when the kernel "
                          "starts. Set it in the kernelspec or in the daemon's environment.")
        for native in group.natives:
            native.apply()


def is_standard(name: str) -> bool:
    return name in getattr(sys, "stdlib_module_names", sys.builtin_module_names)


def file_identity(module: Any) -> tuple[int, int] | None:
    try:
        st = os.stat(module.__file__)
        return st.st_ino, st.st_mtime_ns
    except (OSError, TypeError, AttributeError):
        return None


def set_filters(filters: list[Any]) -> None:
    warnings.filters[:] = filters  # type: ignore[index]
    mutated = getattr(warnings, "_filters_mutated", None) or getattr(
        warnings, "_filters_mutated_lock_held", None)
    if mutated:
        try:
            mutated()
        except RuntimeError:  # Python 3.14 wants its lock held
            with warnings._lock:  # type: ignore[attr-defined]
                mutated()


def stash_module(name: str) -> ModuleType | None:
    finder = sys.meta_path[0]
    return finder.hidden.get(name) if isinstance(finder, Stash) else None
