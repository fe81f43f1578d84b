"""The objects of each scenario, which a real restore loads, also load in the sandbox of a rehearsal."""

import contextlib

import pytest
import trial
from drivers import ReitosKernel, ReitosServer
from scenario import NO_CUES, PYTHON, environment, run_all
from scenarios import SCENARIOS


@pytest.mark.extended
@pytest.mark.timeout(600)
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name)
def test_objects_pass_the_trial(scenario):
    with (scenario.service or contextlib.nullcontext)() as service:
        env = {**environment(scenario, service), **trial.ENVIRONMENT}
        with ReitosServer(python=PYTHON, env=env) as server, ReitosKernel(server, "run") as kernel:
            run_all(kernel, [NO_CUES, *scenario.before])
            request = kernel.send(trial.LOOP, history=True)
            verdict = trial.await_verdict(server.data)
            (kernel.folder / "stop").touch()
            kernel.collect(request)
    assert verdict == ("checked", "")
