"""Deals with libraries that have traced or compiled functions before their correction."""

from __future__ import annotations

import sys
from typing import Any

from reitos.autosave.corrections.plan import Plan
from reitos.state.common.restored import abridged

# Their objects keep what they have compiled, including the functions that the compiled one calls.
COMPILERS = "tensorflow.python.eager.", "numba.", "torch.jit."


def is_compiled(value: object) -> bool:
    return f"{type(value).__module__}.".startswith(COMPILERS) and callable(value)


def refresh(plan: Plan, namespaces: list[dict[str, Any]]) -> None:
    """Call it if functions were edited. torch.compile() notices new code by itself."""
    if clear_caches := getattr(sys.modules.get("jax"), "clear_caches", None):
        plan.defer(clear_caches)
    names = [name for namespace in namespaces for name, value in namespace.items()
             if is_compiled(value) and not plan.has_bound(namespace, name)]
    if names:
        plan.notes.append(f"Compiled before your changes, and may still run the old code: {abridged(names)}. "
                          "If that matters, run their definitions again before you continue.")
