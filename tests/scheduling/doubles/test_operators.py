"""With `computes`, PyTorch's CUDA operators give the CPU's results, or else raise an error."""

import subprocess

from cuda_double import ML_PYTHON, CudaDouble
from waiting import scaled

PROGRAM = """
import copy, torch
from torch import nn

def raises(text, function):
    try:
        function()
    except RuntimeError as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"no error says {text!r}")

def train(model, x):
    for _ in range(3):
        model.zero_grad()
        nn.functional.cross_entropy(model(x), x.flatten(1).argmax(1) % 3).backward()
        weights = [each.data for each in model.parameters()]
        torch._foreach_add_(weights, [each.grad for each in model.parameters()], alpha=-0.1)
    return [each.tolist() for each in model.state_dict().values()]

# A training equals the CPU's, also in the statistics of batch normalization.
model = nn.Sequential(nn.Conv2d(1, 2, 3), nn.BatchNorm2d(2), nn.ReLU(), nn.Flatten(), nn.Linear(8, 3))
x = torch.randn(4, 1, 4, 4)
assert train(copy.deepcopy(model).cuda(), x.cuda()) == train(model, x)

# Views share their bytes, and an `out` argument is resized.
table = torch.arange(6, device="cuda").view(2, 3)
torch._foreach_mul_([table[:, 0], table[:, 1]], 10)
table[:, 2] = table[:, 1].float()
assert table.t().tolist() == [[0, 30], [10, 40], [10, 40]]
assert torch.nonzero(table[0], out=table.new_empty(0)).tolist() == [[1], [2]]
assert torch.tril_indices(2, 2, device="cuda").tolist() == [[0, 1, 1], [0, 0, 1]]

# Only the GPU's generator decides, and it advances.
def draw():
    return torch.rand(4, device="cuda").tolist(), nn.functional.dropout(torch.ones(64).cuda()).tolist()
on_cpu, on_gpu = torch.get_rng_state(), torch.cuda.get_rng_state()
first = draw()
assert all(map(list.__ne__, draw(), first)) and set(first[1]) == {0, 2}
assert torch.equal(torch.get_rng_state(), on_cpu)
torch.cuda.set_rng_state(on_gpu)
assert draw() == first

# An operator follows the copies of its own stream only.
side, target = torch.cuda.Stream(), torch.zeros(1, device="cuda")
with torch.cuda.stream(side):
    target.copy_(ones := torch.ones(1).pin_memory(), non_blocking=True)
assert (target + 1).item() == 1
with torch.cuda.stream(side):
    assert (target + 1).item() == 2

raises("same device", lambda: table + table.cpu())
raises("same device", lambda: table + table.to("cuda:1"))
raises("_thnn_fused_lstm_cell", lambda: nn.LSTMCell(2, 2).cuda()(torch.ones(1, 2).cuda()))
raises("not supported by the CUDA test double", lambda: torch.cuda._sleep(1))
"""


def test_operators_compute_as_on_the_cpu_or_fail(tmp_path):
    cuda = CudaDouble(tmp_path, gpus=2, computes=True)
    done = subprocess.run([ML_PYTHON, "-c", PROGRAM], env=cuda.environ(OMP_NUM_THREADS="1"), text=True,
                          capture_output=True, timeout=scaled(300), check=False)
    assert (done.returncode, done.stderr) == (0, "")
