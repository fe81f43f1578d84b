"""Recognizes the notebook's functions and classes that were defined again, or that have state of their own.

The answers decide what a variable holds after a later cell has bound it again (variables.py and rerun.py):

- After a redefinition, the variable keeps the savepoint's object, to which instances and frames refer.
  corrections/redefinitions.py then updates that object, so it must support every kind that is accepted here.
- A function with closure state that the cell has created before its loop counts as the loop's progress. It wins
  over a later assignment, which would reset a counter in its closure, unless that followed `%reitos open`.
"""

from __future__ import annotations

import types
from typing import Any

from reitos.analysis.names import instructions
from reitos.autosave.continuing.comparing import kinds
from reitos.state.common.reflection import closure_values, is_a
from reitos.state.objects import attributes


def has_closure_state(value: object) -> bool:
    """Returns whether a value is a function that assigns a variable of its closure, or has a container there.

    Only the exact types below count as containers, and the function need not change them.
    """
    if type(value) is not types.FunctionType or not value.__closure__:
        return False
    if any(type(each) in (list, dict, set) for each in closure_values(value)):
        return True
    code = value.__code__
    return any(step == "STORE_DEREF" and name in code.co_freevars for step, name in instructions(code))


def _has_definition(name: str, value: Any) -> bool:
    """Returns whether a value is the notebook's `def name`, also below a decorator."""
    # A wrapper of lru_cache() counts as immutable and is no function, so the answer for it is False. It is
    # assigned instead, which discards the results of the old code.
    candidates = [value]
    if not kinds.is_immutable(value):  # a decorator may have returned an object
        candidates = [attributes.instance_dict(value).get("__wrapped__")]
    elif type(value) is types.FunctionType:  # or a function that has the original in its closure
        candidates += closure_values(value)
    return any(type(each) is types.FunctionType and (each.__module__, each.__qualname__) == ("__main__", name)
               for each in candidates)


def is_redefinition(name: str, saved: Any, new: Any) -> bool:
    """Returns whether `new` is a later `def` or `class` for `saved`.

    `loss = other_loss` is no redefinition: it must not change the function that `loss` was before.
    """
    if is_a(saved, type) and is_a(new, type):
        return all((each.__module__, each.__name__) == ("__main__", name) for each in (saved, new))
    return _has_definition(name, saved) and _has_definition(name, new)
