"""What is saved in place of an object that refuses to be saved.

Closed handles and exhausted iterators have no state left; a restore names those that change their type. An
object whose reducer refuses is saved by its attributes. Any other part of a variable becomes a Lost
placeholder (placeholders.py), and a restore names the variables that can reach it.
"""

from __future__ import annotations

import collections
import contextlib
import gc
import io
import sys
import threading
import types
import weakref
from collections.abc import Iterator, Mapping
from typing import Any, NoReturn

from reitos import _state
from reitos.state.common import reach
from reitos.state.common.names import user_names
from reitos.state.common.reflection import MRO, class_name, find, is_a, lookup, python_class, solid_base
from reitos.state.common.restored import RUNNING_CELL, abridged, shortened, shortened_path, shown, variable_of
from reitos.state.common.user_code import own_modules
from reitos.state.objects import built_in, progress_bars
from reitos.state.objects.attributes import instance_dict
from reitos.wording import losses
from reitos.wording.messages import message
from reitos.wording.stored_reasons import PART_PREFIX

CLOSED_FLAGS = "closed", "is_closed", "_closed", "_shutdown", "_shutdown_thread"
OPEN_FLAGS = ("is_open",)
# These have no flag, but a harmless call fails with a message that says "closed".
PROBES = {("sqlite3", "Connection"): "cursor", ("_duckdb", "DuckDBPyConnection"): "cursor",
          ("duckdb.duckdb", "DuckDBPyConnection"): "cursor", ("builtins", "safe_open"): "keys"}
FRAMES = types.GeneratorType, types.CoroutineType, types.AsyncGeneratorType, types.FrameType
DESCRIPTIVE = "name", "mode", "encoding", "filename"  # attributes that remain readable after close()
# A class with one of these wraps a resource, and is useless without it.
WRAPPER_METHODS = "close", "fileno", "shutdown", "__next__", "__del__", "__exit__"
NATIVE_METHODS = "fileno", "__del__"  # its attributes may be descriptors or pointers
IN_FRAMES = "a value of the running cell"  # the path of a placeholder in a savepoint's frames

_with_placeholders: set[str] = set()  # restored variables that the next notice names
_alive: weakref.WeakValueDictionary[int, Lost] = weakref.WeakValueDictionary()  # by id()
_announced: list[Lost] = []  # the next notice names them, even if it finds no variable that reaches them
_searched: dict[str, _state.Identity] = {}  # variables that a notice has considered already


class LostObjectError(RuntimeError):
    pass


class Lost:
    """Stands where a resource was. Every use raises LostObjectError."""

    __slots__ = "_lost_path", "_lost_reason", "_lost_is_announced", "__weakref__"

    def __init__(self, path: str, reason: str, is_announced: bool = False) -> None:
        self._lost_path, self._lost_reason, self._lost_is_announced = path, reason, is_announced
        _alive[id(self)] = self

    def __reduce__(self) -> tuple[Any, ...]:
        """As it was first saved, so that its variable does not seem to have changed."""
        return restore_lost if self._lost_is_announced else Lost, (self._lost_path, self._lost_reason)

    def _fail(self, *args: Any, **named: Any) -> NoReturn:
        raise LostObjectError(f"{self._lost_path} ({self._lost_reason}) could not be saved and was not "
                              "restored; create it again")

    def close(self) -> None:
        """The owner's clean-up must not fail."""

    __call__ = __iter__ = __next__ = __enter__ = __exit__ = __getitem__ = __setitem__ = _fail

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # IPython, copy and others probe for such names
            raise AttributeError(name)
        self._fail()

    def __repr__(self) -> str:
        return f"<not restored: {self._lost_reason}>"


class ClosedHandle:
    """Replaces a closed file, connection or pool whose class cannot be recreated."""

    closed = is_closed = True

    def __init__(self, kind: str, attributes: dict[str, Any]) -> None:
        vars(self).update(attributes, _kind=kind)

    def close(self) -> None:
        pass

    join = terminate = close

    def _fail(self, *args: Any, **named: Any) -> NoReturn:
        raise ValueError(f"operation on a closed {self._kind}")

    __iter__ = __enter__ = __exit__ = __getitem__ = _fail

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return self._fail

    def __repr__(self) -> str:
        return f"<closed {self._kind}>"


