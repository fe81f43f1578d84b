"""Programs that SIGTERM or a pause has stopped are verified, unless hidden state changes their weights."""

import pytest
from hidden_state import programs
from hidden_state.oracle import Outcome
from hidden_state.runner import Runner
from variations import quick_and_extended

QUICK = range(3)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seeds", quick_and_extended([QUICK, range(3, 20)], [QUICK]), ids=str)
@pytest.mark.parametrize("stop", ["SIGTERM", "pause"])
def test_verification_after_a_stop_agrees_with_plain_python(seeds, stop):
    with Runner() as runner:
        for seed in seeds:
            program = programs.generate(seed)
            result = runner.run(program, stop=stop)
            assert result.outcome is not Outcome.FAILED, f"Seed {seed}: {program}{result.detail}"
