"""Pickles functions, arguments and results. cloudpickle sends by value what `__main__` defines."""

from __future__ import annotations

import contextlib
import copyreg
import dis
import functools
import io
import linecache
import marshal
import operator
import os
import pickle
import sys
import types
from collections import ChainMap
from collections.abc import Callable, Iterable
from typing import Any

from reitos.analysis.names import codes
from reitos.contexts import frames
from reitos.contexts.errors import SerializationError, summarize

try:
    import cloudpickle
except ImportError:  # REITOS can run kernels in environments where it is not installed
    raise ImportError("sticky contexts need cloudpickle; run: pip install cloudpickle") from None

PROTOCOL = 5
IMMUTABLE = {type(None), bool, int, float, complex, str, bytes, types.ModuleType}
FUNCTIONS_CACHED = 32
SLACK_BYTES_MAX = 1 << 12  # of a tensor's storage outside the tensor
LARGE_ARRAY_BYTES = 2 << 20  # with PENDING_BYTES_MAX, it bounds the open files of arrays.py
READS, WRITES = ("LOAD_GLOBAL", "LOAD_NAME"), ("STORE_GLOBAL",)
MISSING = object()
MEMOIZED = type(functools.cache(abs))


def find_in_main(qualified_name: str) -> Any:
    return operator.attrgetter(qualified_name)(sys.modules["__main__"])


class MainNames:
    """Gives the caller's functions and classes their names in a worker's `__main__`.

    The standard pickle module looks them up there, as in torch.save(model) and multiprocessing.Pool.
    """

    def __init__(self) -> None:
        self.is_enabled = False  # only in a worker
        self.defined: dict[str, Any] = {}

    def define(self, values: dict[str, Any]) -> None:
        variables = vars(sys.modules["__main__"])
        for name, value in values.items():
            if variables.get(name) is self.defined.get(name):  # a restored version keeps its own
                variables[name] = self.defined[name] = value


main_names = MainNames()


