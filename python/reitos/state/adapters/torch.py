"""PyTorch. Tensors and optimizers are in pytorch/tensors.py."""

from __future__ import annotations

import functools
import importlib
import inspect
from typing import Any

from reitos.state.common.plain_data import loaded
from reitos.state.objects import workers
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.field_rules import OPAQUE, FieldRule
from reitos.state.pytorch import (
    cuda_random,
    device_handles,
    launchers,
    loader_iterators,
    loader_passes,
    loader_steps,
    operators,
    recurrent_dropout,
    torch_options,
    worker_signals,
)
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("torch", oldest="2.5", tested="2.16")

LOADERS, DYNAMO = "torch.utils.data.dataloader", "torch._dynamo.eval_frame"
CONTEXT_OPTIONS = {"fullgraph": "fullgraph", "error_on_graph_break": "error_on_graph_break",
                   "_dynamic": "dynamic"}  # attributes, and the keywords that set them

adapter.needs(LOADERS, "_MultiProcessingDataLoaderIter._reset", "_MultiProcessingDataLoaderIter._next_index",
              "_MultiProcessingDataLoaderIter._process_data", "_MultiProcessingDataLoaderIter._get_data")
PASSES = adapter.patch("torch.utils.data.dataloader._MultiProcessingDataLoaderIter._reset, _next_index, "
                       "_process_data", "Records a loader's pass, which new workers repeat after a restore.")
adapter.on_import(LOADERS)(lambda module: loader_passes.record(PASSES, module._MultiProcessingDataLoaderIter))

STEPS = adapter.patch("torch.utils.data.dataloader._BaseDataLoaderIter.__init__, _next_data, _next_index",
                      "Counts the batches for `reitos runs`, and notes those that no step has used yet.")


@adapter.on_import(LOADERS)
def _follow_batches(module: Any) -> None:
    STEPS.observe_lookup(module._BaseDataLoaderIter, "__init__", loader_steps.note_iterator)
    STEPS.observe(module._SingleProcessDataLoaderIter, "_next_index", after=loader_steps.note_indices)
    for kind in module._SingleProcessDataLoaderIter, module._MultiProcessingDataLoaderIter:
        STEPS.observe_lookup(kind, "_next_data", loader_steps.note_request)


adapter.needs(worker_signals.MODULE, "_worker_loop", "signal_handling._set_worker_signal_handlers")
SIGNALS = adapter.patch("torch.utils.data._utils.worker._worker_loop, "
                        "signal_handling._set_worker_signal_handlers",
                        "Keeps a loader's workers alive after SIGTERM or SIGINT, until the savepoint.")
adapter.on_import(worker_signals.MODULE)(lambda module: worker_signals.install(SIGNALS, module))

RANKS = adapter.patch("torch.multiprocessing.spawn, start_processes, torch.distributed.launcher.elastic_launch",
                      "Takes a savepoint before and after the ranks run, and makes each a run.")
adapter.on_import("torch.multiprocessing")(lambda package: launchers.follow_torch(RANKS, package))
adapter.on_import("torch.distributed.launcher.api")(lambda api: launchers.follow_elastic(RANKS, api))

adapter.trimmed(f"{LOADERS}.DataLoader")(workers.loader_attributes)
adapter.resource(stored_reason("unsaved-loader-iterator"), f"{LOADERS}._BaseDataLoaderIter")
adapter.attributes(f"{LOADERS}._SingleProcessDataLoaderIter")(
    lambda iterator: instance_dict(iterator) | loader_steps.describe(iterator))
adapter.reducer(f"{LOADERS}._MultiProcessingDataLoaderIter")(loader_iterators.reduce_with_workers)
adapter.trimmed("torch.utils.tensorboard.writer.SummaryWriter")(workers.summary_writer_attributes)

# The first two are saved as options. Each new optimizer sets the others again on its class.
adapter.process_state("torch._GLOBAL_DEVICE_CONTEXT", "torch._tensor_str.PRINT_OPTS", "torch.optim.*.step",
                      "torch.optim.*._init_group", "torch.optim.*._fused_*")

adapter.handler("torch.Tensor")(lambda save, v: save.torch.tensor(v))
adapter.handler("torch.storage.UntypedStorage")(lambda save, v: save.torch.storage(v))
adapter.handler("torch.storage.TypedStorage")(lambda save, v: save.torch.typed_storage(v))
adapter.handler("torch._C.Generator")(lambda save, v: save.torch.generator(v))
adapter.handler("torch.optim.optimizer.Optimizer")(lambda save, v: save.torch.optimizer(v))
adapter.reducer("torch.Stream")(device_handles.reduce_stream)
adapter.reducer("torch.Event", "torch._C._CudaEventBase", "torch._C._XpuEventBase")(device_handles.reduce_event)
adapter.reducer("torch.cuda.graphs.CUDAGraph", "torch.xpu.graphs.XPUGraph")(device_handles.refuse_graph)
adapter.reducer("torch._C._CudaDeviceProperties", "torch._C._XpuDeviceProperties")(
    device_handles.reduce_properties)