def restore_closed(variable: str, kind: str, attributes: dict[str, Any]) -> ClosedHandle:
    if variable.isidentifier() and shown(variable):
        _with_placeholders.add(variable)
    return ClosedHandle(kind, attributes)


def restore_lost(path: str, reason: str) -> Lost:
    _announced.append(Lost(path, reason, is_announced=True))
    return _announced[-1]


def find_partial(variables: Mapping[str, object]) -> dict[str, list[Lost]]:
    """The placeholders that each variable can reach, other than through a closed object."""
    alive = dict(_alive)
    found = reach.find(variables, alive, is_closed) if alive else {}
    return {name: [alive[key] for key in keys] for name, keys in found.items()}


def _describe_parts(reason: str, paths: set[str], reaching: set[str]) -> str:
    holders = {name for name in map(variable_of, paths) if name}
    paths = paths or {f"{PART_PREFIX}{name}" for name in reaching}
    text = message("restored-without-part", paths=abridged(sorted(paths)), why=reason)
    if others := reaching.difference(map(variable_of, paths)):
        text = losses.join([text, message("part-is-shared", names=abridged(sorted(others)))], " ")
    return losses.note(text, losses.PARTIAL, holders | reaching)


def _take_lost_notes(namespace: dict[str, Any]) -> list[str]:
    """A large state is loaded in steps, so each call searches only the variables that are new."""
    announced, _announced[:] = list(_announced), []
    if not _alive:
        _searched.clear()
        return []
    new = {name: v for name, v in user_names(namespace, None).items()
           if shown(name) and name != "Out" and not (name in _searched and _searched[name].matches(v))}
    _searched.update((name, _state.Identity(v)) for name, v in new.items())
    by_reason: dict[str, tuple[set[str], set[str]]] = collections.defaultdict(lambda: (set(), set()))
    partial = find_partial(new)
    found = {id(lost) for reached in partial.values() for lost in reached}
    for lost in announced:
        if id(lost) not in found and shown(variable_of(lost._lost_path) or lost._lost_path):
            by_reason[shortened(lost._lost_reason)][0].add(shortened_path(lost._lost_path))
    for name, reached in partial.items():
        for lost in reached:
            if name == RUNNING_CELL and lost._lost_path == IN_FRAMES:
                continue  # it is named by whoever takes the local variables
            paths, reaching = by_reason[shortened(lost._lost_reason)]
            reaching.add(name)
            if variable_of(lost._lost_path) == name:
                paths.add(shortened_path(lost._lost_path))
    return [_describe_parts(reason, *by_reason[reason]) for reason in sorted(by_reason)]


def take_notes(namespace: dict[str, Any]) -> list[str]:
    notes, variables = _take_lost_notes(namespace), sorted(_with_placeholders)
    _with_placeholders.clear()
    if variables:
        text = message("closed-handles-replaced", names=", ".join(variables))
        notes.append(losses.note(text, losses.INEXACT, variables))
    return notes


def generator_names(v: object) -> tuple[str, ...]:
    """The arguments of finished_generator() for an exhausted iterator."""
    if type(v) is types.GeneratorType:
        return v.__name__, v.__qualname__
    return ()


def finished_generator(name: str = "<genexpr>", qualified_name: str = "<genexpr>") -> Iterator[Any]:
    generator = (item for item in list[Any]())
    assert isinstance(generator, types.GeneratorType)
    generator.__name__, generator.__qualname__ = name, qualified_name
    generator.close()
    return generator


def is_librarys(tp: type) -> bool:
    module, name = class_name(tp)
    return find(module, name) is tp and module not in own_modules


def imported_as(v: object) -> tuple[str, str] | None:
    """The module and name of a native callable that a library exports as a function, like scipy.fft.fft."""
    if not callable(v) or python_class(type(v)):
        return None
    held = instance_dict(v)
    module, name = held.get("__module__"), held.get("__qualname__")
    if type(module) is str and type(name) is str and module not in own_modules and find(module, name) is v:
        return module, name
    return None


