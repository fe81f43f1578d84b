"""Ends the set-up of a job that is rebuilt (autosave/continuing/rebuild) at the same point in all ranks.

A rank may load its savepoint at any of the savepoint's loops at which it has made all that it needs. Another
rank may need more, and the rest of its set-up may have collectives. So the end of the set-up must be a
consistent cut, as a savepoint must, and the ranks find it in the same way: it is the attempt's first round
(agreement.py).

A rank that is ready waits at its loop. If another rank gets ahead of it, it passes that loop. If it has no
further loop, the ranks have taken different ways, and it gives up. No rank has loaded anything by then, and all
follow the one that has given up (script/recovery/fallback.py).

The round compares only the ranks' counts of collectives. To agree on any other value, use Meeting.exchange(),
with a topic of its own, and expect None for a late rank. If the value is known before the set-up, add it to the
exchange "start" in rank.py. Otherwise exchange it once await_others() has returned True, which happens once in
each rank (RankProcess.agree_to_load). Before that, another rank may be blocked in a collective that needs this
one, and could not answer.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable

from reitos.autosave import NotResumable
from reitos.script.exchange.agreement import SAVING, Advice, Counts
from reitos.script.exchange.meeting import Meeting
from reitos.script.ranks.rounds import Rounds
from reitos.script.ranks.shared_undo import LOAD_S
from reitos.wording.messages import message

ROUND = 1  # Rounds.open() takes the number of the round before, and does nothing if this one is open already


class SetUpRound:
    """One rank's part in the round. For the main thread, except publish().

    count() returns this rank's counts, or raises RuntimeError if a back end has none. Methods raise OSError if
    the store does not answer.
    """

    def __init__(self, meeting: Meeting, rounds: Rounds, rank: int, count: Callable[[], Counts]) -> None:
        self._meeting = meeting
        self._rounds = rounds
        self._rank = rank
        self._count = count

    def publish(self) -> None:
        """Tells the waiting ranks how far this one is, which may be blocked in a collective. For any thread."""
        with self._meeting.lock, contextlib.suppress(RuntimeError):  # await_others() reports a missing count
            self._rounds.open(ROUND - 1)
            self._rounds.publish(ROUND, self._count(), "")

    def await_others(self, is_last: bool, poll_s: float) -> bool:
        """Returns True once all ranks are ready to load, or False if this one is to pass its loop.

        `is_last` says that this rank has no further loop of the savepoint, and may differ between the ranks.
        Raises NotResumable if it has to pass its last loop, if another rank has given up, or after LOAD_S.
        """
        counts = self._count()
        deadline = time.monotonic() + LOAD_S
        self._rounds.open(ROUND - 1)
        while time.monotonic() < deadline:
            board, advice = self._rounds.wait(ROUND, counts, [])  # no stored generation needs protection
            if advice is Advice.SAVE:  # all ranks wait at a consistent cut; this round loads instead of saving
                return True
            if board.ended is not None or self._meeting.read_alarm():
                raise NotResumable(message("set-up-of-other-rank-failed"))
            if advice is Advice.MOVE_ON and is_last:
                raise NotResumable(message("set-ups-differ", rank=self._rank))
            if advice is Advice.MOVE_ON:
                return False
            time.sleep(poll_s)
        raise NotResumable(message("set-up-timeout"))

    def close(self) -> None:
        """Makes way for the rounds that save. Call it once all ranks have loaded."""
        self._meeting.change(lambda board: board.close(self._rank, ROUND, SAVING))
