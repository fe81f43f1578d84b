"""Decides how far a source of items is read again to reach its saved place, and what other items mean.

A loop that trains can do without its exact samples. Its source is therefore read again only while that is
affordable, and other items only cause a notice. Any other loop must neither skip nor repeat an item. Its source
is read again however long that takes, and other items stop the run until the user accepts them
(late_checks.py).
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator

from reitos.state.common import continue_options, deviations, late_checks
from reitos.state.common.timers import timers

ESTIMATE_SHARE = 0.05  # of the time limit, after which the pace so far predicts the rest


def affordable(count: int) -> Iterator[int]:
    """Yields range(count), and ends early if a training would wait too long for the caller's reading."""
    for number in range(count):
        yield number
        if not number:  # the first item waits for workers to start, and for buffers to fill
            started = time.monotonic()
        elapsed = time.monotonic() - started
        is_too_slow = elapsed * count > timers.replay_max_s * number
        if late_checks.current.trains and is_too_slow and elapsed >= ESTIMATE_SHARE * timers.replay_max_s:
            return


def report_difference(sentence: str, refusal: str) -> None:
    """Says that a source gives other items than before. Raises RuntimeError(refusal) if that stops the run."""
    if late_checks.current.trains:
        deviations.report(sentence)
        return
    print(sentence, file=sys.stderr)  # loops often catch every error of next()
    if late_checks.current.must_stop(continue_options.OTHER_BATCHES):
        raise RuntimeError(refusal)
