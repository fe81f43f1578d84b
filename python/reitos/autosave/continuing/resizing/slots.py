"""Walks one old rank's savepoint and the fresh objects together, by the names of their parts.

Unlike walk/pairing.py, it does not ask for equal classes. A single process lacks the wrappers of a rank, and a
trainer has another strategy. Nothing is changed here, except that FSDP2 puts away the weights it has gathered.
"""

from __future__ import annotations

import collections
import dataclasses
import io
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.rebuild import floor
from reitos.autosave.walk import protocols
from reitos.autosave.walk.graph import Call, Gap, Instance, Make, Node, name_of
from reitos.state.common.reflection import ABSENT, is_a, is_library_class
from reitos.state.objects import attributes, gaps
from reitos.state.pytorch import replicas

SEQUENCES = list, tuple, collections.deque
UNSEARCHED = (*kinds.ARRAYS, *kinds.TABLES, *kinds.RANDOM_GENERATORS, "builtins.type", "builtins.module",
              "builtins.function", "enum.Enum", "tqdm.tqdm")
ITEMS_MAX = 10_000  # a longer sequence is data, and counts as one value


@dataclasses.dataclass
class Slot:
    """A variable, attribute or item. `fresh` may be ABSENT."""

    holder: Any  # a dict for a variable
    key: Any
    saved: Any
    fresh: Any
    path: str  # as the user would write it, but with a dot before each key
    changes: bool  # the loop may have changed it
    is_in_library: bool = False
    is_weight: bool = False  # a layer's parameter or buffer
    scope: int = 0  # the depth of the frame from which it was reached
    is_searched: bool = False  # its parts have slots of their own


def fields_of(saved: Any) -> dict[Any, Any]:
    """Returns the attributes or the items of a part of a graph."""
    if type(saved) in SEQUENCES:
        return dict(enumerate(saved))
    if isinstance(saved, Instance):
        return {**fields_of(saved.shared), **saved.attributes, **saved.slots}
    if isinstance(saved, Gap):
        return saved.attributes
    if isinstance(saved, Call) and (saved.pairs or saved.items):
        return dict(saved.pairs or enumerate(saved.items))
    if isinstance(saved, (Call, Make)):
        state = protocols.plain_state(saved) if isinstance(saved, Call) else saved.state
        saved = state[0] if type(state) is tuple and state else state
    return saved if type(saved) is dict else {}


def is_plain_list(value: Any) -> bool:
    """Returns whether it is a sequence of numbers, texts or tuples of those, such as indices or file names."""
    return is_a(value, SEQUENCES) and all(map(kinds.is_plain, value))


def _fresh_fields(fresh: Any) -> dict[Any, Any] | None:
    """Returns None for an object whose parts are not to be searched."""
    if is_a(fresh, dict):
        return dict(dict.items(fresh))
    if is_a(fresh, SEQUENCES):
        return None if len(fresh) > ITEMS_MAX or is_plain_list(fresh) else dict(enumerate(fresh))
    if kinds.is_a(fresh, *UNSEARCHED) or kinds.is_iterator(fresh) or is_a(fresh, io.IOBase):
        return None
    if gaps.is_plumbing(fresh) or floor.is_display(fresh):
        return None
    if kinds.is_a(fresh, "torch.FSDPModule"):
        fresh.reshard()
    elif type(fresh).__module__.startswith("torch.distributed"):
        return None
    return attributes.snapshot(fresh) or None


def _unwrap(slot: Slot) -> None:
    """Takes DDP and torch.compile() off both models, in whichever order they were put on."""
    while isinstance(slot.saved, Call):
        if slot.saved.function is replicas.new_model:
            slot.saved = fields_of(slot.saved)["_modules"]["module"]
        elif name_of(slot.saved.function)[0] == "torch._dynamo.eval_frame":  # the model is an argument
            inner = [each for each in slot.saved.args if isinstance(each, Node)]
            if not kinds.is_a(slot.fresh, "torch.Module") or not inner:
                break
            slot.saved = inner[0] if isinstance(slot.saved.function, type) else inner[-1]
        else:
            break
    while kinds.is_a(slot.fresh, "torch.DistributedDataParallel", "torch.OptimizedModule"):
        [slot.fresh] = slot.fresh._modules.values()


def _list_checkpointed(fresh: Any, keys: Iterable[Any]) -> Iterable[Any]:
    """Returns the attributes that an object would load from a checkpoint, as a scheduler loads all of them."""
    code = getattr(getattr(type(fresh), "load_state_dict", None), "__code__", None)
    if code is None or kinds.is_a(fresh, "torch.Module", "torch.Optimizer", "lightning._Loop"):
        return ()
    return keys if "__dict__" in code.co_names else code.co_names


def walk(roots: Iterable[Slot], changed: set[str]) -> Iterator[Slot]:
    """Yields each slot, the nearest first. `changed` is LoopNames.anywhere."""
    queue, seen = collections.deque(roots), {}
    while queue:
        slot = queue.popleft()
        _unwrap(slot)
        fresh, saved = slot.fresh, fields_of(slot.saved)
        fields = _fresh_fields(fresh) if saved else None
        if fields is not None and is_a(fresh, SEQUENCES) and len(fields) != len(saved):
            fields = None
        slot.is_searched = fields is not None
        yield slot
        if fields is None or id(fresh) in seen:
            continue
        seen[id(fresh)] = fresh
        is_container = is_a(fresh, (dict, *SEQUENCES))
        is_in_library = slot.is_in_library if is_container else is_library_class(type(fresh))
        checkpointed = _list_checkpointed(fresh, saved)
        for key, part in saved.items():
            if not kinds.is_scalar(key):  # an optimizer's state, which has a rule of its own
                continue
            changes = f".{key}" in changed or key in checkpointed or key == "param_groups"
            queue.append(Slot(fresh, key, part, fields.get(key, ABSENT), f"{slot.path}.{key}",
                              changes or (is_container and slot.changes), is_in_library,
                              slot.key in ("_parameters", "_buffers"), slot.scope))
