"""Saves the objects of the standard library that pickle refuses, or saves incompletely."""

from __future__ import annotations

import asyncio
import builtins
import contextvars
import copyreg
import functools
import gc
import itertools
import queue
import struct
import sys
import threading
import types
import weakref
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from reitos.state.common import lazy_imports
from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import MRO, class_name, find
from reitos.state.common.saved_as import AS_ALIAS, AS_BYTES, AS_GLOBAL, AS_OTHER, AS_REDUCE, How, Memory, make
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.objects import (
    background_work,
    by_attributes,
    code_objects,
    compressed_logs,
    context_tokens,
    dict_iterators,
    folder_walks,
    generators,
    guarded_reducer,
    itertools_objects,
    native_types,
    numpy_objects,
    outside,
    parts,
    shared_memory,
    stream_readers,
    temporary_folders,
)
from reitos.state.objects.column_memory import Call
from reitos.state.objects.parts import ClassDict, Globals, PandasRefs
from reitos.state.pytorch import dlpack_capsules
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers


CYTHON_VIEWS = {"memoryview", "_memoryviewslice"}  # each library has its own


def capsule(save: Handlers, v: Any) -> How:
    """As an exported tensor, or as a variable of some module."""
    if reduced := dlpack_capsules.reduce(v):
        return AS_REDUCE, reduced
    for module, m in list(sys.modules.items()):
        for name, x in list(vars(m).items()) if isinstance(m, types.ModuleType) else ():
            if x is v and find(module, name) is v:
                return AS_GLOBAL, module, name
    raise Unsaveable(stored_reason("unsaved-native-pointer"))


def by_type(save: Handlers, v: Any) -> How:
    return AS_REDUCE, (type, (v,))


def lock(save: Handlers, v: Any) -> How:
    if v.locked():
        raise Unsaveable(stored_reason("unsaved-held-lock"))
    return make("lock", ())


def recursive_lock(save: Handlers, v: Any) -> How:
    if "count=0" not in repr(v):
        raise Unsaveable(stored_reason("unsaved-held-lock"))
    return make("recursive_lock", ())


def proxy(save: Handlers, v: Any) -> How:
    [of] = gc.get_referents(v)
    if type(of) is dict and "__module__" in of:
        of = next((c for c in gc.get_referrers(of) if isinstance(c, type)), of)
    return AS_REDUCE, (vars if isinstance(of, type) else types.MappingProxyType, (of,))


def memory_view(save: Handlers, v: Any) -> How:
    owner = owner_of(v)
    if owner is None or not v.c_contiguous or not (whole := memoryview(owner)).c_contiguous:
        raise Unsaveable(stored_reason("unsaved-strided-memoryview"))
    if hasattr(type(owner), "memview") or native_types.lacks_reducer(type(owner)):  # the first is Cython's
        owner = save.memories.setdefault(id(owner), Memory(address(whole), whole.nbytes, owner, True))
    return make("memoryview", (owner, address(v) - address(whole), v.nbytes, v.format.lstrip("<"),
                               v.shape, v.readonly))


def owner_of(view: Any) -> Any:
    """The object whose memory is shown. Cython's typed memoryviews lie in between."""
    owner = view.obj
    while type(owner).__name__ in CYTHON_VIEWS and hasattr(type(owner), "base"):
        owner = owner.base
    return owner


def address(view: Any) -> int:
    import ctypes
    if view.nbytes == 0:
        return 0
    if not view.readonly:
        return ctypes.addressof(ctypes.c_char.from_buffer(view))
    import numpy
    return numpy.frombuffer(view, dtype="u1").__array_interface__["data"][0]


def weak_reference(save: Handlers, r: Any) -> How:
    if r.__callback__ is not None:
        raise Unsaveable(stored_reason("unsaved-weak-callback"))
    target = r()
    return save.wrapping(r, target, make("weakref", () if target is None else (target,)))


def weak_proxy(save: Handlers, v: Any) -> How:
    if gc.get_referents(v):
        raise Unsaveable(stored_reason("unsaved-weak-callback"))
    try:
        return make("weak_proxy", (v.__reduce_ex__.__self__,))
    except ReferenceError:
        return make("weak_proxy", ())


def weak_container(save: Handlers, v: Any) -> How:
    if type(v) not in (weakref.WeakValueDictionary, weakref.WeakKeyDictionary, weakref.WeakSet):
        raise Unsaveable(stored_reason("unsaved-weak-container"))
    items = list(v) if isinstance(v, weakref.WeakSet) else dict(v.items())
    return make("weak_container", (type(v),), items)


def weak_method(save: Handlers, r: Any) -> How:
    if r() is None:
        raise Unsaveable(stored_reason("unsaved-dead-weak-method"))
    return save.wrapping(r, r().__self__, (AS_REDUCE, (weakref.WeakMethod, (r(),))))


