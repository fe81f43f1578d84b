"""The registry of everything that REITOS changes in Python, IPython and libraries.

    METRICS = Patch("mylib.Run.define_metric", "Records the metrics, which only mylib's helper remembers.")
    METRICS.observe(mylib.Run, "define_metric", after=note_metric)

Declare a patch at module level, beside the code that installs it, so that importing the module lists it. Then
run `scripts/lint/reference_docs.py --write` to update docs/reference/patches.md.

A patch that only records must never fail the user's call. If its recorder raises, the error is kept here: the
next cell shows one notice for the patch, and saves refuse the object whose record is incomplete. Recorders run
in the thread that calls the library; everything else runs on the main thread or during an import.
"""

from __future__ import annotations

import functools
import inspect
import signal
import weakref
from collections.abc import Callable
from types import FunctionType, MethodType, TracebackType
from typing import Any, TypeVar

Result = TypeVar("Result")
Recorder = Callable[..., object]

FAILED_OBJECTS_MAX = 10_000  # for each class; beyond it, all its instances count as failed

declared: list[Patch] = []
_notices: list[str] = []
_failures: dict[type, Failures] = {}


class Patch:
    """One change. `target` names what is changed, and `adapter` is the package of the adapter that does it."""

    def __init__(self, target: str, reason: str, adapter: str | None = None) -> None:
        assert reason.endswith("."), "the reason is shown as a sentence"
        self.target, self.reason, self.adapter = target, reason, adapter
        self.origins: set[object] = set()  # origin_of() each installed value; a test finds others
        self.has_failed = False
        declared.append(self)

    def replace(self, holder: Any, name: str, value: object) -> None:
        """Sets an attribute of `holder`, or an item if `holder` is a dict."""
        if isinstance(holder, dict):
            holder[name] = value
        else:
            setattr(holder, name, value)
        self.origins.add(origin_of(value))

    def install(self, register: Callable[..., Result], *args: Any, **named: Any) -> Result:
        """Calls `register` with the arguments, which include our callback, and returns its result."""
        result = register(*args, **named)
        self.origins.update(map(origin_of, [*args, *named.values()]))
        return result

    def observe(self, holder: Any, name: str, *, before: Recorder | None = None,
                after: Recorder | None = None) -> None:
        """Wraps a function or method, without changing its arguments, result or errors.

        `before` gets the call's arguments. `after` gets the result and then the arguments, unless the call
        raises. If one of them fails, the object that cannot be saved is `self`, or else the call's result.
        """
        stored = inspect.getattr_static(holder, name)
        is_unbound = isinstance(stored, (classmethod, staticmethod))
        plain = stored.__func__ if is_unbound else getattr(holder, name)
        is_method = isinstance(holder, type) and not is_unbound

        @functools.wraps(plain)
        def observed(*args: Any, **named: Any) -> Any:
            instance = args[0] if is_method and args else None
            if before is not None:
                with self.recording(instance):
                    before(*args, **named)
            result = plain(*args, **named)
            if after is not None:
                with self.recording(instance if is_method else result):
                    after(result, *args, **named)
            return result

        self.replace(holder, name, type(stored)(observed) if is_unbound else observed)

    def observe_lookup(self, holder: type, name: str, recorder: Callable[[Any], object]) -> None:
        """Calls `recorder` with each instance on which a method is looked up, as it is before each call.

        Unlike observe(), this puts no frame between the method and its caller, to which a warning may point.
        """
        self.replace(holder, name, _ObservedLookup(self, vars(holder)[name], recorder))

    def recording(self, subject: object = None) -> Recording:
        """Returns a context manager for our own work inside a user's call. An error makes `subject` unsaveable.

        Without a subject, or with one of a built-in type, there is only the notice.
        """
        return Recording(self, subject)

    def note_failure(self, subject: object, error: BaseException) -> None:
        owner = f"the adapter for {self.adapter}" if self.adapter else "REITOS"
        cause = f"{type(error).__name__}: {error}".partition("\n")[0][:200]
        consequence = "What depends on it may not be restored."
        if type(subject).__module__ != "builtins":
            consequence = f"The {type(subject).__name__} is not saved."
            reason = f"{type(subject).__name__} whose use {owner} could not record ({cause})"
            _failures.setdefault(type(subject), Failures()).add(subject, reason)
        if not self.has_failed:
            self.has_failed = True
            notify(f"A call ran normally, but {owner} could not record it ({cause}). {consequence}\n"
                   f"The patch of {self.target} failed.")


class _ObservedLookup:
    """The descriptor that Patch.observe_lookup() puts in place of a method."""

    def __init__(self, patch: Patch, plain: FunctionType, recorder: Callable[[Any], object]) -> None:
        self._patch = patch
        self._recorder = recorder
        self.__wrapped__ = plain

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is not None:
            with self._patch.recording(instance):
                self._recorder(instance)
        return self.__wrapped__.__get__(instance, owner)


def is_from_signal_handler(trace: TracebackType | None) -> bool:
    """Returns whether the program's handler of a signal has raised an exception, as one for a time limit does.

    Python runs a handler between any two bytecodes, so its exception can surface in our code.
    """
    handlers = set()
    for number in signal.valid_signals():
        origin = origin_of(signal.getsignal(number))
        if isinstance(origin, type):  # the handler may be a callable object
            origin = origin_of(origin.__call__)
        handlers.add(origin)
    while trace is not None:
        if trace.tb_frame.f_code in handlers:
            return True
        trace = trace.tb_next
    return False


class Recording:
    """Suppresses and notes an error. An interrupt passes, and so does the exception of a signal handler."""

    __slots__ = "_patch", "_subject"

    def __init__(self, patch: Patch, subject: object) -> None:
        self._patch, self._subject = patch, subject

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: object, error: BaseException | None, trace: TracebackType | None) -> bool:
        if not isinstance(error, Exception) or isinstance(error, KeyboardInterrupt):
            return False
        if is_from_signal_handler(trace):
            return False
        self._patch.note_failure(self._subject, error)
        return True


class Failures:
    """The instances of one class whose record is incomplete. It does not keep them alive."""

    def __init__(self) -> None:
        self.reason = ""
        self._covers_all = False
        self._instances: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()

    def add(self, instance: object, reason: str) -> None:
        self.reason = reason
        if type(instance).__weakrefoffset__ and len(self._instances) < FAILED_OBJECTS_MAX:
            self._instances[id(instance)] = instance
        else:
            self._covers_all = True

    def __contains__(self, instance: object) -> bool:
        return self._covers_all or id(instance) in self._instances

    def __bool__(self) -> bool:
        return self._covers_all or bool(self._instances)


def origin_of(value: Any) -> object:
    """Returns the code that a callable runs, or else its class. Unlike a closure, that keeps no data alive."""
    if isinstance(value, (classmethod, staticmethod, MethodType)):
        return origin_of(value.__func__)
    if isinstance(value, property):
        return origin_of(value.fget)
    if isinstance(value, functools.partial):
        return origin_of(value.func)
    if isinstance(value, FunctionType):
        return value.__code__
    return value if isinstance(value, type) else type(value)


def failures_of(cls: type) -> Failures | None:
    """Returns the instances of this very class that must not be saved, or None if there are none."""
    if not _failures:  # the usual case, in which a metaclass's __hash__() is not called
        return None
    return next((failures for failed, failures in list(_failures.items()) if failed is cls and failures), None)


def notify(text: str) -> None:
    """Queues a warning for the user. Each patch and each adapter does so at most once."""
    _notices.append(text)


def take_notices() -> list[str]:
    taken = _notices[:]
    del _notices[:len(taken)]
    return taken
