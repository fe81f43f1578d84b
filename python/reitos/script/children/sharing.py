"""What ranks share with their parent, or inherit from it, and would lose by continuing on their own."""

from __future__ import annotations

import argparse
import ctypes
import fcntl
import gc
import hashlib
import os
import re
import sys
import types
import zlib
from collections.abc import Iterator
from typing import Any

from reitos.autosave import service
from reitos.autosave.files import events
from reitos.state.common import ignored_paths
from reitos.state.common.user_code import is_own
from reitos.wording.messages import message

VALUE_CLASSES = {"multiprocessing.heap": "BufferWrapper"}  # the memory of each Value and Array
OTHER_SHARED_CLASSES = {"multiprocessing.shared_memory": "SharedMemory",
                        "multiprocessing.managers": "BaseProxy"}
CHANGES_SHARED = message("rank-changes-shared-tensor")
VISITS_MAX = 100_000
CLOCK_MIN = 1000.0  # a larger float may be a clock's reading, which continuing moves
PIECE_BYTES = 64 << 20


def _instances(classes: tuple[type, ...]) -> list[Any]:
    return [value for value in gc.get_objects() if issubclass(type(value), classes)]


def _has_instance(names: dict[str, str]) -> bool:
    classes = tuple(getattr(sys.modules[module], name) for module, name in names.items()
                    if module in sys.modules)
    return bool(classes and _instances(classes))


def has_shared_values() -> bool:
    """Returns whether the process has a Value or Array. Only ranks that are rebuilt share them again."""
    return _has_instance(VALUE_CLASSES)


def find_shared_memory(can_rebuild: bool) -> str:
    """In the parent. Returns an obstacle that completes "because", or an empty string."""
    if _has_instance(OTHER_SHARED_CLASSES) or (not can_rebuild and has_shared_values()):
        return message("ranks-share-memory")
    return ""


def find_shared_position(data: str) -> str:
    """Likewise, before a fork. Ranks that continue open the file separately, and would overwrite each other."""
    for fd, path in events.writable_descriptors():
        is_ours = path.startswith(data + os.sep) or path.endswith(".resume")
        if is_ours or not os.path.isfile(path) or not ignored_paths.is_followed(path):
            continue
        is_stream = any(os.path.exists(name) and os.path.samefile(name, path)
                        for name in ("/proc/self/fd/1", "/proc/self/fd/2"))
        if not is_stream and not fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_APPEND and _has_file_object(fd):
            return message("ranks-inherit-file", path=os.path.basename(path))
    return ""


def _has_file_object(fd: int) -> bool:
    return any(not file.closed and file.fileno() == fd for file in _instances((sys.modules["io"].FileIO,)))


def list_shared_tensors() -> list[Any]:
    """PyTorch counts every tensor on a GPU as shared."""
    torch = sys.modules["torch"]
    with torch._C.DisableTorchFunction():
        return [tensor for tensor in _instances((torch.Tensor,))
                if torch._C._has_storage(tensor) and not tensor.is_meta and tensor.is_shared()]


def _checksum(whole: Any) -> int:
    total = 0
    for start in range(0, len(whole), PIECE_BYTES):
        piece = whole[start:start + PIECE_BYTES].cpu()
        total = zlib.crc32((ctypes.c_char * len(piece)).from_address(piece.data_ptr()), total)
    return total


class SharedTensors:
    """A rank's savepoint has private copies of them, which is exact as long as nobody writes."""

    def __init__(self, tensors: list[Any]) -> None:
        torch = sys.modules["torch"]
        storages = {storage.data_ptr(): storage for storage in (each.untyped_storage() for each in tensors)}
        self.memory = [torch.empty(0, dtype=torch.uint8, device=storage.device).set_(storage)
                       for storage in storages.values()]
        self.checksums = list(map(_checksum, self.memory))

    def keep_values(self, call: object) -> None:
        """Makes the rank's savepoints write their shared values back, also those that only the parent reads."""
        cell = service._active
        assert cell is not None and cell.ranks is not None
        self.call = call
        cell.ranks.require_set_up("multiprocessing's shared values")

    def have_changed(self) -> bool:
        return list(map(_checksum, self.memory)) != self.checksums


def _codes(code: types.CodeType) -> Iterator[types.CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from _codes(constant)


def _parts_of_function(function: types.FunctionType) -> Iterator[object]:
    yield function.__defaults__, function.__kwdefaults__
    yield [gc.get_referents(cell) for cell in function.__closure__ or ()]
    for code in _codes(function.__code__):
        yield code.co_code, code.co_names, code.co_consts
        yield [function.__globals__.get(name) for name in code.co_names if not name.startswith("_")]


def _parts(value: Any) -> list[object]:
    kind = type(value)
    if kind in (list, tuple):
        return list(value)
    if kind is dict:
        return [value[key] for key in sorted(key for key in value if type(key) is str)]
    if kind is types.FunctionType and is_own(value):
        return list(_parts_of_function(value))
    if kind is types.FunctionType:
        return [vars(value).get("__wrapped__")]
    if kind is types.MethodType:
        return [value.__func__]
    if issubclass(kind, type) and is_own(value):
        members = sorted(vars(value).items())
        return [value.__bases__, [member for name, member in members
                                  if type(member) is types.FunctionType or not name.startswith("_")]]
    if kind in (argparse.Namespace, types.SimpleNamespace) or is_own(kind):
        attributes = getattr(value, "__dict__", {})
        return [kind, {name: each for name, each in attributes.items() if not name.startswith("_")}]
    return []


def _reach(roots: tuple[object, ...]) -> Iterator[Any]:
    """Yields the user's code and the values that it reaches."""
    waiting, seen = list(roots), {}
    for _ in range(VISITS_MAX):
        if not waiting:
            break
        value = waiting.pop()
        yield value
        if type(value) is tuple:  # a restore need not keep their identities
            waiting += value
        elif id(value) not in seen:
            seen[id(value)] = value
            waiting += _parts(value)


def _is_plain(value: Any) -> bool:
    return type(value) in (bool, int, str, bytes) or type(value) is float and abs(value) < CLOCK_MIN


def digest_inherited(*roots: object) -> str:
    """Of the user's code and the plain values that it reaches. Forked ranks continue with their own copies."""
    digest = hashlib.sha256()
    for value in filter(_is_plain, _reach(roots)):
        digest.update(ascii(hex(value) if type(value) is int else value).encode())
    return digest.hexdigest()


def find_inherited(changes: list[str], *roots: object) -> list[str]:
    """Returns those of a cell's applied changes that the code of forked ranks reaches, and so would miss.

    They are the variables that digest_inherited() cannot compare, such as tensors and sets, and the
    environment variables that the code names.
    """
    reached = list(_reach(roots))
    identities = {id(value) for value in reached if value is not None and not _is_plain(value)}
    names = {name for name, value in vars(sys.modules["__main__"]).items()
             if id(value) in identities and not isinstance(value, (types.ModuleType, types.FunctionType))}
    variables = {f"os.environ[{value!r}]" for value in reached if type(value) is str}
    return [change for change in changes if change in variables or re.split(r"\W", change)[0] in names]
