"""What is saved in place of an object that refuses to be saved.

Handles that are closed and iterators that are exhausted have no state left, and are replaced silently. An object
whose reducer refuses is saved by its attributes. A live resource inside a library's object becomes a Lost
placeholder and is reported, so that a model or figure is not lost with it.
"""

from __future__ import annotations

import contextlib
import io
import sys
import types
from collections.abc import Iterator
from typing import Any, NoReturn

from reitos.state import progress_bars
from reitos.state.errors import restore_notes
from reitos.state.reflection import MRO, class_name, find, lookup, own_modules, python_class, solid_base

CLOSED_FLAGS = "closed", "is_closed", "_closed", "_shutdown_thread"
DESCRIPTIVE = "name", "mode", "encoding", "filename"  # attributes that remain readable after close()
# A class with one of these wraps a resource, and is useless without it.
WRAPPER_METHODS = "close", "fileno", "shutdown", "__next__", "__del__", "__exit__"
NATIVE_METHODS = "fileno", "__del__"  # its attributes may be descriptors or pointers


class LostObjectError(RuntimeError):
    pass


class Lost:
    """Stands where a resource was. Every use raises LostObjectError."""

    __slots__ = "_lost_path", "_lost_reason"

    def __init__(self, path: str, reason: str) -> None:
        self._lost_path, self._lost_reason = path, reason

    def _fail(self, *args: Any, **named: Any) -> NoReturn:
        raise LostObjectError(f"{self._lost_path} ({self._lost_reason}) could not be saved and was not "
                              "restored; create it again")

    def close(self) -> None:
        """The owner's clean-up must not fail."""

    __call__ = __iter__ = __next__ = __enter__ = __exit__ = __getitem__ = _fail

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


def restore_lost(path: str, reason: str) -> Lost:
    restore_notes.add(f"Restored without {path} ({reason}); using that part raises an error.")
    return Lost(path, reason)


def finished_generator() -> Iterator[Any]:
    generator = (item for item in list[Any]())
    generator.close()
    return generator


def is_librarys(tp: type) -> bool:
    module, name = class_name(tp)
    return find(module, name) is tp and module not in own_modules


def is_closed(v: Any) -> bool:
    """Asks only the classes of libraries, so that no code of the notebook runs."""
    tp = type(v)
    if not is_librarys(tp):
        return False
    names = {class_name(t) for t in MRO(tp)}
    if ("tqdm.std", "tqdm") in names:
        return progress_bars.is_closed(v)
    if ("sqlite3", "Cursor") in names:
        return is_closed(v.connection)
    if ("sqlite3", "Connection") in names:
        try:
            _ = v.total_changes
        except Exception as error:
            return "closed" in str(error)
    if any(name == "Pool" and module.endswith(".pool") for module, name in names):
        return getattr(v, "_state", "RUN") != "RUN" and not v._cache
    if ("h5py._hl.base", "HLObject") in names:
        return not v
    for flag in CLOSED_FLAGS:
        with contextlib.suppress(Exception):  # it has no such flag
            if object.__getattribute__(v, flag) is True:
                return True
    return False


def closed_handle(v: Any) -> tuple[Any, ...]:
    """As a reducer would return it."""
    if type(v) in (io.StringIO, io.BytesIO):
        return closed_buffer, (type(v),)
    attributes = {}
    for name in DESCRIPTIVE:
        with contextlib.suppress(Exception):  # it has no such attribute, or not after close()
            if type(value := object.__getattribute__(v, name)) in (str, bytes, int):
                attributes[name] = value
    return ClosedHandle, (class_name(type(v))[1], attributes)


def closed_buffer(cls: type[io.StringIO | io.BytesIO]) -> io.StringIO | io.BytesIO:
    buffer = cls()
    buffer.close()
    return buffer


def is_exhausted(v: Any) -> bool:
    is_loader = class_name(type(v))[0] == "torch.utils.data.dataloader" and lookup(type(v), "__next__")
    return bool(type(v) is types.GeneratorType or is_loader) and progress_bars.is_exhausted(v, None)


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
