"""Records an object that cannot be saved as a *gap*: its path, its class, the reason and its attributes.

A run that is rebuilt keeps the object that its set-up has made in that place (autosave/rebuild). Any other load
gets a placeholder. The functions below "called by images" are part of the stored format.
"""

from __future__ import annotations

import functools
from typing import Any

from reitos.state.common.reflection import MRO, class_name, lookup
from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.state.objects import attributes, substitutes

# The objects of these modules belong to one process: descriptors, locks, threads and what coordinates them.
PLUMBING_MODULES = {"_thread", "threading", "queue", "multiprocessing", "_multiprocessing", "subprocess",
                    "concurrent", "asyncio", "_asyncio", "socket", "_socket", "ssl", "selectors", "select",
                    "logging", "contextlib", "signal"}
NOT_PLUMBING = {("concurrent.futures._base", "Future"), ("multiprocessing.pool", "ApplyResult"),
                ("_thread", "_local"), ("contextlib", "ContextDecorator"),
                ("contextlib", "AbstractContextManager"), ("logging", "LogRecord")}
OTHER_PLUMBING = {("weakref", "finalize")}
# Attributes of plumbing that hold the program's data: a shared value, a queue's items and an event's flag.
PAYLOAD = {"_obj", "queue", "unfinished_tasks", "_flag"}
# The methods with which an object exports and imports its state.
PROTOCOLS = ("state_dict", "load_state_dict"), ("get_state", "set_state"), ("getstate", "setstate")


def _is_plumbing_class(kind: type) -> bool:
    name = class_name(kind)
    return name in OTHER_PLUMBING or str(name[0]).partition(".")[0] in PLUMBING_MODULES


@functools.lru_cache(4096)
def _find_plumbing_base(kind: type) -> type | None:
    base = next((base for base in MRO(kind) if _is_plumbing_class(base)), None)
    return None if base is None or class_name(base) in NOT_PLUMBING else base


def is_plumbing(value: object) -> bool:
    kind: Any = type(value)
    return lookup(type(kind), "__hash__") is lookup(type, "__hash__") and _find_plumbing_base(kind) is not None


def select_payload(value: object, held: dict[str, Any]) -> dict[str, Any]:
    """Returns those of a plumbing object's attributes that are the program's, such as a subclass's counters."""
    kind: Any = type(value)
    is_derived = not _is_plumbing_class(kind)
    is_log = class_name(_find_plumbing_base(kind) or object)[0].startswith("logging")
    return {name: part for name, part in held.items()
            if name in PAYLOAD or (is_derived and not is_log and not name.startswith("_"))}


def _export_state(value: Any) -> tuple[str, object] | None:
    """Returns the name of the method that imports the object's state, and that state, if it has a protocol."""
    for getter, setter in PROTOCOLS:
        if callable(lookup(type(value), getter)) and callable(lookup(type(value), setter)):
            try:
                return setter, getattr(value, getter)()
            except Exception:  # noqa: BLE001 - the object is then a gap like any other, and is named as one
                return None
    return None


def describe(value: object, path: str, why: str) -> How:
    """Returns how the encoder writes the gap."""
    held = attributes.snapshot(value)
    exported = None
    if is_plumbing(value):
        held = select_payload(value, held)
    else:
        exported = _export_state(value)
    kind = ".".join(map(str, class_name(type(value))))
    return AS_REDUCE, (gap, (path, str.__str__(why), kind), (held, exported), None, None, ignore_contents)


def is_described_by(how: How) -> bool:
    return how[0] == AS_REDUCE and how[1][0] is gap


# ---- called by images ----


def gap(path: str, why: str, kind: str) -> substitutes.Lost:
    """Returns the placeholder of a gap. `kind` is the full name of the object's class."""
    return substitutes.restore_lost(path, why)


def ignore_contents(placeholder: substitutes.Lost, contents: object) -> None:
    """Does nothing, because a placeholder cannot take the attributes and the exported state."""
