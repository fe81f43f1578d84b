"""A graph that the rest of a cell differentiates is found, however the call is spelled."""

import os
import subprocess

from cuda_double import ML_PYTHON
from daemon import BUILD
from waiting import DEADLINE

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
