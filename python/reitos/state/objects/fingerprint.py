"""Describes a value so that two processes can tell whether theirs are equal, without pickling it.

A fingerprint maps paths such as `model.layers[0]` to short texts. Built-in containers, arrays, tensors and
instances of the user's classes are described exactly. Library objects may drop caches and handles when they are
saved, so only their public attributes count: arrays and tensors, and, if the library pickles the object with
code of its own, plain values. No code of the notebook runs.
"""

from __future__ import annotations

import collections
import ctypes
import itertools
import sys
import types
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from reitos.state.common.reflection import DICT, MRO, class_name, is_a
from reitos.state.common.user_code import is_own, own_modules
from reitos.state.process.packages import module_content
from reitos.state.pytorch.tensors import storage_of

ITEMS_MAX = 1000  # of one container
PATHS_MAX = 5000  # of one value
BYTES_MAX = 64 << 20  # hashed of one value's arrays together, and of one string
TEXT_MAX = 40
ADDRESS_MIN = 1 << 40  # a larger integer key may be an id(), which a restore translates
SCALARS = (type(None), bool, int, float, complex, str, bytes, bytearray)
SHELL_CONTAINERS = "_ih", "_oh", "_dh"
PICKLING_METHODS = {"__getstate__", "__setstate__", "__reduce__", "__reduce_ex__"}

Children = Iterator[tuple[str, Any]]


def has_own_pickling(cls: type) -> bool:
    """Objects with traits, such as the shell and widgets, are not saved through theirs."""
    methods = (DICT(base).get(name) for base in MRO(cls) if not is_own(base) for name in PICKLING_METHODS)
    return any(type(f) is types.FunctionType and f.__module__ != "traitlets.traitlets" for f in methods)


def outline(value: Any) -> str | None:
    """Of a public attribute of a library object; None unless it is plain data."""
    if type(value) in SCALARS:
        return None if value is None else describe_scalar(value)
    if type(value) in (list, tuple, dict, set) and value:
        return f"a non-empty {type(value).__name__}"
    return None


def describe_scalar(value: Any) -> str:
    if type(value) is int and value.bit_length() > 64:
        value = hex(value)  # repr() refuses very long integers
    if type(value) in (str, bytes, bytearray) and len(value) > TEXT_MAX:
        head = value[:BYTES_MAX]
        data = head.encode("utf-8", "surrogatepass") if type(head) is str else head
        return f"{type(value).__name__} of length {len(value)} with checksum {zlib.crc32(data):08x}"
    return repr(value)


def describe_key(key: Any) -> str:
    is_address = type(key) is int and key >= ADDRESS_MIN
    return describe_scalar(key) if type(key) in SCALARS and not is_address else "..."


def attributes(value: Any) -> dict[str, Any]:
    found: dict[Any, Any] = {}
    for base in MRO(type(value)):
        for name, slot in DICT(base).items():
            is_slot = type(slot) is types.MemberDescriptorType and is_own(base)
            if is_slot or name == "__dict__" and type(slot) is types.GetSetDescriptorType:
                try:
                    content = slot.__get__(value)
                except AttributeError:
                    continue  # an empty slot
                found.update({name: content} if is_slot else content)
    return {name: v for name, v in found.items() if type(name) is str}


def array_memory(value: Any) -> tuple[int, int] | None:
    """(address, size); None unless it is a NumPy array or CPU tensor whose bytes are all data."""
    numpy, torch = sys.modules.get("numpy"), sys.modules.get("torch")
    if numpy and type(value) is numpy.ndarray and value.flags.forc and value.dtype.kind in "biufcmMSU":
        return value.__array_interface__["data"][0], value.nbytes
    if torch and type(value) in (torch.Tensor, torch.nn.Parameter):
        is_dense = value.layout is torch.strided and not value.is_nested and value.is_contiguous()
        size = value.numel() * value.element_size() if is_dense and value.device.type == "cpu" else 0
        if 0 < size <= storage_of(value).nbytes():  # sharded training frees the storage of live tensors
            return value.data_ptr(), size
    return None


def library_globals() -> dict[int, object]:
    """By id(), each mutable object that belongs to a library or to the shell, such as sys.modules."""
    found: dict[int, object] = {}
    for name, module in list(sys.modules.items()):
        if name not in own_modules and (content := module_content(module)):
            values = list(map(content.get, SHELL_CONTAINERS) if name == "__main__" else content.values())
            found.update((id(v), v) for v in (content, *values) if type(v) not in (*SCALARS, tuple))
    return found


