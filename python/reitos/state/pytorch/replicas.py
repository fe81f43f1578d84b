"""DistributedDataParallel is saved without its native reducer, which a rank that continues builds again.

From three ranks on, the rounding of a sum depends on where a gradient lies in its bucket. A reducer arranges
its buckets once, in the order in which the first backward pass produced the gradients. The new one is therefore
given its parameters in the saved order, and made to arrange them at once.

DDP's constructor would broadcast rank 0's buffers, and its own pickling drops communication hooks, so neither
is used. Outside a rank that continues, the restored module has its weights and cannot run; its `module` can.
"""

from __future__ import annotations

import collections
import functools
import sys
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.pytorch import process_groups
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

DDP = "torch.nn.parallel.distributed"
COPY = "copy"  # in place of a group's name: one rank may copy or unpickle a module without the others
# Attributes that are set if native code or autograd holds more of its state.
UNSUPPORTED = {"static_graph": "static_graph", "mixed_precision": "mixed_precision",
               "_delay_all_reduce_params": "delay_all_reduce_named_params",
               "_use_python_reducer": "the Python reducer", "lazy_bucket_allocation": "lazy_bucket_allocation",
               "_require_manual_backward_finalization": "manual finalization", "buffer_hook": "a buffer hook"}


@dataclass
class Wiring:
    """What a reducer was built from."""

    key: str  # the same on all ranks of its group
    parameters: list[Any]
    sparse: list[bool]
    layout: list[list[int]] | None = None  # indices of `parameters` in each bucket, once they are arranged

    @property
    def is_copy(self) -> bool:
        """If so, the module's `_has_rebuilt_buckets` is that of the original."""
        return self.key.startswith(COPY)


_wirings: weakref.WeakKeyDictionary[Any, Wiring] = weakref.WeakKeyDictionary()
_made: collections.Counter[str] = collections.Counter()  # modules, by the name of their group
_loaded: dict[str, tuple[Any, Wiring]] = {}  # by key; they await connect_loaded()
_is_connecting = False


def note_reducer(_: None, model: Any, parameters: list[Any], sparse: list[bool], *rest: Any) -> None:
    """Call it after _ddp_init_helper()."""
    if not _is_connecting:
        group = COPY if "_has_rebuilt_buckets" in vars(model) else model.process_group.group_name
        _made[group] += 1
        _wirings[model] = Wiring(f"{group} {_made[group]}", list(parameters), list(sparse))


def find_unsupported() -> str:
    for model, wiring in list(_wirings.items()):
        features = [name for attribute, name in UNSUPPORTED.items() if vars(model).get(attribute)]
        if any(hasattr(parameter, "_in_backward_optimizers") for parameter in wiring.parameters):
            features.append("an optimizer in the backward pass")
        if model._get_ddp_logging_data().get("comm_hook") and not model._comm_hooks:
            features.append("a built-in communication hook")
        if wiring.is_copy and any(model.reducer.get_backward_stats()):
            features.append("a copy of the wrapper that is trained")
        group_class = type(model.process_group)
        if any(state is not None and not isinstance(state, group_class) for _, state in model._comm_hooks):
            features.append("a communication hook that has state")
        if features:
            return message("ddp-feature-unsupported", feature=features[0])
    return ""


def find_unsettled() -> str:
    """Returns why a module has state at this moment that only its reducer knows."""
    for model, wiring in list(_wirings.items()):
        if type(model)._active_ddp_module is not None:
            return message("inside-ddp-forward")
        if model.find_unused_parameters:
            has_gradients = any(parameter.grad is not None for parameter in wiring.parameters)
            if has_gradients and not model.require_forward_param_sync:
                return message("ddp-collecting-parameters")
        elif not model._has_rebuilt_buckets and any(model.reducer.get_backward_stats()):
            return message("ddp-buckets-pending")
    return ""


