"""Chooses and parses the code in which to follow readings: the user's, and that of the libraries in use.

A *reading* is a value from a clock, such as `start = time.time()`. For a cell that is running `trainer.fit()`,
the code consists of the notebook's cells, the user's modules, the running modules of the trainer's package, and
their helpers that mention a clock. Sources.analyze() turns that code into one graph (flow.py).
"""

from __future__ import annotations

import ast
import linecache
import re
import sys
import types
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from reitos.analysis import clock_functions, parsing
from reitos.autosave.clocks.flow import USER, Flow
from reitos.autosave.clocks.holders import OUTSIDE, Holder, Search, package_of
from reitos.autosave.clocks.links import Links
from reitos.autosave.clocks.scanner import Scanner
from reitos.autosave.clocks.scopes import Namespace, Scope, assigned_in
from reitos.state.common import names
from reitos.state.common.host import Host
from reitos.state.common.reflection import MRO, class_name, is_a
from reitos.state.common.user_code import own_modules
from reitos.state.frames.liveness import live_variables

MENTIONS_CLOCK = re.compile(rf"\btime\.({'|'.join(clock_functions.BASES)})|\.(utc)?now\b"
                            r"|\.today\(|\bdefault_timer\b|\bfrom time import|\bimport .*\btime as ")
KEEPS_TIME = re.compile(r"Callback|Stop|Time|Budget|Deadline|Clock|tqdm")  # in the name of a library's class
MAGICS_WITH_CODE = "time", "capture"
RUNNING = "running"  # the scope of the top-level code that continues

Position = Mapping[str, Any]  # see autosave/frames/position.py
Transform = Callable[[str], str]


@dataclass
class Unit:
    """The text of a script or module, with its globals."""

    text: str
    namespace: Namespace
    package: str = USER
    scope: object = None  # of its top-level code


def _code_of_magic(statement: ast.stmt) -> str | None:
    """Returns the code that a magic such as %%time runs, if the statement is IPython's call of one."""
    call = getattr(statement, "value", None)
    if not isinstance(call, ast.Call) or not call.args:
        return None
    if not getattr(call.func, "attr", "").endswith("_magic"):
        return None
    if getattr(call.args[0], "value", None) not in MAGICS_WITH_CODE:
        return None
    code = getattr(call.args[-1], "value", None)
    return code if isinstance(code, str) else None


def _parse(text: str, transform: Transform) -> list[ast.stmt]:
    """Returns the statements of `text`, with the code of magics in their place. Invalid code has none."""
    try:
        body = parsing.parse(text).body
    except (SyntaxError, ValueError):
        return []
    statements = []
    for statement in body:
        code = _code_of_magic(statement)
        if code is not None:
            statements += _parse(transform(code), transform)
        else:
            statements.append(statement)
    return statements


def _replaced_by(statements: list[ast.stmt]) -> set[str]:
    """Returns the variables that the statements assign without reading their earlier values."""
    return assigned_in(statements) - live_variables(statements)


def _modules_of(kind: type) -> list[Namespace]:
    """Returns the globals of the modules that define a class and its bases."""
    modules = (sys.modules.get(str(class_name(base)[0])) for base in MRO(kind))
    return [vars(module) for module in modules if type(module) is types.ModuleType]


def _text_of(namespace: Namespace) -> str:
    file = namespace.get("__file__")
    return "".join(linecache.getlines(file, namespace)) if isinstance(file, str) else ""


