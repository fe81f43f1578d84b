"""The one search for the objects that a value leads to.

`Traversal` does the search: breadth first, each object once, and up to a limit. A *reader* tells it the parts
of an object. Two readers serve most callers, and others refine them:

- `References` follows what the garbage collector does, also into the user's functions and classes.
- `data_in` stays out of all code.

Neither enters a module or the shell, which lead to the whole process. A reader must run none of the user's
code, so it avoids getattr(), isinstance() and iteration, and asks the garbage collector instead.
"""

from __future__ import annotations

import gc
import math
import sys
import types
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any

from reitos.state.common.reflection import MRO, class_name, python_class
from reitos.state.common.user_code import is_own

Reader = Callable[[Any], Iterable[Any]]

VISITS_MAX = 2_000_000  # objects in one call of find(), which then takes a few seconds
# By id(), because to hash a class may run its metaclass.
ATOMS = frozenset(map(id, (type(None), bool, int, float, complex, str, bytes, types.CodeType, types.ModuleType,
                           types.FrameType)))
CODE = type, types.ModuleType, types.FunctionType, types.FrameType
# A variable that refers to one of these would reach everything.
BOUNDARIES = {("IPython.core.interactiveshell", "InteractiveShell"), ("ipykernel.kernelbase", "Kernel"),
              ("asyncio.events", "AbstractEventLoop"), ("logging", "Manager"), ("builtins", "module")}


def _of_function(f: Any) -> list[Any]:
    return [v for v in gc.get_referents(f) if v is not f.__globals__ and v is not f.__builtins__]


def _of_class(cls: Any) -> list[Any]:
    return gc.get_referents(cls) if is_own(cls) else []


def _of_array(array: Any) -> list[Any]:
    array = sys.modules["numpy"].asarray(array)
    return array.ravel("K").tolist() if array.dtype.hasobject else []


def reader_for(tp: type) -> Reader:
    """Returns the reader for the instances of a class. It is slow, so keep the result."""
    names = set(map(class_name, MRO(tp)))
    if not names.isdisjoint(BOUNDARIES):
        return lambda _: []
    if ("numpy", "ndarray") in names:
        return _of_array
    return _of_function if tp is types.FunctionType else _of_class if type in MRO(tp) else gc.get_referents


class References:
    """A reader that returns all that an object refers to, except for atoms and a function's globals."""

    def __init__(self) -> None:
        self._readers: dict[int, Reader] = {}  # by id() of a type

    def __call__(self, value: object) -> list[Any]:
        tp = type(value)
        if id(tp) not in self._readers:
            self._readers[id(tp)] = reader_for(tp)
        return [part for part in self._readers[id(tp)](value) if id(type(part)) not in ATOMS]


def data_in(value: object) -> list[Any]:
    """Returns all that an object refers to, unless it is code or belongs to the shell or to logging."""
    if issubclass(type(value), CODE):
        return []
    if str(type(value).__module__).startswith(("IPython.", "ipykernel.", "logging")):
        return []
    return gc.get_referents(value)


class Traversal:
    """Yields each object once, over all calls. The caller may fill in an object before its parts are read.

    Once it has `limit` objects, it takes no more parts. The roots are always yielded.
    """

    def __init__(self, parts_of: Reader | None = None, limit: float = math.inf) -> None:
        self._parts_of = parts_of or References()
        self.limit = limit
        self.seen: dict[int, Any] = {}  # by id(); it keeps each object alive, so that no id() is used again

    @property
    def is_complete(self) -> bool:
        """Whether the limit has left nothing out."""
        return len(self.seen) < self.limit

    def visit(self, *roots: object, depth: float = math.inf) -> Iterator[Any]:
        """Yields the roots, and what is at most `depth` references away from them, the nearest first."""
        seen, limit = self.seen, self.limit
        new = {id(root): root for root in roots if id(root) not in seen}
        seen.update(new)
        level = list(new.values())
        while level:
            below = []
            for value in level:
                yield value
                if depth == 0 or len(seen) >= limit:
                    continue
                for part in self._parts_of(value):
                    if id(part) not in seen:
                        seen[id(part)] = part
                        below.append(part)
                        if len(seen) >= limit:
                            break
            level = below
            depth -= 1


def find(variables: Mapping[str, object], targets: Collection[int],
         is_barrier: Callable[[Any], bool] | None = None) -> dict[str, list[int]]:
    """{variable: the id() in `targets` that it reaches without passing a barrier}, omitting empty lists.

    Barriers are slow to recognize, so a search without them comes first. After VISITS_MAX objects, only the
    variables' own values are compared.
    """
    references = References()
    stops_at: Callable[[Any], bool] | None = None

    def parts_of(value: object) -> list[object]:
        if id(value) in targets:
            return []
        if stops_at and python_class(type(value)) and stops_at(value):
            return []
        return references(value)

    # What it has seen leads to no target, so the next variable need not search there.
    traversal = Traversal(parts_of, VISITS_MAX)

    def search(root: object) -> list[int]:
        visited = list(map(id, traversal.visit(root)))
        reached = [key for key in visited if key in targets]
        if reached or stops_at:
            traversal.limit -= len(visited)
            for key in visited:
                del traversal.seen[key]
        return reached

    found = {}
    for name, value in variables.items():
        stops_at = None
        reached = search(value)
        if reached and is_barrier:
            stops_at = is_barrier
            reached = search(value)
        if reached:
            found[name] = reached
    return found