def build_in_main(name: str, build: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
    value = build(*arguments)
    if main_names.is_enabled:
        main_names.define({name: value})
    return value


def load_code(data: bytes, lines: dict[int, str]) -> types.CodeType:
    """Registers the source, because a notebook's cells are not files that a traceback could quote."""
    code = marshal.loads(data)
    if lines and not os.path.exists(code.co_filename):
        known = list(linecache.getlines(code.co_filename))
        known += ["\n"] * (max(lines) - len(known))
        for number, line in lines.items():
            known[number - 1] = line
        linecache.cache[code.co_filename] = 0, None, known, code.co_filename
    return code


@functools.lru_cache(1024)
def _reduce_code(code: types.CodeType, filename: str) -> tuple[Any, ...]:
    """`filename` is part of the key because code objects compare equal without it."""
    lines = {n: linecache.getline(filename, n) for inner in codes(code) for _, _, n in inner.co_lines() if n}
    return load_code, (marshal.dumps(code), lines)


def memoize(function: Callable[..., Any], parameters: dict[str, Any]) -> Callable[..., Any]:
    return functools.lru_cache(**parameters)(function)


@functools.lru_cache(1024)
def _all_names(code: types.CodeType) -> frozenset[str]:
    """The globals and attributes that the code uses, with those of its comprehensions and inner functions."""
    return frozenset(name for inner in codes(code) for name in inner.co_names)


def _find_submodules(function: types.FunctionType) -> list[types.ModuleType]:
    """The imported submodules that the function can reach as attributes, such as PIL.Image."""
    names = _all_names(function.__code__)
    values: list[Any] = [*map(function.__globals__.get, names), *(function.__defaults__ or ())]
    values += (function.__kwdefaults__ or {}).values()
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # it is empty
            values.append(cell.cell_contents)
    waiting = [value.__name__ for value in values if issubclass(type(value), types.ModuleType)]
    found: dict[str, types.ModuleType] = {}
    while waiting:
        package = waiting.pop()
        for name in (f"{package}.{attribute}" for attribute in names):
            if name not in found and (module := sys.modules.get(name)) is not None:
                found[name] = module
                waiting.append(name)
    return [found[name] for name in sorted(found)]


def build_after_imports(modules: object, build: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
    """Unpickling `modules` has imported them."""
    return build(*arguments)


class Pickler(cloudpickle.Pickler):
    """Unlike cloudpickle, keeps the file names of functions, and sends functools.cache wrappers by value."""

    def reducer_override(self, value: Any) -> Any:
        if type(value) is types.CodeType:
            return _reduce_code(value, value.co_filename)
        if type(value) is MEMOIZED and not _is_importable(value):
            reduced: Any = memoize, (value.__wrapped__, value.cache_parameters())
        else:
            reduced = super().reducer_override(value)
        is_function_by_value = type(value) is types.FunctionType and reduced is not NotImplemented
        if is_function_by_value and (submodules := _find_submodules(value)):  # cloudpickle skips nested code
            reduced = build_after_imports, (submodules, *reduced[:2]), *reduced[2:]
        name = "" if reduced is NotImplemented else getattr(value, "__name__", "")
        if not name or vars(sys.modules["__main__"]).get(name) is not value:
            return reduced
        return build_in_main, (name, *reduced[:2]), *reduced[2:]


class ReplyPickler(Pickler):
    """Returns the caller's classes by name: by value, they would overwrite the originals' methods."""

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, type) and value.__module__ == "__main__" and "<" not in value.__qualname__:
            return find_in_main, (value.__qualname__,)
        return super().reducer_override(value)


def _reduce_tensor(tensor: Any) -> Any:
    """PyTorch pickles a view with all of its storage, so each batch of a split would carry the whole data."""
    is_plain = str(tensor.layout) == "torch.strided" and not (tensor.is_nested or vars(tensor))
    size = tensor.numel() * tensor.element_size()
    if is_plain and tensor.untyped_storage().nbytes() > 2 * size + SLACK_BYTES_MAX:
        tensor = tensor.detach().clone().requires_grad_(tensor.requires_grad)
    return tensor.__reduce_ex__(PROTOCOL)


@functools.cache
def _copy_views(base: Any, tensor: type) -> Any:
    """Derives a pickler class."""
    inherited = base.dispatch_table if issubclass(base, Pickler) else copyreg.dispatch_table
    return type(base.__name__, (base,), {"dispatch_table": ChainMap({tensor: _reduce_tensor}, inherited)})


class LargeArrays(list[memoryview]):
    """Takes the contents of large NumPy arrays out of a pickle, without copying them."""

    def __call__(self, buffer: pickle.PickleBuffer) -> bool:
        """Returns whether the buffer stays in the pickle."""
        view = buffer.raw()
        if view.nbytes < LARGE_ARRAY_BYTES or type(view.obj).__module__ != "numpy":
            return True
        self.append(view)
        return False


def _run_pickler(kind: Any, value: object, tensor: type | None, arrays: LargeArrays | None) -> bytes:
    pickler = _copy_views(kind, tensor) if tensor else kind
    pickler(file := io.BytesIO(), PROTOCOL, buffer_callback=arrays).dump(value)
    return file.getvalue()


def dump(
    value: object, what: str, is_reply: bool = False, copies_views: bool = False,
    arrays: LargeArrays | None = None
) -> bytes:
    """Raises SerializationError, whose message starts with `what`.

    With `copies_views`, a small view of a tensor is sent as a tensor of its own, as NumPy's views always are.
    """
    tensor = getattr(sys.modules.get("torch"), "Tensor", None) if copies_views else None
    try:  # several times faster than cloudpickle
        if tensor:
            data = _run_pickler(pickle.Pickler, value, tensor, arrays)
        else:
            data = pickle.dumps(value, PROTOCOL, buffer_callback=arrays)
    except Exception:
        data = None
    if data is None or b"__main__" in data:
        if arrays:
            arrays.clear()
        try:
            data = _run_pickler(ReplyPickler if is_reply else Pickler, value, tensor, arrays)
        except Exception as error:  # reducers can raise anything
            raise SerializationError(f"{what} cannot be pickled: {error}") from error
    if len(data) > frames.PAYLOAD_MAX:
        raise SerializationError(
            f"{what} cannot be sent: {len(data) >> 20} MiB exceed the limit of "
            f"{frames.PAYLOAD_MAX >> 20} MiB; use a file"
        )
    return data


def load(data: bytes, what: str, arrays: Iterable[Any] = ()) -> Any:
    try:
        return pickle.loads(data, buffers=arrays)
    except Exception as error:
        raise SerializationError(f"{what} cannot be unpickled: {summarize(error)}") from error


def dump_function(function: object, is_raw: bool = False) -> bytes:
    """The payload of a DEFINE frame. A raw function takes and returns bytes instead of pickles."""
    name = getattr(function, "__qualname__", type(function).__name__)
    if not callable(function):
        raise TypeError(f"expected a function, not {name}")
    return dump((function, is_raw), f"the function {name}, or a variable that it uses,")


@functools.lru_cache(1024)
def _global_names(code: types.CodeType, opcodes: tuple[str, ...] = READS) -> tuple[str, ...]:
    names = [i.argval for inner in codes(code) for i in dis.get_instructions(inner) if i.opname in opcodes]
    return tuple(dict.fromkeys(names))


def _is_importable(value: Any) -> bool:
    module = getattr(value, "__module__", None) or "__main__"
    name = getattr(value, "__qualname__", "")
    if module == "__main__" or module in cloudpickle.list_registry_pickle_by_value():
        return False
    return isinstance(name, str) and getattr(sys.modules.get(module), name, None) is value


def find_globals(function: object, opcodes: tuple[str, ...]) -> set[str]:
    """The variables that a function sent by value, and those that it calls by name, read or write."""
    names: set[str] = set()
    waiting, visited = [function], set()
    while waiting:
        value = waiting.pop()
        if isinstance(value, functools.partial):
            waiting.append(value.func)
        elif isinstance(value, types.FunctionType) and value not in visited and not _is_importable(value):
            visited.add(value)
            names.update(_global_names(value.__code__, opcodes))
            waiting += map(value.__globals__.get, _global_names(value.__code__))
    return names


class _Snapshot:
    """What the pickle of a function depends on. `is_complete` is false if some of it can change in place."""

    def __init__(self, function: object) -> None:
        self._function = function  # keeps its id from being reused
        self._functions: list[tuple[types.FunctionType, types.CodeType, object]] = []
        self._variables: list[tuple[dict[str, Any], str, object]] = []
        self._cells: list[tuple[types.CellType, object]] = []
        try:
            self.is_complete = self._add(function)
        except ValueError:  # an empty cell
            self.is_complete = False

    def _add(self, value: Any) -> bool:
        kind = type(value)
        if kind in IMMUTABLE or value is MISSING or (callable(value) and _is_importable(value)):
            return True
        if kind is tuple:
            return all(map(self._add, value))
        if kind is not types.FunctionType or value.__kwdefaults__ or value.__dict__:
            return False
        if any(value is known for known, _, _ in self._functions):
            return True
        scope = value.__globals__
        variables = [(scope, name, scope.get(name, MISSING)) for name in _global_names(value.__code__)]
        cells = [(cell, cell.cell_contents) for cell in value.__closure__ or ()]
        self._functions.append((value, value.__code__, value.__defaults__))
        self._variables += variables
        self._cells += cells
        return self._add((value.__defaults__, *(entry[-1] for entry in (*variables, *cells))))

    def is_current(self) -> bool:
        for function, code, defaults in self._functions:
            if function.__code__ is not code or function.__defaults__ is not defaults or function.__dict__:
                return False
        for scope, name, value in self._variables:
            if scope.get(name, MISSING) is not value:
                return False
        try:
            return not self._cells or all(cell.cell_contents is value for cell, value in self._cells)
        except ValueError:
            return False


class FunctionPickles:
    """Saves pickling a function for every call, where it provably has not changed. Any thread."""

    def __init__(self) -> None:
        self._cached: dict[int, tuple[_Snapshot, bytes]] = {}

    def get(self, function: Callable[..., Any]) -> bytes:
        known = self._cached.get(id(function))
        if known and known[0].is_current():
            return known[1]
        snapshot, data = _Snapshot(function), dump_function(function)
        if len(self._cached) >= FUNCTIONS_CACHED:
            self._cached.clear()
        if snapshot.is_complete:
            self._cached[id(function)] = snapshot, data
        return data
