"""Every stock callback, logger and data source of Keras, Lightning and Trainer continues as in plain Python."""

import collections
import re

import pytest
from keras_runs import KERAS
from lightning_runs import LIGHTNING
from matrix import Bench, stock_names
from trainer_runs import TRAINER
from variations import draw_one

FRAMEWORKS = KERAS, LIGHTNING, TRAINER


def cases():
    """Yields each run with each of its kill points. CI gets a seeded one for each framework."""
    for framework in FRAMEWORKS:
        pairs = [(run, point) for run in framework.runs for point in run.points]
        quick = draw_one([(run, point) for run, point in pairs if not (run.overlay or run.refusal)])
        for run, point in pairs:
            marks = [] if (run, point) == quick else [pytest.mark.extended]
            yield pytest.param(framework, run, point, id=f"{framework.name}-{run.name}-{point}", marks=marks)


def differences(got, expected, path=""):
    if got == expected:
        return
    if isinstance(got, dict) and isinstance(expected, dict):
        for key in sorted({*got, *expected}):
            yield from differences(got.get(key, "(absent)"), expected.get(key, "(absent)"), f"{path}/{key}")
    elif isinstance(got, list) and isinstance(expected, list):
        ours, theirs = (collections.Counter(map(repr, items)) for items in (got, expected))
        yield f"{path}: has {list(ours - theirs)[:8]}, and lacks {list(theirs - ours)[:8]}"
    else:
        yield f"{path}: {got!r} instead of {expected!r}"


@pytest.fixture(scope="module")
def bench_for():
    """Only the latest bench is kept, since each holds a framework in several processes."""
    benches = []

    def find(framework, run):
        overlay = run.overlay or framework.overlay
        if benches and (benches[0].framework, benches[0].overlay) != (framework, overlay):
            benches.pop().close()
        if not benches:
            benches.append(Bench(framework, overlay))
        return benches[0]

    yield find
    for bench in benches:
        bench.close()


@pytest.mark.parametrize("framework", [
    pytest.param(each, id=each.name, marks=[pytest.mark.extended] if each.overlay else [])
    for each in FRAMEWORKS])
def test_each_stock_class_has_a_run_or_a_reason(framework):
    covered = {name for run in framework.runs for name in run.covers.split()}
    assert covered.isdisjoint(framework.excluded)
    with stock_names(framework) as names:
        assert set(names) == covered | set(framework.excluded)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("framework", "run", "point"), list(cases()))
def test_continues(framework, run, point, bench_for):
    bench = bench_for(framework, run)
    if run.refusal:
        with bench.killed(run, point) as kernel:
            output = kernel.continue_cell()
        assert output.error.startswith("UsageError") and "Continuing " not in output.text(), output
        assert re.search(run.refusal, output.text()), output
        return
    with bench.expected(run) as expected, bench.killed(run, point) as kernel:
        unused = [name for name in run.covers.split() if name not in expected["used"] and name not in run.code]
        assert not unused
        output = kernel.continue_cell()
        assert not output.error, (output.text()[-2000:], kernel.notices)
        found = list(differences(bench.result(run, kernel)["results"], expected["results"]))
        if found:
            pytest.fail("\n".join([*found, *(notice.text for notice in kernel.notices), *kernel.alarms()]))
        assert not [notice.text for notice in kernel.notices if notice.warning]
        assert not kernel.alarms()
        if point == "step":  # at the other points, the kill may come before a step has passed
            assert [code for code, _ in kernel.verifications] == ["witness-verified"], kernel.verifications
