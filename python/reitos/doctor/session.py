"""What the GPU checks have in common: their results, and the processes that they start."""

import os
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from typing import Any, Literal

from . import driver
from .child import Child, ProbeError
from .scheduler import Scheduler

DOUBLE = "This is a TEST DOUBLE: no result describes a real GPU"
FALLBACK = "kernels will release the GPU by saving their state and restarting"
CORRUPTED = "device memory changed across checkpoint and restore; do not share GPUs with this driver"


@dataclass
class Result:
    status: Literal["ok", "warning", "failed", "skipped"]
    message: str
    details: dict[str, Any] = field(default_factory=dict)


class Skipped(Exception):
    """The machine lacks something that the check needs."""


@dataclass
class Session:
    gate_library: str
    timeout: int
    mib: int
    platform: str = "CUDA"  # unless PyTorch is built for another
    device: dict[str, Any] = field(default_factory=dict)  # as PyTorch sees it; empty without one
    gpus: list[dict[str, str]] = field(default_factory=list)
    cuda_version: tuple[int, ...] = ()
    has_checkpoint_api: bool = False
    can_checkpoint: bool = False
    cleanup: ExitStack = field(default_factory=ExitStack)  # unwound after each check

    @property
    def gpu(self) -> str:
        return self.gpus[0]["id"]

    @property
    def twin_gpu(self) -> str | None:
        """Another visible GPU of the same model."""
        return next((gpu["id"] for gpu in self.gpus[1:] if gpu["name"] == self.gpus[0]["name"]), None)

    def require_nvidia(self) -> None:
        if self.platform != "CUDA":
            raise Skipped(f"needs an NVIDIA GPU, and PyTorch is built for {self.platform}")

    def start(self, **extra: str) -> Child:
        env = {name: value for name, value in os.environ.items() if not name.startswith("REITOS_GATE_")}
        env["REITOS_GATE_INHERIT"] = "off"  # in a cell, the gate would put them back
        return self.cleanup.enter_context(closing(Child(self.timeout, env | extra)))

    def start_target(self) -> Child:
        return self.start(CUDA_VISIBLE_DEVICES=self.gpu)

    def start_gated_target(self, count: int = 1) -> tuple[Scheduler, Child]:
        if not self.gate_library:
            raise Skipped("the gate library is not installed")
        gpus = ",".join(gpu["id"] for gpu in self.gpus[:count])
        scheduler = self.cleanup.enter_context(closing(Scheduler(self.gate_library, gpus)))
        return scheduler, self.start(CUDA_VISIBLE_DEVICES=",".join(map(str, range(count))), **scheduler.env)

    def start_helper(self) -> Child:
        if not self.can_checkpoint:
            raise Skipped("needs working driver checkpoints")
        helper = self.start()
        helper.call(driver.cuda, "cuInit", 0)
        return helper


def require(condition: object, message: str) -> None:
    if not condition:
        raise ProbeError(message)


def run_steps(helper: Child, target: Child, *steps: str) -> dict[str, float]:
    return {f"{step.lower()}_ms": helper.call(driver.time_call, f"cuCheckpointProcess{step}", target.pid, None)
            for step in steps}
