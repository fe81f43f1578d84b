"""Saves what a persistent DataLoader worker has changed in its data set, at the start of each pass.

A restored loader repeats its pass with new workers (state/pytorch/loader_iterators.py), which must start as the
earlier passes had left the old ones. When the workers start, the parent notes a signature for each part of the
data set and the collate function. Before each later pass, a worker compares its own parts with those, and
encodes the ones that differ. A data set without state thus costs only this walk, and an edited setting is not
undone.

Large, shared and native parts are never read. If a worker has replaced one, as by opening a file on first use,
the new worker is left to make it again. So are flags, and attributes that had no value at the start, because
they may say that the file is open. The other attributes are saved. Whatever is missed or fails here, the loader
still compares each repeated batch with the original.

A spawned worker runs this file by path, so it imports nothing of ours at its top (see worker_link.py).
"""

from __future__ import annotations

import collections
import functools
import gc
import os
import random
import re
import sys
import traceback
import types
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

PARTS_MAX = 2000
OBJECTS_MAX, BYTES_MAX, DEPTH_MAX = 20_000, 4 << 20, 20  # of one part
HOLDER_ITEMS_MAX = 64  # a longer container is one part
NUMBERS = frozenset({type(None), bool, int, float, complex, range})
CONTAINERS = list, tuple, dict, set, frozenset, collections.deque
NOT_ENTERED = {"builtins", "_io", "multiprocessing", "threading", "logging", "concurrent", "queue",
               "subprocess", "socket", "ctypes"}
DESCRIPTOR = re.compile(r"(?<![a-z])(fd|fileno|handle|descriptor)s?(?![a-z])")  # in the name of a number
IN_WORKER = ("__import__('functools').partial((vars(__import__('sys').modules[module]) if module in "
             "__import__('sys').modules else __import__('runpy').run_path(path))[function], *arguments)")

Path = tuple[Any, ...]
Signatures = dict[Path, str]


class Unreadable(Exception):
    """A part is too large, or has something other than plain data."""


def _package_of(value: object) -> str:
    return str(type(value).__module__).partition(".")[0]


def _read_generator(value: Any) -> object:
    """Returns the state of a random generator, or None for any other object."""
    kind = type(value)
    if kind is random.Random:
        return value.getstate()
    if _package_of(value) == "numpy" and kind.__name__ == "Generator":
        return value.bit_generator.state
    if _package_of(value) == "numpy" and kind.__name__ == "RandomState":
        return value.get_state(legacy=False)
    is_torchs = _package_of(value) == "torch" and kind.__name__ == "Generator"
    return value.get_state() if is_torchs and value.device.type == "cpu" else None


def _is_array(value: object) -> bool:
    kinds = getattr(sys.modules.get("numpy"), "ndarray", ()), sys.modules["torch"].Tensor
    return issubclass(type(value), kinds)


def _is_iterator(value: object) -> bool:
    return _package_of(value) in ("builtins", "itertools") and hasattr(type(value), "__next__")


def _has_attributes(value: object) -> bool:
    """Returns whether it is an instance of a Python class that is the program's to change."""
    if _package_of(value) in NOT_ENTERED or issubclass(type(value), (type, types.ModuleType)):
        return False
    return bool(type(value).__dictoffset__) and not _is_array(value)


def _is_users(module: object) -> bool:
    """Like user_code.is_users_module(), which a spawned worker may be unable to import."""
    if module in ("__main__", "__mp_main__"):
        return True
    file = getattr(sys.modules.get(str(module)), "__dict__", {}).get("__file__")
    is_standard = str(module).partition(".")[0] in sys.stdlib_module_names
    return type(file) is str and "-packages/" not in file and not is_standard


