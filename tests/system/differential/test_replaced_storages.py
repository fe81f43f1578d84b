"""Seeded cells make views, and give them or their bases other memory. A crash must not change what they show.

PyTorch's `_base` and NumPy's `base` outlive such a replacement, so they do not prove that memory is shared.
"""

import random

import pytest
from drivers import PlainKernel, ReitosKernel, ReitosServer

from cuda_double import ML_PYTHON

GROUPS = 40  # of three tensors that start with the same memory
SET_UP = f"""import numpy as np, torch
class Meta(torch.Tensor): pass
groups = [[base, base[1:], base[:3]] for base in (torch.arange(6.0) + n for n in range({GROUPS}))]
arrays, storages = [], []"""
# `g` is a group, `i` and `j` are places in it, and `n` is a new number. Every tensor keeps some elements.
STATEMENTS = [
    "g[i] = g[j][-2:]",
    "g[i] = g[j].as_subclass(Meta)",
    "g[i].data = torch.full((3,), n)",
    "g[i].data = g[j].data",
    "g[i].data = g[i].data.double().float()",
    "g[i].set_(torch.full((9,), n))",
    "g[i].set_(g[j].untyped_storage(), 0, (1,), (1,))",
    "g[i].resize_(1)",
    "g[i] = torch.zeros(2)[1:]; g[i].resize_(5).fill_(n)",
    "g[i] = torch.tensor([]).as_subclass(Meta).set_(torch.full((3,), n).share_memory_())",  # a worker's batch
    "g[i] = torch.ones(3); torch.utils.swap_tensors(g[i], torch.zeros(4)[1:].set_(torch.full((2,), n)))",
    "g[i].label = n",  # the encoder leaves such a tensor to Python
    # An array does not keep its tensor's former storage alive, so the list does. A shared storage is restored
    # into new shared memory, which its arrays do not follow.
    "if not g[i].is_shared(): arrays.append(g[i].numpy()); storages.append(g[i].untyped_storage()); "
    "arrays[-1].base.set_(torch.ones(9))",
    "arrays.append(np.zeros(4)[1:]); arrays[-1].__setstate__(np.full(3, n).__reduce__()[2])",
]
# The writes show which of them share memory.
OBSERVE = """for n, value in enumerate([*sum(groups, []), *arrays]):
    print(n, type(value).__name__, value.tolist())
    value[-1] += n"""


def make_cell(choices):
    lines = []
    for number in range(GROUPS):
        for statement in choices.sample(STATEMENTS, 2):
            places = choices.sample(range(3), 2)
            lines += [f"g, (i, j), n = groups[{number}], {places}, {choices.randrange(99)}.0", statement]
    return "\n".join(lines)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.extended) for seed in (1, 2))])
def test_views_show_the_same_after_a_crash(seed, tmp_path):
    choices = random.Random(seed)
    with (ReitosServer(ML_PYTHON, spares=0) as server, ReitosKernel(server, "views") as kernel,
          PlainKernel(tmp_path, ML_PYTHON) as plain):
        for cell in f"{SET_UP}\n{make_cell(choices)}", make_cell(choices):
            assert (plain.run(cell).error, kernel.run(cell).error) == ("", "")
            kernel.settle(compared=False)
            kernel.kill()
            expected, found = plain.run(OBSERVE), kernel.run(OBSERVE)
            assert len(expected.stdout.splitlines()) > 3 * GROUPS and not expected.error
            assert not found.error, kernel.notices
            pairs = zip(found.stdout.splitlines(), expected.stdout.splitlines(), strict=True)
            assert [pair for pair in pairs if pair[0] != pair[1]] == []
