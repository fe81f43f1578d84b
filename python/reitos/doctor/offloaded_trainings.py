"""The programs of the checks `offload` and `copies`. They run only in a Child, which alone imports torch."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .driver import DOUBLE_NAME

KINDS = "Adam", "DDP", "a compiled model", "a CUDA graph"
STEPS = 3  # before the offloading, and after it


@dataclass
class Training:
    step: Callable[[], object]
    tensors: Callable[[], list[Any]]  # its weights come first

    def read(self) -> list[Any]:
        return [tensor.detach().cpu() for tensor in self.tensors()]

    def run(self) -> None:
        for _ in range(STEPS):
            self.step()


_trainings: dict[str, Training] = {}
_undisturbed: dict[str, Any] = {}  # the final weights of each
_before: dict[str, list[Any]] = {}


def _replicate(model: Any, is_double: bool) -> Any:
    import torch
    if not torch.distributed.is_initialized():
        torch.distributed.init_process_group("gloo" if is_double else "nccl", rank=0, world_size=1,
                                             store=torch.distributed.HashStore())
    return torch.nn.parallel.DistributedDataParallel(model)


def _capture(model: Any, batch: Any) -> Training:
    import torch
    weight = model.weight.detach()
    previous = weight.cpu().cuda()
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        previous.copy_(weight)
        weight.mul_(0.5).add_(batch)
    return Training(graph.replay, lambda: [weight, previous, batch])


def _build(kind: str) -> Training:
    import torch
    is_double = torch.cuda.get_device_name() == DOUBLE_NAME  # it has neither NCCL nor a compiler
    torch.manual_seed(0)
    model = torch.nn.Linear(1024, 1024).cuda()
    batch = torch.randn(1024, 1024).cuda()
    if kind == "a CUDA graph":
        return _capture(model, batch)
    optimizer = torch.optim.Adam(model.parameters())
    forward: Any = model
    if kind == "DDP":
        forward = _replicate(model, is_double)
    elif kind == "a compiled model":
        forward = torch.compile(model, backend="eager" if is_double else "inductor")

    def step() -> None:
        optimizer.zero_grad()
        forward(batch).square().mean().backward()
        optimizer.step()

    return Training(step, lambda: [*model.parameters(), *optimizer.state[model.weight].values()])


def copy_between_gpus() -> bool:
    """Returns whether a tensor of more than one piece (gate/regions.h) survives a copy in each direction."""
    import torch
    values = torch.arange(9 << 20)
    return bool(values.to("cuda:0").to("cuda:1").to("cuda:0").cpu().equal(values))


def start(kind: str) -> None:
    """Runs the training undisturbed, and then a second one up to its middle."""
    first = _build(kind)
    first.run()
    first.run()
    _undisturbed[kind] = first.read()[0]
    second = _trainings[kind] = _build(kind)
    second.run()
    _before[kind] = second.read()


def finish(kind: str) -> bool:
    """Returns whether every byte has survived, and the training then ends as the undisturbed one did."""
    import torch
    training = _trainings[kind]
    for found, expected in zip(training.read(), _before[kind], strict=True):
        if not found.flatten().view(torch.uint8).equal(expected.flatten().view(torch.uint8)):
            return False
    training.run()
    return bool(training.read()[0].allclose(_undisturbed[kind]))