@functools.cache
def _mode_without_zeros() -> type:
    """Returns a dispatch mode in which zeros_like() gives an empty tensor on the CPU."""
    torch = sys.modules["torch"]
    base: Any = sys.modules["torch.utils._python_dispatch"].TorchDispatchMode

    class WithoutZeros(base):
        @classmethod
        def _should_skip_dynamo(cls) -> bool:
            return False  # otherwise the first call imports Dynamo

        def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), options: Any = None) -> Any:
            if operator is torch.ops.aten.zeros_like.default:
                return torch.empty(0, device="cpu")
            return operator(*args, **(options or {}))

    return WithoutZeros


def _read_layout(model: Any, wiring: Wiring) -> list[list[int]]:
    """Returns the indices of the parameters in each bucket. It allocates nothing on the GPU, which may be full.

    Reducer::get_grad_buckets() calls zeros_like() for each bucket. DDP's logging data has the layout too, but
    only after a later forward pass.
    """
    with _mode_without_zeros()():
        buckets = model.reducer._get_zeros_like_grad_buckets()
    indices = {id(parameter): index for index, parameter in enumerate(wiring.parameters)}
    return [[indices[id(parameter)] for parameter in bucket.parameters()] for bucket in buckets]


def reduce_model(model: Any) -> tuple[Any, ...]:
    wiring = _wirings.get(model)
    if wiring is None:
        raise Unsaveable(stored_reason("unsaved-ddp-without-reducer"))
    if wiring.layout is None and model._has_rebuilt_buckets and not wiring.is_copy:
        wiring.layout = _read_layout(model, wiring)
    attributes = {name: value for name, value in vars(model).items() if name not in ("reducer", "logger")}
    state = attributes, wiring.key, wiring.parameters, wiring.sparse, wiring.layout
    return new_model, (type(model),), state, None, None, fill_model


def new_model(cls: type) -> Any:
    return object.__new__(cls)


def fill_model(model: Any, state: tuple[Any, ...]) -> None:
    attributes, key, parameters, sparse, layout = state
    for name in "reducer", "logger":  # of a module that the set-up has made; its buckets are freed first
        vars(model).pop(name, None)
    vars(model).update(attributes)
    if process_groups.is_continuing():
        _loaded[key] = model, Wiring(key, parameters, sparse, layout)


def connect_loaded(exchange: Callable[[list[str]], list[Any]]) -> None:
    """Builds the reducers of a savepoint. exchange() returns what each rank passes. Raises RuntimeError."""
    global _is_connecting
    holders = collections.Counter(key for keys in exchange(list(_loaded)) for key in keys or ())
    for key in holders:
        group, _, number = key.rpartition(" ")
        _made[group] = max(_made[group], int(number))
    _is_connecting = True
    try:
        for key, (model, wiring) in sorted(_loaded.items()):
            # If a rank has left the module out, none will train it again.
            _connect(model, wiring, holders[key] == model.process_group.size())
            _wirings[model] = wiring
    finally:
        _is_connecting = False
        _loaded.clear()


def _connect(model: Any, wiring: Wiring, is_on_all_ranks: bool) -> None:
    torch = sys.modules["torch"]
    order = list(range(len(wiring.parameters)))
    if wiring.layout:
        order = [index for bucket in wiring.layout for index in bucket]
    parameters, sparse = [wiring.parameters[i] for i in order], [wiring.sparse[i] for i in order]
    frozen = [parameter for parameter in parameters if not parameter.requires_grad]  # since it was wrapped
    known = {id(parameter): name for name, parameter in model.module.named_parameters()}
    names = {index: known.get(id(parameter), "") for index, parameter in enumerate(parameters)}
    with torch.inference_mode(False), torch.enable_grad():
        for parameter in frozen:
            parameter.requires_grad_(True)
        model._ddp_init_helper(parameters, sparse, names, False)
        for parameter in frozen:
            parameter.requires_grad_(False)
        for hook, state in model._comm_hooks:
            torch.distributed._register_comm_hook(model.reducer, state, hook)
        if wiring.layout and is_on_all_ranks:
            model.reducer._push_all_rebuilt_params()
            model.reducer._rebuild_buckets()
            if sorted(_read_layout(model, wiring)) != sorted(wiring.layout):
                raise RuntimeError("DistributedDataParallel has arranged its buckets in another way")
