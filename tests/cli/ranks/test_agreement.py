"""The ranks' agreement under seeded schedules, with failed saves, abandoned rounds and kills."""

import random
import sys
from dataclasses import dataclass, field

import pytest
from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.script.ranks import agreement
from reitos.script.ranks.agreement import IDLE, MEETING, SAVING, Advice, Board, Holding, Start
from reitos.wording.messages import message

BOUNDARY = None
STEPS_MAX = 200_000


def make_programs(rng, size):
    """Returns each group's members, and each rank's program: boundaries, and the groups of its collectives."""
    groups = {"all": range(size), "first": range((size + 1) // 2), "odd": range(1, size, 2)}
    programs = [[] for _ in range(size)]
    for _ in range(30):
        for group in rng.choices(list(groups), [4, 1, 1], k=rng.randrange(3)):
            for rank in groups[group]:
                programs[rank].append(group)
        for program in programs:
            program += [BOUNDARY] * rng.choice([0, 1, 1, 1, 4])
    return groups, programs


@dataclass
class Disk:
    """What outlives a rank's process."""

    slots: list = field(default_factory=lambda: [None, None])  # (generation, position, follows)
    has_run: bool = False

    def stock(self):
        return {slot[0]: index for index, slot in enumerate(self.slots) if slot}


@dataclass
class Process:
    position: int
    state: str = "running"  # or blocked, waiting, capturing, parting, ended
    seen: int = 0  # the round that its timer has seen last
    is_open: bool = False
    joined: int = 0
    keep: str = ""
    in_flight: tuple | None = None
    last_slot: int = 1


class Job:
    """Each step is one atomic action of one thread. faults: the probability of each kind."""

    def __init__(self, seed, faults):
        self.rng, self.faults = random.Random(seed), faults
        self.size = self.rng.choice([1, 2, 3, 3, 5])
        self.groups, self.programs = make_programs(self.rng, self.size)
        self.disks = [Disk() for _ in range(self.size)]
        self.best, self.attempts, self.continued = "", 0, 0
        self.start()

    def counts_at(self, rank, position):
        done = self.programs[rank][:position]
        return {group: done.count(group) for group, members in self.groups.items() if rank in members}

    def counts(self, rank):
        return self.counts_at(rank, self.ranks[rank].position)

    def start(self):
        chosen = agreement.choose([
            Holding(dict.fromkeys(disk.stock(), self.size), disk.has_run, bool(disk.stock()),
                    any(slot and slot[2] for slot in disk.slots)) for disk in self.disks])
        assert (chosen.generation, chosen.missing, chosen.other_size) == (self.best, (), 0)
        if self.best:
            self.ranks = [Process(disk.slots[disk.stock()[self.best]][1]) for disk in self.disks]
            self.continued += 1
        else:
            self.disks = [Disk(has_run=True) for _ in range(self.size)]
            self.ranks = [Process(0) for _ in range(self.size)]
        self.board, self.last_number = Board.of_size(self.size), chosen.last_number
        self.attempts += 1

    def store(self, rank):
        process = self.ranks[rank]
        saved, process.in_flight = process.in_flight, None
        if saved is None or self.rng.random() < self.faults:
            return
        self.disks[rank].slots[saved[0]] = saved[1:]
        common = agreement.newest_common(disk.stock() for disk in self.disks)
        assert common >= self.best, "a complete generation was overwritten"
        self.best = common
        if common:
            cut = [self.counts_at(each, disk.slots[disk.stock()[common]][1])
                   for each, disk in enumerate(self.disks)]
            for group, members in self.groups.items():
                assert len({cut[member][group] for member in members}) <= 1, "the cut is not consistent"

    def tick(self, rank):
        process, board = self.ranks[rank], self.board
        if process.state == "ended":
            return
        if process.state not in ("capturing", "parting") and self.rng.random() < 0.2:
            board.open(process.seen)
        board.publish(rank, board.round, self.counts(rank), "")
        process.seen, process.is_open = board.round, board.phase == MEETING
        if self.rng.random() < self.faults / 10:
            board.abandon(board.round, self.rng.choice([MEETING, SAVING]))

    def run(self, rank):
        process, program = self.ranks[rank], self.programs[rank]
        if process.position == len(program):
            self.board.end(rank)
            process.state = "ended"
        elif program[process.position] is BOUNDARY and process.is_open and not process.in_flight:
            process.state, process.joined = "waiting", process.seen
        else:
            process.position += 1
            if program[process.position - 1] is not BOUNDARY:
                process.state = "blocked"

    def wait(self, rank):
        """Without faults there is no timeout, so a deadlock would last."""
        process, board = self.ranks[rank], self.board
        if self.rng.random() < self.faults:
            advice = board.give_way(rank, process.joined)
        else:
            advice = board.wait(rank, process.joined, self.counts(rank), list(self.disks[rank].stock()))
        if advice is Advice.SAVE:
            process.state, process.keep = "capturing", board.keep
        elif advice is Advice.MOVE_ON:
            process.state = "running"
            process.position += 1

    def capture(self, rank):
        process = self.ranks[rank]
        if process.keep:
            process.last_slot = self.disks[rank].stock()[process.keep]
        if self.board.is_in(process.joined, SAVING):
            assert all(other.state in ("waiting", "capturing", "parting") for other in self.ranks)
            process.last_slot = 1 - process.last_slot
            generation = agreement.name_generation(self.last_number + process.joined, str(self.attempts))
            process.in_flight = process.last_slot, generation, process.position, process.keep
        self.board.note_captured(rank, process.joined)
        process.state = "parting"

    def advance(self, rank):
        process = self.ranks[rank]
        if process.state == "blocked":
            group = self.programs[rank][process.position - 1]
            if all(self.counts(other)[group] >= self.counts(rank)[group] for other in self.groups[group]):
                process.state = "running"
        elif process.state == "parting" and not self.board.is_in(process.joined, SAVING):
            process.state = "running"
            process.position += 1
        elif process.state not in ("parting", "ended"):
            {"running": self.run, "waiting": self.wait, "capturing": self.capture}[process.state](rank)

    def finish(self):
        speeds = [self.rng.choice([1, 1, 5]) for _ in range(self.size)]
        for _ in range(STEPS_MAX):
            if all(process.state == "ended" for process in self.ranks):
                return
            rank, = self.rng.choices(range(self.size), speeds)
            self.rng.choices([self.advance, self.tick, self.store], [4, 2, 1])[0](rank)
            if self.attempts < 10 and self.rng.random() < self.faults / 20:
                for each in self.rng.sample(range(self.size), self.rng.randint(0, self.size)):
                    self.store(each)  # a save that was sent outlives its process
                self.start()
        raise AssertionError(f"deadlock: {self.board} {self.ranks}")


@pytest.mark.parametrize("seeds", [range(100), pytest.param(range(100, 3000), marks=pytest.mark.extended)])
def test_a_job_continues_at_its_newest_complete_generation_which_is_a_consistent_cut(seeds):
    continued = 0
    for seed in seeds:
        print("seed", seed)
        job = Job(seed, faults=0.1)
        job.finish()
        continued += job.continued
    assert continued > len(seeds)


def test_rounds_finish_without_any_timeout():
    for seed in range(60):
        job = Job(seed, faults=0)
        job.finish()
        assert job.best, seed


def test_a_rank_that_exits_at_its_savepoint_lets_the_others_save():
    board = Board.of_size(2)
    board.open(0)
    assert [board.wait(rank, 1, {"all": 3}, []) for rank in (0, 1)] == [Advice.WAIT, Advice.SAVE]
    board.note_captured(1, 1)
    board.end(1)
    assert board.wait(0, 1, {"all": 3}, []) is Advice.SAVE
    board.note_captured(0, 1)
    board.open(1)
    assert board.is_in(1, IDLE)


def test_only_the_first_to_abandon_a_round_learns_who_was_late():
    board = Board.of_size(3)
    board.open(0)
    board.wait(0, 1, {}, [])
    assert [board.abandon(1, MEETING), board.abandon(1, MEETING)] == [[1, 2], []]


def holding(*numbers, size=3, has_run=True, has_saved=False, had_common=False):
    return Holding({agreement.name_generation(n, "a"): size for n in numbers}, has_run, has_saved, had_common)


@pytest.mark.parametrize(("holdings", "start"), [
    ([holding(1), holding(), holding(1)], Start(last_number=1)),
    ([holding(1), holding(has_run=False), holding(1)], Start(missing=(1,), last_number=1)),
    ([holding(has_saved=True)] * 3, Start(missing=(0, 1, 2))),
    ([holding(4, 5, had_common=True), holding(5), holding()], Start(missing=(2,))),
    ([holding(4, 5, had_common=True), holding(2, 3), holding(5)], Start(missing=(1,))),
    ([holding(4, 5), holding(4, 5)], Start(other_size=3)),
])
def test_a_job_starts_over_only_if_it_never_had_a_complete_generation(holdings, start):
    assert agreement.choose(holdings) == start


@pytest.mark.parametrize(("code", "is_awaited"), [("rank-still-storing", True), ("rank-still-copying", False)])
def test_nobody_waits_for_a_rank_that_copies_to_the_mirror(code, is_awaited):
    board = Board.of_size(2)
    board.open(0)
    board.publish(1, board.round, {}, message(code))
    assert (board.wait(0, board.round, {}, []) is Advice.WAIT) == is_awaited
