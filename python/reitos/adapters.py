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

An adapter is off for the rest of the process once the user has disabled it, or once a name that it needs is
missing. It then patches nothing more, and its library's objects follow the general rules. Its restore functions
and its declarations of process state remain.
"""

from __future__ import annotations

import fnmatch
import functools
import importlib
import importlib.machinery
import operator
import os
import re
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from reitos import distributions
from reitos.patches import import_hooks, patching
from reitos.state.common.errors import Unsaveable, capture_setting
from reitos.state.common.reflection import MRO, class_name
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

__all__ = ["Adapter", "Unsaveable"]

BUILT_IN = "reitos.state.adapters"
ENTRY_POINTS = "reitos.adapters"
DISABLED = "REITOS_DISABLE_ADAPTERS"  # a comma-separated list of packages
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
                library = f"{self.adapter.package} {self.adapter.tested_range()}"
                raise Unsaveable(stored_reason("unsaved-adapter-failed", library=library, version=version,
                                               kind=type(error).__name__, error=error)) from error
            raise


_adapters: list[Adapter] = []
_rules: dict[str, Rule] = {}  # by qualified class name; the latest registration wins
_vouched: dict[str, Adapter] = {}
_off: set[str] = set()  # packages
# Glob patterns. Python 3.14 sets ast._Unparser on the first ast.unparse(), which the kernel itself calls.
_process_state: list[str] = ["ast._Unparser"]


class Adapter:
    """The rules for the top-level package `package`, which were tested with its versions `oldest` to `tested`.

    With `guards_secrets`, the classes of its rules are not saved at all while the adapter is off.
    A class is named by its `__module__` and `__qualname__`, joined by a dot. A rule also covers subclasses.
    """

    def __init__(self, package: str, *, tested: str | None = None, oldest: str | None = None,
                 guards_secrets: bool = False) -> None:
        self.package, self.tested, self.oldest = package, tested, oldest
        self.guards_secrets = guards_secrets
        self.flushers: list[Callable[[], object]] = []
        self._rules: dict[str, Rule] = {}
        self._vouched: set[str] = set()
        self._settings: list[str] = []
        self.states: dict[str, tuple[Callable[[], Any], Callable[[Any], object]]] = {}
        _adapters.append(self)

    def untested_version(self) -> str | None:
        """The version of the imported library, if it is outside the tested range. "2.1" includes 2.1.3."""
        version = _version_of(self.package)
        if self.tested is None or version is None:
            return None
        oldest, newest, found = map(_numbers, (self.oldest or self.tested, self.tested, version))
        if oldest <= found[:len(oldest)] and found[:len(newest)] <= newest:
            return None
        return version

    def tested_range(self) -> str:
        """Returns "2.1", "1.4 to 2.1", or an empty string if no version is declared."""
        if self.oldest and self.oldest != self.tested:
            return f"{self.oldest} to {self.tested}"
        return self.tested or ""

    def is_active(self) -> bool:
        """Returns False once the user has disabled the adapter, or it has stepped aside."""
        if self.package in disabled_packages():
            _off.add(self.package)
        return self.package not in _off

    def needs(self, module: str, *names: str) -> None:
        """Declares private names of `module`, such as "Run._step". Call it before on_import().

        If the module or a name is missing when the library is imported, the adapter steps aside with a notice.
        """
        if _is_missing(module):
            self._step_aside(module)
        else:
            import_hooks.when_imported(module, functools.partial(self._check_names, module, names))

    def _check_names(self, module_name: str, names: tuple[str, ...], module: object) -> None:
        for name in names:
            try:
                operator.attrgetter(name)(module)
            except Exception:  # a lazy module may raise anything
                self._step_aside(f"{module_name}.{name}")

    def _step_aside(self, missing: str) -> None:
        if not self.is_active():
            return
        _off.add(self.package)
        library = f"{self.package} {_version_of(self.package) or ''}".rstrip()
        tested = f" (tested: {self.tested_range()})" if self.tested else ""
        patching.notify(f"The adapter for {self.package} is off, because {library} has no {missing}{tested}. "
                        "The library works as usual, but some of its objects may not be saved.")

    def patch(self, target: str, reason: str) -> patching.Patch:
        """Declares a change to the library. An on_import() function installs it with the result.

        Raises RuntimeError in a cell or script: a restore installs patches by importing their module.
        """
        if sys._getframe(1).f_globals.get("__name__") == "__main__":
            raise RuntimeError("a patch that a cell declares would be missing after a restore; put the adapter "
                               "in a module, and import that")
        return patching.Patch(target, reason, self.package)

    def reducer(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function that returns what `__reduce__()` would, or raises Unsaveable with the reason.

        It must not change the object, and should return equal values for an unchanged object.
        """
        return self._rule("reducer", classes)

    def attributes(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function that returns the attributes to save. A restore runs no constructor."""
        return self._rule("attributes", classes)

    def from_buffer(self, cls: str, arguments: Callable[[Any], tuple[Any, ...]]) -> None:
        """Declares that a native class has no state but its constructor's arguments and its writable buffer.

        `arguments` reads the former from an instance. Subclasses are not covered.
        """
        self._rule("from_buffer", (cls,))(arguments)

    def vouch(self, *classes: str) -> None:
        """Declares that these native classes' own reducers are complete. `module.*` covers a whole package."""
        self._vouched.update(classes)
        _vouched.update(dict.fromkeys(classes, self))

    def process_state(self, *paths: str) -> None:
        """Declares that these modules or attributes describe the process. Changes to them are not saved.

        A path covers everything beneath it, and `*` stands for any text.
        """
        _process_state.extend(pattern for path in paths for pattern in (path, f"{path}.*"))

    def settings(self, *paths: str) -> None:
        """Declares that these functions only change a setting, so that a restore may repeat their calls.

        A path starts with the module through which a cell reaches the function, and `*` stands for any text.
        """
        self._settings += paths

    def on_import(self, module: str) -> Callable[[Function], Function]:
        """Decorates a function that is called with `module` as the last step of its import.

        If it raises, the import still succeeds, and the next restore reports the error.
        """

        def register(function: Function) -> Function:
            name = f"the adapter for {module}"  # the package's own entry is cleared by _load()

            def call_if_active(imported: object) -> None:
                if self.is_active():
                    capture_setting(name, function, imported)

            import_hooks.when_imported(module, call_if_active)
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
    _vouched.update(dict.fromkeys(adapter._vouched, adapter))


def disabled_packages() -> list[str]:
    return os.environ.get(DISABLED, "").replace(",", " ").split()


def _version_of(package: str) -> str | None:
    module = sys.modules.get(package)
    version = vars(module).get("__version__") if module else None
    return str(version) if isinstance(version, str) else None


def _numbers(version: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", version)]


def _is_missing(module: str) -> bool:
    """Whether an imported package certainly lacks this module. Nothing is imported to find that out."""
    top, *parts = module.split(".")
    if module in sys.modules or top not in sys.modules:
        return False
    name, folders = top, getattr(sys.modules[top], "__path__", None)
    for part in parts:
        name = f"{name}.{part}"
        if name in sys.modules:
            folders = getattr(sys.modules[name], "__path__", None)
            continue
        if not folders:  # a native module may create its submodules later
            return False
        spec = importlib.machinery.PathFinder.find_spec(part, list(folders))
        if spec is None:
            return True
        folders = spec.submodule_search_locations
    return False


@functools.cache
def built_in_packages() -> frozenset[str]:
    files = os.listdir(os.path.join(os.path.dirname(__file__), *BUILT_IN.split(".")[1:]))
    return frozenset(file[:-3] for file in files if file.endswith(".py") and not file.startswith("_"))


def built_in(package: str) -> Any:
    """The module of REITOS's adapter for the package."""
    name = f"{BUILT_IN}.{package}"
    return sys.modules.get(name) or importlib.import_module(name)


def _load(package: str) -> None:
    if package in built_in_packages():
        importlib.import_module(f"{BUILT_IN}.{package}")


def _load_after_import(package: str, module: object) -> None:
    capture_setting(package, _load, package)


@functools.cache
def install() -> None:
    """From now on, loads each library's adapter when the library is imported."""
    for package in built_in_packages():
        module = NAMESPACE_MEMBERS.get(package, package)
        import_hooks.when_imported(module, functools.partial(_load_after_import, package))
    import_hooks.before_search(_on_search)


def _on_search(module: str) -> None:
    """Reading the entry points takes milliseconds, so it waits for the first import of a library."""
    package = module.partition(".")[0]
    if package != "reitos" and package not in sys.stdlib_module_names:
        capture_setting("installed adapters", _watch_entry_points)


@functools.cache
def _watch_entry_points() -> None:
    if not distributions.may_have_entry_points(ENTRY_POINTS):
        return
    from importlib import metadata
    for entry in metadata.entry_points(group=ENTRY_POINTS):
        import_hooks.when_imported(entry.name, functools.partial(_load_entry_point, entry))


def _load_entry_point(entry: EntryPoint, module: object) -> None:
    if entry.name not in disabled_packages():
        capture_setting(f"the adapter {entry.value}", entry.load)


def rule_for(cls: type) -> Rule | None:
    """The rule for this very class, not for a base."""
    module, name = class_name(cls)
    _load(str(module).partition(".")[0])
    rule = _rules.get(f"{module}.{name}")
    if rule is None or rule.kind == "refusal" or rule.adapter.is_active():
        return rule
    if rule.adapter.guards_secrets:
        reason = f"{name}, which may hold credentials, while the adapter for {rule.adapter.package} is off"
        return Rule(rule.adapter, "refusal", lambda: reason)
    return None


def is_vouched_for(cls: type) -> bool:
    """Whether an adapter saves the class or vouches for it."""
    if any(rule_for(base) for base in MRO(cls)):
        return True
    module, name = class_name(cls)
    adapter = _vouched.get(f"{module}.{name}") or _vouched.get(f"{str(module).partition('.')[0]}.*")
    return adapter is not None and adapter.is_active()


def is_process_state(path: str) -> bool:
    _load(path.partition(".")[0])
    return any(fnmatch.fnmatchcase(path, pattern) for pattern in _process_state)


def is_setting(path: str) -> bool:
    _load(path.partition(".")[0])
    return any(fnmatch.fnmatchcase(path, pattern) and adapter.is_active()
               for adapter in _adapters for pattern in adapter._settings)


def library_states() -> Iterator[tuple[str, str, Callable[[], Any], Callable[[Any], object]]]:
    """(package, name, function, restore) for each function that library_state() has registered."""
    active = (adapter for adapter in _adapters if adapter.states and adapter.is_active())
    return ((adapter.package, name, *pair) for adapter in active for name, pair in adapter.states.items())


def flushers() -> Iterator[tuple[str, Callable[[], object]]]:
    """(package, function) for each function that before_save() has registered."""
    active = (adapter for adapter in _adapters if adapter.flushers and adapter.is_active())
    return ((adapter.package, flush) for adapter in active for flush in adapter.flushers)


def created() -> list[Adapter]:
    """The adapters that exist in this process, in the order of their creation."""
    return list(_adapters)
