"""Compares a recomputed variable with one that was restored in part, and so cannot be encoded as a whole."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from reitos.state.common.reflection import is_a
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.substitutes import Lost

DEPTH_MAX = 8
COMPARISONS_MAX = 10_000


def _parts(value: Any) -> dict[Any, Any]:
    """Returns the attributes and items of a value, by where they are."""
    parts: dict[Any, Any] = {("attribute", name): part for name, part in instance_dict(value).items()}
    if is_a(value, dict):
        # Another object's identity, and so its hash, does not survive a recompute.
        parts.update((("key", key), part) for key, part in dict.items(value) if type(key) in (str, int, bytes))
    elif is_a(value, (list, tuple)):
        parts.update((("index", index), part) for index, part in enumerate(value))
    return parts


def restored_part_differs(restored: Any, recomputed: Any, compare: Callable[[Any, Any], str]) -> bool:
    """Returns whether some part outside the placeholders is known to differ. The search is bounded, so False
    does not mean equal. `compare` gives "equal", "different" or "unknown" for two parts."""
    pending, comparisons = [(restored, recomputed, 0)], 0
    while pending and comparisons < COMPARISONS_MAX:
        old, new, depth = pending.pop()
        if type(old) is Lost:
            continue
        comparisons += 1
        verdict = compare(old, new)
        if verdict == "different":
            return True
        if verdict == "equal" or depth == DEPTH_MAX:
            continue
        old_parts, new_parts = _parts(old), _parts(new)
        if is_a(old, (dict, list, tuple)) and old_parts.keys() != new_parts.keys():
            return True
        for place in old_parts.keys() & new_parts.keys():
            pending.append((old_parts[place], new_parts[place], depth + 1))
    return False
