"""How ranks agree on where to save, and on where to continue. There is no I/O and no clock here.

A rank's *counts* are the numbers of collectives that it has issued in each process group. Loop boundaries at
which all counts are equal are a consistent cut, even in different loops. In a *round*, a rank waits at a
boundary only while no other is ahead of it, because that one may be blocked in a collective that needs it.

There is no commit record. Each rank has two savepoints, labelled with their *generation*. The job continues at
the newest generation that all ranks have, and a round tells each rank not to overwrite that one. A rank may
therefore die, or fail to save, at any moment. Across hosts, a round counts only what is in the mirror.

Each method of Board is one atomic step. A step for a round that is over changes nothing.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from reitos.wording.losses import code_of

Counts = dict[str, int]
IDLE, MEETING, SAVING = "idle", "meeting", "saving"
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


@dataclass
class Board:
    """What the ranks of one attempt share. Lists are indexed by rank."""

    counts: list[Counts]  # the last that each has published in this round
    reasons: list[str]  # why each cannot wait at a boundary, if it knows
    copying: list[bool]  # whether that reason is COPYING
    stocks: list[list[str] | None]  # the stored generations of each waiting rank; None if it is not waiting
    captured: list[bool]
    round: int = 0
    phase: str = IDLE
    keep: str = ""  # while SAVING: the generation that no rank may overwrite
    ended: int | None = None  # the first rank that takes part in no more rounds
    is_last: bool = False  # a rank exits at the savepoint that it has captured

    @classmethod
    def of_size(cls, size: int) -> Board:
        assert size > 0
        return cls([{} for _ in range(size)], [""] * size, [False] * size, [None] * size, [False] * size)

    def is_in(self, number: int, phase: str) -> bool:
        assert number <= self.round
        return (self.round, self.phase) == (number, phase)

    def open(self, last: int) -> None:
        """last: the latest round that the caller knows of, which may have made its request obsolete."""
        if self.is_in(last, IDLE) and self.ended is None:
            vars(self).update(vars(self.of_size(len(self.counts))), round=last + 1, phase=MEETING,
                              is_last=self.is_last)

    def publish(self, rank: int, number: int, counts: Counts, reason: str) -> None:
        """For a rank that is running, or blocked in a collective."""
        if self.is_in(number, MEETING) and self.stocks[rank] is None:
            assert not is_ahead(self.counts[rank], counts)
            self.counts[rank], self.reasons[rank] = counts, str(reason)
            self.copying[rank] = code_of(reason) == COPYING

    def wait(self, rank: int, number: int, counts: Counts, stock: list[str]) -> Advice:
        """The rank is at a boundary, and none of its saves is in flight. It repeats this while told to wait."""
        if self.is_in(number, MEETING):
            assert self.stocks[rank] is None or self.counts[rank] == counts
            self.counts[rank], self.stocks[rank], self.reasons[rank] = counts, stock, ""
            self.copying[rank] = False
            if any(self.copying) or any(is_ahead(other, counts) for other in self.counts):
                return self.give_way(rank, number)
            stocks = [each for each in self.stocks if each is not None]
            if len(stocks) < len(self.stocks) or any(is_ahead(a, b) for a in self.counts for b in self.counts):
                return Advice.WAIT
            self.phase, self.keep = SAVING, newest_common(stocks)
        return self.give_way(rank, number)

    def give_way(self, rank: int, number: int) -> Advice:
        """The rank waits no longer, unless the others already count on it."""
        if self.is_in(number, SAVING):
            assert self.stocks[rank] is not None and not self.captured[rank]
            return Advice.SAVE
        if self.is_in(number, MEETING):
            self.stocks[rank] = None
        return Advice.MOVE_ON

    def note_captured(self, rank: int, number: int, exits: bool = False) -> None:
        """Whether or not its save has succeeded. No rank runs on, and changes files, before all have."""
        assert not self.is_in(number, MEETING)
        if self.is_in(number, SAVING):
            self.captured[rank] = True
            self.is_last |= exits
            if all(self.captured):
                self.phase = IDLE

    def abandon(self, number: int, phase: str) -> list[int]:
        """Ends the round if it is still in `phase`, and returns the ranks that it was waiting for."""
        assert phase != IDLE
        if not self.is_in(number, phase):
            return []
        self.phase = IDLE
        if phase == SAVING:
            return [rank for rank, has_captured in enumerate(self.captured) if not has_captured]
        absent = [rank for rank, stock in enumerate(self.stocks) if stock is None]
        return absent or list(range(len(self.stocks)))

    def end(self, rank: int) -> None:
        """A rank that exits at its savepoint leaves the others to finish theirs."""
        if self.ended is None:
            self.ended = rank
        if not (self.phase == SAVING and self.captured[rank]):
            self.phase = IDLE


@dataclass
class Holding:
    """What one rank has when the job starts."""

    sizes: dict[str, int]  # by generation: the number of ranks that took it
    has_run: bool  # its run file exists
    has_saved: bool  # its run file says that it has had a savepoint
    had_common: bool  # one of its savepoints was taken when all ranks had an earlier one


@dataclass
class Start:
    """The job starts from the beginning if the first three are empty."""

    generation: str = ""
    other_size: int = 0  # it is refused, because so many ranks took the savepoints
    missing: tuple[int, ...] = ()  # it is refused, because these ranks have lost their savepoints
    last_number: int = 0  # of any rank's newest generation


def choose(holdings: Sequence[Holding]) -> Start:
    """Only a job that was killed before all had stored its first generation may start over."""
    sizes = {generation: size for holding in holdings for generation, size in holding.sizes.items()}
    if other := set(sizes.values()) - {len(holdings)}:
        return Start(other_size=max(other))
    last_number = max(map(number_of, sizes), default=0)
    if generation := newest_common(holding.sizes for holding in holdings):
        return Start(generation, last_number=last_number)
    empty = [rank for rank, holding in enumerate(holdings) if not holding.sizes]
    if any(holding.had_common for holding in holdings):
        behind = [rank for rank, holding in enumerate(holdings) if max(sizes) not in holding.sizes]
        return Start(missing=tuple(empty or behind))
    lost = [rank for rank in empty if holdings[rank].has_saved or (sizes and not holdings[rank].has_run)]
    return Start(missing=tuple(lost), last_number=last_number)
