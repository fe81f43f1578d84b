"""Reports which environment variables the user's code reads, itself or through a library for settings.

No audit event reports this. os.environ calls its `encodekey` for each lookup and its `decodekey` for each
name that it lists, so those are wrapped. They have returned before a KeyError is raised, and stay out of its
traceback. Code that lists or copies the environment counts as reading the names and prefixes among its strings.
Reads by native code and by other processes are not seen.
"""

from __future__ import annotations

import functools
import os
import re
import sys
import types
from collections.abc import Iterator
from typing import Any, Protocol

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.resources import job_values
from reitos.state.common.user_code import MAIN_MODULES, is_users_frame

# These read a variable because their caller has named it.
MEDIATORS = {"os", "collections", "_collections_abc", "posixpath", "string", "re", "configparser"}
SETTINGS_LIBRARIES = {"omegaconf", "click", "typer", "configargparse", "jsonargparse", "decouple", "environs",
                      "environ", "dynaconf", "pydantic_settings", "envyaml", "pyaml_env"}
NAME = re.compile(r"[A-Z][A-Z0-9_]*|[a-z][a-z0-9_]+_")
CALLERS_MAX = 3  # frames of the user's whose strings count

ENVIRONMENT = Patch("os.environ.encodekey, os.environ.decodekey",
                    "Records which environment variables your code reads, to compare them before it continues.")

own_packages: set[str] = set()  # installed packages that are the program itself


class Listener(Protocol):
    is_active: bool

    def on_variable(self, name: str, caller: types.FrameType) -> None: ...

    def on_mention(self, name: str) -> None: ...

    def on_prefix(self, prefix: str) -> None: ...


def package_of(frame: types.FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _is_users(frame: types.FrameType) -> bool:
    """Returns whether a frame is the program's, which may itself be installed, as with `python -m`."""
    package = package_of(frame)
    return package in MAIN_MODULES or package in own_packages or is_users_frame(frame)


def _find_reader(frame: types.FrameType | None) -> types.FrameType | None:
    """Returns the frame that has asked os.environ, unless that is a library acting for itself."""
    while frame is not None and package_of(frame) in MEDIATORS:
        frame = frame.f_back
    if frame is not None and (package_of(frame) in SETTINGS_LIBRARIES or _is_users(frame)):
        return frame
    return None


def _is_launch_code(frame: types.FrameType | None) -> bool:
    """Returns whether REITOS or PyTorch has asked os.environ."""
    while frame is not None and package_of(frame) in MEDIATORS:
        frame = frame.f_back
    return frame is not None and package_of(frame) in ("reitos", "torch")


def _constants(values: tuple[object, ...]) -> Iterator[object]:
    for value in values:
        if isinstance(value, types.CodeType):
            yield from _constants(value.co_consts)
        elif isinstance(value, (tuple, frozenset)):
            yield from _constants(tuple(value))
        else:
            yield value


def _names_near(frame: types.FrameType | None) -> set[str]:
    """Returns the strings in the nearest code of the user's that look like a variable's name or its start."""
    values: list[object] = []
    callers = 0
    while frame is not None and callers < CALLERS_MAX:
        if _is_users(frame):
            callers += 1
            values += _constants(frame.f_code.co_consts)
            values += map(frame.f_globals.get, frame.f_code.co_names)
        frame = frame.f_back
    return {value.upper() for value in values if type(value) is str and NAME.fullmatch(value)}


def _is_never_compiling() -> bool:
    return False


class VariableReads:
    """Reports to `listener`, in the thread that reads."""

    def __init__(self) -> None:
        self.listener: Listener | None = None
        self.has_read_layout = False  # the program or a library has asked for this rank's place on its host
        self.scratch_variables: set[str] = set()  # that the program has read
        self._listed: dict[str, str] = {}  # the very strings that the last listing has given out
        self._last_lister: types.CodeType | None = None
        self._is_compiling = _is_never_compiling
        environ: Any = os.environ
        if not hasattr(environ, "encodekey"):  # the program has replaced it
            return
        encode = environ.encodekey
        decode = environ.decodekey

        def encodekey(name: str) -> Any:
            encoded = encode(name)
            if not self._is_compiling():
                self._on_lookup(name)
            return encoded

        def decodekey(encoded: bytes) -> Any:
            name = decode(encoded)
            if not self._is_compiling():
                self._on_listed(name)
            return name

        ENVIRONMENT.replace(environ, "encodekey", encodekey)
        ENVIRONMENT.replace(environ, "decodekey", decodekey)
        import_hooks.when_imported("torch.compiler", self._on_compiler)

    def __reduce__(self) -> tuple[Any, ...]:
        """Gives a copy of os.environ, as cloudpickle makes, wrappers that report nothing and need no REITOS."""
        return types.SimpleNamespace, (), {"_is_compiling": functools.partial(bool, True)}

    def _on_compiler(self, compiler: types.ModuleType) -> None:
        """Hides the reports from torch.compile(), which traces into os.environ and cannot trace them."""
        self._is_compiling = getattr(compiler, "is_dynamo_compiling", _is_never_compiling)

    def _on_lookup(self, name: str) -> None:
        listener = self.listener
        if listener is None or not listener.is_active:
            return
        if self._listed.get(name) is name and len(name) > 1:  # Python shares strings of one character
            return
        with ENVIRONMENT.recording():
            method = sys._getframe(2)
            if method.f_code.co_name != "__getitem__":
                return
            if name in job_values.LAYOUT_VARIABLES and not _is_launch_code(method):
                self.has_read_layout = True
            if reader := _find_reader(method):
                self._note_placement(name)
                listener.on_variable(str.__str__(name), reader)

    def _note_placement(self, name: str) -> None:
        if name in job_values.LAYOUT_VARIABLES:
            self.has_read_layout = True
        elif name in job_values.SCRATCH_VARIABLES:
            self.scratch_variables.add(name)

    def _on_listed(self, name: str) -> None:
        listener = self.listener
        if listener is None or not listener.is_active:
            return
        self._listed[name] = name
        with ENVIRONMENT.recording():
            reader = _find_reader(sys._getframe(2))
            if reader is None or reader.f_code is self._last_lister:
                return
            self._last_lister = reader.f_code
            for word in _names_near(reader):
                self._note_placement(word)
                if word.endswith("_") or "startswith" in reader.f_code.co_names:
                    listener.on_prefix(word)
                else:
                    listener.on_mention(word)


@functools.cache
def install() -> VariableReads:
    """Wraps os.environ, once in a process."""
    return VariableReads()
