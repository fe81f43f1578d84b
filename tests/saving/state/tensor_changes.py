"""Seeded changes to a data set of small tensors. test_torch.py runs these checks in a process with PyTorch."""

import random
import tempfile
from unittest import mock

import numpy as np
import torch

from reitos import state
from reitos.state.pytorch import simple_tensors
from reitos.state.pytorch.tensors import Tensors
from reitos.state.saving.changes import Changes

# Each statement changes the tensor `t`. `n` is a new number, and `others` a second variable.
CHANGES = [
    "t.numpy()[...] = n",
    "t.data.fill_(n)",
    "t.untyped_storage().fill_(n)",
    "t.data = torch.full((3,), float(n))",
    "t.data = t.data.view(torch.int32)",
    "t.set_(torch.full((2, 2), float(n)))",
    "t.set_(spare.untyped_storage(), n % 4, (2,), (2,))",
    "t.resize_(0)",
    "t.unsqueeze_(0)",
    "t.requires_grad_()",
    "t.add_(torch.ones((), requires_grad=True))",
    "t.grad = torch.full_like(t, n)",
    "t.label = n",
    "t.requires_grad_().register_hook(abs); t.requires_grad_(False)",
    "t.requires_grad_().register_post_accumulate_grad_hook(id); t.requires_grad_(False)",
    "t.share_memory_()",
    "torch._C._set_neg(t, True)",
    "t.__class__ = torch.nn.Parameter",
    "others.append(t)",
    "others.append(t.detach())",
    "others.append(t[1:])",
    "others.append(t.numpy())",
    "others.append(torch.from_numpy(t.numpy()[1:]))",
]


def make_rows(count):
    """Returns `count` tensors of each kind that data sets commonly have."""
    rows = list(torch.arange(4.0 * count).split(4))
    for i in range(count):
        rows += [torch.arange(i, i + 200), torch.tensor(i), torch.empty(0), torch.ones(1, 3)[0],
                 torch.arange(6.0).reshape(2, 3).T, torch.from_numpy(np.arange(i + 1)), torch.tensor(1j).conj()]
        with torch.inference_mode():
            rows.append(torch.ones(2))
    return rows


def encode(variables):
    with tempfile.TemporaryFile() as image:
        report = state.save({"__name__": "__main__", **variables}, image.fileno())
        assert {how for how, _ in report.values()} == {"exact"}, report
        return image.read()


def decode(data):
    variables = {"__name__": "__main__"}
    with tempfile.TemporaryFile(buffering=0) as image:
        image.write(data)
        state.load(image.fileno(), variables)
    return variables


def describe_tensor(t):
    gradient = t.grad.tolist() if t.is_leaf and t.grad is not None else None
    return (type(t), t.dtype, t.shape, t.stride(), t.storage_offset(), t.tolist(), t.requires_grad, t.is_leaf,
            gradient, vars(t), t._backward_hooks, t._post_accumulate_grad_hooks, t.is_shared(), t.is_conj(),
            t.is_neg(), t.is_inference(), t._is_view())


def describe(variables):
    """Returns the properties of each value, with the first one that has its identity, storage and memory."""
    values = variables["rows"] + variables["others"]
    tensors = [torch.from_numpy(value) if type(value) is np.ndarray else value for value in values]
    identities = list(map(id, values))
    storages = [t.untyped_storage() for t in tensors]
    ends = [s.data_ptr() + s.nbytes() if s.nbytes() else None for s in storages]
    sharing = [map(keys.index, keys) for keys in (identities, storages, ends)]
    return list(zip(map(describe_tensor, tensors), *sharing, strict=True))


def check_changes(seed):
    """Each change is noticed by the next save and restored, and a save without a change notices none."""
    choices = random.Random(seed)
    targets = [torch.zeros(choices.randint(2, 9)) for _ in CHANGES]
    spare = torch.arange(8.0)
    table = np.arange(6.0)
    rows = [*targets, *make_rows(2), spare, *(torch.from_numpy(table[i:]) for i in range(seed % 3))]
    choices.shuffle(rows)
    variables = dict(choices.sample([("rows", rows), ("others", [torch.ones(1), table])], 2))
    changes = Changes({"__name__": "__main__"})

    def is_unchanged():
        with tempfile.TemporaryFile() as image:
            changes.save(variables, {}, image.fileno())
        return changes.unchanged

    assert not is_unchanged()
    for n, statement in enumerate(choices.sample(CHANGES, len(CHANGES))):
        assert is_unchanged(), (seed, statement)
        exec(statement, {"torch": torch, "t": targets[n], "n": n + 1, "spare": spare, **variables})
        assert not is_unchanged(), (seed, statement)
        for restored, live in zip(describe(decode(encode(variables))), describe(variables), strict=True):
            assert restored == live, (seed, statement, restored, live)


def count_handled(variables):
    """Returns how many tensors the encoder leaves to Python."""
    with mock.patch.object(Tensors, "tensor", autospec=True, side_effect=Tensors.tensor) as handler:
        encode(variables)
    return handler.call_count


def check_records():
    """The encoder writes the bytes that the handlers lead to, and needs those only once for each dtype."""
    table = np.arange(40).reshape(20, 2)
    replaced = torch.zeros(4)[:3].set_(torch.ones(3))  # its base has the old storage
    variables = {"table": table, "rows": [*make_rows(20), *map(torch.from_numpy, table), replaced]}
    assert count_handled(variables) < 10
    assert count_handled({"rows": decode(encode(variables))["rows"]}) < 10
    fast = encode(variables)
    assert simple_tensors.find_keys_offset(torch) is not None
    with mock.patch.object(simple_tensors, "find_keys_offset", return_value=None):
        assert encode(variables) == fast
    with mock.patch.object(simple_tensors, "find_access", return_value=None):
        assert encode(variables) == fast
        assert count_handled(variables) >= len(variables["rows"])
