"""Numba. Its reducer copies even a library's compiled function, and leaves out the attributes set on it."""

from __future__ import annotations

from typing import Any

from reitos.state.common.reflection import find
from reitos.state.common.user_code import is_own
from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("numba", tested="0.68")


@adapter.completion("numba.core.registry.CPUDispatcher")
def by_name(function: Any, reduced: Any) -> Any:
    module, name = function.__module__, function.__qualname__
    return name if not is_own(function) and find(module, name) is function else reduced
