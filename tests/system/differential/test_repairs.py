"""Repairs of code, settings and data with fixed seeds, and checks of the harness itself."""

from dataclasses import replace

import pytest
from drivers import REBUILD
from repairs import families, faults, habit_runner, habit_sessions, habits, programs, sessions
from repairs.outcomes import Failure, Outcome, printed
from repairs.runner import run_plain
from repairs.tally import Tally
from repairs.users import NotebookUser, Users
from variations import quick_and_extended

QUICK = {
    "cell-settings": (*range(9), 162),  # the last one has a time stamp, and cannot run the old set-up
    "script-settings": (0, 1, 5, 6, 285),  # 5 deletes a file that the set-up needs; 285 edits a comprehension
    "script-back": (0, 1),
    "cell-looks": range(4),
    "cell-scratch": range(4),
    "cell-code": (*range(7), 717),  # the last one continues an edited module as saved
    "script-code": (0, 160),  # the last one adds a constant to a module, in a package without __init__.py
}
REBUILT = {"script-code": (*range(7), *range(8, 16)),  # 7 edits a suspended generator, which a rebuild refuses
           "script-settings": range(12)}
EXTENDED = [range(first, first + 50) for first in range(0, 1000, 50)]


@pytest.fixture(scope="module")
def users():
    with Users() as started:
        yield started


def check_seeds(users, seeds):
    """Runs the sessions of `seeds`, which maps each seed to its family."""
    tally, failures = Tally(), []
    for seed, family in seeds.items():
        session = families.FAMILIES[family](seed)
        result = families.run(users, session)
        tally.add(family, session, result)
        if result.outcome is Outcome.FAILED:
            failures.append(f"Seed {seed} --only {family}:\n{session}{result.detail}")
    print(tally)
    assert not failures, f"{len(failures)} failed. {failures[0]}"


@pytest.mark.parametrize("family", QUICK)
def test_a_changed_run_equals_plain_python_or_stops(users, family):
    check_seeds(users, dict.fromkeys(QUICK[family], family))


@pytest.mark.parametrize("seeds", quick_and_extended([range(2), range(2, 30)], [range(2)]), ids=str)
def test_an_unedited_run_is_rebuilt_like_plain_python(seeds):
    with Users(REBUILD) as users:
        check_seeds(users, {seed: families.family_of(seed, REBUILD) for seed in seeds})


@pytest.mark.extended
@pytest.mark.parametrize("family", REBUILT)
def test_a_changed_script_is_rebuilt_like_plain_python_or_stops(family):
    with Users(REBUILD) as users:
        check_seeds(users, dict.fromkeys(REBUILT[family], family))


@pytest.mark.extended
@pytest.mark.parametrize("seeds", EXTENDED, ids=str)
def test_many_changed_runs_equal_plain_python_or_stop(users, seeds):
    check_seeds(users, {seed: families.family_of(seed) for seed in seeds})


@pytest.mark.extended
def test_many_scripts_that_go_back_equal_plain_python_or_stop(users):
    check_seeds(users, dict.fromkeys(range(2, 30), "script-back"))


@pytest.mark.extended
def test_many_looks_change_nothing(users):
    check_seeds(users, dict.fromkeys(range(4, 40), "cell-looks"))


@pytest.mark.parametrize("seeds", quick_and_extended([range(6), *EXTENDED[:4]], [range(6)]), ids=str)
def test_an_undisturbed_experiment_equals_its_twin(seeds):
    for seed in seeds:
        experiment = habit_sessions.generate(seed, is_script=seed % 2 == 1).experiment
        own = habit_runner.run_plain(experiment, experiment.cells().values(), {})
        assert own == habit_runner.run_plain(experiment, experiment.twin(), {}), experiment


@pytest.mark.parametrize("seeds", quick_and_extended([range(6), *EXTENDED], [range(6)]), ids=str)
def test_a_fault_changes_nothing_before_it_strikes(seeds):
    for session in map(sessions.generate, seeds):
        corrected = printed(run_plain(session, with_later_cells=False).stdout)
        for revision, each in enumerate(session.rounds):
            faulty = run_plain(session, revision, with_later_cells=False)
            assert faulty.stderr.splitlines()[-1].startswith(each.fault.error), session
            assert printed(faulty.stdout)[:programs.STEPS] == corrected[:each.fault.step], session


@pytest.mark.parametrize("generate", families.FAMILIES.values(), ids=families.FAMILIES)
def test_a_seed_decides_the_session(generate):
    assert generate(1) == generate(1) != generate(2)


def test_the_seeds_use_every_kind_and_site_and_most_repairs_are_common():
    found = [each.fault for seeds in EXTENDED for seed in seeds for each in sessions.generate(seed).rounds]
    assert {fault.kind for fault in found} == set(faults.KINDS)
    assert {fault.site for fault in found} == set(faults.SITES)
    assert sum(fault.is_common for fault in found) > 0.8 * len(found)


def test_the_seeds_use_every_habit_and_most_must_continue():
    rounds = [each for seed in range(300) for each in habit_sessions.generate(seed).rounds]
    assert {each.habit for each in rounds} == set(habits.HABITS)
    assert sum(Outcome.STOPPED not in each.edit.allowed for each in rounds) > 0.7 * len(rounds)


def session_with(habit):
    """Returns the first session of a notebook that has only this habit, after an error."""
    candidates = map(habit_sessions.generate, range(1000))
    return next(session for session in candidates
                if [(each.habit, each.order) for each in session.rounds] == [(habit, "error")])


@pytest.mark.parametrize(("habit", "outcome"), [
    ("new batch_size", Outcome.STOPPED), ("no edit", Outcome.APPLIED), ("data edited too late", Outcome.EQUAL),
    ("other split", Outcome.APPLIED)])
def test_a_needless_stop_or_a_missing_one_fails(habit, outcome):
    with pytest.raises(Failure):
        families.judge(session_with(habit), {0: outcome})


def test_a_common_repair_must_continue():
    with pytest.raises(Failure):
        families.judge(sessions.generate(1), {0: Outcome.STOPPED})


def test_a_change_that_plain_python_lacks_is_found(users):
    session = sessions.generate(1)
    first = replace(session.rounds[0], cells=(*session.rounds[0].cells, sessions.Cell("extra", "extra = 1")))
    result = families.run(users, replace(session, rounds=(first, *session.rounds[1:])))
    assert result.outcome is Outcome.FAILED and "\nextra:" in result.detail, result.detail


def test_a_setting_that_does_not_arrive_is_found(users):
    session = session_with("no edit")
    each = session.rounds[0]
    edit = replace(each.edit, meanings=("arguments.epochs = 5",))
    result = families.run(users, replace(session, rounds=(replace(each, edit=edit),)))
    assert result.outcome is Outcome.FAILED and "\noutput:" in result.detail, result.detail


def test_a_change_across_a_stop_is_found(users, monkeypatch):
    run = NotebookUser.run

    def run_and_change(user, cues, option=None):
        output = run(user, cues, option)
        if option is not None:
            user.run_cell("extra", "extra = open('extra.txt', 'w').close()")
        return output

    monkeypatch.setattr(NotebookUser, "run", run_and_change)
    result = families.run(users, session_with("line above the place"))
    assert result.outcome is Outcome.FAILED
    assert "\nextra:" in result.detail and "\nextra.txt:" in result.detail, result.detail
