"""Late faults and their repairs with fixed seeds, and checks of the harness itself."""

from dataclasses import replace

import pytest
from repairs import faults, programs, scripts, sessions
from repairs.runner import Outcome, Result, Runner, printed, run_plain
from repairs.tally import Tally, is_acceptable
from variations import quick_and_extended

QUICK = range(24)
QUICK_SCRIPTS = 0, 1, 2, 3, 160  # the last one adds a constant to a module
EXTENDED = [range(first, first + 50) for first in range(1000, 1500, 50)]


@pytest.fixture(scope="module")
def runner():
    with Runner() as started:
        yield started


def check_seeds(runner, generate, seeds):
    tally, failures = Tally(), []
    for seed in seeds:
        session = generate(seed)
        result = runner.run(session)
        tally.add(session, result)
        if not is_acceptable(session, result):
            failures.append(f"Seed {seed}:\n{session}{result.outcome.value}: {result.detail}")
    print(tally)
    assert not failures, f"{len(failures)} failed. {failures[0]}"


@pytest.mark.parametrize("seeds", quick_and_extended([QUICK, *EXTENDED], [QUICK]), ids=str)
def test_a_repaired_cell_equals_the_corrected_program(runner, seeds):
    check_seeds(runner, sessions.generate, seeds)


@pytest.mark.parametrize("seeds", quick_and_extended([QUICK_SCRIPTS, *EXTENDED[:4]], [QUICK_SCRIPTS]), ids=str)
def test_a_repaired_script_equals_the_corrected_program(seeds):
    with scripts.ScriptRunner() as runner:
        check_seeds(runner, scripts.generate, seeds)


@pytest.mark.parametrize("seeds", quick_and_extended([range(6), *EXTENDED], [range(6)]), ids=str)
def test_a_fault_changes_nothing_before_it_strikes(seeds):
    for session in map(sessions.generate, seeds):
        corrected = printed(run_plain(session, with_later_cells=False).stdout)
        for revision, each in enumerate(session.rounds):
            faulty = run_plain(session, revision, with_later_cells=False)
            assert faulty.stderr.splitlines()[-1].startswith(each.fault.error), session
            assert printed(faulty.stdout)[:programs.STEPS] == corrected[:each.fault.step], session


def test_a_seed_decides_the_session():
    assert sessions.generate(1) == sessions.generate(1) != sessions.generate(2)


def test_the_seeds_use_every_kind_and_site_and_most_repairs_are_common():
    found = [each.fault for seeds in EXTENDED for seed in seeds for each in sessions.generate(seed).rounds]
    assert {fault.kind for fault in found} == set(faults.KINDS)
    assert {fault.site for fault in found} == set(faults.SITES)
    assert sum(fault.is_common for fault in found) > 0.8 * len(found)


@pytest.mark.parametrize("outcome", [Outcome.REFUSED, Outcome.NO_EFFECT])
def test_a_common_repair_must_continue(outcome):
    session = sessions.generate(1)
    assert session.rounds[0].fault.is_common
    assert not is_acceptable(session, Result(outcome, "", 0))


def run_with_cell(runner, seed, source):
    session = sessions.generate(seed)
    first = replace(session.rounds[0], cells=(*session.rounds[0].cells, sessions.Cell("extra", source)))
    return runner.run(replace(session, rounds=(first, *session.rounds[1:])))


def test_a_change_that_plain_python_lacks_is_found(runner):
    result = run_with_cell(runner, 1, "extra = 1")
    assert result.outcome is Outcome.FAILED and result.detail.startswith("at the end:\nextra:"), result.detail


def test_a_change_across_a_refusal_is_found(runner):
    """The session is refused for a renamed variable. The extra cell differs between the two kernels."""
    result = run_with_cell(runner, 33, "extra = __import__('os').getpid()")
    assert result.outcome is Outcome.FAILED and "(plain: before it):\nextra:" in result.detail, result.detail
