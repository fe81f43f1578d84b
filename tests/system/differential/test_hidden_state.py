"""Continued programs are verified, unless hidden state changes a weight or result. Also checks the oracle."""

from dataclasses import replace

import pytest
from hidden_state import parts, programs
from hidden_state.oracle import DIFFERS, VERIFIED, Attempts, Outcome, Traced, judge
from hidden_state.runner import Runner
from variations import quick_and_extended

QUICK = range(6)
EXTENDED = [range(first, first + 50) for first in range(0, 300, 50)]
SIMPLE = programs.Program("numbers", "loss", "generator", "for", noises=(), is_script=False, saved=2,
                          is_saved_after_epoch=False, killed=5)


@pytest.fixture(scope="module")
def runner():
    with Runner() as started:
        yield started


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seeds", quick_and_extended([QUICK, *EXTENDED], [QUICK]), ids=str)
@pytest.mark.parametrize("way", ["restore", "rebuild"])
def test_verification_agrees_with_plain_python(runner, seeds, way):
    outcomes = set()
    for seed in seeds:
        program = programs.generate(seed)
        result = runner.run(program, way)
        assert result.outcome is not Outcome.FAILED, f"Seed {seed}: {program}{result.detail}"
        outcomes.add(result.outcome)
    assert outcomes >= {Outcome.VERIFIED, Outcome.REPORTED}


@pytest.mark.extended
@pytest.mark.parametrize("hidden", parts.HIDDEN_STATES)
def test_each_kind_of_state_is_hidden_from_a_savepoint(runner, hidden):
    result = runner.run(replace(SIMPLE, hidden=hidden, is_script=True))
    assert result.outcome is Outcome.REPORTED, result.detail


@pytest.mark.parametrize("result", quick_and_extended(list(parts.RESULTS), ["file"]))
def test_state_that_reaches_only_a_result_is_reported(runner, result):
    program = replace(SIMPLE, model="arrays", noises=("meters", "logging"), result=result)
    assert runner.run(program).outcome is Outcome.VERIFIED
    assert runner.run(replace(program, hidden="native counter")).outcome is Outcome.REPORTED


@pytest.mark.parametrize("hidden, changed_from, codes, outcome", [
    ("", 9, [VERIFIED], Outcome.VERIFIED),
    ("", 9, [DIFFERS], Outcome.FAILED),
    ("", 9, ["witness-close"], Outcome.FAILED),
    ("", 9, [], Outcome.FAILED),
    ("", 4, [DIFFERS], Outcome.FAILED),
    ("file offset", 4, [DIFFERS], Outcome.REPORTED),
    ("file offset", 4, [VERIFIED], Outcome.FAILED),
    ("file offset", 4, ["witness-close"], Outcome.FAILED),
    ("file offset", 5, [VERIFIED], Outcome.UNSEEN),
    ("file offset", 5, [DIFFERS], Outcome.EARLY),
])
def test_outcomes(hidden, changed_from, codes, outcome):
    """The first attempt has recorded the steps 3 and 4."""
    plain = [Traced(step, [0], 0) for step in range(1, 7)]
    first = [Traced(step, [0], max(0, step - 3)) for step in range(1, 6)]
    second = [Traced(step, [int(step >= changed_from)], 0) for step in range(3, 7)]
    assert judge(replace(SIMPLE, hidden=hidden), plain, Attempts(first, second, codes))[0] is outcome
