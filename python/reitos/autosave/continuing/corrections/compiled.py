"""Deals with libraries that have compiled functions, or cached their results, before their correction.

If the user edits a function under `@functools.cache` or `@jax.jit`, the cache is cleared. Code that Numba,
TensorFlow or TorchScript has compiled is not cleared. If it is seen to call an edited function, a notebook's
user must define it again. Otherwise a notice names the variables that hold it.
"""

from __future__ import annotations

import functools
import sys
from typing import Any

from reitos.autosave.continuing.corrections.draft import Draft
from reitos.state.common.restored import abridged
from reitos.state.frames import NotResumable
from reitos.state.saving.effects import Walk
from reitos.wording.messages import message

# Their objects keep what they have compiled, including the functions that the compiled one calls.
COMPILERS = "tensorflow.python.eager.", "numba.", "torch.jit."
CACHED: Any = type(functools.cache(int))


def is_compiled(value: object) -> bool:
    """Returns whether the value is a callable object of one of the COMPILERS."""
    return f"{type(value).__module__}.".startswith(COMPILERS) and callable(value)


def clear_traces() -> None:
    """Makes JAX trace its functions again, because a trace keeps the code and settings that it has read."""
    if clear_caches := getattr(sys.modules.get("jax"), "clear_caches", None):
        clear_caches()


def refresh(draft: Draft, namespaces: list[dict[str, Any]], objects: list[Any], can_redefine: bool) -> None:
    """Prepares to clear outdated caches, and adds a notice about compiled functions that stay.

    Call it if functions were edited. `objects` are all that the garbage collector tracks. torch.compile()
    notices new code by itself. If the user `can_redefine` a compiled function that would miss the edit, this
    raises NotResumable.
    """
    for value in objects:
        if type(value) is CACHED and id(vars(value).get("__wrapped__")) in draft.edited_functions:
            draft.defer(value.cache_clear)
    draft.defer(clear_traces)
    names = []
    for namespace in namespaces:
        for name, value in namespace.items():
            if not is_compiled(value) or draft.has_bound(namespace, name):
                continue
            walk = Walk(namespace)
            walk.value(getattr(value, "__wrapped__", None))
            if can_redefine and walk.seen & draft.edited_functions:
                raise NotResumable(message("compiled-keeps-code", name=name))
            names.append(name)
    if names:
        draft.notes.append(message("compiled-before-edit", names=abridged(names)))
