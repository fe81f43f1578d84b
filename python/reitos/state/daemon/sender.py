"""The outcome of the save that this process is sending in the background (reitos_state/sender.h).

Any thread may call these functions.
"""

from __future__ import annotations

import asyncio
import errno
import time
from typing import NamedTuple

from reitos import _state
from reitos.wording.messages import message

NAME = _state.SENDER_NAME.encode()  # of its thread and its clone
POLL_S = 0.005
PARKED, WRITING = 1, 2  # as in reitos_state/handover.h
STALLED = "the daemon does not keep up"
REASONS = {  # the daemon explains the other failures
    errno.ETIMEDOUT: STALLED,
    errno.ENOMEM: message("save-gave-up-memory"),
    errno.ESRCH: "the process that was sending the save was killed",
    errno.EFAULT: "a library keeps its memory from the process that was sending the save",
}


class StagingArea(NamedTuple):
    """See reitos_state/staging.h."""

    address: int
    size: int
    is_held: bool
    resident: int  # bytes that are held so far
    fd: int  # of its memory file; -1 unless it is shared
    other_resident: int  # of the second area, which takes the successor of a deferred savepoint


def staging_area() -> StagingArea | None:
    """None while a save uses it."""
    fields = _state.staging_area()
    return None if fields is None else StagingArea(*fields)


def is_parked() -> bool:
    """Returns whether a save is in the shared staging area, and can still be withdrawn."""
    return bool(_state.handover_status() == PARKED)


def write_deferred() -> None:
    """Makes the daemon write the save that is parked, if any. Does not wait."""
    _state.write_parked()


def withdraw_deferred() -> bool:
    """Returns True if a save was parked, which the daemon will now never write."""
    return bool(_state.withdraw_parked())


def begin_replacement() -> bool:
    """Gives the next save the second area, and returns True, if a save is parked. For the main thread."""
    return bool(_state.begin_replacement())


def end_replacement(is_accepted: bool) -> bool:
    """Returns whether the new save is now the parked one. Otherwise the daemon writes only the old one."""
    return bool(_state.end_replacement(is_accepted))


def is_busy() -> bool:
    """Returns whether another large save would have to wait."""
    return _is_sending() or _state.handover_status() == WRITING


def _is_sending() -> bool:
    return bool(_state.sender_status() == errno.EINPROGRESS)


def failure() -> str | None:
    return REASONS.get(_state.sender_status())


def wait(deadline: float) -> None:
    """Before the process exits, which would lose the save. `deadline` is a time.monotonic()."""
    while _is_sending() and time.monotonic() < deadline:
        time.sleep(POLL_S)


async def finished(deadline: float) -> None:
    """As wait()."""
    while _is_sending() and time.monotonic() < deadline:
        await asyncio.sleep(POLL_S)