adapter.reducer("torch.library.Library")(operators.reduce_library)
adapter.reducer(f"{operators.__name__}.Record")(operators.reduce_record)
adapter.reducer(f"{operators.CUSTOM_OPS}.CustomOpDef")(operators.reduce_custom)
adapter.reducer("torch._ops.OpOverloadPacket")(operators.reduce_packet)
adapter.reducer("torch._ops.OpOverload")(operators.reduce_overload)
adapter.library_state("operators", operators.restore)(operators.capture)

REGISTRATIONS = adapter.patch("torch.library.Library",
                              "Records operators and kernels, which only the native dispatcher remembers.")

FIELD_RULES = {
    "FileWriter": OPAQUE,
    "_TorchDynamoContext": OPAQUE,
    "DataLoader": FieldRule(ignored=("_iterator",)),
    "Optimizer": FieldRule(ignored=("step",), traces_of_use=("step",)),
    "Module": FieldRule(traces_of_use=("training",)),
    "_NormBase": FieldRule(traces_of_use=("_buffers",)),  # running statistics, if eval() was not called first
    "Tensor": FieldRule(traces_of_use=("grad",)),
    "Parameter": FieldRule(only=("requires_grad",)),
}


@adapter.on_import("torch")
def record_registrations(torch: Any) -> None:
    operators.record_calls(REGISTRATIONS, torch.library.Library)


adapter.needs(recurrent_dropout.MODULE, "RNNBase._init_flat_weights")
RECURRENT = adapter.patch("torch.nn.RNNBase._init_flat_weights",
                          "Notices a recurrent layer with dropout on a GPU, whose random state is not saved.")


@adapter.on_import(recurrent_dropout.MODULE)
def notice_recurrent_layers(module: Any) -> None:
    RECURRENT.observe(module.RNNBase, "_init_flat_weights",
                      after=lambda _, layer: recurrent_dropout.check_layer(layer))


@adapter.completion(f"{DYNAMO}.OptimizedModule")
def complete_compiled_module(v: Any, reduced: Any) -> Any:
    """torch.compile() builds a module by calling its context, which sets more than the constructor does."""
    if "get_compiler_config" in vars(v) and len(reduced) == 2:
        return type(v.dynamo_ctx).__call__, (v.dynamo_ctx, v._orig_mod)
    return reduced


@adapter.completion(f"{DYNAMO}.OptimizeContext")
def complete_context(v: Any, reduced: Any) -> Any:
    """Its reducer passes none of torch.compile()'s options to the constructor, which acts on them."""
    if len(reduced) != 3:
        return reduced
    held, accepted = vars(v), inspect.signature(type(v)).parameters
    options = {keyword: held[name] for name, keyword in CONTEXT_OPTIONS.items()
               if name in held and keyword in accepted}
    hooks = {"_hooks": v._hooks} if "_hooks" in held else {}
    return functools.partial(reduced[0], **options), reduced[1], {**reduced[2], **hooks}


# ---- settings: parts of the ambient state ----


def capture_cuda_random() -> Any:
    torch = loaded("torch")
    return torch and cuda_random.capture_states(torch.cuda)


def restore_cuda_random(states: Any) -> None:
    cuda_random.restore_states(importlib.import_module("torch").cuda, states)


def capture_cudnn_dropout() -> bool | None:
    """Returns True if the process may have a dropout state, which is not saved."""
    if recurrent_dropout.may_be_seeded() and recurrent_dropout.is_cudnn_in_use():
        return True
    return None


def restore_cudnn_dropout(_: bool) -> str:
    """Returns the notice that the state is lost."""
    return message("cudnn-dropout-reset")


def capture_cuda_seeds() -> Any:
    torch = loaded("torch")
    return torch and cuda_random.capture_pending(torch.cuda) or None


def restore_cuda_seeds(calls: Any) -> None:
    cuda_random.restore_pending(importlib.import_module("torch").cuda, calls)


def capture_xpu_random() -> Any:
    xpu = loaded("torch.xpu")
    if not xpu or not xpu._is_compiled():  # torch.manual_seed() queues a seed in any build
        return None
    return cuda_random.capture_states(xpu), cuda_random.capture_pending(xpu)


def restore_xpu_random(saved: Any) -> None:
    xpu, (states, calls) = importlib.import_module("torch.xpu"), saved
    cuda_random.restore_states(xpu, states)
    cuda_random.restore_pending(xpu, calls)


def capture_torch_options() -> Any:
    torch = loaded("torch")
    return torch and torch_options.capture(torch)


def restore_torch_options(values: dict[str, Any]) -> str | None:
    return torch_options.restore(importlib.import_module("torch"), values)
