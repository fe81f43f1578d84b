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
import functools
import inspect
import json
import math
import os
import sys
import time
import zlib
from io import open as open_file  # the notebook may wrap the builtin one
from pathlib import PurePath
from types import FunctionType, ModuleType
from typing import Any

from reitos.analysis import parsing
from reitos.state.common import continue_options, held_files, mark, reflection, user_code
from reitos.state.common.mark import import_module
from reitos.state.common.reflection import DICT, class_name, is_a
from reitos.state.common.restored import RUNNING_CELL, abridged
from reitos.state.process import baseline, computed_defaults, modules
from reitos.wording import losses
from reitos.wording.messages import message

PATHS_MAX = 200  # a larger value is summarized by its definition
PREPARE_S = 0.1  # of CPU time in one call of prepare()
ABSENT = object()
DEFINITIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
GROWING = {"append", "extend", "add", "update", "setdefault", "insert"}  # methods of containers
ENVIRONMENT_READERS = frozenset({"environ", "environb", "getenv", "expandvars", "expanduser", "gettempdir",
                                 "gethostname", "getcwd", "cwd", "home", "cpu_count", "sched_getaffinity"})

_specs: dict[str, object] = {}  # by module; a reload makes a new one
_summaries: dict[str, dict[str, Any]] = {}  # by module: its `version`, and checksums of its `values`
_captured: str | None = None
_considered: set[str] = set()  # modules, by prepare()
_prepared: dict[str, tuple[bytes, dict[str, int | None]]] = {}  # by module: a source, and checksums by variable


def read_source(module: str) -> bytes:
    """Empty if the file cannot be read."""
    try:
        if (text := held_files.imported_text(sys.modules[module])) is not None:
            return text
        # A path in bytes is not listed among the files that the running cell has read (effects.c).
        with open_file(os.fsencode(str(vars(sys.modules[module]).get("__file__"))), "rb") as f:  # noqa: UP020
            return f.read()
    except (KeyError, OSError, ValueError):
        return b""


def _parse(source: bytes) -> list[ast.stmt]:
    try:
        return parsing.parse(source).body
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return []  # the variables then count as redefined


class Definitions:
    """The top-level statements of a module, by the names that they bind. Most are never needed, such as the
    bodies of functions, so each is examined on first use."""

    def __init__(self, source: bytes) -> None:
        self._body = _parse(source)
        self._positions: dict[str, list[int]] = {}
        self._used: dict[int, frozenset[str]] = {}  # by position: the names in the statement
        self._checksums: dict[int, int] = {}  # by position
        for position, statement in enumerate(self._body):
            for name in self._bound_by(statement):
                self._positions.setdefault(name, []).append(position)

    def changed_by_functions(self) -> set[str]:
        definitions = (statement for statement in self._body if isinstance(statement, DEFINITIONS))
        return {name for each in definitions for node in ast.walk(each) for name in self._changed_by(node)}

    @staticmethod
    def _bound_by(statement: ast.stmt) -> set[str]:
        if isinstance(statement, DEFINITIONS):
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

    def _sources(self, name: str) -> list[int]:
        """The positions of the statements that bind `name`, and of those that they depend on."""
        found: set[int] = set()
        todo, seen = [name], {name}
        while todo:
            for position in self._positions.get(todo.pop(), ()):
                if position not in self._used:
                    nodes = ast.walk(self._body[position])
                    self._used[position] = frozenset(node.id for node in nodes if isinstance(node, ast.Name))
                found.add(position)
                todo += self._used[position] - seen
                seen |= self._used[position]
        return sorted(found)

    def reads_environment(self, name: str) -> bool:
        for position in self._sources(name):
            nodes = ast.walk(self._body[position])
            attributes = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
            if ENVIRONMENT_READERS & (self._used[position] | attributes):
                return True
        return False

    def checksum(self, name: str) -> int | None:
        positions = self._sources(name)
        try:
            for position in set(positions) - self._checksums.keys():
                self._checksums[position] = zlib.crc32(ascii(ast.dump(self._body[position])).encode())
        except RecursionError:
            return None
        return zlib.crc32(repr([self._checksums[at] for at in positions]).encode()) if positions else None


def _may_need_checksum(module: str, value: Any) -> bool:
    """Whether a variable may be, or have an attribute that is, summarized by its definition."""
    from reitos.state.objects.fingerprint import SCALARS
    if type(value) in SCALARS or is_a(value, ModuleType):
        return False
    if type(value) is FunctionType:
        return not modules.by_reference(value) or bool(modules.remembered(value))
    if not is_a(value, type) or not modules.by_reference(value):
        return True
    members = [v for name, v in list(DICT(value).items()) if not str(name).startswith(("__", "_abc_"))]
    has_objects = any(type(v) not in SCALARS and modules.is_data(v) for v in members)
    return has_objects and class_name(value)[0] == module


def has_unprepared() -> bool:
    """Returns whether prepare() has modules left to consider. For any thread."""
    return not _considered.issuperset(list(baseline.state.imported_names))


