"""Finds the model in a wrapper or a trainer, and its weights. Nothing here imports a library.

The objects are the export's own copies, so they may be changed.
"""

from __future__ import annotations

import functools
from typing import Any

from reitos.state.objects.substitutes import Lost
from reitos.wording.messages import message

MODULE, OPTIMIZER = "torch.Module", "torch.Optimizer"
# The attribute that has what a class wraps. Such a wrapper puts a prefix before the names of the weights.
WRAPPERS = {"torch.DistributedDataParallel": "module", "torch.DataParallel": "module",
            "torch.OptimizedModule": "_orig_mod", "deepspeed.DeepSpeedEngine": "module",
            "lightning._FabricModule": "_original_module",
            "transformers.Trainer": "model", "lightning.Trainer": "model", "pytorch_lightning.Trainer": "model",
            "accelerate.AcceleratedOptimizer": "optimizer"}


@functools.cache
def _name_classes(tp: type) -> set[str]:
    return {f"{str(cls.__module__).partition('.')[0]}.{cls.__name__}" for cls in tp.__mro__}


def classes_of(value: Any) -> set[str]:
    """Returns its class and the bases as PACKAGE.CLASS, since libraries move classes between their modules."""
    return _name_classes(type(value))  # type: ignore[arg-type]


def is_tensor(value: object) -> bool:
    return "torch.Tensor" in classes_of(value)


def unwrap(value: Any) -> Any:
    """Returns what a wrapper or trainer holds, without any wrappers around its layers. Raises ValueError."""
    classes = classes_of(value)
    for name in classes & WRAPPERS.keys():
        return unwrap(getattr(value, WRAPPERS[name]))
    if "accelerate.Accelerator" in classes:
        if len(value._models) != 1:
            raise ValueError(message("export-several-models"))
        return unwrap(value._models[0])
    if MODULE in classes:
        for name, layer in value._modules.items():
            value._modules[name] = unwrap(layer)
    return value


def read_state(value: Any) -> Any:
    """Returns the value with the state_dict() of each model or optimizer in its place, also inside containers.

    A whole module could be loaded only where its class can be imported. Raises ValueError.
    """
    value = unwrap(value)
    if type(value) is Lost:
        raise ValueError(message("export-part-unsaved", why=value._lost_reason))
    # Their state_dict() has one rank's partition, or what the program has once gathered.
    if classes_of(value) & {"torch.ZeroRedundancyOptimizer", "deepspeed.DeepSpeedOptimizer"}:
        raise ValueError(message("export-not-joined", what="ZeRO's optimizer state"))
    if is_tensor(value) and value.is_meta:  # such as a weight that Accelerate has offloaded
        raise ValueError(message("export-part-unsaved", why="a tensor is on the meta device"))
    if hasattr(value, "state_dict"):
        value = value.state_dict()
    if type(value) in (list, tuple):
        return type(value)(map(read_state, value))
    if isinstance(value, dict):
        for key in value:
            value[key] = read_state(value[key])  # in place, because a state_dict() has versions as an attribute
    return value


def find_pretrained(value: Any) -> Any:
    """Returns the value if it has save_pretrained(), or else such a layer with all its weights, or None.

    A LightningModule often only surrounds such a model.
    """
    if hasattr(value, "save_pretrained"):
        return value
    for layer in value.children() if MODULE in classes_of(value) else ():
        if set(layer.parameters()) == set(value.parameters()):
            return find_pretrained(layer)
    return None
