"""Finds the objects that a `with` block of the user's keeps until its exit, which the set-up has entered.

The exit stays the set-up's, so these objects must be paired with their own saved selves. By its path alone, one
of them would get the contents of another object that the loop has assigned to the same variable.
"""

from __future__ import annotations

import contextlib
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.walk.graph import Instance, is_made
from reitos.state.common.reflection import is_library_class
from reitos.state.common.user_code import is_own_module
from reitos.state.frames import frame_reader


def list_held(saved_exit: Any, live_exit: Any) -> Iterator[tuple[Any, Any, str]]:
    """Yields the saved object, the live one and a name: for the manager, or for its generator's variables."""
    if not is_made(saved_exit, "method") or type(live_exit) is not types.MethodType:
        return
    saved, live = saved_exit.args[1], live_exit.__self__
    if type(live) is not contextlib._GeneratorContextManager:
        if not is_library_class(type(live)):
            yield saved, live, type(live).__name__
        return
    generator = saved.attributes.get("gen") if isinstance(saved, Instance) else None
    frame = getattr(live.gen, "gi_frame", None)
    if generator is None or not is_made(generator, "suspended") or frame is None:
        return
    if is_own_module(frame.f_globals.get("__name__")):
        variables = frame_reader.read_variables(frame)
        for name, value in {**generator.state[0], **dict(generator.args[4:])}.items():
            if name in variables:
                yield value, variables[name], name
