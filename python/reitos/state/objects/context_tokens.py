"""Saves the token of a ContextVar.set(), with which a running cell will reset the variable.

Only set() makes a token, and it is valid only in that context. A cell that continues therefore sets the old
value and then the present one again. Any other restore gives a placeholder. Images name the functions that
start with `restore`.
"""

from __future__ import annotations

import contextvars
import gc
from contextvars import ContextVar, Token
from typing import Any

from reitos.state.common import context_variables
from reitos.state.common.errors import Unsaveable
from reitos.state.objects import open_files, substitutes
from reitos.wording.stored_reasons import stored_reason

PENDING = stored_reason("unsaved-context-token")
_AWAITED = object()  # a variable's value until restore_value()
_probe: ContextVar[None] = ContextVar("probe")


def _is_of_this_context(token: Token[Any]) -> bool:
    here = _probe.set(None)
    _probe.reset(here)
    return gc.get_referents(token)[0] is gc.get_referents(here)[0]


def _default(variable: ContextVar[Any]) -> tuple[object, ...]:
    try:
        return (contextvars.Context().run(variable.get),)
    except LookupError:
        return ()


def reduce(token: Token[Any]) -> tuple[Any, ...]:
    old = () if token.old_value is Token.MISSING else (token.old_value,)
    if repr(token).startswith("<Token used "):
        return restore_used, (token.var, *old)
    if open_files.saved is None or not _is_of_this_context(token):
        raise Unsaveable(PENDING)
    return restore_pending, (token.var, *old), [token.var.get()], None, None, restore_value


def restore_used(variable: ContextVar[Any], *old: object) -> Token[Any]:
    context = contextvars.Context()
    for value in *old, None:
        token = context.run(variable.set, value)
    context.run(variable.reset, token)
    return token


def restore_pending(variable: ContextVar[Any], *old: object) -> object:
    if open_files.reopening is None:
        return substitutes.restore_lost(variable.name, PENDING)
    present = variable.get(_AWAITED)
    context_variables.assign(variable, present)
    if not old:
        first = context_variables.take_first_token(variable)
        if first is not None and _is_of_this_context(first):
            return first
        if not (old := _default(variable)):
            raise ValueError(f"the context variable {variable.name} is already set; restart the kernel first")
    variable.set(*old)
    return variable.set(present)


def restore_value(token: object, value: list[object]) -> None:
    """A second step, because the value may refer to the token."""
    if type(token) is Token and token.var.get() is _AWAITED:
        token.var.set(*value)