def exception(save: Handlers, v: Any) -> How:
    tp = type(v)
    held = {**parts.members(v), **(save.slots(v) or {})}
    state: tuple[Any, ...] = (
        save.attributes(v), held or None, v.__cause__, v.__context__, v.__suppress_context__)
    if v.__traceback__ is not None:
        frames = []
        t = v.__traceback__
        while t is not None:
            code = t.tb_frame.f_code
            frames.append((code.co_filename, code.co_name, *place_of(t)))
            t = t.tb_next
        state += (frames,)
    if find(*class_name(tp)) is tp and tp.__reduce_ex__ is not BaseException.__reduce_ex__:
        reduced = tp.__reduce_ex__(v, 4)
    else:
        reduced = BaseException.__reduce__(v)
    if isinstance(reduced, tuple) and reduced[0] is tp:
        base = tp if find(*class_name(tp)) is tp else next(
            t for t in MRO(tp) if find(*class_name(t)) is t)
        return make("exception", (tp, base, reduced[1]), state)
    return AS_REDUCE, reduced


def place_of(t: types.TracebackType) -> tuple[Any, ...]:
    """Where in the source a frame of a traceback was: line, and from Python 3.11 on last line and columns."""
    positions = getattr(t.tb_frame.f_code, "co_positions", None)
    found = positions and next(itertools.islice(positions(), t.tb_lasti // 2, None), None)
    return (t.tb_lineno, *found[1:]) if found and None not in found else (t.tb_lineno,)


def dict_view(save: Handlers, v: Any) -> How:
    return make("dict_view", (gc.get_referents(v)[0], type(v).__name__.rpartition("_")[2]))


def open_file(save: Handlers, reducer: Callable[[Any], Any], v: Any) -> How:
    if reduced := reducer(v):
        return AS_REDUCE, reduced
    return numpy_objects.memory_map(save, v) if class_name(type(v)) == ("numpy", "memmap") else file(save, v)


def context(save: Handlers, v: Any) -> How:
    """One of decimal's: the process has its own."""
    import decimal
    return AS_REDUCE, (decimal.getcontext, ()) if v is decimal.getcontext() else v.__reduce_ex__(4)


def file(save: Handlers, v: Any) -> How:
    if name := outside.stream_name(v):
        return AS_REDUCE, (getattr, (sys, name))
    if reduced := compressed_logs.reduce(v) or stream_readers.reduce(v):
        return AS_REDUCE, reduced
    return make("file", outside.file_parts(v))


def tar_stream(save: Handlers, v: Any) -> How:
    if reduced := stream_readers.reduce_tar_stream(v):
        return AS_REDUCE, reduced
    return save.trimmed(save.attributes, v)


def log_file(save: Handlers, v: Any) -> How:
    """Opens its file with the next line, and all lines before that have been written."""
    return AS_REDUCE, (vars(copyreg)["__newobj__"], (type(v),), {**vars(v), "stream": None, "mode": "a"})


def database(save: Handlers, v: Any) -> How:
    return make("database", *outside.database_parts(v))


def loop(save: Handlers, v: Any) -> How:
    """The kernel's own, to which locks and queues of asyncio belong once somebody has waited for them."""
    if v is not asyncio._get_running_loop() or shell_of_process() is None:
        raise Unsaveable(stored_reason("unsaved-event-loop"))
    return AS_REDUCE, (loop_of_process, ())


def type_variable(save: Handlers, v: Any) -> How:
    if find(getattr(v, "__module__", None), v.__name__) is v:
        return AS_GLOBAL, v.__module__, v.__name__
    return make("type_parameter", parts.type_parameter(v), v.__module__)


def type_alias(save: Handlers, v: Any) -> How:
    if find(v.__module__, v.__name__) is v:
        return AS_GLOBAL, v.__module__, v.__name__
    alias: Any = type(v)
    return AS_REDUCE, (functools.partial(alias, type_params=v.__type_params__), (v.__name__, v.__value__))


def sentinel(save: Handlers, v: Any) -> How:
    """Of Python 3.15. A copy of a library's would not be recognized by that library."""
    if v.__module__ not in MAIN_MODULES:
        return save.named(v, v.__name__)
    return AS_REDUCE, (restore_sentinel, (v.__name__, repr(v)))


def finalizer(save: Handlers, v: Any) -> How:
    return make("finalizer", (), (v.peek(), v.atexit) if v.alive else None)


# ---- called by images ----


def restore_sentinel(name: str, text: str) -> Any:
    made = vars(builtins)["sentinel"](name, repr=text)
    made.__module__ = "__main__"
    return made


def shell_of_process() -> Any:
    """IPython's shell in the process that restores."""
    from IPython import get_ipython
    return get_ipython()


def kernel_of_process() -> Any:
    """ipykernel's, whose methods stand in for input() and getpass()."""
    return shell_of_process().kernel


def loop_of_process() -> Any:
    """That on which the kernel serves."""
    from tornado.ioloop import IOLoop
    return IOLoop.current().asyncio_loop


# The handlers, by type, and by the module and name of a base class.
EXACT: dict[type, Callable[[Handlers, Any], How]] = {
    types.GeneratorType: code_objects.generator,
    **dict.fromkeys(dict_iterators.TYPES, lambda save, v: (AS_REDUCE, dict_iterators.reduce(v))),
    type(iter(OrderedDict())): lambda save, v: (AS_REDUCE, dict_iterators.reduce_ordered(v)),
    type(iter(set())): lambda save, v: (AS_REDUCE, dict_iterators.reduce_set(v)),
    **dict.fromkeys(itertools_objects.TYPES, lambda save, v: (AS_REDUCE, itertools_objects.reduce(v))),
    **dict.fromkeys(lazy_imports.TYPES, lambda save, v: (AS_REDUCE, lazy_imports.reduce(v))),
    **dict.fromkeys((enumerate, zip, map, filter),
                    lambda save, v: (AS_REDUCE, generators.reduce_combinator(v))),
    types.FunctionType: code_objects.function, types.BuiltinFunctionType: code_objects.builtin,
    types.CodeType: code_objects.code, types.CellType: code_objects.cell,
    types.ModuleType: code_objects.module,
    types.MethodType: code_objects.method, types.MappingProxyType: proxy,
    ClassDict: lambda save, v: make("class_dict", (v.of,)),
    by_attributes.ClassAttribute: lambda save, v: (AS_GLOBAL, v.module, v.path),
    guarded_reducer.StreamGuard: lambda save, v: (AS_OTHER, v.guarded_stream),
    PandasRefs: lambda save, v: (AS_ALIAS, v.of, make("pandas_refs", ())),
    property: code_objects.property_object,
    staticmethod: code_objects.wrapper, classmethod: code_objects.wrapper,
    Globals: lambda save, v: (AS_ALIAS, v.of, make("globals", ()) if type(v.of) is dict else
                              make("module", (str(v.of.__name__),))), memoryview: memory_view,
    Call: lambda save, v: (AS_REDUCE, tuple(v)),
    Memory: lambda save, v: (AS_BYTES, v.address, v.length, v.foreign),
    **dict.fromkeys(weakref.ProxyTypes, weak_proxy),
    type(threading.Lock()): lock, type(threading.RLock()): recursive_lock,
    type(functools.lru_cache(len)): code_objects.lru_cache, weakref.ref: weak_reference,
    type(None): by_type, type(...): by_type, type(NotImplemented): by_type,
    super: lambda save, v: make("super", (v.__thisclass__, v.__self__)),
    **{type(getattr(d(), n)()): dict_view for n in ("keys", "values", "items") for d in (dict, OrderedDict)},
    type(functools.cmp_to_key(max)): lambda save, v: (AS_REDUCE, (functools.cmp_to_key, parts.compares(v))),
    type(queue.SimpleQueue()): background_work.simple_queue,
    contextvars.ContextVar: lambda save, v: make("context_variable", *parts.context_variable(v)),
    contextvars.Token: lambda save, v: (AS_REDUCE, context_tokens.reduce(v)),
}
NAMED: dict[tuple[str, str], Callable[[Any, Any], How]] = {
    ("numpy", "dtype"): numpy_objects.dtype, ("numpy", "memmap"): numpy_objects.memory_map,
    ("numpy", "ndarray"): numpy_objects.array_subclass,
    ("decimal", "Context"): context,
    ("builtins", "BaseException"): exception,
    ("asyncio.events", "AbstractEventLoop"): loop,
    ("_io", "_IOBase"): file, ("sqlite3", "Connection"): database,
    **{("_ctypes", name): lambda save, v: (AS_REDUCE, shared_memory.reduce(v, save.variable))
       for name in ("Array", "_SimpleCData")},
    ("tempfile", "TemporaryDirectory"): lambda save, v: (AS_REDUCE, temporary_folders.reduce(v, save.variable)),
    ("logging", "FileHandler"): log_file,
    stream_readers.TAR_STREAM: tar_stream,
    ("posix", "DirEntry"): lambda save, v: (AS_REDUCE, folder_walks.reduce_entry(v)),
    ("posix", "ScandirIterator"): lambda save, v: (AS_REDUCE, folder_walks.reduce_scan(v)),
    ("_thread", "_local"): lambda save, v: make("thread_local", *parts.thread_local(v)),
    ("concurrent.futures.thread", "ThreadPoolExecutor"): background_work.executor,
    ("concurrent.futures._base", "Future"): background_work.future,
    ("multiprocessing.pool", "ApplyResult"): background_work.pool_result,
    ("weakref", "WeakMethod"): weak_method,
    ("weakref", "WeakValueDictionary"): weak_container,
    ("weakref", "WeakKeyDictionary"): weak_container,
    ("_weakrefset", "WeakSet"): weak_container,
    **{(m, n): type_variable for m in ("typing", "typing_extensions")
       for n in ("TypeVar", "ParamSpec", "TypeVarTuple", "NewType")},
    ("typing", "TypeAliasType"): type_alias,
    ("re", "Match"): lambda save, m: make("match", save.matches.parts(m)),
    ("_struct", "Struct"): lambda save, v: (AS_REDUCE, (struct.Struct, (v.format,))),
    ("builtins", "PyCapsule"): capsule,
    ("builtins", "sentinel"): sentinel,
    ("random", "SystemRandom"): lambda save, v: make("derived", (type(v), type(v), ()), (vars(v), None)),
    ("numpy", "ufunc"): numpy_objects.vectorized,
    ("weakref", "finalize"): finalizer,
}
