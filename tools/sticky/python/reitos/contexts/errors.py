"""The exceptions of sticky contexts, and how an exception travels from a worker to the caller."""

from __future__ import annotations

import contextlib
import copyreg
import pickle
import traceback
import types
import warnings
from concurrent.futures import BrokenExecutor, CancelledError
from typing import Any

from reitos.contexts import frames

TRACEBACK_CHARACTERS_MAX = 1 << 20


class SetupError(BrokenExecutor):
    """No worker could build the state."""


class WorkerLostError(RuntimeError):
    """The call's worker died at every attempt, or the context lost its dispatcher or cluster."""


class CallTimeoutError(TimeoutError):
    """The call exceeded the context's `timeout`, and its worker was killed."""


class SerializationError(pickle.PickleError):
    """A function, argument or result cannot be sent to another process."""


class RemoteError(RuntimeError):
    """Stands for a worker's exception that cannot be raised here."""


class RemoteTraceback(Exception):
    """The cause of a worker's exception; its text is the traceback in the worker."""


FAILURES: dict[int, type[BaseException]] = {
    frames.FAIL_CANCELLED: CancelledError,
    frames.FAIL_SETUP: SetupError,
    frames.FAIL_WORKER_LOST: WorkerLostError,
    frames.FAIL_TIMEOUT: CallTimeoutError,
}


def summarize(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(error)).strip()


def rebuild(kind: type[BaseException], arguments: tuple[Any, ...]) -> BaseException:
    """Calls the class as pickle does. If that fails or changes the message, skips its constructor."""
    with contextlib.suppress(Exception):
        error = kind(*arguments)
        if error.args == arguments:
            return error
    base: Any = next(base for base in kind.__mro__ if base.__module__ == "builtins")
    error = base.__new__(kind, *arguments)
    base.__init__(error, *arguments)
    return error


class _Portable:
    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        reduced: Any = self._error.__reduce__()
        kind, arguments, *state = reduced
        return rebuild, (kind, arguments), *state


def make_portable(error: BaseException) -> object:
    """Returns what to pickle. pickle passes `args` to the constructor, whose parameters often differ."""
    kind = type(error)
    hooks = kind.__reduce__, kind.__reduce_ex__, copyreg.dispatch_table.get(kind)
    has_own_pickling = any(isinstance(hook, types.FunctionType) for hook in hooks)
    return _Portable(error) if isinstance(kind.__init__, types.FunctionType) and not has_own_pickling else error


def encode(error: BaseException, pickled: bytes) -> bytes:
    """The payload of an ERROR frame. Its text is a summary, a blank line and the traceback."""
    summary = summarize(error).replace("\n\n", "\n")[:TRACEBACK_CHARACTERS_MAX]
    stack = "".join(traceback.format_exception(error))[-TRACEBACK_CHARACTERS_MAX:]
    return f"{summary}\n\n{stack}".replace("\0", r"\0").encode(errors="backslashreplace") + b"\0" + pickled


def decode(payload: bytes) -> BaseException:
    text, _, pickled = payload.partition(b"\0")
    summary, _, stack = text.decode(errors="replace").partition("\n\n")
    try:
        error = pickle.loads(pickled)
    except Exception:  # typically a class that only the worker can import
        error = None
    # SystemExit would end the caller, and StopIteration would silently cut a map short.
    if not isinstance(error, Exception) or isinstance(error, StopIteration):
        error = RemoteError(summary)
    error.__cause__ = RemoteTraceback("\n" + stack.rstrip())
    return error


def decode_failure(failure: int, payload: bytes) -> BaseException:
    text, has_exception, _ = payload.partition(b"\0")
    message = text.decode(errors="replace").partition("\n\n")[0]
    error = FAILURES[failure](f"the set-up failed: {message}" if failure == frames.FAIL_SETUP else message)
    if has_exception:
        error.__cause__ = decode(payload)
    return error


def warn_of_failed_setup(payload: bytes) -> None:
    """Unlike warnings.warn(), it does not raise in a backend's thread if warnings are errors."""
    text = f"a sticky context has fewer workers: {decode_failure(frames.FAIL_SETUP, payload)}"
    warnings.showwarning(text, RuntimeWarning, "reitos", 0, line="")
