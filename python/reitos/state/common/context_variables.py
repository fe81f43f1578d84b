"""Sets context variables during a restore, and keeps the only tokens that can unset them again."""

from __future__ import annotations

from contextvars import ContextVar, Token
from typing import Any

_first: dict[ContextVar[Any], Token[Any]] = {}


def assign(variable: ContextVar[Any], value: object) -> None:
    token = variable.set(value)
    if token.old_value is Token.MISSING:
        _first[variable] = token


def take_first_token(variable: ContextVar[Any]) -> Token[Any] | None:
    """None unless assign() gave the variable its first value, which may have been in another context."""
    return _first.pop(variable, None)
