"""Writes tensors and models in each format, and reads them back. test_export.py runs it with PyTorch."""

import copy
import dataclasses
import json
import warnings
from pathlib import Path

import numpy
import safetensors.numpy
import safetensors.torch
import torch
from reitos.exporting import formats
from reitos.state.objects.substitutes import Lost
from torch import nn

READERS = {".pt": torch.load, ".safetensors": safetensors.torch.load_file, ".npz": numpy.load,
           ".json": lambda path: json.loads(path.read_text())}


def round_trip(value, ending):
    path = Path(f"{len(list(Path().iterdir()))}{ending}")  # a reader may have mapped the earlier file
    formats.write_file(value, "name", path)
    return READERS[ending](path)


def is_refused(value, ending):
    try:
        formats.write_file(value, "name", Path(f"refused{ending}"))
    except (TypeError, ValueError):
        return True
    return False


def make_tied():
    net = nn.Sequential(nn.Embedding(4, 3), nn.BatchNorm1d(3), nn.Linear(3, 4))
    net[2].weight = net[0].weight
    return net


def check_models():
    net = make_tied().bfloat16()
    wrapped = copy.deepcopy(net)
    wrapped[1] = nn.DataParallel(wrapped[1])
    for ending in READERS:
        with warnings.catch_warnings(record=True) as notes:
            warnings.simplefilter("always")
            found = round_trip(nn.DataParallel(copy.deepcopy(wrapped)), ending)
        assert bool(notes) == (ending == ".npz")
        other = make_tied().bfloat16()
        other.load_state_dict({name: torch.as_tensor(found[name]) for name in found})
        torch.testing.assert_close(other.state_dict(), net.state_dict(), rtol=0, atol=0)
    assert set(round_trip({"net": make_tied(), "step": 3}, ".npz")) >= {"net.0.weight", "step"}
    assert "0.weight" in round_trip({"nets": [make_tied()]}, ".pt")["nets"][0]


def check_layouts():
    base = torch.arange(12.0, requires_grad=True).reshape(3, 4)
    views = {"base": base, "transposed": base.T, "rows": base[1:], "expanded": base[0].expand(2, 4),
             "scalar": base[1, 1], "empty": base[:0], "array": numpy.arange(6).reshape(2, 3)[::-1].T}
    for ending in READERS.keys() - {".pt", ".json"}:
        found = round_trip(dict(views), ending)
        assert {name: found[name].tolist() for name in found} == {name: views[name].tolist() for name in views}
    assert round_trip(views["array"], ".safetensors")["name"].tolist() == views["array"].tolist()


def check_refusals():
    for ending in ".safetensors", ".npz", ".npy":
        assert is_refused({"a": None}, ending) and is_refused({"a.b": 1, "a": {"b": 2}}, ending)
    assert is_refused({"allow_pickle": 1}, ".npz")
    assert is_refused(nn.Linear(2, 2, device="meta"), ".pt")
    assert is_refused({"part": Lost("part", "a socket")}, ".pt")
    shard = torch.ones(1)
    shard.ds_tensor = torch.ones(1)
    holder = dataclasses.make_dataclass("Holder", ["tensor"])(shard)
    assert is_refused(holder, ".pt") and is_refused((shard,), ".pkl")


check_models()
check_layouts()
check_refusals()
