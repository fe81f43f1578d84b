"""On the floor, a tensor that does not load stays fresh and is named, unless the training has learned it."""

import json
import subprocess

from cli import BUILD

from cuda_double import ML_PYTHON
from waiting import scaled

# No tensor with seven elements can be made or filled. It prints the outcome for each place of such a tensor.
PROGRAM = """
import json, tempfile, torch
from unittest import mock
from reitos import state
from reitos.autosave.continuing.rebuild.floor import FloorLoader, FloorPairing
from reitos.autosave.walk import arrays, graph, pairs
from reitos.state.common import deviations
from reitos.state.common.reflection import ABSENT
from reitos.state.objects.load import Context

def refuse(function, size_of):
    def call(*args):
        assert size_of(*args) != (7,), "it does not load"
        return function(*args)
    return call
Context.make = refuse(Context.make, lambda context, tag, args: tag == "tensor" and args[2])
arrays.Tensor.write = refuse(arrays.Tensor.write, lambda pair, builder: pair.saved.args[2])

def run(*statements):
    net = torch.nn.Linear(2, 1)
    variables = {"net": net, "optimizer": torch.optim.Adam(net.parameters())}
    exec("\\n".join(statements), {"torch": torch}, variables)
    return variables

def load(set_up, step):
    trained, fresh = run(set_up, step), run(set_up)
    with tempfile.TemporaryFile() as image:
        state.save({"__name__": "__main__", **trained}, image.fileno())
        saved = graph.read(image.fileno())
    pairing = FloorPairing(saved)
    for name in trained:
        pairing.add(saved.variables[name], fresh.get(name, ABSENT), name, name == "preview")
    pairing.complete()
    loader = FloorLoader(pairing, fresh)
    try:
        with loader.loading():
            for name in trained:
                loader.slot(saved.variables[name], fresh.get(name, ABSENT))
    except pairs.Mismatch:
        return "fails"
    assert fresh["net"].weight.equal(trained["net"].weight)
    with mock.patch.object(deviations, "report") as report:
        loader.report(has_named_feeders=True)
    return " ".join(call.args[0] for call in report.call_args_list)

print(json.dumps({
    "made by the set-up": load("preview = torch.ones(7)", ""),
    "made by the loop": load("", "batch = torch.ones(7)"),
    "in a record": load("history = {}", "history['last'] = torch.ones(7)"),
    "weight": load("net.scale = torch.nn.Parameter(torch.ones(7))", ""),
    "weight in a variable": load("scale = torch.ones(7, requires_grad=True)", ""),
    "buffer": load("net.register_buffer('mean', torch.ones(7))", ""),
    "optimizer's state": load("", "optimizer.state[net.weight]['moment'] = torch.ones(7)"),
}))
"""
LEFT_OUT = ("The weights that the optimizer trains were loaded, but not some other state of {}. The training "
            "goes on, but if its results must be exact, start over.")


def test_only_learned_tensors_fail_the_floor(tmp_path):
    output = subprocess.check_output([ML_PYTHON, "-c", PROGRAM], cwd=tmp_path, timeout=scaled(300),
                                     env={"PYTHONPATH": str(BUILD / "python"), "HOME": str(tmp_path)})
    assert json.loads(output) == {
        "made by the set-up": LEFT_OUT.format("`preview`"),
        "made by the loop": LEFT_OUT.format("`batch`"),
        "in a record": LEFT_OUT.format("`history['last']`"),
        **dict.fromkeys(["weight", "weight in a variable", "buffer", "optimizer's state"], "fails")}


# Its layers have pickling methods of their own. os.getpid() makes a save use them.
LAYERS = """
import os, torch
class Whole(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.model = torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.BatchNorm1d(2))
    def forward(self, x):
        return self.model(x)
    def __setstate__(self, state):
        raise TypeError(os.getpid())
class Exported(Whole):
    def __getstate__(self):
        return {"weights": self.model.state_dict()}
class Replaced(Whole):
    def __getstate__(self):
        return {**vars(self), "_modules": {"model": None}, "weights": self.model.state_dict()}
class HalfMade(Whole):
    def __setstate__(self, state):
        self.__init__()
        raise TypeError(os.getpid())
class Overwritten(Whole):
    def __setstate__(self, state):
        self.model = torch.nn.Linear(2, 2)
        self.__dict__ = {}
        raise TypeError(os.getpid())
class Copied(Exported):
    def __setstate__(self, state):
        self.__init__()
        self.pid = os.getpid()
        self.model.load_state_dict(state["weights"])
class Unsaved(Exported):
    pass
"""
# It prints for each layer whether two more steps give the weights and buffers of an undisturbed training.
LAYER_PROGRAM = """
import json, tempfile, torch, layers
from unittest import mock
from reitos import state
from reitos.autosave.continuing.rebuild.floor import FloorLoader, FloorPairing
from reitos.autosave.walk import graph, pairs
from reitos.state.objects import round_trip

def train(variables, steps):
    for _ in range(steps):
        variables["optimizer"].zero_grad()
        variables["net"](torch.arange(8.0).view(4, 2)).square().sum().backward()
        variables["optimizer"].step()
    return {name: tensor.tolist() for name, tensor in variables["net"].state_dict().items()}

def set_up(kind):
    net = torch.nn.Sequential(getattr(layers, kind)(), torch.nn.Linear(2, 1))
    return {"net": net, "optimizer": torch.optim.Adam(net.parameters())}

def load(kind):
    trained, fresh = set_up(kind), set_up(kind)
    train(trained, 3)
    is_dropped = (lambda *args: False) if kind == "Unsaved" else round_trip.is_dropped  # as in an older image
    with tempfile.TemporaryFile() as image, mock.patch.object(round_trip, "is_dropped", is_dropped):
        state.save({"__name__": "__main__", **trained}, image.fileno())
        saved = graph.read(image.fileno())
    pairing = FloorPairing(saved)
    for name in trained:
        pairing.add(saved.variables[name], fresh[name], name)
    pairing.complete()
    loader = FloorLoader(pairing, fresh)
    try:
        with loader.loading():
            for name in trained:
                loader.slot(saved.variables[name], fresh[name])
    except pairs.Mismatch:
        return "fails"
    return "same" if train(fresh, 2) == train(trained, 2) else "differs"

print(json.dumps({kind: load(kind) for kind in vars(layers) if kind[0].isupper()}))
"""


def test_layer_with_pickling_methods_keeps_its_weights(tmp_path):
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages/layers.py").write_text(LAYERS)
    env = {"PYTHONPATH": f"{BUILD / 'python'}:{tmp_path / 'site-packages'}", "HOME": str(tmp_path)}
    output = subprocess.check_output([ML_PYTHON, "-c", LAYER_PROGRAM], cwd=tmp_path, timeout=scaled(300),
                                     env=env)
    kept = "Whole", "Exported", "Replaced", "HalfMade", "Overwritten", "Copied"
    assert json.loads(output) == {**dict.fromkeys(kept, "same"), "Unsaved": "fails"}
