"""How ranks agree on where to save, and on where to continue. There is no I/O and no clock here.

A rank's *counts* are the numbers of collectives that it has issued in each process group. Loop boundaries at
which all counts are equal are a consistent cut, even in different loops. In a *round*, a rank waits at a
boundary only while no other is ahead of it, because that one may be blocked in a collective that needs it.

The *front* is the highest count of each group. A rank that waits there answers the present *call*, and thereby
promises to stay for as long as that call lasts. A new call starts when the front moves, or when a rank takes
its promise back. All ranks save once all have answered the same call; rounds.py collects the answers.

There is no commit record. Each rank has two savepoints, labelled with their *generation*. The job continues at
the newest generation that all ranks have, and a round tells each rank not to overwrite that one. A rank may
therefore die, or fail to save, at any moment. Across hosts, a round counts only what is in the mirror.

A round may be *deferred* (autosave/saving/timing/durability.py). Each rank's store writes it when that rank
ends, under the name that is not protected. If one of them cannot, the job continues at the protected
generation. The ranks give up a deferred round only once the next one is *complete*, that is, exact in all of
them. If some have written it meanwhile, the next round would overwrite their part, so that round only makes the
others write theirs.

Each method of Board is one atomic step. A step for a round that is over changes nothing.
"""

from __future__ import annotations

import enum
import itertools
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace

Counts = dict[str, int]
IDLE, MEETING, SAVING = "idle", "meeting", "saving"
ADD, REPLACE, FLUSH = "add", "replace", "flush"  # no rank has a deferred savepoint; all have one; some have one
COPYING = "rank-still-copying"  # nobody waits for a rank whose reason has this code


class Advice(enum.Enum):
    WAIT = enum.auto()
    MOVE_ON = enum.auto()
    SAVE = enum.auto()


def is_ahead(other: Counts, own: Counts) -> bool:
    """Only the groups that both are members of can be compared."""
    return any(other[group] > count for group, count in own.items() if group in other)


def name_generation(number: int, attempt: str) -> str:
    """Names sort by age. `attempt` is random, so that no two starts of a job use the same name."""
    assert number > 0
    return f"{number:010d}-{attempt}"


def number_of(generation: str) -> int:
    return int(generation.partition("-")[0])


def newest_common(stocks: Iterable[Collection[str]]) -> str:
    """Returns an empty string if the ranks have no generation in common."""
    first, *others = stocks
    return max(set(first).intersection(*others), default="")


def may_defer(common_age: float | None, write_gaps: Iterable[float | None]) -> bool:
    """Returns whether the ranks leave a round in memory. They write it once all can afford to, or one must.

    `common_age` is that of the newest common generation, if this attempt has taken it. Each rank gives the age
    from which its budget allows a write, or None if it must write.
    """
    longest = 0.0
    for gap in write_gaps:
        if gap is None:
            return False
        longest = max(longest, gap)
    return common_age is not None and common_age < longest


def plan_round(holds: Collection[bool]) -> str:
    """Returns what the ranks do in a round, given whether each rank has a deferred savepoint."""
    if all(holds):
        return REPLACE
    return FLUSH if any(holds) else ADD


