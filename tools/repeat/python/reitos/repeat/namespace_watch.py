"""Observes code outside the notebook that obtains the notebook's namespace.

Libraries reach it through a frame, the module __main__ or the shell. Each of these attributes is wrapped, and
still yields the same dictionary.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import re
import sys
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any

from reitos.analysis.names import TEXT_MAX, WORD, instructions
from reitos.patches.patching import Patch

# These run cells and format tracebacks. What magics read is known from the cell's source.
MACHINERY = re.compile(
    r"(reitos|IPython|ipykernel|traitlets|stack_data|executing|traceback|linecache|inspect|warnings|logging"
    r"|importlib|_frozen_importlib|asyncio|tblib)(\.|$)"
)
# These look up only the words of an expression that they were given.
EVALUATORS = re.compile(r"(pandas\.core\.computation|numexpr|patsy|formulaic|dataclasses)(\.|$)")

get_globals = vars(FrameType)["f_globals"].__get__
get_locals = vars(FrameType)["f_locals"].__get__

READS = Patch("The class of __main__; frames' f_globals and f_locals; shell.user_ns",
              "Under reitos repeat, notes variables that are read indirectly.")


@functools.lru_cache(1024)
def find_constant_key(code: CodeType, offset: int) -> str | None:
    """The key, if the instruction at `offset` is the start of `.f_globals["key"]` or the like."""
    steps = instructions(code)
    rest = len(steps) - len(instructions(code, start=offset + 1))
    match steps[rest - 1 : rest + 2]:
        case [("LOAD_ATTR", _), ("LOAD_CONST", str(key)), ("BINARY_SUBSCR", _)]:
            return key
        case [("LOAD_ATTR", _), ("LOAD_METHOD" | "LOAD_ATTR", "get"), ("LOAD_CONST", str(key))]:
            # "a" + b would compute the key.
            return key if key.startswith("__") or steps[rest + 2][0] == "CALL" else None
    match steps[max(rest - 3, 0) : rest + 1]:
        case [("LOAD_CONST", str(key)), ("LOAD_FAST", _), ("LOAD_ATTR", _), ("CONTAINS_OP", _)]:
            return key
    return None


class NamespaceWatch:
    """One per kernel. While `active`, calls `on_read` with the variables that may be read, or None for all.

    The call comes from the reading thread, before the read.
    """

    def __init__(self, shell: Any, on_read: Callable[[set[str] | None], None]) -> None:
        self.active = False
        self._namespace, self._on_read = shell.user_ns, on_read
        frame_attributes = gc.get_referents(vars(FrameType))[0]  # a built-in type refuses setattr()
        READS.replace(frame_attributes, "f_globals", self._watch(get_globals))
        READS.replace(frame_attributes, "f_locals", self._watch(get_locals))
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(FrameType))
        self._watch_module(shell.user_module)
        for name in "user_ns", "user_global_ns":
            self._watch_shell(type(shell), name)

    def _watch(self, read: Callable[[Any], Any], write: Callable[[Any, Any], None] | None = None) -> property:
        def get(owner: Any) -> Any:
            value = read(owner)
            if value is self._namespace and self.active:
                self._note_access(sys._getframe(1))
            return value

        return property(get, write)

    def _watch_shell(self, shell_class: Any, name: str) -> None:
        plain = getattr(shell_class, name, None)
        if isinstance(plain, property):
            watched = self._watch(plain.__get__, plain.__set__)
        else:
            watched = self._watch(lambda owner: vars(owner)[name], lambda o, v: vars(o).update({name: v}))
        READS.replace(shell_class, name, watched)

    def _watch_module(self, module: Any) -> None:
        plain: Any = type(module)

        def get_attribute(owner: Any, name: str) -> Any:
            if self.active and name == "__dict__":
                self._note_access(sys._getframe(1))
            elif self.active and not name.startswith("__"):  # as when pickle looks for a class
                self._on_read({name})
            return plain.__getattribute__(owner, name)

        members = {"__getattribute__": get_attribute, "__module__": "builtins"}
        READS.replace(module, "__class__", type("module", (plain,), members))

    def _note_access(self, reader: FrameType) -> None:
        module = str(get_globals(reader).get("__name__"))
        if MACHINERY.match(module):
            return
        if key := find_constant_key(reader.f_code, reader.f_lasti):
            self._on_read({key})
        else:
            self._on_read(self._find_words(reader) if EVALUATORS.match(module) else None)

    def _find_words(self, frame: FrameType | None) -> set[str]:
        """Of the strings that the library's functions hold, up to the notebook's call."""
        words = set()
        while frame and get_globals(frame) is not self._namespace:
            for value in list(get_locals(frame).values()):
                for text in value[:TEXT_MAX] if type(value) in (list, tuple) else [value]:
                    if isinstance(text, str):
                        words.update(WORD.findall(text[:TEXT_MAX]))
            frame = frame.f_back
        return words
