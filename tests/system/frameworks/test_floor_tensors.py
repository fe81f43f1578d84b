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


def test_only_learned_tensors_fail_the_floor(tmp_path):
    output = subprocess.check_output([ML_PYTHON, "-c", PROGRAM], cwd=tmp_path, timeout=scaled(300),
                                     env={"PYTHONPATH": str(BUILD / "python"), "HOME": str(tmp_path)})
    assert json.loads(output) == {
        "made by the set-up": "The saved state of `preview` was not loaded.",
        "made by the loop": "The saved state of `batch` was not loaded.",
        "in a record": "The saved state of `history['last']` was not loaded.",
        **dict.fromkeys(["weight", "weight in a variable", "buffer", "optimizer's state"], "fails")}