class Fingerprint:
    """`exact` must be equal for equal values; `checksums` of arrays, and the attributes of objects that a
    library has `pickled`, must agree where both sides have the path.
    `complete`: nothing was left out or left to a library. `skipped`: what `skip(path, value)` chose."""

    def __init__(self, name: str, value: Any, paths_max: int = PATHS_MAX,
                 skip: Callable[[str, Any], bool] | None = None) -> None:
        self.exact: dict[str, str] = {}
        self.checksums: dict[str, str] = {}
        self.pickled: dict[str, dict[str, str]] = {}
        self.skipped: list[str] = []
        self.complete = True
        self.seen: dict[int, Any] = {}
        self.paths_left, self.bytes_left = paths_max, BYTES_MAX
        # All exact paths come first, so that differences inside library objects cannot shift them.
        todo = collections.deque([(name, value)])
        later: collections.deque[tuple[str, Any]] = collections.deque()
        for queue, table in (todo, self.exact), (later, {}):
            while queue and self.paths_left:
                self.paths_left -= 1
                path, value = queue.popleft()
                if skip is not None and skip(path, value):
                    self.skipped.append(path)
                    continue
                children, are_exact = self.visit(path, value, table)
                target = queue if are_exact else later
                target.extend(itertools.islice(children, max(0, self.paths_left - len(target))))
        self.complete = self.complete and self.paths_left > 0
        self.seen.clear()

    def visit(self, path: str, value: Any, table: dict[str, str]) -> tuple[Children, bool]:
        cls = type(value)
        if cls in SCALARS:
            table[path] = describe_scalar(value)
            return iter(()), True
        if is_a(value, (type, types.FunctionType, types.ModuleType)):
            table[path] = f"code named {class_name(value)[1] if is_a(value, type) else name_of(value)}"
            return iter(()), True
        if cls in (list, dict, set) or is_own(cls):  # a restore may merge or split other equal objects
            if id(value) in self.seen:
                return iter(()), True
            self.seen[id(value)] = value
        if cls in (list, tuple, dict, set, frozenset):
            table[path] = f"{cls.__name__} of length {len(value)}"
            self.complete = self.complete and len(value) <= ITEMS_MAX
            return self.items(path, value), True
        table[path] = f"an instance of {class_name(cls)[1]}" if is_own(cls) else "a library object"
        if id(value) in self.seen and not is_own(cls):
            return iter(()), True
        self.seen[id(value)] = value
        if memory := array_memory(value):
            self.hash_array(path, value, *memory)
            return iter(()), True
        is_exact = all(map(is_own, MRO(cls)[:-1]))
        self.complete = self.complete and is_exact
        found = {name: v for name, v in attributes(value).items() if is_exact or name[:1] != "_"}
        if not is_exact and has_own_pickling(cls):
            self.pickled[path] = {f"{path}.{name}": text for name, v in found.items() if (text := outline(v))}
        return ((f"{path}.{name}", found[name]) for name in sorted(found)), is_exact

    def hash_array(self, path: str, value: Any, address: int, size: int) -> None:
        self.complete = self.complete and size <= self.bytes_left
        if self.bytes_left > 0:
            data = (ctypes.c_char * min(size, BYTES_MAX)).from_address(address)
            self.checksums[path] = f"{value.dtype} {tuple(value.shape)} with checksum {zlib.crc32(data):08x}"
            self.bytes_left -= size

    def items(self, path: str, value: Any) -> Children:
        if type(value) is dict:
            for i, (key, item) in enumerate(list(itertools.islice(value.items(), ITEMS_MAX))):
                label = describe_key(key)
                self.complete = self.complete and label != "..."
                yield f"{path}[{f'item {i}' if label == '...' else label}]", item
        elif type(value) in (list, tuple):
            yield from ((f"{path}[{i}]", item) for i, item in enumerate(value[:ITEMS_MAX]))
        elif len(value) <= ITEMS_MAX:
            labels = sorted(map(describe_key, value))
            self.complete = self.complete and "..." not in labels
            yield f"{path}{{...}}", ", ".join(labels)

    def tables(self) -> list[Any]:
        """As JSON can carry it."""
        return [self.exact, self.checksums, self.pickled]

    def digest(self) -> int | None:
        """None if equal digests would not prove equal values."""
        return zlib.crc32(ascii(self.tables()).encode()) if self.complete else None


def name_of(code: Any) -> str:
    return str(module_content(code).get("__name__") if is_a(code, types.ModuleType) else code.__name__)


def first_difference(ours: list[Any], theirs: list[Any]) -> str | None:
    """Compares two results of Fingerprint.tables(); returns a clause about the restored side, `theirs`."""
    checksums = {path: text for path, text in ours[1].items() if path in theirs[1]}
    pairs = [(ours[0], theirs[0]), (checksums, theirs[1]),
             *((table, theirs[2][path]) for path, table in ours[2].items() if path in theirs[2])]
    for expected, restored in pairs:
        for path, text in expected.items():
            if restored.get(path) != text:
                return f"{path} would be {restored.get(path, 'lost')} instead of {text}"
    return None
