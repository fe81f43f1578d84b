"""Finds the objects that a loop trains, among the values that it uses.

They are the weights that those values hold. In a program without a library's weights, they are the instances
of the user's classes. The search is bounded, so it can miss a model that is nested deep in much other data.
"""

from __future__ import annotations

import gc
import types
from collections.abc import Iterable
from typing import Any

from reitos.analysis.names import codes, own_accesses
from reitos.state.common import reach, user_code
from reitos.state.objects.weights import is_weight

OBJECTS_MAX = 20_000  # for each variable
PARTS_MAX = 500  # of each object


def _parts_of(value: Any, follows_code: bool) -> list[Any]:
    if type(value) is types.FunctionType:
        if not follows_code or not user_code.is_own(value):
            return [value.__closure__]
        names = {name for code in codes(value.__code__) for name in own_accesses(code)[0]}
        return [value.__closure__, *map(value.__globals__.get, sorted(names))]
    if type(value) is dict and "__builtins__" in value:
        return []
    return reach.data_in(value)[:PARTS_MAX]


def held_by(values: Iterable[object], follows_code: bool = False) -> dict[int, object]:
    """Returns the values and their parts by id(). With `follows_code`, a function also holds its globals."""
    found: dict[int, object] = {}
    for value in values:
        traversal = reach.Traversal(lambda each: filter(gc.is_tracked, _parts_of(each, follows_code)),
                                    OBJECTS_MAX)
        found |= {id(part): part for part in traversal.visit(value)}
    return found


def weights_among(objects: dict[int, object]) -> set[int]:
    return {key for key, value in objects.items() if is_weight(value)}


def own_instances_among(objects: dict[int, object]) -> set[int]:
    return {key for key, value in objects.items() if user_code.is_own(type(value))}
