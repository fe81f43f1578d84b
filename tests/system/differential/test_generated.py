"""Generated sessions with fixed seeds, and checks of the harness itself."""

import json

import pytest
from drivers import REBUILD, PlainKernel
from generated.edit_runner import run_revisions
from generated.runner import ENVIRONMENT, LIBRARY, Runner
from generated.search import examples, search
from generated.steps import OBSERVE, Cell, Kill, plan_of
from generated.strategies import CHEAP_EVENTS, complete, edited_notebooks, sessions
from variations import quick_and_extended
from verdicts import Verdict


@pytest.fixture(scope="module")
def runner():
    with Runner() as started:
        yield started


@pytest.mark.parametrize("event", CHEAP_EVENTS)
def test_no_silent_difference(runner, event):
    trials = search(runner.run, sessions(events=[event]), seed=event, count=8)
    assert sum(trial.verdict is Verdict.EQUAL for trial in trials) > len(trials) / 2


@pytest.mark.parametrize("event", quick_and_extended(["continue", "timer"], ["continue"]))
def test_no_silent_difference_after_rebuilding(event):
    with Runner([event], REBUILD) as runner:
        trials = search(runner.run, sessions(events=[event]), seed=REBUILD, count=4)
    assert sum(trial.verdict is Verdict.EQUAL and trial.events[REBUILD] > 0 for trial in trials) > 2


@pytest.mark.extended
@pytest.mark.parametrize("event", ["timer", "stop", "sleep"])
def test_no_silent_difference_after_slow_events(event):
    with Runner([event]) as runner:
        trials = search(runner.run, sessions(events=[event]), seed=event, count=6)
    assert any(trial.verdict is Verdict.EQUAL for trial in trials)


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_repeat_equals_plain_python_after_edits():
    trials = search(run_revisions, edited_notebooks(), seed="0/0", count=10)
    assert any(trial.events["reused"] for trial in trials)


def test_an_object_that_only_a_library_holds(runner):
    cells = "mock_library.current = mock_library.Query(rows_0)", "print(mock_library.current.use())"
    trial = runner.run(complete([step for cell in cells for step in (Cell(cell), Kill())]))
    assert trial.verdict is Verdict.EQUAL, trial.detail


def test_a_seed_decides_the_sessions():
    assert examples(sessions(), 1, 5) == examples(sessions(), 1, 5) != examples(sessions(), 2, 5)


def test_the_oracle_agrees_with_ipykernel(runner, tmp_path):
    plan = [item for session in examples(sessions(events=["kill"]), 0, 10) for item in plan_of(session)]
    with PlainKernel(tmp_path, env={**ENVIRONMENT, "PYTHONPATH": str(LIBRARY)}) as kernel:
        for item, expected in zip(plan, runner.run_plain(plan), strict=True):
            if item is OBSERVE:
                assert json.loads(kernel.run("observer.report()").stdout) == expected
            else:
                output = kernel.run(item)
                assert (output.stdout, output.error) == (expected["stdout"], expected["error"])


@pytest.mark.parametrize("fault, subject", [
    ("rows_0.append(1)", "rows_0:"),
    ("rows_1 = list(rows_0)", "rows_0 & rows_1:"),
    ("array_2 = array_2.copy()", "array_1 & array_2:"),
    ("open('log_0.txt', 'w').close()", "log_0.txt:"),
    ("mock_library.current = 1", "mock_library:"),
    ("print(1)", "stdout"),
])
def test_an_injected_fault_is_silent(runner, fault, subject):
    trial = runner.run(complete([Cell(f"rows_1 = rows_0\nif 'reitos' in sys.modules: {fault}"), Kill()]))
    assert trial.verdict is Verdict.SILENT and trial.detail.startswith(subject)
