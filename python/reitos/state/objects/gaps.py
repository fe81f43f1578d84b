"""Records an object that cannot be saved as a *gap*: its path, its class, the reason and its attributes.

A run that is rebuilt keeps the object that its set-up has made in that place (autosave/continuing/rebuild). Any
other load gets a placeholder. The functions below "called by images" are part of the stored format.
"""

from __future__ import annotations

import ctypes
import functools
import io
import mmap
import os
import re
import stat
import types
from typing import Any

from reitos.state.common.reflection import MRO, class_name, is_a, lookup
from reitos.state.common.saved_as import AS_REDUCE, How, Memory
from reitos.state.common.restored import RUNNING_CELL, variable_of
from reitos.state.common.user_code import is_own
from reitos.state.objects import attributes, compressed_logs, pool_results, substitutes
from reitos.state.objects.findings import Kind

# The objects of these modules belong to one process: descriptors, locks, threads and what coordinates them.
PLUMBING_MODULES = {"_thread", "threading", "queue", "multiprocessing", "_multiprocessing", "subprocess",
                    "concurrent", "asyncio", "_asyncio", "socket", "_socket", "ssl", "selectors", "select",
                    "logging", "contextlib", "signal"}
NOT_PLUMBING = {("concurrent.futures._base", "Future"), ("multiprocessing.pool", "ApplyResult"),
                ("_thread", "_local"), ("contextlib", "ContextDecorator"),
                ("contextlib", "AbstractContextManager"), ("logging", "LogRecord")}
OTHER_PLUMBING = {("weakref", "finalize")}
# Attributes of plumbing that hold the program's data: a shared value, a queue's items, an event's flag and the
# callbacks of an ExitStack.
PAYLOAD = {"_obj", "queue", "unfinished_tasks", "_flag", "_exit_callbacks"}
# The attributes of logging's own classes, which stay as the set-up has made them.
OF_LOGGING = ("_(name|closed|builtin_open|style|fmt|cache)|name|level|filters|formatter|lock|stream"
              "|baseFilename|mode|encoding|errors|delay|dev|ino|rolloverAt|sock(et)?|target|listener"
              "|parent|handlers|manager|logger|disabled|propagate")
# The methods with which an object exports and imports its state.
PROTOCOLS = ("state_dict", "load_state_dict"), ("get_state", "set_state"), ("getstate", "setstate")
MEMORY, PROXY, POSITION = "<memory>", "<proxy>", "<position>"  # in place of such a method; these are stored
SHARED_BLOCK = "multiprocessing.shared_memory", "SharedMemory"
MEMORY_BYTES_MAX = 256 << 20
MANAGED_DATA = {"dict", "list", "Value", "Array", "Namespace"}  # the kinds of a manager's objects

Exported = tuple[str, object]  # the method that imports a state, and that state


class _NotExported(Exception):
    """The object has state that a savepoint cannot hold."""


def _is_plumbing_class(kind: type) -> bool:
    name = class_name(kind)
    return name in OTHER_PLUMBING or str(name[0]).partition(".")[0] in PLUMBING_MODULES


@functools.lru_cache(4096)
def _find_plumbing_base(kind: type) -> type | None:
    base = next((base for base in MRO(kind) if _is_plumbing_class(base)), None)
    return None if base is None or class_name(base) in NOT_PLUMBING else base


def is_plumbing(value: object) -> bool:
    kind: Any = type(value)
    return lookup(type(kind), "__hash__") is lookup(type, "__hash__") and _find_plumbing_base(kind) is not None


def select_payload(value: object, held: dict[str, Any]) -> dict[str, Any]:
    """Returns those of a plumbing object's attributes that are the program's, such as a subclass's counters."""
    kind: Any = type(value)
    is_derived, inherited = not _is_plumbing_class(kind), "_.*"
    if class_name(_find_plumbing_base(kind) or object)[0].startswith("logging"):
        is_derived, inherited = is_own(kind), OF_LOGGING
    return {name: part for name, part in held.items()
            if name in PAYLOAD or (is_derived and not re.fullmatch(inherited, name))}


def _is_proxy(value: object) -> bool:
    return ("multiprocessing.managers", "BaseProxy") in map(class_name, MRO(type(value)))


def _holds_only_data(kind: Any) -> bool:
    """Returns whether a type of ctypes has no pointers, which would be those of this process."""
    if issubclass(kind, ctypes.Array):
        return _holds_only_data(kind._type_)
    if issubclass(kind, (ctypes.Structure, ctypes.Union)):
        return all(_holds_only_data(field[1]) for field in getattr(kind, "_fields_", ()))
    return issubclass(kind, ctypes._SimpleCData) and vars(kind).get("_type_", "") in tuple("cubBhHiIlLqQfdg?")


