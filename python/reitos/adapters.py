"""Adapters: how to save the objects of a library for which the general rules are not enough.

    adapter = Adapter("mylib", tested="2.1")

    @adapter.reducer("mylib.core.Index")
    def reduce_index(index):
        return mylib.from_bytes, (index.to_bytes(),)

An adapter is active from its creation. REITOS's own are the modules of `reitos.state.adapters`, each named
after a top-level package, and are loaded when that package is. So is an entry point of the group
`reitos.adapters` that has the package's name. Restore functions are stored by module and name, so they must
stay importable. Everything here runs on the kernel's main thread, except that on_import() callbacks run in the
thread that imports.
"""

from __future__ import annotations

import fnmatch
import functools
import importlib
import importlib.metadata
import os
import re
import sys
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, TypeVar

from reitos import import_hooks
from reitos.state.common.errors import Unsaveable, capture_setting
from reitos.state.common.reflection import MRO, class_name

__all__ = ["Adapter", "Unsaveable"]

BUILT_IN = "reitos.state.adapters"
ENTRY_POINTS = "reitos.adapters"
NAMESPACE_MEMBERS = {"google": "google.auth"}  # the import of a namespace package calls no hook
Function = TypeVar("Function", bound=Callable[..., Any])


class Rule(NamedTuple):
    """How an adapter saves the instances of a class. `kind` is the name of the method that registered it."""

    adapter: Adapter
    kind: str
    function: Callable[..., Any]

    def apply(self, *args: Any) -> Any:
        """Calls the function. Adapters use private names, so an error names a version that was not tested."""
        try:
            return self.function(*args)
        except (Unsaveable, KeyboardInterrupt):  # an abandoned save is both an interrupt and an Exception
            raise
        except Exception as error:
            if version := self.adapter.untested_version():
                raise Unsaveable(f"the adapter for {self.adapter.package} {self.adapter.tested} does not work "
                                 f"with version {version} ({type(error).__name__}: {error})") from error
            raise


_adapters: list[Adapter] = []
_rules: dict[str, Rule] = {}  # by qualified class name; the latest registration wins
_vouched: set[str] = set()
# Glob patterns. Python 3.14 sets ast._Unparser on the first ast.unparse(), which the kernel itself calls.
_process_state: list[str] = ["ast._Unparser"]


