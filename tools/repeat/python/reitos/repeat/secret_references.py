"""Keeps the values of secret environment variables out of the cache.

An image refers to the variable instead. It is set whenever the image is loaded: either the command inherited
it, which is an input, or a cell set it, and such a cell runs whenever a later one does.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from typing import Any

from reitos.audit.cache import digest
from reitos.state.common.errors import Unsaveable
from reitos.state.process import secret_values


def reveal(is_bytes: bool, *parts: str | tuple[str, str]) -> str | bytes:
    """Images refer to this function by name. `parts`: text, and (environment variable, token of its value)."""
    for part in parts:
        if isinstance(part, tuple) and digest(os.environ.get(part[0])) != part[1]:
            raise LookupError(f"the environment variable {part[0]} has changed")
    text = "".join(os.environ[part[0]] if isinstance(part, tuple) else part for part in parts)
    return os.fsencode(text) if is_bytes else text


def find_secrets(namespace: dict[str, Any]) -> dict[str, str | None]:
    """The secrets seen so far, each with the environment variable that has it now."""
    values = secret_values.Concealer(namespace).option(has_keys=False)[0]
    variables = {value: name for name, value in sorted(os.environ.items())} if values else {}
    return {text: variables.get(text) for text in map(os.fsdecode, values)}


def encoder_option(namespace: dict[str, Any]) -> tuple[tuple[bytes, ...], Callable[..., Any]]:
    """The encoder's option "secrets" (python/reitos_state/enc.h)."""
    secrets = find_secrets(namespace)

    def refer_to(secret: str) -> tuple[str, str]:
        if (variable := secrets[secret]) is None:
            raise Unsaveable("a secret")
        return variable, digest(secret)

    def conceal(value: str | bytes, *_: object) -> tuple[Any, ...] | None:
        pattern = "|".join(map(re.escape, sorted(secrets, key=len, reverse=True)))  # a URL before its password
        parts = re.split(f"({pattern})", os.fsdecode(value))
        concealed = [refer_to(part) if at % 2 else part for at, part in enumerate(parts) if part]
        return (reveal, (isinstance(value, bytes), *concealed)) if len(parts) > 1 else None

    return tuple(map(os.fsencode, secrets)), conceal
