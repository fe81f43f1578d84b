"""Waits until the mirror has what this process has stored.

The process that holds the store makes the copy, and this only asks it. A copy that started after the wait did,
and has succeeded, has everything. The wait also ends at its deadline, or when the mirror keeps failing. The
store then tries once more as it closes.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from reitos.autosave.saving.timeline.execution import Ask
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.daemon.save_queue import HANDOVER_S
from reitos.wording.messages import message

RESULT_S, SAVEPOINT_S = 1800, 120
OUTAGE_S = 20  # that a finished run sits out
FIRST_PROGRESS_S, PROGRESS_S = 5, 30
POLL_S = 0.05
TIMED_OUT = "the time ran out"


def await_copy(ask: Ask, seconds: float, outage_s: float,
               show_progress: Callable[[int], None] | None = None) -> str:
    """Returns why the mirror lacks the durable versions, or "" once it has them. For the main thread."""
    stored_us = time.time_ns() // 1000
    started = last_healthy = time.monotonic()
    next_progress = started + FIRST_PROGRESS_S
    is_requested = False
    while (now := time.monotonic()) < started + seconds:
        try:
            status = ask("mirror", flush=not is_requested)[0]
        except (Refusal, Closed) as error:  # the store may be passing to another process
            is_requested = False
            if now - last_healthy >= HANDOVER_S:
                return str(error)
        else:
            is_requested = True
            if status.get("until", 0) > stored_us:
                return ""
            if not status:
                return message("data-folder-not-mirrored")
            if not status.get("problem"):
                last_healthy = now
            elif now - last_healthy >= outage_s:
                return str(status["problem"])
        if show_progress and now >= next_progress:
            next_progress = now + PROGRESS_S
            show_progress(int(now - started))
        time.sleep(POLL_S)
    return TIMED_OUT
