"""The adapter for PyTorch. It lists the rules of the other torch_ modules, and places new tensors."""

from __future__ import annotations

import functools
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.settings.edit import Edit, State, reachable
from reitos.autosave.continuing.settings.libraries import (
    Role,
    Rules,
    Stage,
    torch_constructors,
    torch_loaders,
    torch_schedules,
    torch_subsets,
)
from reitos.state.common.reflection import ABSENT
from reitos.state.objects.weights import is_weight
from reitos.wording.messages import message


def _place_tensors(edit: Edit) -> None:
    """Moves new tensors to the device of those that they replace. The set-up may have run without a GPU."""
    devices = {weight.device for weight in edit.instances("torch.Parameter") if weight.device.type != "cpu"}
    for write in edit.having(State.WRITE):
        if write.is_in_place and is_weight(write.saved):
            continue
        if write.value is ABSENT:
            continue
        new = [value for value in reachable(_samples(write.value)).values()
               if kinds.is_a(value, "torch.Tensor") and id(value) not in edit.objects]
        if not new:
            continue
        targets = {value.device for value in reachable(_samples(write.saved)).values()
                   if kinds.is_a(value, "torch.Tensor")}
        if not targets and (write.is_within("torch.Module") or kinds.is_a(write.value, "torch.Module")):
            targets = devices
        if len(targets) == 1:
            edit.before_writes.append(functools.partial(_move, new, *targets))
        elif devices:
            write.notes.append(message("setting-tensor-on-cpu"))


def _samples(value: Any) -> list[Any]:
    return list(value) if isinstance(value, (list, tuple)) else [value]


def _move(tensors: list[Any], device: object) -> None:
    for tensor in tensors:
        if tensor.device != device:
            tensor.data = tensor.data.to(device)


def _finish(edit: Edit) -> None:
    torch_schedules.follow(edit)
    _place_tensors(edit)


RULES = Rules(
    stages={Stage.DATA: torch_subsets.keep_members, Stage.PREPARE: torch_schedules.scale_rates,
            Stage.PASSES: torch_loaders.draft, Stage.FINISH: _finish},
    roles={Role.DATA_SET: ("torch.Dataset",), Role.INPUT: (kinds.LOADER,),
           Role.LEARNER: ("torch.Module", "torch.Optimizer", *kinds.SCHEDULERS),
           Role.CONSUMER: (kinds.LOADER, "torch.Optimizer")},
    transparent=("_modules", "_parameters", "_buffers", "base_dataloader"),
    derived=("defaults", "initial_lr", "base_lrs", "lr_lambdas", "state", "prefetch_factor", "cumulative_sizes",
             "batch_sampler", "data_source", "imgs"),
    lengths=("total_steps",),
    progress=("epoch", "_epoch", "generator"),
    reconstruct=torch_constructors.update,
)