class Digest:
    """Sums up one part, and raises Unreadable. Only with `takes_objects` may it have more than plain data."""

    def __init__(self, takes_objects: bool) -> None:
        self.sum = 0
        self._takes_objects = takes_objects
        self._objects = self._bytes = 0

    def _count(self, objects: int, size: int) -> None:
        self._objects += objects
        self._bytes += size
        if self._objects > OBJECTS_MAX or self._bytes > BYTES_MAX:
            raise Unreadable

    def _add_text(self, text: str) -> None:
        self._count(0, len(text))
        self.sum = zlib.crc32(text.encode(errors="replace"), self.sum)

    def _add_array(self, array: Any) -> None:
        torch, numpy = sys.modules["torch"], sys.modules.get("numpy")
        if type(array) is torch.Tensor:
            if array.device.type != "cpu" or array.layout is not torch.strided or array.is_shared():
                raise Unreadable
            self._count(0, array.untyped_storage().nbytes())
            data = array.detach().contiguous().reshape(-1).view(torch.uint8).numpy().tobytes()
        elif numpy is None or type(array) is not numpy.ndarray:
            raise Unreadable
        else:
            owner = array
            while type(owner) is numpy.ndarray and owner.base is not None:
                owner = owner.base
            if type(owner) not in (numpy.ndarray, bytes, bytearray) or array.dtype.hasobject:
                raise Unreadable
            self._count(0, getattr(owner, "nbytes", array.nbytes))
            data = array.tobytes()
        self._add_text(f"{array.dtype}{array.shape}")
        self.sum = zlib.crc32(data, self.sum)

    def _add_all(self, values: Any, depth: int) -> None:
        self._count(len(values), 0)
        if depth > DEPTH_MAX:
            raise Unreadable
        if NUMBERS.issuperset(map(type, values)):
            self._add_text(repr(list(values)))
            return
        for value in values:
            self.add(value, depth + 1)

    def add(self, value: Any, depth: int = 0) -> None:
        kind = type(value)
        if kind in (str, bytes, bytearray):
            self._count(0, len(value))
            self._add_text(repr(value))
        elif kind in NUMBERS or issubclass(kind, getattr(sys.modules.get("numpy"), "generic", ())):
            self._add_text(repr(value))
        elif issubclass(kind, CONTAINERS) and _package_of(value) in ("builtins", "collections"):
            self._add_text(f"{kind.__name__}{len(value)}")
            self._add_all(value, depth)
            if issubclass(kind, dict):
                self._add_all(value.values(), depth)
        elif _is_array(value):
            self._add_array(value)
        elif (state := _read_generator(value)) is not None:
            self.add(state, depth + 1)
        elif not self._takes_objects:
            raise Unreadable
        elif _is_iterator(value) or _has_attributes(value) or issubclass(kind, tuple):
            self._add_all(gc.get_referents(value), depth)
        elif not issubclass(kind, (type, types.CodeType)):
            raise Unreadable


def _digest(value: object, takes_objects: bool = False) -> int | None:
    digest = Digest(takes_objects)
    try:
        digest.add(value)
    except (Unreadable, RuntimeError, TypeError, ValueError):  # PyTorch raises for a quantized tensor
        return None
    return digest.sum


class Part(NamedTuple):
    value: Any
    signature: str
    holder: Any = None  # the dict, list, tuple, class or cell that has its parts, if it is not read whole


def _describe(value: Any) -> Part:
    kind = type(value)
    if (digest := _digest(value)) is not None:
        return Part(value, str(digest))
    name = kind.__qualname__
    if issubclass(kind, CONTAINERS) and _package_of(value) in ("builtins", "collections"):
        is_holder = len(value) <= HOLDER_ITEMS_MAX and issubclass(kind, (dict, list, tuple))
        return Part(value, f"{name} of {len(value)}", value if is_holder else None)
    if kind is types.CellType or issubclass(kind, type):
        return Part(value, name, value)
    if kind in (types.MethodType, functools.partial):
        return Part(value, name, tuple(gc.get_referents(value)))
    return Part(value, name, vars(value) if _has_attributes(value) else None)


