"""Describes the variables of `__main__`, what they share, and the side effects of a session.

It calls no reducer, property or iterator, so observing changes nothing. Both sides import this file.
"""

import collections.abc
import functools
import io
import itertools
import json
import os
import random
import re
import sys
import types
import zlib

VARIABLE = re.compile(r"[A-Za-z]+_\d+")  # generated names, which no notice contains by accident
SETTINGS = "SORT_KEY", "AUTHOR", "PARTITION_KEY", "TOKEN_COLUMN"
ATOMS = int, float, complex, str, bytes, range, type(None)


class Graph:
    """The objects that one variable reaches, numbered in the order of their discovery."""

    def __init__(self, value):
        self.numbers, self.arrays = {}, []
        self._objects = []  # keeps every address in `numbers` taken
        self.text = self._describe(value)

    def _describe(self, value):
        if isinstance(value, ATOMS):
            return repr(value)
        if isinstance(value, tuple):
            return f"{type(value).__name__}({', '.join(map(self._describe, value))})"
        if isinstance(value, types.MethodType):
            return self._describe((value.__func__, value.__self__))
        if isinstance(value, types.BuiltinMethodType):
            return self._describe((value.__name__, value.__self__))
        if isinstance(value, type) and value.__module__ != "__main__":
            return value.__qualname__
        if isinstance(value, collections.abc.Iterator) and not isinstance(value, io.IOBase):
            return "iterator"  # later cells show what it yields
        if id(value) in self.numbers:
            return f"#{self.numbers[id(value)]}"
        self.numbers[id(value)] = len(self.numbers)
        self._objects.append(value)
        return f"{self._describe(type(value))}[{', '.join(map(self._describe, self._parts(value)))}]"

    def _parts(self, value):
        if isinstance(value, dict):
            return value.items()
        if isinstance(value, (list, bytearray, collections.deque)):
            return value
        if isinstance(value, set):
            return sorted(value)
        if isinstance(value, type):
            attributes = sorted(item for item in vars(value).items() if not item[0].startswith("_"))
            return value.__name__, value.__bases__, *attributes
        if isinstance(value, types.FunctionType):
            return value.__qualname__, value.__defaults__, value.__closure__, *vars(value).items()
        if isinstance(value, types.CellType):
            return [value.cell_contents]
        if isinstance(value, functools.partial):
            return value.func, value.args
        if isinstance(value, random.Random):
            return [hash(value.getstate()[1])]
        if isinstance(value, io.IOBase):
            return value.closed, value.newlines
        if type(value).__name__ == "ndarray":
            self.arrays.append(value)
            return repr(value.dtype), value.shape, value.flags.writeable, zlib.crc32(value.tobytes())
        return vars(value).items()


def shared(left, right):
    found = []
    if left is not right:
        found += [(number, right.numbers[key]) for key, number in left.numbers.items() if key in right.numbers]
    for (i, first), (j, second) in itertools.product(enumerate(left.arrays), enumerate(right.arrays)):
        if first is not second and sys.modules["numpy"].shares_memory(first, second):
            found.append((i, j, first.__array_interface__["data"][0] - second.__array_interface__["data"][0]))
    return found


def observe():
    """Returns descriptions by variable, pair of variables ("a & b"), setting and file."""
    namespace = vars(sys.modules["__main__"])
    graphs = {name: Graph(namespace[name]) for name in sorted(namespace) if VARIABLE.fullmatch(name)}
    if "mock_library" in namespace:
        library = namespace["mock_library"]
        graphs["mock_library"] = Graph((library.current, library.scope.get(None)))
    found = {name: graph.text for name, graph in graphs.items()}
    for left, right in itertools.combinations_with_replacement(graphs, 2):
        if objects := shared(graphs[left], graphs[right]):
            found[f"{left} & {right}"] = str(objects)
    found.update((name, os.environ.get(name)) for name in SETTINGS)
    found["random"] = hash(random.getstate()[1])
    for name in os.listdir():
        if re.fullmatch(r"\w+_\d+\.txt", name):
            with open(name) as file:
                found[name] = file.read()
    return found


def report():
    print(json.dumps(observe()))
