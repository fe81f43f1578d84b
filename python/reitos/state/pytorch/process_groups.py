"""The process groups of a rank: the calls that made them, and how many collectives it has issued in each.

A savepoint lists the calls, and a rank that continues repeats all of them in order, as its peers do. Anywhere
else, as in reitos.load(), a group is restored as None. Only counts() may be called from another thread.
"""

from __future__ import annotations

import datetime
import importlib
import sys
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.wording.stored_reasons import stored_reason

C10D = "torch.distributed.distributed_c10d"
DESTROY = "destroy_process_group"

_calls: list[list[Any]] = []  # the function's name, and its encoded arguments and options
_groups: dict[int, Any] = {}  # the living ones of which this rank is a member, by the number of their call
_made = 0  # calls that made a group, on any rank
_first = 0  # `_made` when the default group was made
_worlds_destroyed = 0
_last_counts: dict[str, int] = {}  # of the groups that were destroyed while the default one lives on
_expected: list[list[Any]] | None = None  # what remains to be repeated; None unless this process continues
_works: list[Any] = []  # asynchronous collectives on the CPU that may be unfinished


def _encode(value: Any) -> Any:
    if value is None or isinstance(value, (bool, int, str)):
        return value
    if isinstance(value, (list, tuple, range)):
        return [_encode(each) for each in value]
    if isinstance(value, datetime.timedelta):
        return {"seconds": value.total_seconds()}
    if isinstance(value, sys.modules["torch"].device):
        return {"device": str(value)}
    if hasattr(value, "_get_sequence_number_for_group"):
        return {"group": index_of(value)}
    if hasattr(value, "tolist"):
        return value.tolist()
    raise Unsaveable(stored_reason("unsaved-group-argument", kind=type(value).__name__))


def _decode(value: Any) -> Any:
    if isinstance(value, list):
        return [_decode(each) for each in value]
    if not isinstance(value, dict):
        return value
    if "seconds" in value:
        return datetime.timedelta(seconds=value["seconds"])
    if "device" in value:
        return sys.modules["torch"].device(value["device"])
    return _groups[_first + value["group"]]


def note_made(function: str, group: Any, args: tuple[Any, ...], options: dict[str, Any]) -> None:
    """Call it after a function of C10D has made a group. Raises Unsaveable."""
    global _made, _first
    c10d = sys.modules[C10D]
    if options.get("use_local_synchronization"):
        raise Unsaveable(stored_reason("unsaved-group-local-sync"))
    if function == "init_process_group":
        group, _first = c10d._world.default_pg, _made
    _calls.append([function, _encode(args), {name: _encode(value) for name, value in options.items()}])
    if isinstance(group, c10d.ProcessGroup):
        _groups[_made] = group
    _made += 1


def before_destroy(group: Any = None) -> None:
    """A rank that is behind must still see that it is."""
    global _worlds_destroyed
    if group is None or group is _groups.get(_first):
        _worlds_destroyed += 1
        for table in _calls, _groups, _last_counts, _works:
            table.clear()
    elif any(group is known for known in _groups.values()):
        index = index_of(group)
        _last_counts.update(_counts_of(_first + index, group))
        _calls.append([DESTROY, [{"group": index}], {}])
        del _groups[_first + index]


def _counts_of(number: int, group: Any) -> dict[str, int]:
    """A group's own method covers only one of its back ends, such as NCCL in "cpu:gloo,cuda:nccl"."""
    return {f"{number} {device.type}": group._get_backend(device)._get_sequence_number_for_group()
            for device in group._device_types}


def counts() -> dict[str, int]:
    """Making a group counts as a collective of all ranks."""
    found = {"made": _made, "destroyed": _worlds_destroyed, **_last_counts}
    for number, group in list(_groups.items()):
        found.update(_counts_of(number, group))
    return found


def has_unknown_group() -> bool:
    c10d = sys.modules.get(C10D)
    return c10d is not None and not set(map(id, c10d._world.pg_map)) <= set(map(id, _groups.values()))


def note_work(work: Any, /, *args: Any, **options: Any) -> None:
    """After a collective. A save waits for those on a GPU, whose state must not be polled during a capture."""
    if work is not None and any(getattr(value, "is_cpu", False) for value in (*args, *options.values())):
        has_unfinished_work()
        _works.append(work)


def has_unfinished_work() -> bool:
    _works[:] = [work for work in _works if not work.is_completed()]
    return bool(_works)


def index_of(group: Any) -> int:
    for number, known in _groups.items():
        if known is group:
            return number - _first
    raise Unsaveable(stored_reason("unsaved-group-destroyed"))


def describe() -> list[list[Any]]:
    """Returns JSON for expect()."""
    return list(_calls)


def expect(calls: list[list[Any]]) -> None:
    """This process is about to load a savepoint and continue."""
    global _expected
    _expected = calls


def is_continuing() -> bool:
    return _expected is not None


def repeat_calls() -> None:
    """It blocks until the other ranks do the same, and must follow the restore of environment variables."""
    hook = sys.excepthook  # the savepoint has the one that init_process_group() adds
    while _expected:
        function, args, options = _expected.pop(0)
        call = getattr(importlib.import_module(C10D), function)
        call(*_decode(args), **{name: _decode(value) for name, value in options.items()})
    sys.excepthook = hook


def reduce_group(group: Any) -> tuple[Any, ...]:
    return group_at, (index_of(group),)


def group_at(index: int) -> Any:
    if not is_continuing():
        return None
    repeat_calls()
    return _groups[_first + index]