def _global_names(code: types.CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if type(constant) is types.CodeType:
            yield from _global_names(constant)


def _items_of(holder: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(holder, dict):
        return [(key, value) for key, value in list(holder.items()) if type(key) in (str, int)]
    if isinstance(holder, type):
        members = vars(holder).items() if _is_users(holder.__module__) else ()
        return [(key, value) for key, value in members
                if type(value) is types.FunctionType or not key.startswith(("__", "_abc_"))]
    if type(holder) is types.CellType:
        return list(enumerate(gc.get_referents(holder)))
    return list(enumerate(holder))


def _survey(dataset: object, collate: object, baseline: Signatures | None = None) -> dict[Path, Part]:
    """Returns the parts by path. It does not enter one whose signature differs from `baseline`."""
    parts: dict[Path, Part] = {}
    scopes: dict[Path, Part] = {}
    entered: set[int] = set()
    queue: collections.deque[tuple[Path, Any]] = collections.deque()
    queue += (("dataset",), dataset), (("collate",), collate)
    while queue and len(parts) < PARTS_MAX:
        path, value = queue.popleft()
        if path in parts:
            continue
        part = parts[path] = _describe(value)
        if id(value) in entered or (baseline is not None and baseline.get(path) != part.signature):
            continue
        entered.add(id(value))
        if part.holder is not None:
            queue += (((*path, key), item) for key, item in _items_of(part.holder))
        if _has_attributes(value):
            queue += (((f"class {base.__qualname__}",), base) for base in type(value).__mro__)
        elif type(value) is types.FunctionType and _is_users(value.__module__):
            scope = value.__globals__
            module = (f"module {value.__module__}".replace("__mp_main__", "__main__"),)
            scopes[module] = Part(scope, "", scope)
            queue += (((*module, name), scope[name]) for name in _global_names(value.__code__) if name in scope)
            queue += (((*path, number), cell) for number, cell in enumerate(value.__closure__ or ()))
    return {**parts, **scopes}


def _survey_worker(baseline: Signatures | None = None) -> dict[Path, Part]:
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    loop = next(frame for frame in frames if frame.f_code.co_name == "_worker_loop")
    dataset = sys.modules["torch"].utils.data.get_worker_info().dataset
    return _survey(dataset, loop.f_locals["collate_fn"], baseline)


def _import_images(folders: list[str], library_folders: set[str]) -> Any:
    if "reitos.autosave.saving.workers.worker_images" not in sys.modules:
        import runpy
        runpy.run_path(os.path.join(os.path.dirname(__file__), "worker_link.py"))["import_package"](folders)
    from reitos.autosave.saving.workers import worker_images
    worker_images.find_own_modules(library_folders)
    return worker_images


def _name(path: Path) -> str:
    return ".".join(map(str, path))


def _may_mark_opening(value: object, first_signature: str | None) -> bool:
    return type(value) is bool or first_signature in (None, _describe(None).signature)


def report(baseline: Signatures, folders: list[str], library_folders: set[str]) -> dict[str, Any] | None:
    """Runs in a worker. Returns its changes, or why they cannot be saved. None if there are none."""
    try:
        changed = {path: part.value for path, part in _survey_worker(baseline).items()
                   if len(path) > 1 and (baseline.get(path) != part.signature or _is_iterator(part.value))}
        paths = [path for path, value in changed.items()
                 if not DESCRIPTOR.search(_name(path)) and _digest(value, takes_objects=True) is not None]
        saved: dict[str, Any] = {}
        if len(paths) < len(changed):
            saved["generators"] = [path for path in paths if _read_generator(changed[path]) is not None]
            paths = [path for path in paths
                     if path in saved["generators"] or not _may_mark_opening(changed[path], baseline.get(path))]
        if not paths:
            return None
        variables = {_name(path): changed[path] for path in paths}
        image = _import_images(folders, library_folders).encode(variables, {})
        return {**saved, "paths": paths, "image": image.data}
    except Exception as error:  # noqa: BLE001 - the worker must go on, and a restore reports it
        return {"failure": f"{type(error).__name__}: {error}"}


def _assign(holder: Any, key: Any, value: object) -> None:
    if isinstance(holder, type):
        setattr(holder, key, value)
    elif type(holder) is types.CellType:
        holder.cell_contents = value
    else:
        holder[key] = value


def load(saved: dict[str, Any], folders: list[str], library_folders: set[str]) -> None:
    """Runs in a new worker, and loads the result of report(). A failure is only printed."""
    images = _import_images(folders, library_folders)
    from reitos.wording.messages import message
    failure = saved.get("failure")
    if failure is None:
        try:
            parts = _survey_worker()
            live = {_name(path): parts[path].value for path in saved["paths"] if path in parts}
            values, _ = images.load(saved["image"], live)
            for path in saved["paths"]:
                if path not in parts or values[_name(path)] is not parts[path].value:
                    _assign(parts[path[:-1]].holder, path[-1], values[_name(path)])
        except Exception as error:  # noqa: BLE001 - a reducer may raise anything
            failure = f"{type(error).__name__}: {error}"
    if failure:
        print(message("worker-dataset-not-loaded", why=failure), file=sys.stderr)


class InWorker:
    """A call of report() or load(), which can be sent to a worker that cannot import this module."""

    def __init__(self, function: Callable[..., Any], argument: object) -> None:
        import reitos
        from reitos.state.common.user_code import library_folders
        self._function, self._arguments = function, (argument, [*reitos.__path__], library_folders)

    def __call__(self) -> Any:
        return self._function(*self._arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return eval, (IN_WORKER, {"module": __name__, "path": __file__, "function": self._function.__name__,
                                  "arguments": self._arguments})


class DatasetStates:
    """Implements worker_random.DatasetStates."""

    def prepare_report(self, loader: Any) -> Callable[[], object]:
        parts = _survey(loader.dataset, loader.collate_fn)
        return InWorker(report, {path: part.signature for path, part in parts.items()})

    def prepare_load(self, saved: Any) -> Callable[[], object]:
        return InWorker(load, saved)