def prepare(seconds: float = PREPARE_S) -> None:
    """Parses the modules that a running cell has imported, so that its first savepoint need not.

    It stops after `seconds` of CPU time. A save parses what is not prepared by then. For the main thread.
    """
    deadline, is_own = time.thread_time() + seconds, functools.cache(user_code.is_beside)
    for name in [name for name in list(baseline.state.imported_names) if name not in _considered]:
        if time.thread_time() >= deadline:
            return
        _considered.add(name)
        module = sys.modules.get(name)
        if name in _specs or type(module) is not ModuleType or not is_own(name.partition(".")[0]):
            continue
        wanted = [variable for variable, value in vars(module).copy().items()
                  if not str(variable).startswith("__") and _may_need_checksum(name, value)]
        if wanted:
            source = read_source(name)
            definitions = Definitions(source)
            _prepared[name] = source, {variable: definitions.checksum(variable) for variable in wanted}


def _checksums(module: str, names: set[str]) -> dict[str, int | None]:
    parsed, checksums = _prepared.pop(module, (b"", {}))
    if not names:
        return {}
    source = read_source(module)
    if source == parsed and names <= checksums.keys():
        return checksums
    definitions = Definitions(source)
    return {name: definitions.checksum(name) for name in names}


def module_of(variable: str, known: Any) -> str:
    """The longest prefix of a dotted name that is in `known`, or an empty string."""
    while variable and variable not in known:
        variable = variable.rpartition(".")[0]
    return variable


def summarize(name: str, variables: dict[str, Any]) -> dict[str, Any]:
    from reitos.state.objects.fingerprint import Fingerprint
    content, written = vars(sys.modules[name]), modules.start.loaded[name][1]
    version = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime((written or 0) / 1e9))
    if isinstance(content.get("__version__"), str):
        version += f" (version {content['__version__']})"
    values = {variable: Fingerprint("", value, PATHS_MAX).digest() for variable, value in variables.items()}
    defined = {v: v[len(name) + 1:].partition(".")[0] for v, digest in values.items() if digest is None}
    checksums = _checksums(name, set(defined.values()))
    values.update((variable, checksums[top]) for variable, top in defined.items())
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
    if computed_defaults.STEP in variable:
        found = computed_defaults.read(value, variable[len(module) + 1:])
        return ABSENT if found is reflection.ABSENT else found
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
    changed = Definitions(read_source(name)).changed_by_functions()
    return [v for v in variables if v not in blank or v.rpartition(".")[2] not in changed]


def find_outdated(name: str, saved: dict[str, Any], initial: dict[str, int | None]) -> list[str]:
    """The `saved` variables of an unedited module that come from the environment of an earlier process.
    `initial` has that process's summaries."""
    from reitos.state.objects.fingerprint import Fingerprint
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
    definitions = Definitions(read_source(name))
    return [v for v in found if definitions.reads_environment(v[len(name) + 1:].partition(".")[0])]


def added_by_edits(state: dict[str, Any]) -> set[str]:
    """The variables that an edited file defines, and its earlier text did not. `state` is the ambient state."""
    edited = modules.others(state.get("own_modules", {}))
    if not edited:
        return set()
    capture()
    before = json.loads(state.get("module_summaries", "{}"))
    added: set[str] = set()
    for name in filter(_summaries.__contains__, edited):
        added |= _summaries[name]["values"].keys() - before.get(name, {}).get("values", {}).keys()
    return added


def keep_new_values(state: dict[str, Any], restored: dict[str, Any]) -> list[str]:
    """In a new process, before saved module variables are assigned: removes those from `restored` that an
    edited file defines differently. `state` is the ambient state. Returns sentences for the user."""
    if mark.script_folder and continue_options.AS_SAVED in continue_options.chosen():
        return []  # the modules get their saved code back too; see corrections/own_modules.py
    sums, before = state.get("own_modules", {}), json.loads(state.get("module_summaries", "{}"))
    saved: dict[str, list[str]] = {name: [] for name in sums}
    for variable in restored:
        if isinstance(variable, str) and " " not in variable:
            saved.get(module_of(variable.rpartition(".")[0], sums), []).append(variable)
    for name in filter(saved.get, saved):
        with contextlib.suppress(Exception):  # reported when its variables are assigned
            import_module(name)
    edited = modules.others(sums)
    if edited and RUNNING_CELL in restored and continue_options.wants_saved_modules():
        return []
    notes: list[str] = []
    capture()
    for name in sorted(filter(_summaries.__contains__, edited)):
        old, new = before.get(name, {"version": "an earlier date", "values": {}}), _summaries[name]
        replaced = [v for v in saved[name] if value_of(name, v) is not ABSENT
                    and (new["values"].get(v) is None or new["values"][v] != old["values"].get(v))]
        replaced = without_state(name, replaced)
        for variable in replaced:
            del restored[variable]
        note = message("module-file-changed", module=name, old=old["version"], new=new["version"])
        if replaced:
            note = losses.join([note, message("module-values-replaced", names=abridged(replaced))], " ")
        notes.append(note)
    for name in sorted((saved.keys() & before.keys() & _summaries.keys()) - set(edited)):
        if outdated := find_outdated(name, {v: restored[v] for v in saved[name]}, before[name]["values"]):
            notes.append(message("module-values-outdated", names=abridged(outdated), module=name))
    return notes
