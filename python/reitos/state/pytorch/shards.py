"""FSDP2 (fully_shard). Each rank saves its own shards, between two passes, when nothing is gathered."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from typing import Any

FSDP = "torch.distributed.fsdp._fully_shard"
STATES, CONTRACT = "torch.distributed._composable_state", "torch.distributed._composable.contract"
KEYS = "STATE_KEY", "REGISTRY_KEY"  # CONTRACT's names of two attributes, which differ in each process


def _parameter_groups() -> Iterator[Any]:
    if FSDP in sys.modules:
        for reference in list(sys.modules[STATES]._module_state_mapping.values()):
            yield from getattr(reference(), "_fsdp_param_groups", ())


def find_unsupported() -> str:
    for parameter in (each for group in _parameter_groups() for each in group.fsdp_params):
        if parameter.offload_to_cpu:
            return "it uses FSDP with CPU offloading"
        if hasattr(parameter.sharded_param._local_tensor, "fsdp_pre_all_gather"):
            return "it uses FSDP with tensors that gather themselves"
        if getattr(parameter, "_has_sharded_grad_dtype_override", False):
            return "it uses FSDP with grad_dtype"
    return ""


def find_unsettled() -> str:
    for group in _parameter_groups():
        if not group.is_sharded or group._training_state.name != "IDLE" or group._all_gather_result:
            return "FSDP had gathered parameters, as it has from a forward pass until the next backward pass"
        for parameter in group.fsdp_params:
            gathered = vars(parameter).get("_unsharded_param")
            if gathered is not None and gathered.grad is not None:
                return "FSDP was accumulating gradients without reducing them"
    return ""


def _attribute_names() -> dict[str, str]:
    contract = importlib.import_module(CONTRACT)
    return {key: getattr(contract, key) for key in KEYS}


def reduce_module(module: Any) -> tuple[Any, ...]:
    """Its class is made at run time, and that class's __new__() returns an instance of the original one."""
    keys = {name: key for key, name in _attribute_names().items()}
    attributes = {keys.get(name, name): value for name, value in vars(module).items()}
    original = type(module).__mro__[type(module)._orig_cls_mro_index]
    return new_module, (original,), (attributes, module._get_fsdp_state()), None, None, fill_module


def new_module(cls: type) -> Any:
    api = importlib.import_module(f"{FSDP}._fully_shard")
    module: Any = object.__new__(cls)
    api._apply_to_module((module,), api.cls_to_fsdp_cls, api.FSDPModule, "FSDP", api._unimplemented_deepcopy)
    return module


def fill_module(module: Any, state: tuple[dict[str, Any], Any]) -> None:
    names, (attributes, fsdp_state) = _attribute_names(), state
    vars(module).update((names.get(name, name), value) for name, value in attributes.items())
    states = importlib.import_module(STATES)
    states._module_state_mapping.pop(module, None)  # of a module that the set-up has made
    states._insert_module_state(module, fsdp_state)


def parameter_attributes(parameter: Any) -> dict[str, Any]:
    """The gathered copy is a view of a storage that was resized to nothing. The next pass makes another."""
    attributes = {**vars(parameter), "all_gather_outputs": []}
    attributes.pop("_unsharded_param", None)
    return attributes


def mesh_attributes(mesh: Any) -> dict[str, Any]:
    """Its own pickling drops its groups, and looks for them before they are made again."""
    return {**vars(mesh), "_hash": None}
