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


def staging_area() -> StagingArea | None:
    """None while a save uses it."""
    fields = _state.staging_area()
    return None if fields is None else StagingArea(*fields)


def is_busy() -> bool:
    return bool(_state.sender_status() == errno.EINPROGRESS)


def failure() -> str | None:
    return REASONS.get(_state.sender_status())


def wait(deadline: float) -> None:
    """Before the process exits, which would lose the save. `deadline` is a time.monotonic()."""
    while is_busy() and time.monotonic() < deadline:
        time.sleep(POLL_S)


async def finished(deadline: float) -> None:
    """As wait()."""
    while is_busy() and time.monotonic() < deadline:
        await asyncio.sleep(POLL_S)