def _export_memory(value: Any) -> Exported:
    """Returns the bytes of a buffer, and the position in a map. Raises _NotExported if they are too many."""
    view = memoryview(value)
    position = value.tell() if type(value) is mmap.mmap else None
    if not view.readonly and view.nbytes > MEMORY_BYTES_MAX:
        raise _NotExported
    return MEMORY, (b"" if view.readonly else bytes(value), position)


def _export_state(value: Any) -> Exported | None:
    """Returns the state that the object has outside its attributes, if there is a way to get it."""
    if _is_proxy(value):
        if value._token.typeid in ("Queue", "JoinableQueue") and value.qsize():
            raise _NotExported
        return (PROXY, value._getvalue()) if value._token.typeid in MANAGED_DATA else None
    if class_name(type(value)) == pool_results.ORDERED:
        return POSITION, pool_results.read_position(value)
    if class_name(type(value)) == SHARED_BLOCK:  # the encoder reads it in place, so its size has no limit
        address = ctypes.addressof(ctypes.c_char.from_buffer(value.buf))
        return MEMORY, (Memory(address, value.buf.nbytes, value, True), None)
    if type(value) is mmap.mmap or _holds_only_data(type(value)):
        return _export_memory(value)
    for getter, setter in () if is_plumbing(value) else PROTOCOLS:
        if callable(lookup(type(value), getter)) and callable(lookup(type(value), setter)):
            return setter, getattr(value, getter)()
    return None


def import_state(value: Any, method: str, state: Any) -> None:
    """Gives a fresh object what the saved one has exported. It raises what the object raises."""
    if method == MEMORY:
        content, position = state
        if content:
            memory = value.buf if class_name(type(value)) == SHARED_BLOCK else value
            memoryview(memory).cast("B")[:] = content
        if position is not None:
            value.seek(position)
    elif method == POSITION:
        pool_results.advance(value, *state)
    elif method != PROXY:
        getattr(value, method)(state)
    elif type(state) is dict:
        value.clear()
        value.update(state)
    elif value._token.typeid in ("list", "Array"):
        value[:] = state
    elif value._token.typeid == "Value":
        value.set(state.value)
    else:
        for name, attribute in vars(state).items():
            setattr(value, name, attribute)


def _find_kind(value: Any) -> Kind:
    """Returns the kind of an object that exports no state, as far as the object itself shows it."""
    if is_a(value, io.IOBase):
        is_compressed = compressed_logs.is_writer(getattr(value, "buffer", value))
        if is_compressed or (value.writable() and stat.S_ISREG(os.fstat(value.fileno()).st_mode)):
            return Kind.RESULTS
        return Kind.FEEDER if value.readable() else Kind.RENEWABLE  # a pipe to a child is found from its end
    if type(value) is types.GeneratorType and value.gi_running:
        return Kind.RENEWABLE  # the set-up makes it run again
    if substitutes.has_flag(value, ("in_transaction",), True):
        return Kind.RESULTS
    if lookup(type(value), "__next__") is not None:
        return Kind.FEEDER
    if is_plumbing(value) or substitutes.has_flag(value, ("in_transaction",), False):
        return Kind.RENEWABLE
    is_array = ("numpy", "ndarray") in map(class_name, MRO(type(value)))
    return Kind.RESULTS if is_array and value.flags.writeable else Kind.UNKNOWN


def name_class(value: object) -> str:
    """Returns the name by which a gap is paired with a fresh object."""
    return ".".join(map(str, class_name(type(value))))


def describe(value: object, path: str, why: str) -> tuple[How, Kind]:
    """Returns how the encoder writes the gap, and its kind."""
    held = attributes.snapshot(value)
    if is_plumbing(value):
        held = select_payload(value, held)
    try:
        exported = _export_state(value)
        kind = _find_kind(value) if exported is None else Kind.RENEWABLE
    except Exception:  # noqa: BLE001 - it has state that cannot be had, which the run then reports
        exported, kind = None, Kind.FEEDER if _is_proxy(value) else Kind.RESULTS
    if kind is Kind.FEEDER:  # its attributes would not fit the items that the fresh one has on their way
        held = {}
    reduced = gap, (path, str.__str__(why), name_class(value)), (held, exported), None, None, ignore_contents
    return (AS_REDUCE, reduced), kind


def is_described_by(how: How) -> bool:
    return how[0] == AS_REDUCE and how[1][0] is gap


# ---- called by images ----


def gap(path: str, why: str, kind: str) -> substitutes.Lost:
    """Returns the placeholder of a gap. `kind` is the full name of the object's class."""
    if variable_of(path) == RUNNING_CELL:  # whoever takes the local variables names it
        return substitutes.Lost(substitutes.IN_FRAMES, why)
    return substitutes.restore_lost(path, why)


def ignore_contents(placeholder: substitutes.Lost, contents: object) -> None:
    """Does nothing, because a placeholder cannot take the attributes and the exported state."""