@dataclass
class Board:
    """What the ranks of one attempt share.

    Its size does not depend on their number. If many take the same step at once, only the first changes it.
    """

    round: int = 0
    phase: str = IDLE
    call: int = 0  # counted over all rounds
    front: Counts = field(default_factory=dict)  # while MEETING
    copier: int | None = None  # while MEETING: one of the ranks whose reason is COPYING
    keep: str = ""  # while SAVING: the generation that no rank may overwrite
    defers: bool = False  # while SAVING: see may_defer()
    plan: str = ADD  # while SAVING: see plan_round()
    completed: int = 0  # the last round in which every rank has taken an exact savepoint
    closer: int | None = None  # the rank that has ended the round
    ended: int | None = None  # the first rank that takes part in no more rounds
    is_last: bool = False  # a rank exits at the savepoint that it has captured
    is_urgent: bool = False  # a rank in this round has received SIGTERM
    is_pause: bool = False  # the ranks vote on stopping at this round's savepoint
    job_end: float = 0  # the time limit as rank 0 knows it, in seconds since the epoch

    def is_in(self, number: int, phase: str) -> bool:
        assert number <= self.round
        return (self.round, self.phase) == (number, phase)

    def is_worth_waiting(self, number: int, counts: Counts) -> bool:
        """Returns whether a rank with these counts should wait at its boundary."""
        return self.is_in(number, MEETING) and self.copier is None and not is_ahead(self.front, counts)

    def open(self, last: int, is_urgent: bool, is_pause: bool = False) -> None:
        """last: the latest round that the caller knows of, which may have made its request obsolete."""
        if self.is_in(last, IDLE) and self.ended is None:
            fresh = Board(last + 1, MEETING, self.call + 1, is_last=self.is_last, job_end=self.job_end,
                          completed=self.completed)
            vars(self).update(vars(fresh))
        if is_urgent and self.phase == MEETING:
            self.is_urgent = True
        if is_pause and self.phase == MEETING:
            self.is_pause = True

    def set_job_end(self, end: float) -> None:
        self.job_end = end

    def advance(self, rank: int, number: int, counts: Counts, is_copying: bool) -> None:
        """Moves the front up to a rank's counts, and records whether that rank is copying."""
        if not self.is_in(number, MEETING):
            return
        if is_ahead(counts, self.front):
            self.call += 1
        for group, count in counts.items():  # no waiting rank is a member of a group that is new here
            self.front[group] = max(count, self.front.get(group, count))
        if self.copier in (None, rank):
            self.copier = rank if is_copying else None

    def withdraw(self, number: int, call: int | None) -> None:
        """Makes the answers to `call` worthless, because a rank that has given one wants to run on."""
        if self.is_in(number, MEETING) and self.call == call:
            self.call += 1

    def agree(self, number: int, call: int, keep: str, defers: bool, plan: str = ADD) -> None:
        """Tells the ranks to save, if the call that all have answered still lasts."""
        if self.is_in(number, MEETING) and self.call == call:
            self.phase = SAVING
            self.keep = keep
            self.defers = defers
            self.plan = plan
            self.front = {}

    def make_last(self, number: int) -> None:
        """Records that a rank exits at this round's savepoint."""
        if self.is_in(number, SAVING):
            self.is_last = True

    def close(self, rank: int, number: int, phase: str, is_complete: bool = False) -> None:
        """Ends the round if it is still in `phase`."""
        assert phase != IDLE
        if self.is_in(number, phase):
            self.phase = IDLE
            self.closer = rank
            self.front = {}
            if is_complete:
                self.completed = number

    def end(self, rank: int, has_captured: bool) -> None:
        """Prevents further rounds. A rank that exits at its savepoint leaves the others to finish theirs."""
        if self.ended is None:
            self.ended = rank
        self.close(rank, self.round, MEETING)
        if not has_captured:
            self.close(rank, self.round, SAVING)


@dataclass
class Holding:
    """What one rank has when the job starts."""

    sizes: dict[str, int]  # by generation, the oldest first: the number of ranks that took it
    has_run: bool  # its run file exists
    has_saved: bool  # its run file says that it has had a savepoint
    had_common: bool  # one of its savepoints was taken when all ranks had an earlier one
    goes_back: bool = False  # it was started with --from


@dataclass
class Start:
    """The job starts from the beginning if the first three are empty."""

    generation: str = ""
    other_size: int = 0  # it is refused, because so many ranks took the savepoints
    missing: tuple[int, ...] = ()  # it is refused, because these ranks have lost their savepoints
    last_number: int = 0  # of any rank's newest generation


def previous_common(holdings: Sequence[Holding]) -> str:
    """Returns the generation that all ranks have before their newest common one, or an empty string."""
    newest = _newest_of_same_size(holdings)
    return _newest_of_same_size([replace(each, sizes=each.sizes | {newest: 0}) for each in holdings])


def _newest_of_same_size(holdings: Sequence[Holding]) -> str:
    return newest_common([name for name, size in each.sizes.items() if size == len(holdings)]
                         for each in holdings)


def list_of_other_sizes(holdings: Sequence[Holding]) -> list[str]:
    """Returns what another number of ranks has saved since the job's last generation, the newest first."""
    common = _newest_of_same_size(holdings)
    newer = itertools.takewhile(common.__ne__, reversed(holdings[0].sizes))
    return [name for name in newer if holdings[0].sizes[name] != len(holdings)]


def choose(holdings: Sequence[Holding]) -> Start:
    """Only a job that was killed before all had stored its first generation may start over."""
    sizes = {generation: size for holding in holdings for generation, size in holding.sizes.items()}
    last_number = max(map(number_of, sizes), default=0)
    if generation := _newest_of_same_size(holdings):
        return Start(generation, last_number=last_number)
    if other := set(sizes.values()) - {len(holdings)}:
        return Start(other_size=max(other))
    empty = [rank for rank, holding in enumerate(holdings) if not holding.sizes]
    if any(holding.had_common for holding in holdings):
        behind = [rank for rank, holding in enumerate(holdings) if max(sizes) not in holding.sizes]
        return Start(missing=tuple(empty or behind))
    lost = [rank for rank in empty if holdings[rank].has_saved or (sizes and not holdings[rank].has_run)]
    return Start(missing=tuple(lost), last_number=last_number)