class Sources:
    """The code that a continued cell may run. `source` and `count` are its text and execution count."""

    def __init__(self, host: Host, source: str, count: int, position: Position, search: Search) -> None:
        self._notebook: Namespace = host.namespace
        self._transform: Transform = host.to_python
        self._position = position
        self._search = search
        self._source = self._transform(source)
        self._count = count
        self._running = {id(call["function"].__globals__): call["function"].__globals__
                         for call in position["functions"]}
        self._packages = {package_of(each.get("__name__")) for each in self._running.values()} - {USER}

    def concerns(self, holder: Holder) -> bool:
        """Returns whether an object is the user's, a running library's, or named like a timer.

        Other libraries' objects, such as connections and credentials, count in real time.
        """
        kinds = [class_name(kind) for kind in MRO(type(holder.value))]
        if package_of(kinds[0][0]) == USER:
            return True
        return any(package_of(module) in self._packages or KEEPS_TIME.search(name) for module, name in kinds)

    def _libraries(self) -> Iterator[Namespace]:
        """Yields the globals of the library modules that may time the cell's work, some repeatedly."""
        yield from (namespace for namespace, package in self._search.namespaces.values()
                    if package in self._packages)
        for namespace in self._running.values():  # and the helpers that it has imported
            for value in list(namespace.values()):
                if type(value) is types.FunctionType and package_of(value.__module__) in self._packages:
                    yield value.__globals__
                elif is_a(value, type) and package_of(class_name(value)[0]) in self._packages:
                    yield from _modules_of(value)
        kinds = {id(type(holder.value)): holder for holder in reversed(self._search.holders.values())}
        for holder in filter(self.concerns, kinds.values()):
            yield from _modules_of(type(holder.value))
        for holder in self._search.holders.values():  # a callback may be a closure
            function = holder.value
            if type(function) is types.FunctionType and KEEPS_TIME.search(function.__qualname__.title()):
                yield function.__globals__

    def _files(self) -> Iterator[Unit]:
        """Yields the running scripts, and then each module that is worth scanning."""
        scripts = [top["script"] for top in self._position["top_levels"] if "script" in top]
        done = {id(self._notebook)}
        for script in scripts:
            namespace = script["owner"].__globals__
            done.add(id(namespace))
            yield Unit(script.get("text") or _text_of(namespace), namespace, USER, RUNNING)
        reached = {key: namespace for key, (namespace, package) in self._search.namespaces.items()
                   if package == USER}
        own = [vars(sys.modules[name]) for name in sorted(own_modules & sys.modules.keys())]
        for namespace in (*reached.values(), *own, *self._running.values(), *self._libraries()):
            package = USER if id(namespace) in reached else package_of(namespace.get("__name__"))
            if id(namespace) in done:
                continue
            if package in OUTSIDE or package in sys.stdlib_module_names:
                continue
            done.add(id(namespace))
            text = _text_of(namespace)
            is_in_use = id(namespace) in reached or id(namespace) in self._running
            if is_in_use or MENTIONS_CLOCK.search(text):
                yield Unit(text, namespace, package)

    def analyze(self) -> Flow | None:
        """Returns the solved graph of all the code, or None if no code mentions a clock."""
        history = [text for text in names.cell_sources(self._notebook) if isinstance(text, str)]
        files = list(self._files())
        if not any(map(MENTIONS_CLOCK.search, [self._source, *history, *(unit.text for unit in files)])):
            return None
        links = Links(Flow())
        replaced: set[str] = set()
        for unit in files:
            statements = _parse(unit.text, self._transform)
            Scanner(links, unit.namespace, unit.package, Scope(unit.scope, set())).scan(statements)
            if unit.namespace is self._notebook:  # `%run -i`
                replaced |= _replaced_by(statements)
        self._scan_cells(links, history, replaced)
        links.connect()
        links.flow.solve()
        return links.flow

    def _scan_cells(self, links: Links, history: list[str], replaced: set[str]) -> None:
        """Scans the running cell, the earlier cells from the latest, and the definitions of later cells.

        Notebooks use a name like `start` for many things in turn. A variable that later code has `replaced`
        therefore counts as local to an earlier cell.
        """
        for index, text in enumerate(dict.fromkeys([self._source, *reversed(history[:self._count])])):
            statements = _parse(text, self._transform)
            if index == 0:
                top = Scope(RUNNING, set())
            else:
                top = Scope(("cell", index), set(replaced))
            Scanner(links, self._notebook, USER, top).scan(statements)
            replaced = replaced | _replaced_by(statements)
        for text in history[self._count + 1:]:  # they may have corrected its functions
            statements = [statement for statement in _parse(text, self._transform)
                          if isinstance(statement, (ast.FunctionDef, ast.ClassDef))]
            Scanner(links, self._notebook, USER, Scope(None, set())).scan(statements)