class Adapter:
    """The rules for the top-level package `package`. `tested` is its newest version that they were tested with.

    A class is named by its `__module__` and `__qualname__`, joined by a dot. A rule also covers subclasses.
    """

    def __init__(self, package: str, *, tested: str | None = None) -> None:
        self.package, self.tested = package, tested
        self.flushers: list[Callable[[], object]] = []
        self._rules: dict[str, Rule] = {}
        self._vouched: set[str] = set()
        self.states: dict[str, tuple[Callable[[], Any], Callable[[Any], object]]] = {}
        _adapters.append(self)

    def untested_version(self) -> str | None:
        """The version of the imported library, if it differs from `tested` in the parts that `tested` gives."""
        module = sys.modules.get(self.package)
        version = vars(module).get("__version__") if module else None
        if self.tested is None or not isinstance(version, str):
            return None
        tested = re.findall(r"\d+", self.tested)
        return None if re.findall(r"\d+", version)[:len(tested)] == tested else version

    def reducer(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function that returns what `__reduce__()` would, or raises Unsaveable with the reason.

        It must not change the object, and should return equal values for an unchanged object.
        """
        return self._rule("reducer", classes)

    def attributes(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function that returns the attributes to save. A restore runs no constructor."""
        return self._rule("attributes", classes)

    def vouch(self, *classes: str) -> None:
        """Declares that these native classes' own reducers are complete. `module.*` covers a whole package."""
        self._vouched.update(classes)
        _vouched.update(classes)

    def process_state(self, *paths: str) -> None:
        """Declares that these modules or attributes describe the process. Changes to them are not saved.

        A path covers everything beneath it, and `*` stands for any text.
        """
        _process_state.extend(pattern for path in paths for pattern in (path, f"{path}.*"))

    def on_import(self, module: str) -> Callable[[Function], Function]:
        """Decorates a function that is called with `module` as the last step of its import.

        If it raises, the import still succeeds, and the next restore reports the error.
        """

        def register(function: Function) -> Function:
            name = f"the adapter for {module}"  # the package's own entry is cleared by _load()
            import_hooks.when_imported(module, functools.partial(capture_setting, name, function))
            return function

        return register

    def before_save(self, function: Function) -> Function:
        """Decorates a function without arguments that is called before each save, to flush open files."""
        self.flushers.append(function)
        return function

    def library_state(self, name: str, restore: Callable[[Any], object]) -> Callable[[Function], Function]:
        """Decorates a function that returns an object that the library holds in native code, or None.

        Each save includes the object. A restore passes it to `restore`, or None to reset the library.
        """

        def register(function: Function) -> Function:
            self.states[name] = function, restore
            return function

        return register

    def _rule(self, kind: str, classes: tuple[str, ...]) -> Callable[[Function], Function]:
        def register(function: Function) -> Function:
            rules = dict.fromkeys(classes, Rule(self, kind, function))
            self._rules.update(rules)
            _rules.update(rules)
            return function

        return register


@Adapter("reitos").reducer("reitos.adapters.Adapter")
def _reduce_adapter(adapter: Adapter) -> tuple[Any, ...]:
    """An adapter that a cell has created is active again after a restore."""
    return Adapter, (adapter.package,), dict(vars(adapter)), None, None, _activate


def _activate(adapter: Adapter, attributes: dict[str, Any]) -> None:
    vars(adapter).update(attributes)
    _rules.update(adapter._rules)
    _vouched.update(adapter._vouched)


@functools.cache
def _built_in_packages() -> frozenset[str]:
    files = os.listdir(os.path.join(os.path.dirname(__file__), *BUILT_IN.split(".")[1:]))
    return frozenset(file[:-3] for file in files if file.endswith(".py") and not file.startswith("_"))


def built_in(package: str) -> Any:
    """The module of REITOS's adapter for the package."""
    name = f"{BUILT_IN}.{package}"
    return sys.modules.get(name) or importlib.import_module(name)


def _load(package: str) -> None:
    if package in _built_in_packages():
        importlib.import_module(f"{BUILT_IN}.{package}")


def _load_after_import(package: str, module: object) -> None:
    capture_setting(package, _load, package)


@functools.cache
def install() -> None:
    """From now on, loads each library's adapter when the library is imported."""
    for package in _built_in_packages():
        module = NAMESPACE_MEMBERS.get(package, package)
        import_hooks.when_imported(module, functools.partial(_load_after_import, package))
    import_hooks.before_search(_on_search)


def _on_search(module: str) -> None:
    """Reading the entry points takes tens of milliseconds, so it waits for the first import of a library."""
    package = module.partition(".")[0]
    if package != "reitos" and package not in sys.stdlib_module_names:
        capture_setting("installed adapters", _watch_entry_points)


@functools.cache
def _watch_entry_points() -> None:
    for entry in importlib.metadata.entry_points(group=ENTRY_POINTS):
        import_hooks.when_imported(entry.name, functools.partial(_load_entry_point, entry))


def _load_entry_point(entry: importlib.metadata.EntryPoint, module: object) -> None:
    capture_setting(f"the adapter {entry.value}", entry.load)


def rule_for(cls: type) -> Rule | None:
    """The rule for this very class, not for a base."""
    module, name = class_name(cls)
    _load(str(module).partition(".")[0])
    return _rules.get(f"{module}.{name}")


def is_vouched_for(cls: type) -> bool:
    """Whether an adapter saves the class or vouches for it."""
    if any(rule_for(base) for base in MRO(cls)):
        return True
    module, name = class_name(cls)
    return not _vouched.isdisjoint((f"{module}.{name}", f"{str(module).partition('.')[0]}.*"))


def is_process_state(path: str) -> bool:
    _load(path.partition(".")[0])
    return any(fnmatch.fnmatchcase(path, pattern) for pattern in _process_state)


def library_states() -> Iterator[tuple[str, str, Callable[[], Any], Callable[[Any], object]]]:
    """(package, name, function, restore) for each function that library_state() has registered."""
    return ((adapter.package, name, *pair) for adapter in _adapters for name, pair in adapter.states.items())


def flushers() -> Iterator[tuple[str, Callable[[], object]]]:
    """(package, function) for each function that before_save() has registered."""
    return ((adapter.package, flush) for adapter in _adapters for flush in adapter.flushers)
