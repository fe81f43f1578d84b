"""Reads and writes the dict and slots of an instance without running code of its class."""

from __future__ import annotations

import contextlib
import types

from reitos.state.common.reflection import ABSENT, lookup, slots_of

Attributes = dict[str, object]


def instance_dict(v: object) -> Attributes:
    """The live dict; a new, empty one if the instance has none."""
    try:
        found: Attributes = object.__getattribute__(v, "__dict__")
    except (AttributeError, TypeError):  # a proxy of wrapt raises the latter
        return {}
    return found


def slot_values(v: object, slots: tuple[tuple[str, types.MemberDescriptorType], ...] | None) -> Attributes:
    found = {}
    for name, descriptor in slots or ():
        try:
            found[name] = descriptor.__get__(v)
        except AttributeError:
            continue  # the slot is empty
    return found


def snapshot(v: object) -> Attributes:
    return {**instance_dict(v), **slot_values(v, slots_of(type(v)))}


def assign(v: object, name: str, value: object) -> None:
    """ABSENT deletes the attribute."""
    slot = lookup(type(v), name)
    if type(slot) not in (types.MemberDescriptorType, types.GetSetDescriptorType):
        instance_dict(v)[name] = value
        if value is ABSENT:
            del instance_dict(v)[name]
    elif value is ABSENT:
        with contextlib.suppress(AttributeError):  # it is empty already
            slot.__delete__(v)
    else:
        slot.__set__(v, value)
