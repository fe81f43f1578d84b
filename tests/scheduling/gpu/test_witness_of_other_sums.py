"""The comparison tells another order of sums on a GPU from lost state.

One process trains on the computing doubles, and repeats the steps from a copy of the state. That gives the
fingerprints of a continuation, without a restart for each seed.
"""

import json
import subprocess

import pytest
from cli import REPO
from cuda_double import ML_PYTHON, CudaDouble
from waiting import scaled

PROGRAM = """
import copy, json, sys, torch, torch.nn.functional as F
from reitos.autosave.checking.witness import probes, samples, volatile
from reitos.autosave.checking.witness.comparison import Comparison
from reitos.autosave.checking.witness.steps import Series, StepRecord, Witness
WIDTH, LAYERS, SAVED, REPEATED = 64, 8, 10, 8

def multiply(x, weight, shift):
    "Adds the partial sums in bfloat16, as a kernel that splits its inner dimension does."
    parts = zip(x.bfloat16().roll(shift, 1).chunk(2, 1), weight.bfloat16().roll(shift, 0).chunk(2))
    return sum(one @ other for one, other in parts).float()

def train(weights, optimizer, batches, shift=0):
    records = []
    for passes, (x, labels) in enumerate(batches, 1):
        for weight in weights[:-1]:
            x = F.relu(x + F.batch_norm(multiply(x, weight, shift), None, None, training=True))
        loss = F.cross_entropy(multiply(x, weights[-1], shift), labels)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        records.append(StepRecord(0, passes, None, 0, dict(enumerate(map(samples.take, weights))), loss.item()))
    return records

def judge(witness, repeated):
    comparison = Comparison(witness, lambda: volatile.find([]))
    for old, new in zip(witness.steps, repeated):
        comparison.add(old, new)
    return "differs" if comparison.first_difference else "close" if comparison.first_close else "verified"

for seed in range(int(sys.argv[1])):
    torch.manual_seed(seed)
    weights = [(torch.randn(WIDTH, WIDTH) / 8).cuda().requires_grad_() for _ in range(LAYERS)]
    optimizer = torch.optim.Adam(weights, 0.003) if seed % 2 else torch.optim.SGD(weights, 0.01, 0.9)
    batches = [(x.cuda(), x[:, :4].argmax(1).cuda()) for x in torch.randn(SAVED + REPEATED, 32, WIDTH)]
    last = train(weights, optimizer, batches[:SAVED])[-1]
    chosen = [probes.Probe(probes.PARAMETER, 0, "weights", (index,)) for index in range(LAYERS)]
    first, reordered, forgetful = (copy.deepcopy((weights, optimizer)) for _ in range(3))
    witness = Witness("loss", [Series((), chosen, list(last.values.values()), last.loss)],
                      train(*first, batches[SAVED:]))
    forgetful[1].state.clear()
    print(json.dumps([judge(witness, train(*reordered, batches[SAVED:], shift=5)),
                      judge(witness, train(*forgetful, batches[SAVED:]))]))
"""
SEEDS = 20


@pytest.mark.extended
@pytest.mark.timeout(900)
def test_reordered_sums_are_close_and_a_lost_optimizer_state_differs(tmp_path):
    cuda = CudaDouble(tmp_path, computes=True)
    env = cuda.environ(OMP_NUM_THREADS="1", PYTHONPATH=str(REPO / "build/python"))
    done = subprocess.run([ML_PYTHON, "-c", PROGRAM, str(SEEDS)], env=env, text=True, capture_output=True,
                          timeout=scaled(400), check=False)
    assert done.returncode == 0, done.stderr
    assert list(map(json.loads, done.stdout.splitlines())) == [["close", "differs"]] * SEEDS
