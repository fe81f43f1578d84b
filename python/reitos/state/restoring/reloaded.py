"""Decides which variables of the user's own modules are restored after their files have changed.

A new process imports the new file, and then assigns the saved variables over it. That is right for state that
the notebook accumulated, and wrong for a constant that the user edited. So each variable's initial value is
summarized when its module is first seen, and the saved value is restored only if the new file gives the same.

In an unedited module, saved values always return. Those that the environment would now define differently are
reported.
"""

from __future__ import annotations

import ast
import contextlib
import inspect
import json
import math
import sys
import time
import warnings
import zlib
from io import open as open_file  # the notebook may wrap the builtin one
from pathlib import PurePath
from typing import Any

from reitos.state.common.mark import import_module
from reitos.state.common.restored import abridged
from reitos.state.objects.fingerprint import Fingerprint
from reitos.state.process import modules

PATHS_MAX = 200  # a larger value is summarized by its definition
ABSENT = object()
GROWING = {"append", "extend", "add", "update", "setdefault", "insert"}  # methods of containers
ENVIRONMENT_READERS = frozenset({"environ", "environb", "getenv", "expandvars", "expanduser", "gettempdir",
                                 "gethostname", "getcwd", "cwd", "home", "cpu_count", "sched_getaffinity"})

_specs: dict[str, object] = {}  # by module; a reload makes a new one
_summaries: dict[str, dict[str, Any]] = {}  # by module: its `version`, and checksums of its `values`
_captured: str | None = None


class Definitions:
    """The top-level statements of a module, by the names that they bind."""

    def __init__(self, path: str) -> None:
        # For each statement: its position, its checksum and the names that it uses.
        self._statements: dict[str, list[tuple[int, int, frozenset[str]]]] = {}
        self._environment_readers: set[int] = set()  # positions
        self.changed_by_functions: set[str] = set()
        try:
            with open_file(path, "rb") as f, warnings.catch_warnings():  # noqa: UP020
                warnings.simplefilter("ignore")  # the import has shown them
                body = ast.parse(f.read()).body
            checksums = [zlib.crc32(ascii(ast.dump(statement)).encode()) for statement in body]
        except (OSError, SyntaxError, ValueError, RecursionError, MemoryError):
            return  # the variables then count as redefined
        for position, statement in enumerate(body):
            if isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
                self.changed_by_functions.update(*map(self._changed_by, ast.walk(statement)))
            used = frozenset(node.id for node in ast.walk(statement) if isinstance(node, ast.Name))
            attributes = {node.attr for node in ast.walk(statement) if isinstance(node, ast.Attribute)}
            if ENVIRONMENT_READERS & (used | attributes):
                self._environment_readers.add(position)
            for name in self._bound_by(statement):
                self._statements.setdefault(name, []).append((position, checksums[position], used))

    @staticmethod
    def _bound_by(statement: ast.stmt) -> set[str]:
        if isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            return {statement.name}
        nodes = list(ast.walk(statement))
        # `table[key] = value` and `model.load(path)` count too.
        changed = {node.value for node in nodes if isinstance(node, (ast.Attribute, ast.Subscript))
                   and (isinstance(statement, ast.Expr) or isinstance(node.ctx, ast.Store))}
        return ({node.id for node in nodes if isinstance(node, ast.Name)
                 and (isinstance(node.ctx, ast.Store) or node in changed)}
                | {node.asname or node.name.partition(".")[0] for node in nodes if isinstance(node, ast.alias)})

    @staticmethod
    def _changed_by(node: ast.AST) -> list[str]:
        """The variables or attributes that a node in a function assigns or adds to."""
        if isinstance(node, ast.Global):
            return node.names
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            return [node.attr]
        is_stored = isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Store)
        if is_stored or isinstance(node, ast.Attribute) and node.attr in GROWING:
            holder = vars(node)["value"]
            return [getattr(holder, "id", None) or getattr(holder, "attr", "")]
        return []

    def _sources(self, name: str) -> dict[int, int]:
        """By position, the checksums of the statements that bind `name`, and of those that they depend on."""
        found: dict[int, int] = {}
        todo, seen = [name], {name}
        while todo:
            for position, checksum, used in self._statements.get(todo.pop(), ()):
                found[position] = checksum
                todo += used - seen
                seen |= used
        return found

    def reads_environment(self, name: str) -> bool:
        return not self._environment_readers.isdisjoint(self._sources(name))

    def checksum(self, name: str) -> int | None:
        found = self._sources(name)
        return zlib.crc32(repr([found[position] for position in sorted(found)]).encode()) if found else None


def module_of(variable: str, known: Any) -> str:
    """The longest prefix of a dotted name that is in `known`, or an empty string."""
    while variable and variable not in known:
        variable = variable.rpartition(".")[0]
    return variable


