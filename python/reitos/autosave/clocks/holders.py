"""Finds the numbers and dates that a restored cell can reach, and the code that it may run.

The search is breadth first and bounded, and runs none of the objects' code.

With `start = time.time()` and `timer.start = start`, the search finds a Variable for `start` and a Holder for
`timer`. A *scope* identifies the function or module that a variable belongs to (scopes.py). readings.py then
decides which of the values are readings of a clock.
"""

from __future__ import annotations

import collections
import contextlib
import ctypes
import functools
import gc
import itertools
import sys
import types
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.analysis.names import codes
from reitos.autosave.clocks.flow import USER
from reitos.autosave.clocks.moments import may_be_reading
from reitos.autosave.clocks.scopes import Namespace, scope_of
from reitos.state.common.reflection import DICT, MRO, class_name, is_a, lookup, python_class
from reitos.state.common.user_code import is_users_module
from reitos.state.frames import definitions, frame_reader, reentry
from reitos.state.frames.frame_reader import SavedFunction

OBJECTS_MAX = 100_000
ITEMS_MAX = 200  # of one container; a larger one holds data
ATOMS = {type(None), bool, int, float, complex, str, bytes, types.CodeType, types.FrameType}
CONTAINERS = list, tuple, set, frozenset, collections.deque
# Their objects belong to the process, and lead to everything in it.
OUTSIDE = {"reitos", "IPython", "ipykernel", "ipywidgets", "traitlets", "asyncio", "logging", "threading"}


@dataclass
class Variable:
    """A global or local variable, a closure's cell, or a parameter's default or bound argument."""

    scope: Hashable
    name: str
    value: Any
    package: str
    identity: Hashable  # several functions may share a cell
    write: Callable[[Any], object]


@dataclass
class Holder:
    """An object or a dict."""

    value: Any
    names: set[str] = field(default_factory=set)  # of the variables, attributes and keys that refer to it
    is_item: bool = False  # of a container
    has_peers: bool = False  # of its own class, in that container


def package_of(module: object) -> str:
    """Returns the top-level package for a module's name, or USER if the module is the user's code."""
    package = str(module).partition(".")[0]
    return USER if package not in OUTSIDE and is_users_module(module) else package


def fields_of(value: Any) -> dict[Any, Any]:
    """Returns the attributes of an object or class, or the first entries of a dict."""
    kind = type(value)
    if is_a(value, dict):
        return dict(itertools.islice(dict.items(value), ITEMS_MAX))
    if is_a(value, type):
        return dict(DICT(value))
    if is_a(value, tuple):
        return dict(zip(lookup(kind, "_fields") or (), tuple.__iter__(value), strict=False))
    fields: dict[str, Any] = {}
    for base in MRO(kind):
        for name, member in _members(base):
            with contextlib.suppress(AttributeError):  # it is not set
                found = member.__get__(value)
                fields.update(found if name == "__dict__" else {name: found})
    return fields


def _members(kind: type) -> list[tuple[str, Any]]:
    """Returns the names and descriptors of a class's own slots and __dict__."""
    names: Iterable[str] = DICT(kind) if "__slots__" in DICT(kind) else ["__dict__"]
    native = types.MemberDescriptorType, types.GetSetDescriptorType
    return [(name, DICT(kind)[name]) for name in names
            if name != "__weakref__" and type(DICT(kind).get(name)) in native]


def set_field(holder: Any, name: Any, value: object) -> None:
    """Assigns an entry or attribute without running the holder's code, so a frozen dataclass works too."""
    if is_a(holder, dict):
        dict.__setitem__(holder, name, value)
    elif is_a(holder, type):
        type.__setattr__(holder, name, value)
    elif type(slot := lookup(type(holder), name)) is types.MemberDescriptorType:
        slot.__set__(holder, value)
    else:
        object.__getattribute__(holder, "__dict__")[name] = value


def _set_local(frame: types.FrameType, name: str, value: object) -> None:
    """Assigns a local variable of a suspended generator."""
    variables = frame.f_locals
    variables[name] = value
    if type(variables) is dict:  # before Python 3.13, a copy
        ctypes.pythonapi.PyFrame_LocalsToFast(ctypes.py_object(frame), ctypes.c_int(0))
        variables.clear()


def _replaced(values: tuple[Any, ...], index: int, value: object) -> tuple[Any, ...]:
    return *values[:index], value, *values[index + 1:]


def _set_default(function: types.FunctionType, index: int, value: object) -> None:
    function.__defaults__ = _replaced(function.__defaults__ or (), index, value)


def _set_argument(partial: Any, index: int, value: object) -> None:
    partial.__setstate__((partial.func, _replaced(partial.args, index, value), partial.keywords, vars(partial)))


