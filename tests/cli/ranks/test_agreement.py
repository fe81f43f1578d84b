"""The ranks' agreement under seeded schedules, with failed saves, abandoned rounds and kills."""

import random
from dataclasses import dataclass, field

import pytest
from memory_store import MemoryStore
from reitos.script.exchange import agreement
from reitos.script.exchange.agreement import IDLE, MEETING, SAVING, Advice, Holding, Start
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
    """Each step is an action of one thread. Other ranks may act between its operations on the store.

    faults: the probability of each kind.
    """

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
        self.last_number = chosen.last_number
        self.acting = set()
        shared = MemoryStore(self.size)
        self.rounds = shared.make_rounds()
        shared.before_operation = self.interleave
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
        process, rounds = self.ranks[rank], self.rounds[rank]
        if process.state == "ended":
            return
        if process.state not in ("capturing", "parting") and self.rng.random() < 0.2:
            rounds.open(process.seen)
        board = rounds.read()
        rounds.publish(board.round, self.counts(rank), "")
        process.seen, process.is_open = board.round, board.phase == MEETING
        if self.rng.random() < self.faults / 10:
            rounds.abandon(board.round, self.rng.choice([MEETING, SAVING]))

    def run(self, rank):
        process, program = self.ranks[rank], self.programs[rank]
        if process.position == len(program):
            self.rounds[rank].end()
            process.state = "ended"
        elif program[process.position] is BOUNDARY and process.is_open and not process.in_flight:
            process.state, process.joined = "waiting", process.seen
        else:
            process.position += 1
            if program[process.position - 1] is not BOUNDARY:
                process.state = "blocked"

    def wait(self, rank):
        """Without faults there is no timeout, so a deadlock would last."""
        process, rounds = self.ranks[rank], self.rounds[rank]
        if self.rng.random() < self.faults:
            board, advice = rounds.give_way(process.joined)
        else:
            board, advice = rounds.wait(process.joined, self.counts(rank), list(self.disks[rank].stock()))
        if advice is Advice.SAVE:
            process.state, process.keep = "capturing", board.keep
        elif advice is Advice.MOVE_ON:
            process.state = "running"
            process.position += 1

    def capture(self, rank):
        process = self.ranks[rank]
        if process.keep:
            process.last_slot = self.disks[rank].stock()[process.keep]
        if self.rounds[rank].read().is_in(process.joined, SAVING):
            assert all(other.state in ("waiting", "capturing", "parting") for other in self.ranks)
            process.last_slot = 1 - process.last_slot
            generation = agreement.name_generation(self.last_number + process.joined, str(self.attempts))
            process.in_flight = process.last_slot, generation, process.position, process.keep
        self.rounds[rank].note_captured(process.joined)
        process.state = "parting"

    def advance(self, rank):
        process = self.ranks[rank]
        if process.state == "blocked":
            group = self.programs[rank][process.position - 1]
            if all(self.counts(other)[group] >= self.counts(rank)[group] for other in self.groups[group]):
                process.state = "running"
        elif process.state == "parting":
            if not self.rounds[rank].poll_captures(process.joined).is_in(process.joined, SAVING):
                process.state = "running"
                process.position += 1
        elif process.state != "ended":
            {"running": self.run, "waiting": self.wait, "capturing": self.capture}[process.state](rank)

    def act(self, rank):
        if rank not in self.acting:
            self.acting.add(rank)
            self.rng.choices([self.advance, self.tick, self.store], [4, 2, 1])[0](rank)
            self.acting.remove(rank)

    def interleave(self):
        if self.rng.random() < 0.1:
            for rank in self.rng.choices(range(self.size), k=6):
                self.act(rank)

    def finish(self):
        speeds = [self.rng.choice([1, 1, 5]) for _ in range(self.size)]
        for _ in range(STEPS_MAX):
            if all(process.state == "ended" for process in self.ranks):
                return
            rank, = self.rng.choices(range(self.size), speeds)
            self.act(rank)
            if self.attempts < 10 and self.rng.random() < self.faults / 20:
                for each in self.rng.sample(range(self.size), self.rng.randint(0, self.size)):
                    self.store(each)  # a save that was sent outlives its process
                self.start()
        raise AssertionError(f"deadlock: {self.rounds[0].read()} {self.ranks}")


@pytest.mark.parametrize("seeds", [
    range(50),
    *(pytest.param(range(first, first + 145), marks=pytest.mark.extended) for first in range(50, 1500, 145))])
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


def open_round(size):
    ranks = MemoryStore(size).make_rounds()
    ranks[0].open(0)
    return ranks


@pytest.mark.parametrize("leaver", [0, 1])
def test_a_rank_that_exits_at_its_savepoint_lets_the_others_save(leaver):
    ranks = open_round(2)
    assert [ranks[rank].wait(1, {"all": 3}, [])[1] for rank in (1, 0)] == [Advice.WAIT, Advice.SAVE]
    ranks[leaver].note_captured(1)
    ranks[leaver].end()
    other = ranks[1 - leaver]
    assert other.wait(1, {"all": 3}, [])[1] is Advice.SAVE
    other.note_captured(1)
    assert other.poll_captures(1).is_in(1, IDLE)
    assert other.open(1).is_in(1, IDLE)


def test_an_answer_that_rank_0_has_read_can_be_taken_back():
    ranks = open_round(3)
    for rank in 1, 0:
        ranks[rank].wait(1, {}, [])
    assert ranks[1].give_way(1)[1] is Advice.MOVE_ON
    assert [ranks[rank].wait(1, {}, [])[1] for rank in (2, 0, 1, 0)] == [Advice.WAIT] * 3 + [Advice.SAVE]


def test_only_the_first_to_abandon_a_round_learns_who_was_late():
    ranks = open_round(3)
    ranks[0].wait(1, {}, [])
    ranks[2].publish(1, {}, "busy")
    assert [ranks[rank].abandon(1, MEETING) for rank in (1, 1, 0)] == [{1: "", 2: "busy"}, {}, {}]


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
    ranks = open_round(2)
    ranks[1].publish(1, {}, message(code))
    assert (ranks[0].wait(1, {}, [])[1] is Advice.WAIT) == is_awaited
    assert [ranks[rank].wait(1, {}, [])[1] for rank in (1, 0)] == [Advice.WAIT, Advice.SAVE]


@pytest.mark.parametrize(("holds", "plan"), [
    ((False, False), agreement.ADD), ((True, True), agreement.REPLACE), ((False, True), agreement.FLUSH)])
@pytest.mark.parametrize("is_exact", [(True, True), (True, False), (False, True)])
def test_a_deferred_round_is_given_up_only_by_all(holds, plan, is_exact):
    ranks = MemoryStore(2).make_rounds()
    ranks[0].open(0)
    for number in 1, 0, 1:
        board, advice = ranks[number].wait(1, {}, [], holds=holds[number])
    assert (advice, board.plan) == (Advice.SAVE, plan)
    for rank, succeeded in zip(ranks, is_exact, strict=True):
        assert ranks[0].poll_captures(1).completed == 0
        rank.note_captured(1, is_exact=succeeded)
    assert ranks[0].poll_captures(1).phase == IDLE
    ranks[0].open(1)  # before the other rank has looked
    assert (ranks[1].poll_captures(1).completed == 1) == all(is_exact)