def summarize(name: str, variables: dict[str, Any]) -> dict[str, Any]:
    content, written = vars(sys.modules[name]), modules.start.loaded[name][1]
    version = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime((written or 0) / 1e9))
    if isinstance(content.get("__version__"), str):
        version += f" (version {content['__version__']})"
    values, definitions = {}, None
    for variable, value in variables.items():
        values[variable] = Fingerprint("", value, PATHS_MAX).digest()
        if values[variable] is None:
            definitions = definitions or Definitions(str(content.get("__file__")))
            values[variable] = definitions.checksum(variable[len(name) + 1:].partition(".")[0])
    return {"version": version, "values": values}


def capture() -> str | None:
    """Summarizes modules that modules.variables() has newly seen. Returns all summaries as JSON."""
    global _captured  # noqa: PLW0603
    loaded = modules.start.loaded
    new: dict[str, dict[str, Any]] = {name: {} for name, (spec, *_) in loaded.items()
                                      if _specs.get(name, ABSENT) is not spec and name in sys.modules}
    if new:
        for variable, value in list(modules.variables()):
            new.get(module_of(variable.rpartition(".")[0], loaded), {})[variable] = value
        for name, variables in new.items():
            _specs[name], _summaries[name] = loaded[name][0], summarize(name, variables)
        _captured = json.dumps(_summaries)
    return _captured


def value_of(module: str, variable: str) -> Any:
    value: Any = sys.modules[module]
    for part in variable[len(module) + 1:].split("."):
        value = inspect.getattr_static(value, part, ABSENT)
    return value


def _is_blank(value: object) -> bool:
    """As a counter, a cache or a best score starts."""
    if type(value) is float and math.isinf(value):
        return True
    return type(value) in (type(None), bool, int, float, list, dict, set) and not value


def without_state(name: str, variables: list[str]) -> list[str]:
    """Leaves out those that the module's functions accumulate. A module that a long cell has imported is first
    seen at a savepoint, so their summaries are not those of their initial values."""
    blank = {variable for variable in variables if _is_blank(value_of(name, variable))}
    if not blank:
        return variables
    changed = Definitions(str(vars(sys.modules[name]).get("__file__"))).changed_by_functions
    return [v for v in variables if v not in blank or v.rpartition(".")[2] not in changed]


def find_outdated(name: str, saved: dict[str, Any], initial: dict[str, int | None]) -> list[str]:
    """The `saved` variables of an unedited module that come from the environment of an earlier process.
    `initial` has that process's summaries."""
    found = []
    for variable, value in saved.items():
        new = value_of(name, variable)
        if issubclass(type(new), PurePath) and type(value) is type(new):  # summarized by their definitions
            differs = value != new
        else:
            old = initial.get(variable)
            differs = (old is not None and new is not ABSENT and old != _summaries[name]["values"].get(variable)
                       and old == Fingerprint("", value, PATHS_MAX).digest())
        if differs:
            found.append(variable)
    if not found:
        return []
    definitions = Definitions(str(vars(sys.modules[name]).get("__file__")))
    return [v for v in found if definitions.reads_environment(v[len(name) + 1:].partition(".")[0])]


def keep_new_values(state: dict[str, Any], restored: dict[str, Any]) -> list[str]:
    """In a new process, before saved module variables are assigned: removes those from `restored` that an
    edited file defines differently. `state` is the ambient state. Returns sentences for the user."""
    sums, before = state.get("own_modules", {}), json.loads(state.get("module_summaries", "{}"))
    saved: dict[str, list[str]] = {name: [] for name in sums}
    for variable in restored:
        if isinstance(variable, str) and " " not in variable:
            saved.get(module_of(variable.rpartition(".")[0], sums), []).append(variable)
    for name in filter(saved.get, saved):
        with contextlib.suppress(Exception):  # reported when its variables are assigned
            import_module(name)
    edited, notes = modules.others(sums), []
    capture()
    for name in sorted(filter(_summaries.__contains__, edited)):
        old, new = before.get(name, {"version": "an earlier date", "values": {}}), _summaries[name]
        replaced = [v for v in saved[name] if value_of(name, v) is not ABSENT
                    and (new["values"].get(v) is None or new["values"][v] != old["values"].get(v))]
        replaced = without_state(name, replaced)
        for variable in replaced:
            del restored[variable]
        notes.append(f"Module {name} was imported from the file of {old['version']}; the file is now of "
                     f"{new['version']}." + f" Taken from the new file: {abridged(replaced)}." * bool(replaced))
    for name in sorted((saved.keys() & before.keys() & _summaries.keys()) - set(edited)):
        if outdated := find_outdated(name, {v: restored[v] for v in saved[name]}, before[name]["values"]):
            notes.append(f"Restored with values from an earlier environment: {abridged(outdated)}. To use the "
                         f"current one, reload {name} with `importlib.reload`.")
    return notes
