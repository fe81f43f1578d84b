"""The autosave schedule, in virtual time."""

import itertools
import runpy

import pytest
from daemon import REPO

MODULE = runpy.run_path(str(REPO / "python/reitos/autosave/saving/timing/schedule.py"))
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


def test_write_budget_delays_only_the_saves_that_nothing_asks_for():
    now = 0.0
    schedule = Schedule(60, lambda: now)
    schedule.write_interval = 745
    now = 744
    assert not schedule.resumable_is_due() and not schedule.snapshot_is_due(False)
    for request in "urgent", "requested", "pausing", "interrupting", "preempting":
        setattr(schedule, request, True)
        assert schedule.resumable_is_due()
        setattr(schedule, request, False)
    now = 745
    assert schedule.resumable_is_due()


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


def gaps(costs, seconds=3600, restarted_with=None):
    """The work before each save of a loop whose saves take `costs`, and the share of time that they take."""
    now, found, last = 0.0, [], 0.0
    schedule, costs = Schedule(60, lambda: now), iter(costs)
    if restarted_with is not None:
        schedule.restart(restarted_with)
    while now < seconds:
        now += 1
        if schedule.resumable_is_due():
            found.append(round(now - last))
            started, now = now, now + next(costs)
            schedule.record_save(started, True)
            last = now
    return found, 1 - sum(found) / last


@pytest.mark.parametrize("first", [[6], [19], [0.5, 9], [0.5] * 3 + [15], [12, 0.5, 0.5, 12]])
def test_pauses_that_do_not_recur_leave_the_interval_alone(first):
    found, _ = gaps(itertools.chain(first, itertools.repeat(0.5)))
    assert set(found) == {60}


def test_very_long_first_pause_is_followed_by_more_work_than_that():
    found, _ = gaps(itertools.chain([100], itertools.repeat(0.5)))
    assert found[1] == pytest.approx(300, abs=1) and set(found[2:]) == {60}


def test_recurring_cost_sets_the_interval_from_the_third_save_on():
    found, _ = gaps(itertools.repeat(4.5))
    assert found[:2] == [60, 60] and found[2:] == pytest.approx([298] * len(found[2:]), abs=3)


@pytest.mark.parametrize("pattern", [[0.1, 10], [0.1, 0.1, 0.1, 30], [5, 0.1, 50]])
def test_repeated_outliers_stay_within_two_percent(pattern):
    _, share = gaps(itertools.cycle(pattern), seconds=24 * 3600)
    assert 0.01 < share <= 0.02


def test_continued_cell_keeps_only_the_cost_that_recurs():
    now = 0.0
    schedule = Schedule(60, lambda: now)
    for expected_interval in 60, 600:
        now += 69
        schedule.record_save(now - 9, True)
        found, _ = gaps(itertools.repeat(9), restarted_with=schedule.describe_progress()["cost"])
        assert found[0] == pytest.approx(expected_interval, abs=1)
        assert schedule.expected_interval() == pytest.approx(expected_interval)


def test_training_does_not_pay_for_the_saves_of_its_set_up():
    now = 0.0
    schedule = Schedule(60, lambda: now)
    for cost in 0.4, 0.4, 0.4, 50:
        started = now + max(0, schedule.seconds_until_due())
        now = started + cost
        schedule.record_save(started, True)
    assert schedule.planned_wait > 600
    schedule.forget_costs()
    assert schedule.seconds_until_due() == pytest.approx(60)


def test_savepoints_resume_once_the_cause_of_slow_ones_has_passed():
    now = 0.0
    schedule = Schedule(60, lambda: now)
    for cost in 0.4, 0.4, 0.4, 9, 9:
        started = now + max(0, schedule.seconds_until_due())
        now = started + cost
        schedule.record_save(started, True)
    assert schedule.seconds_until_due() > 600
    schedule.recover()
    assert schedule.seconds_until_due() == pytest.approx(60)


def test_saves_that_become_slow_after_hours_do_not_spend_what_was_left_over():
    found, _ = gaps(itertools.chain([0.125] * 600, itertools.repeat(4.5)), seconds=12 * 3600)
    assert set(found[:602]) == {60} and found[602:] == pytest.approx([297] * len(found[602:]), abs=3)


def test_a_savepoint_that_a_verification_has_held_back_precedes_any_snapshot():
    now = 0.0
    schedule = Schedule(60, lambda: now)
    schedule.is_held, now = True, 200
    schedule.release()
    assert schedule.resumable_is_due() and not schedule.snapshot_is_due(True)
    now += 15
    assert schedule.snapshot_is_due(True)
