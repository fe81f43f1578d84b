"""The process groups of a rank: the calls that made them, and how many collectives it has issued in each.

A savepoint lists the calls, and a rank that continues repeats all of them in order, as its peers do. If its
set-up has run again, it repeats only the later ones. Anywhere else, as in reitos.load(), a group is restored as
None. Only counts() may be called from another thread.
"""

from __future__ import annotations

import contextlib
import datetime
import importlib
import sys
from collections.abc import Callable
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.pytorch import job_meeting
from reitos.wording.stored_reasons import stored_reason

C10D = "torch.distributed.distributed_c10d"
DESTROY = "destroy_process_group"
SET_TIMEOUT = "set_timeout"

_calls: list[list[Any]] = []  # the function's name, its encoded arguments and options, and any conditions
_groups: dict[int, Any] = {}  # the living ones of which this rank is a member, by the number of their call
_made = 0  # calls that made a group, on any rank
_begun = 0  # such calls, including one that is waiting for the other ranks
_first = 0  # `_made` when the default group was made
_worlds_destroyed = 0
_last_counts: dict[str, int] = {}  # of the groups that were destroyed while the default one lives on
_expected: list[list[Any]] | None = None  # what remains to be repeated; None unless this process continues
_works: list[Any] = []  # asynchronous collectives on the CPU that may be unfinished
_first_timeouts: dict[int, dict[str, float]] = {}  # _timeouts_of() each group, when it was made
_open_store: Callable[[], Any]  # see expect()
_failure: Exception | None = None  # of a repeated call
has_script_ended = False  # nothing continues from a later save, so its groups may have been destroyed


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
    c10d = sys.modules[C10D]
    job = job_meeting.current
    if isinstance(value, c10d.Store) and job and c10d.get_world_size() == job.size:
        return {"store": True}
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
    if "store" in value:
        return _open_store()
    return _groups[_first + value["group"]]


def _timeouts_of(group: Any) -> dict[str, float]:
    """Returns the seconds by device type. They are read, because native methods can set them too."""
    timeouts = {}
    for device in group._device_types:
        with contextlib.suppress(AttributeError, RuntimeError):  # a back end need not have options
            timeouts[device.type] = group._get_backend(device).options._timeout.total_seconds()
    return timeouts


def _set_timeout(group: Any, device_type: str, seconds: float) -> None:
    backend = group._get_backend(sys.modules["torch"].device(device_type))
    name = "set_timeout" if hasattr(backend, "set_timeout") else "_set_default_timeout"  # in older versions
    getattr(backend, name)(datetime.timedelta(seconds=seconds))


def note_begun(*args: Any, **options: Any) -> None:
    """Call it before a function of C10D makes a group."""
    global _begun
    _begun += 1


def note_made(function: str, group: Any, args: tuple[Any, ...], options: dict[str, Any]) -> None:
    """Call it after a function of C10D has made a group. Raises Unsaveable."""
    global _made, _first
    c10d = sys.modules[C10D]
    if options.get("use_local_synchronization"):
        raise Unsaveable(stored_reason("unsaved-group-local-sync"))
    if function == "init_process_group":
        group, _first = c10d._world.default_pg, _made
    encoded_options = {name: _encode(value) for name, value in options.items()}
    conditions = {"deterministic": sys.modules["torch"].get_deterministic_debug_mode()}
    _calls.append([function, _encode(args), encoded_options, conditions])
    if isinstance(group, c10d.ProcessGroup):
        _groups[_made] = group
        _first_timeouts[_made] = _timeouts_of(group)
    _made += 1


def before_destroy(group: Any = None) -> None:
    """A rank that is behind must still see that it is."""
    global _worlds_destroyed
    if group is None or group is _groups.get(_first):
        _worlds_destroyed += 1
        for table in _calls, _groups, _last_counts, _works, _first_timeouts:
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
    found = {"made": _made, "begun": _begun, "destroyed": _worlds_destroyed, **_last_counts}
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
    calls = list(_calls)
    for number, group in _groups.items():
        for device_type, seconds in _timeouts_of(group).items():
            if seconds != _first_timeouts[number].get(device_type):
                calls.append([SET_TIMEOUT, [{"group": number - _first}, device_type, seconds], {}])
    return calls


def expect(calls: list[list[Any]], open_store: Callable[[], Any]) -> None:
    """This process is about to load a savepoint and continue. open_store() replaces the program's own store."""
    global _expected, _open_store
    _expected = calls
    _open_store = open_store


def _outline(call: list[Any]) -> list[Any]:
    """Returns what a repeated call must have in common with the saved one. The job's address may differ."""
    return call[:1] if call[0] == "init_process_group" else call[:3]


def can_follow_set_up() -> bool:
    """Returns whether the calls of a set-up that runs again are the first ones of the savepoint."""
    assert _expected is not None
    return list(map(_outline, _calls)) == list(map(_outline, _expected[:len(_calls)]))


def follow_set_up() -> None:
    """Leaves only those calls to be repeated that came after the set-up."""
    assert _expected is not None
    del _expected[:len(_calls)]


def may_stand_for(group: Any, index: int) -> bool:
    """Returns whether a group that the set-up has made is the saved one. A loop may have replaced that."""
    return not is_continuing() or _groups.get(_first + index) is group


def is_continuing() -> bool:
    return _expected is not None


def _repeat(function: str, args: list[Any], options: dict[str, Any],
            conditions: dict[str, Any] | None = None) -> None:
    """Makes one call again. Older savepoints have no conditions.

    ProcessGroupNCCL's constructor turns NVLS off if determinism is on at that moment, which changes later sums.
    """
    call = getattr(importlib.import_module(C10D), function)
    torch = sys.modules["torch"]
    mode = torch.get_deterministic_debug_mode()
    hook = sys.excepthook  # the savepoint has the one that init_process_group() adds
    try:
        if conditions:
            torch.set_deterministic_debug_mode(conditions["deterministic"])
        call(*_decode(args), **{name: _decode(value) for name, value in options.items()})
    finally:
        torch.set_deterministic_debug_mode(mode)
        sys.excepthook = hook


def repeat_calls() -> None:
    """Makes the groups, unless that is done. A failure is kept for require_groups().

    It blocks until the other ranks do the same, and must follow the restore of environment variables.
    """
    global _failure
    while _expected and _expected[0][0] != SET_TIMEOUT and _failure is None:
        try:
            _repeat(*_expected.pop(0))
        except (RuntimeError, ValueError) as error:
            _failure = error


def require_groups() -> None:
    """As repeat_calls(), but raises RuntimeError or ValueError if a group could not be made."""
    repeat_calls()
    if _failure is not None:
        raise _failure


def restore_timeouts() -> None:
    """Sets the time-outs that the program has changed. Call it last, since they may be too short for a load."""
    while _expected:
        function, args, _ = _expected.pop(0)
        assert function == SET_TIMEOUT
        _set_timeout(*_decode(args))


def reduce_group(group: Any) -> tuple[Any, ...]:
    return group_at, (0 if has_script_ended else index_of(group),)


def group_at(index: int) -> Any:
    if not is_continuing():
        return None
    require_groups()
    return _groups[_first + index]