def has_flag(v: Any, names: tuple[str, ...], value: bool) -> bool:
    for name in names:
        with contextlib.suppress(Exception):  # it has no such flag
            if object.__getattribute__(v, name) is value:
                return True
    return False


def wraps_closed_file(v: Any) -> bool:
    """For an object of an extension, such as a CSV reader, which holds a file or one of its methods."""
    held = (x.__self__ if type(x) is types.BuiltinMethodType else x for x in gc.get_referents(v))
    return any(is_a(x, io.IOBase.__base__) and is_closed(x) for x in held)


def is_closed(v: Any) -> bool:
    """Asks only the classes of libraries, so that no code of the notebook runs."""
    tp = type(v)
    if python_class(tp) and not is_librarys(tp):
        return False
    names = {class_name(t) for t in MRO(tp)}
    if test := built_in.inherited(built_in.closed_tests, tp):
        return bool(test(v))
    if ("sqlite3", "Cursor") in names:
        return is_closed(v.connection)
    if any(name == "Pool" and module.endswith(".pool") for module, name in names):
        return getattr(v, "_state", "RUN") != "RUN" and not v._cache
    for name in names & PROBES.keys():
        try:
            getattr(v, PROBES[name])()
        except Exception as error:  # each library has its own class
            return "closed" in str(error)
    if has_flag(v, CLOSED_FLAGS, True) or has_flag(v, OPEN_FLAGS, False):
        return True
    return not python_class(tp) and tp not in FRAMES and wraps_closed_file(v)


def closed_handle(v: Any, variable: str) -> tuple[Any, ...]:
    """As a reducer would return it. `variable` is or holds `v`."""
    if type(v) in (io.StringIO, io.BytesIO):
        return closed_buffer, (type(v),)
    attributes = {}
    for name in DESCRIPTIVE:
        with contextlib.suppress(Exception):  # it has no such attribute, or not after close()
            if type(value := object.__getattribute__(v, name)) in (str, bytes, int):
                attributes[name] = value
    return restore_closed, (variable, class_name(type(v))[1], attributes)


def closed_buffer(cls: type[io.StringIO | io.BytesIO]) -> io.StringIO | io.BytesIO:
    buffer = cls()
    buffer.close()
    return buffer


def is_exhausted(v: Any) -> bool:
    is_loader = class_name(type(v))[0] == "torch.utils.data.dataloader" and lookup(type(v), "__next__")
    return bool(type(v) is types.GeneratorType or is_loader) and progress_bars.is_exhausted(v, None)


def is_finished_thread(v: Any) -> bool:
    has_started = is_a(v, threading.Thread) and vars(v).get("_ident") is not None
    return has_started and not any(v is thread for thread in threading.enumerate())


def is_finished_process(v: Any) -> bool:
    """Once its exit status is known, a Popen no longer uses its process ID."""
    return class_name(type(v)) == ("subprocess", "Popen") and vars(v).get("returncode") is not None


def finished_thread(cls: type[threading.Thread], name: str) -> threading.Thread:
    thread = threading.Thread(name=name)
    thread.start()
    thread.join()
    thread.__class__ = cls
    return thread


def thread_attributes(v: threading.Thread) -> dict[str, Any]:
    """Those that a subclass or the notebook has added, such as a result."""
    standard = vars(threading.Thread(name="probe"))
    return {name: value for name, value in vars(v).items() if name not in standard}


def has_only_attributes(tp: type) -> bool:
    """Whether its dict and slots are the whole state of an instance."""
    return python_class(tp) and solid_base(tp) is object and not any(lookup(tp, n) for n in NATIVE_METHODS)


def outlives_resource(owner: Any) -> bool:
    """Whether it is an object of a library, such as a model or trainer, that has a use without the resource."""
    tp = type(owner)
    if not python_class(tp) or solid_base(tp) is not object or any(lookup(tp, n) for n in WRAPPER_METHODS):
        return False
    return any(is_librarys(t) and class_name(t)[0].partition(".")[0] not in sys.stdlib_module_names
               for t in MRO(tp))
