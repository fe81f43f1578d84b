"""Which random streams and library options a cell changed: the field `settings` of its version."""

from __future__ import annotations

import hashlib
import pickle
from collections.abc import Iterator
from typing import Any

from reitos.state.common.errors import capture_setting
from reitos.state.process import ambient

# Parts of the ambient state, with the names that versions use. A name's first word is its package.
STREAMS = {part: f"{generator.package} generator" for part, generator in ambient.STREAMS.items()}
OPTIONS = {
    "numpy_options": "numpy option",
    "pandas_options": "pandas option",
    "matplotlib": "matplotlib option",
    "sklearn": "sklearn option",
    "torch_options": "torch option",
}
LIST_ONLY_CHANGES = {"pandas_options", "matplotlib"}  # the others also list their defaults


def capture(now: dict[str, Any] | None = None) -> dict[str, Any]:
    """Returns the parts that changes_since() compares. `now` is a current result of ambient.capture()."""
    if now is not None:
        return {part: now.get(part) for part in (*STREAMS, *OPTIONS)}
    return {part: capture_setting(part, ambient.CAPTURES[part]) for part in (*STREAMS, *OPTIONS)}


def _flatten(options: dict[str, Any] | None, prefix: str) -> Iterator[tuple[str, str]]:
    for name, value in (options or {}).items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", repr(value)


def _token(value: object) -> str | None:
    return None if value is None else hashlib.sha256(pickle.dumps(value, 4)).hexdigest()[:16]


def _is_same_stream(part: str, old: object, new: object) -> bool:
    """A shortcut for comparing tokens. Other states may hold arrays, which `==` cannot compare."""
    return old is new or (part == "random" and old == new)


def changes_since(before: dict[str, Any], now: dict[str, Any] | None = None) -> dict[str, list[str | None]]:
    """By name, tokens of the old and new value. None stands for a default or a library that is not loaded.

    now: the result of ambient.capture(), if the caller has just taken it.
    """
    if now is None:
        now = capture()
    after = {part: now.get(part) for part in before}
    pairs = {name: (before[part], after[part]) for part, name in STREAMS.items()
             if not _is_same_stream(part, before[part], after[part])}
    for part, prefix in OPTIONS.items():
        if before[part] != after[part] and (before[part] is not None or part in LIST_ONLY_CHANGES):
            old, new = (dict(_flatten(values[part], prefix + " ")) for values in (before, after))
            pairs.update((name, (old.get(name), new.get(name))) for name in sorted(old.keys() | new.keys()))
    tokens = {name: [_token(old), _token(new)] for name, (old, new) in pairs.items() if old is not new}
    return {name: pair for name, pair in tokens.items() if pair[0] != pair[1]}
