"""Decides which attributes of an object change when a model is merely evaluated. Those are no settings.

An attribute is such a *trace of use* if its library's adapter says so, or if one of the object's methods for
evaluating writes it, as `self.attention = ...` in forward() does. Any other difference counts as a change, so a
trace that is not recognized costs a question, and never a result.
"""

from __future__ import annotations

import functools
import inspect
import itertools
import re
from typing import Any

from reitos.analysis.names import instructions
from reitos.autosave.continuing.comparing import fields, kinds
from reitos.state.common.reflection import DICT, MRO
from reitos.state.objects.field_rules import ALL_BUT_OPTIONS

# The methods through which PyTorch, Keras, Lightning and Transformers evaluate.
# Lightning calls setup() each time.
EVALUATING = re.compile(r"forward|call|generate|setup|(on_)?(evaluat|validation_|test_|predict).*")


@functools.lru_cache(4096)
def _written_by_evaluating(cls: Any) -> set[object]:
    """Returns the attributes that the evaluating methods of a class assign, or append to."""
    methods = [inspect.unwrap(member)  # as from @torch.no_grad()
               for base in MRO(cls) for name, member in DICT(base).items()
               if inspect.isfunction(member) and EVALUATING.fullmatch(name)]
    written = set()
    for method in filter(inspect.isfunction, methods):
        for (operation, name), (_, following) in itertools.pairwise(instructions(method.__code__)):
            if operation == "STORE_ATTR" or (operation, following) == ("LOAD_ATTR", "append"):
                written.add(name)
    return written


def find(value: object) -> set[object]:
    """Returns the names of the value's traces of use."""
    names: set[object] = set(kinds.rule_for(value).traces_of_use)
    kind: Any = type(value)
    try:
        return names | _written_by_evaluating(kind)
    except TypeError:  # its metaclass refuses to be hashed
        return names


def leave_out(holder: Any, parts: dict[fields.Key, Any], edited: frozenset[str]) -> dict[fields.Key, Any]:
    """Returns the holder's `parts` without its traces of use. The `edited` attributes count in any case."""
    traces = find(holder)
    if ALL_BUT_OPTIONS in traces:
        traces = {name for _, name in parts} - inspect.signature(type(holder).__init__).parameters.keys()
    if "_buffers" in traces and not edited.isdisjoint(holder._buffers):  # users reach those as attributes
        traces.remove("_buffers")
    traces -= edited | {f"_{name}" for name in edited}  # a property stores its value under such a name
    return {key: part for key, part in parts.items() if key[1] not in traces}
