"""Finds what running code can still use, given the values that it holds.

The search follows references as the garbage collector does. From the user's functions it also follows the
global variables that they read. It does not enter a library's modules or classes, and only notes their package.
It runs none of the notebook's code. It errs towards more, unless it runs out of visits (`is_complete`).
"""

from __future__ import annotations

import functools
import gc
import types
from collections.abc import Callable, Collection, Iterable
from typing import Any

from reitos import _state
from reitos.analysis.names import ATTRIBUTE_LOADS, GLOBAL_LOADS, codes, instructions
from reitos.state.common import reach
from reitos.state.common.reflection import class_name, is_a, lookup, python_class
from reitos.state.common.user_code import is_own_module, own_modules
from reitos.state.frames import frame_reader
from reitos.state.objects.substitutes import is_librarys

CODE = types.FunctionType, types.GeneratorType, types.ModuleType, type
# Their objects lead to every variable.
KERNEL_PACKAGES = "ipykernel.", "IPython.", "reitos.kernel.", "reitos.state.saving.", "reitos.state.daemon."


@functools.lru_cache(4096)
def names_in(code: types.CodeType) -> tuple[frozenset[str], frozenset[str]]:
    """Returns the global variables and the attributes that it reads. A string may name an attribute."""
    variables, attributes = set[str](), set[str]()
    for inner in codes(code):
        attributes.update(text for text in inner.co_consts if type(text) is str and text.isidentifier())
        for operation, argument in instructions(inner):
            if operation in GLOBAL_LOADS:
                variables.add(str(argument))
            elif operation in ATTRIBUTE_LOADS or operation == "IMPORT_FROM":
                attributes.add(str(argument))
            elif operation == "IMPORT_NAME":
                attributes.add(str(argument).partition(".")[0])
    return frozenset(variables), frozenset(attributes)