class Search:
    """Collects `variables` and `holders`. Add the roots with the add methods, and then call run()."""

    def __init__(self, notebook: Namespace) -> None:
        self.variables: list[Variable] = []
        self.holders: dict[int, Holder] = {}
        self.scopes: set[Hashable] = set()  # of the user's functions, and of the frames
        self.namespaces: dict[int, tuple[Namespace, str]] = {}  # of all functions and classes, with the package
        self.is_complete = True
        self._globals: set[tuple[int, str]] = set()
        self._seen: dict[int, object] = {id(notebook): notebook}
        self._waiting: collections.deque[Holder] = collections.deque()
        self._attributes: set[str] = set()  # that the user's code names
        self._modules: list[types.ModuleType] = []  # the user's

    def add(self, value: object, name: str = "") -> Holder | None:
        """Queues an object, and records `name` as one of its names.

        Returns the object's Holder, or None for a namespace of globals or a value without fields.
        """
        if type(type(value)) is type and type(value) in ATOMS:
            return None
        if id(value) not in self._seen:
            self._seen[id(value)] = value
            self.holders[id(value)] = Holder(value)
            self._waiting.append(self.holders[id(value)])
        holder = self.holders.get(id(value))
        if holder is not None and name:
            holder.names.add(name)
        return holder

    def _add_variable(self, scope: Hashable, package: str, name: str, value: object, identity: Hashable,
                      write: Callable[[Any], object]) -> None:
        """Records a variable whose value may be a reading, and queues any other value."""
        if may_be_reading(value):
            self.variables.append(Variable(scope, name, value, package, identity, write))
        else:
            self.add(value, name)

    def _add_entries(self, scope: Hashable, package: str, values: Namespace, names: Iterable[str]) -> None:
        for name in names:
            write = functools.partial(values.__setitem__, name)
            self._add_variable(scope, package, name, values[name], (id(values), name), write)

    def _add_cells(self, scope: Hashable, package: str, cells: Iterable[tuple[str, types.CellType]]) -> None:
        for name, cell in cells:
            for value in gc.get_referents(cell):
                write = functools.partial(setattr, cell, "cell_contents")
                self._add_variable(scope, package, name, value, id(cell), write)

    def add_globals(self, namespace: Namespace, names: Iterable[str]) -> None:
        """Adds the global variables with these names, from a namespace of the user's code."""
        self.namespaces[id(namespace)] = namespace, USER
        self._seen[id(namespace)] = namespace
        new = []
        for name in names:
            if name not in namespace or name.startswith("__"):
                continue
            if (id(namespace), name) not in self._globals:
                new.append(name)
        self._globals.update((id(namespace), name) for name in new)
        self._add_entries(id(namespace), USER, namespace, new)

    def add_attributes(self, names: Iterable[str]) -> None:
        """Adds the variables with these names from the user's modules, also from those found later."""
        new = set(names) - self._attributes
        self._attributes |= new
        for module in self._modules:
            self.add_globals(vars(module), new)

    def _add_code(self, code: types.CodeType, namespace: Namespace) -> tuple[Hashable, str]:
        """Returns the scope and package of code. For the user's code, also adds the globals that it names."""
        module = str(namespace.get("__name__"))
        package = package_of(module) if module in sys.modules else USER
        self.namespaces[id(namespace)] = namespace, package
        if package == USER:
            for inner in codes(code):
                self.scopes.add(scope_of(inner, namespace))
                self.add_globals(namespace, inner.co_names)
                self.add_attributes(inner.co_names)
        return scope_of(code, namespace), package

    def add_frame(self, saved: SavedFunction) -> None:
        """Adds a running function's values, except numbers and dates that it will not read again."""
        code = saved["function"].__code__
        variables = saved["variables"]
        scope, package = self._add_code(code, saved["function"].__globals__)
        self.scopes.add(scope)
        live = frame_reader.live_at(definitions.from_text(code, saved["text"]).body, saved["point"])
        self._add_entries(scope, package, variables, [name for name in variables
                                                      if name in live or not may_be_reading(variables[name])])
        self._add_cells(scope, package, saved["cells"].items())
        self.add_stack(saved["stack"])

    def add_stack(self, stack: list[Any]) -> None:
        """Adds a frame's operands and iterators, except our own functions that re-enter frames."""
        for value in stack:
            if type(value) is not types.FunctionType or not reentry.entry_of(value.__code__):
                self.add(value)

    def run(self) -> None:
        """Visits the queued objects. If it stops at OBJECTS_MAX, `is_complete` is false."""
        while self._waiting and len(self.holders) < OBJECTS_MAX:
            self._visit(self._waiting.popleft().value)
        self.is_complete = not self._waiting

    def _visit(self, value: Any) -> None:
        """Adds what one object refers to."""
        kind = type(value)
        if kind is types.FunctionType:
            self._visit_function(value)
        elif kind is types.GeneratorType:
            self._visit_generator(value)
        elif kind is functools.partial:
            self._visit_partial(value)
        elif is_a(value, types.ModuleType):
            if package_of(vars(value).get("__name__")) == USER:
                self._modules.append(value)
                self.add_globals(vars(value), self._attributes)
        elif is_a(value, type):
            self._visit_class(value)
        elif str(class_name(kind)[0]).partition(".")[0] not in OUTSIDE:
            self._visit_object(value)

    def _visit_class(self, kind: type) -> None:
        module = class_name(kind)[0]
        if type(found := sys.modules.get(str(module))) is types.ModuleType:
            self.namespaces.setdefault(id(vars(found)), (vars(found), package_of(module)))
        for base in MRO(kind)[1:]:
            self.add(base)
        if package_of(module) == USER:
            for name, value in DICT(kind).items():
                self.add(value, name)

    def _visit_object(self, value: Any) -> None:
        kind = type(value)
        self.add(kind)
        fields = fields_of(value)
        if is_a(value, dict):
            self._add_items(fields.values())
        elif container := next((each for each in CONTAINERS if is_a(value, each)), None):
            self._add_items(list(itertools.islice(container.__iter__(value), ITEMS_MAX)))
        elif not fields or not python_class(kind):  # such as a method or an iterator
            for part in gc.get_referents(value)[:ITEMS_MAX]:
                self.add(part)
        for name, part in fields.items():
            self.add(part, name if type(name) is str else "")

    def _add_items(self, items: Iterable[object]) -> None:
        """Adds the items of one container, and marks those that share their class with another item."""
        holders = [holder for holder in map(self.add, items) if holder is not None]
        counts = collections.Counter(id(type(holder.value)) for holder in holders)
        for holder in holders:
            holder.is_item = True
            holder.has_peers |= counts[id(type(holder.value))] > 1

    def _visit_function(self, function: types.FunctionType) -> None:
        """Adds a function's globals, closure and defaults."""
        code = function.__code__
        defaults = function.__defaults__ or ()
        scope, package = self._add_code(code, function.__globals__)
        self._add_cells(scope, package, zip(code.co_freevars, function.__closure__ or (), strict=True))
        names = code.co_varnames[:code.co_argcount][-len(defaults):]
        for index, (name, value) in enumerate(zip(names, defaults, strict=False)):
            write = functools.partial(_set_default, function, index)
            self._add_variable(scope, package, name, value, (id(function), name), write)
        if function.__kwdefaults__:
            self._add_entries(scope, package, function.__kwdefaults__, function.__kwdefaults__)

    def _visit_partial(self, partial: functools.partial[Any]) -> None:
        """Adds the arguments of a functools.partial as variables of the function that it calls."""
        self.add(partial.func)
        is_bound = type(partial.func) is types.MethodType
        function = getattr(partial.func, "__func__", None) if is_bound else partial.func
        if type(function) is not types.FunctionType:
            self._visit_object(partial)
            return
        code = function.__code__
        scope, package = self._add_code(code, function.__globals__)
        first = 1 if is_bound else 0  # a bound method has its `self` already
        names = itertools.chain(code.co_varnames[first:code.co_argcount], itertools.repeat(""))
        for index, (name, value) in enumerate(zip(names, partial.args, strict=False)):
            write = functools.partial(_set_argument, partial, index)
            self._add_variable(scope, package, name, value, (id(partial), index), write)
        self._add_entries(scope, package, partial.keywords, partial.keywords)

    def _visit_generator(self, generator: Any) -> None:
        """Adds the variables and iterators of a suspended generator."""
        frame = generator.gi_frame
        code = generator.gi_code
        if frame is None or generator.gi_running:
            return
        entry = reentry.entry_of(code)
        original = code
        if entry is not None and entry.copy is not None:  # a restored generator runs a copy of its code
            original = entry.copy.definition.code
        scope, package = self._add_code(original, frame.f_globals)
        self.scopes.add(scope)
        if entry is not None:  # it has these until it starts
            self._add_entries(scope, package, entry.variables, entry.variables)
        for name, value in frame_reader.read_variables(frame).items():
            if type(value) is types.CellType:
                self._add_cells(scope, package, [(name, value)])
            else:
                write = functools.partial(_set_local, frame, name)
                self._add_variable(scope, package, name, value, (id(generator), name), write)
        for part in gc.get_referents(generator):  # the iterators of its loops
            if lookup(type(part), "__next__") is not None:
                self.add(part)

    def values(self) -> Iterator[Any]:
        """Yields every number and date found that may be a reading."""
        yield from (variable.value for variable in self.variables)
        for holder in self.holders.values():
            yield from filter(may_be_reading, fields_of(holder.value).values())
