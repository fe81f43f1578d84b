"""The autosave schedule, in virtual time."""

import runpy

import pytest
from daemon import REPO

MODULE = runpy.run_path(str(REPO / "python/reitos/autosave/schedule.py"))
Schedule = MODULE["Schedule"]


def simulate(cost, iteration, hours=3):
    """A loop with an optimizer step every second. Returns the times of resumable saves and of snapshots."""
    now, saves = 0.0, {True: [], False: []}
    schedule = Schedule(60, lambda: now)
    for step in range(1, hours * 3600):
        now += 1
        at_boundary = step % iteration == 0
        if schedule.resumable_is_due() if at_boundary else schedule.snapshot_is_due(True):
            started, now = now, now + cost
            schedule.record_save(started, at_boundary)
            saves[at_boundary].append(started)
    return saves[True], saves[False], now


@pytest.mark.parametrize(("cost", "words"), [(0.125, "every 60 s."), (1.5, "about every 100 s instead of 60 s"),
                                             (4.5, "about every 5 min")])
def test_reported_interval_is_the_real_one(cost, words):
    resumable, _, _ = simulate(cost, iteration=1, hours=1)
    assert resumable[-1] - resumable[-2] == pytest.approx(MODULE["real_interval"](60, cost), abs=1)
    assert words in MODULE["describe_interval"](60, cost)


def test_cheap_saves_follow_the_interval():
    resumable, snapshots, _ = simulate(cost=0.125, iteration=1)
    assert resumable[0] == 60 and not snapshots
    assert {later - earlier for earlier, later in zip(resumable, resumable[1:])} == {60.125}


@pytest.mark.parametrize("iteration", [1, 45, 600])
@pytest.mark.parametrize("cost", [0.5, 3, 20])
def test_saves_stay_within_two_percent(cost, iteration):
    resumable, snapshots, elapsed = simulate(cost, iteration)
    assert cost * (len(resumable) + len(snapshots)) <= 0.02 * elapsed
    assert len(resumable) >= 3, "snapshots have used up the budget"


def test_long_iterations_get_snapshots_in_between():
    resumable, snapshots, _ = simulate(cost=0.125, iteration=600, hours=1)
    times = sorted(resumable + snapshots)
    assert len(resumable) == 5 and max(later - earlier for earlier, later in zip(times, times[1:])) < 77


def test_one_save_in_the_wrong_place_does_not_delay_the_next():
    now = 0.0
    schedule, due = Schedule(60, lambda: now), []
    for wait, resumable in (60, False), (0, False), (600, True), (60, False):
        now += wait + 20
        schedule.record_save(now - 20, resumable)
        if not resumable:
            schedule.allow_retry()
        due.append(schedule.resumable_is_due())
    assert due == [True, False, False, True]