class Reachable:
    """Add roots, call search(), and read the attributes. A root's label passes to all that it leads to first.

    `watched`: the id() of the objects whose `referrers` are wanted. The search does not enter an instance of a
    library's Python class, other than a tuple, for which `is_barrier` is true.
    """

    def __init__(self, namespace: dict[str, Any], visits_max: int, watched: Collection[int] = (),
                 is_barrier: Callable[[Any], bool] | None = None) -> None:
        self._namespace, self._visits_max, self._is_barrier = namespace, visits_max, is_barrier
        self._queue: list[Any] = []  # all that was reached, so that no id() is used again
        self._position = 0  # of the first whose references have not been followed
        self._data_types: set[int] = set()  # id() of those that are followed in C (data_walk.c)
        self._barrier_types: set[int] = set()  # id() of those whose instances may be barriers
        self._readers: dict[int, Callable[[Any], Iterable[Any]]] = {}  # by id() of a type
        self._own_modules: list[tuple[types.ModuleType, str]] = []
        self.labels: dict[int, str] = {id(namespace): ""}  # by id() of each object that was reached
        self.referrers: dict[int, set[int]] = {key: set() for key in watched}
        self.variables: set[str] = set()  # as a save names them: "x", or "module.x" in the user's modules
        self.attributes: set[str] = set()  # that the user's code reads, of any object
        self.named_packages: set[str] = set()  # whose modules or functions the user's code names
        self.packages: set[str] = set()  # of every module, function and class that was reached
        self.classes: list[type] = []  # of the objects that were reached

    @property
    def is_complete(self) -> bool:
        return self._position == len(self._queue)

    def instances(self, is_wanted: Callable[[type], bool]) -> list[Any]:
        """Returns the reached objects of the wanted classes, the nearest first."""
        wanted = {id(cls) for cls in self.classes if is_wanted(cls)}
        if not wanted:
            return []
        return [value for value in self._queue if id(type(value)) in wanted]

    def add(self, value: object, label: str, referrer: object = None) -> None:
        kind = type(value)
        if id(kind) in reach.ATOMS and kind is not types.ModuleType:  # a module's package is noted
            return
        if id(value) in self.referrers:
            self.referrers[id(value)].add(id(referrer))
        if id(value) not in self.labels:
            self.labels[id(value)] = label
            self._queue.append(value)

    def add_variables(self, names: Iterable[str], scope: dict[str, Any], label: str = "") -> None:
        """Adds global variables that the user's code reads. Without a label, each has its name."""
        prefix = "" if scope is self._namespace else f"{scope.get('__name__')}."
        for name in sorted(names):
            is_new = prefix + name not in self.variables
            self.variables.add(prefix + name)
            value: Any = scope.get(name)
            if is_a(value, types.ModuleType):
                self.named_packages.add(_package(vars(value).get("__name__")))
            elif type(value) in (types.FunctionType, types.BuiltinFunctionType):
                self.named_packages.add(_package(value.__module__))
                self.attributes.add(value.__name__)  # `from tracker import log` is as `tracker.log`
            elif is_new and is_a(value, type) and type(init := lookup(value, "__init__")) is types.FunctionType:
                self._add_names(init.__code__, init.__globals__, label or name)
            self.add(value, label or name)

    def add_code(self, code: types.CodeType, scope: dict[str, Any], label: str) -> None:
        """Adds what code with the global variables `scope` may use."""
        if code.co_name != "__init__":  # it counts only if other code names its class
            self._add_names(code, scope, label)

    def _add_names(self, code: types.CodeType, scope: dict[str, Any], label: str) -> None:
        module = scope.get("__name__")
        if scope is self._namespace or is_own_module(module):
            variables, attributes = names_in(code)
            self.attributes |= attributes
            self.add_variables(variables, scope, label)
            return
        self.packages.add(_package(module))
        if module == "concurrent.futures._base":  # the generator of Executor.map()
            self.attributes.add("result")

    def _can_advance(self) -> bool:
        return not self.is_complete and len(self.labels) < self._visits_max

    def search(self) -> None:
        while self._can_advance():
            self._position = _state.walk_data(self._queue, self._position, self.labels, self.referrers,
                                              self._data_types, self._visits_max)
            if self._can_advance():
                value = self._queue[self._position]
                self._position += 1
                label = self.labels[id(value)]
                for child in self._children(value, label):
                    self.add(child, label, value)
            if self.is_complete:
                for module, label in self._own_modules:
                    self.add_variables(self.attributes & vars(module).keys(), vars(module), label)

    def _meet(self, kind: type) -> None:
        module = str(class_name(kind)[0])
        self.packages.add(_package(module))
        self.classes.append(kind)
        is_kernels = module.startswith(KERNEL_PACKAGES)
        reader = self._readers[id(kind)] = (lambda _: ()) if is_kernels else reach.reader_for(kind)
        if issubclass(kind, CODE):
            return
        if self._is_barrier and python_class(kind) and is_librarys(kind) and not issubclass(kind, tuple):
            self._barrier_types.add(id(kind))
        elif reader is gc.get_referents or class_name(kind) == ("numpy", "ndarray"):
            self._data_types.add(id(kind))

    def _children(self, value: Any, label: str) -> Iterable[Any]:
        kind = type(value)
        if id(kind) not in self._readers:
            self._meet(kind)
        if kind is types.FunctionType:
            self.add_code(value.__code__, value.__globals__, label)
        elif kind is types.GeneratorType and value.gi_frame is not None:
            self.add_code(value.gi_code, value.gi_frame.f_globals, label)
            return [*self._readers[id(kind)](value), *frame_reader.read_variables(value.gi_frame).values()]
        elif is_a(value, types.ModuleType):
            name = vars(value).get("__name__")
            self.packages.add(_package(name))
            if name in own_modules:
                self._own_modules.append((value, label))
        elif is_a(value, type):
            self.packages.add(_package(class_name(value)[0]))
        elif self._is_barrier and id(kind) in self._barrier_types and self._is_barrier(value):
            return ()
        return self._readers[id(kind)](value)


def _package(module: object) -> str:
    return str(module).partition(".")[0]
