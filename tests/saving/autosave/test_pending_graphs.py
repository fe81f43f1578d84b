"""A graph that the rest of a cell differentiates is found, however the call is spelled.

A training is not lost to such a graph. If another obstacle leaves it unsaved, the run says how much is lost.
"""

import os
import signal
import subprocess

import pytest
import run_status
from cuda_double import ML_PYTHON
from daemon import BUILD
from killed_scripts import RUN, cli  # noqa: F401 - `cli` is a fixture
from waiting import DEADLINE, wait_until

CHECK = """
import ast, tempfile, torch, reitos.state
from reitos.autosave.checking.reach.pending_graphs import PendingGraphs
from reitos.state.frames.syntax import Body

x = torch.ones(1, requires_grad=True)
variables = {"y": x * x}
with tempfile.TemporaryFile() as image:
    reitos.state.save(variables, image.fileno())
for source, names in [("y.backward()", ["y"]), ("grad(y, x)", ["y"]), ("print(y, grad)", [])]:
    statements = ast.parse(source).body
    assert PendingGraphs.find_at_top_level(Body(statements), statements[0], variables) == names, source
"""


def test_graphs_before_a_statement():
    subprocess.run([ML_PYTHON, "-c", CHECK], check=True, timeout=DEADLINE,
                   env={**os.environ, "PYTHONPATH": str(BUILD / "python")})


FATES = """
import torch
from reitos.autosave.checking.reach.pending_graphs import PendingGraphs

weight = torch.ones(1, requires_grad=True)
def observe(advance, count=3):
    graphs, kept, verdicts = PendingGraphs(), [weight * weight], []
    for _ in range(count):
        verdicts.append(graphs._are_leftovers(kept, "site"))
        kept = advance(kept)
    return verdicts

def differentiate(kept):
    torch.autograd.grad(kept[0], weight)
    return [weight * weight]

assert observe(lambda kept: [weight * weight]) == [False, True, True]
assert not any(observe(differentiate))
assert not any(observe(lambda kept: [kept[0] * weight])), "the next layer keeps the graph"
assert not any(observe(lambda kept: [*kept, weight * weight])), "an episode collects its terms"

graphs, copy = PendingGraphs(), weight.clone()
assert not graphs._is_abandoned(copy)
weight.grad = torch.ones(1)
torch.optim.SGD([weight]).step()
assert graphs._is_abandoned(copy), "an average of the weights keeps such copies"
"""


def test_only_graphs_that_are_freed_without_backward_are_leftovers():
    subprocess.run([ML_PYTHON, "-c", FATES], check=True, timeout=DEADLINE,
                   env={**os.environ, "PYTHONPATH": str(BUILD / "python")})


# Each step differentiates the loss that the previous one has computed, so no boundary is without a graph.
PIPELINED = """\
import os, torch
from autosave_cues import first_time, kill_if, save_if, service, stop_now
for item in range(3):
    save_if(item == 1)
model, x = torch.nn.Linear(2, 1, bias=False), torch.ones(2)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), lr=1)
loss, later_steps = -model(x).sum(), 0
for step in range(10 ** 9):
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    loss = -model(x).sum()
    later_steps += os.path.islink("../is-continued")
    if later_steps == 3:
        break
    {}
print(step, int(model.weight[0, 0]))
"""
STOPS = {
    "SIGTERM": ("1000000", "if step == 5 and first_time('stop'): stop_now('SIGTERM')"),
    "SIGKILL": ("0.5", "kill_if(service._active.execution.gaps is not None)"),
}


@pytest.mark.parametrize("stop", STOPS)
def test_training_whose_graph_is_always_pending_keeps_its_weights(cli, stop):  # noqa: F811
    interval, cue = STOPS[stop]
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), REITOS_STATE_AUTOSAVE=interval)
    (cli.work / "train.py").write_text(PIPELINED.format(cue))
    first = cli(*RUN, rc=-signal.Signals[stop])
    assert stop == "SIGTERM" or "would continue as from a checkpoint" in first.err
    (cli.home / "is-continued").symlink_to("yes")
    cli.env["REITOS_STATE_AUTOSAVE"] = "1000000"
    done = cli(*RUN)
    step, weight = map(int, done.out.split())
    assert step > 5 and weight == step, "only the pending gradient is lost"
    assert "as from a checkpoint" in done.err and "Traceback" not in done.err


UNSAVEABLE = """\
import os, socket, time
from autosave_cues import first_time, save_if, save_now, work_for
for item in range(3):
    save_if(item == 1)
line = socket.socket()
while not os.path.islink("../is-continued"):
    time.sleep(0.01 + 0 * line.fileno())
    if first_time("work"):
        work_for(1200), save_now()
"""


@pytest.mark.parametrize("stop", STOPS)
def test_work_that_no_savepoint_holds_is_reported(cli, stop):  # noqa: F811
    def has_worked():
        return any(status.get("obstacle") and status["attempts"]["list"][-1]["work_to"] >= 1200
                   for status in run_status.read_all(cli.data))

    cli.env.update(REITOS_CONTINUE="restore", REITOS_STOP_TIMEOUT="5")
    (cli.work / "train.py").write_text(UNSAVEABLE)
    job = cli.start(*RUN)
    wait_until(has_worked, "the obstacle")
    job.send_signal(signal.Signals[stop])
    said = job.communicate(timeout=DEADLINE)[1]
    lost = "The last 20 min of work are lost"
    assert "A crash would lose the work since then" in said and (lost in said) == (stop == "SIGTERM")
    (cli.home / "is-continued").symlink_to("yes")
    assert lost in cli(*RUN).err
