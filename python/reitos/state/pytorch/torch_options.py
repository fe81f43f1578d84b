"""PyTorch's process-wide options, as plain data. Reading them never needs a CUDA context."""

from __future__ import annotations

import operator
import os
import sys
from collections.abc import Callable
from typing import Any

from reitos.resources import gate
from reitos.state.common.errors import capture_setting
from reitos.wording.messages import message

Option = tuple[Callable[[Any], Any], Callable[[Any, Any], object]]  # read(torch), write(torch, value)

CPUS = os.cpu_count()
PRINT_OPTIONS = "precision", "threshold", "edgeitems", "linewidth", "sci_mode"
FP32_SCOPES = [("generic", "all"),
               *((backend, op) for backend in ("cuda", "mkldnn") for op in ("all", "matmul", "conv", "rnn"))]
# PyTorch refuses to read these once fp32_precision contradicts them. The "fp32" options then hold the state.
LEGACY_TF32 = "precision", "cudnn allow_tf32"
# The options that `with` blocks set, and their defaults.
SCOPED = {"gradients": True, "autocast cpu enabled": False, "autocast cuda enabled": False,
          "autocast nesting": 0, "current stream": None}

last_device = 0
has_streams = False


def attribute(owner: str, name: str) -> Option:
    find_owner = operator.attrgetter(owner)
    return operator.attrgetter(f"{owner}.{name}"), lambda torch, value: setattr(find_owner(torch), name, value)


def functions(getter: str, setter: str) -> Option:
    find_getter, find_setter = operator.attrgetter(getter), operator.attrgetter(setter)
    return lambda torch: find_getter(torch)(), lambda torch, value: find_setter(torch)(value)


def fp32_precision(backend: str, op: str) -> Option:
    def call(function: Any, *value: str) -> Any:
        try:
            return function(backend, op, *value, raw=True)  # a scope that inherits keeps inheriting
        except TypeError:  # older versions expose only the effective value
            return function(backend, op, *value)

    return (lambda torch: call(torch._C._get_fp32_precision_getter),
            lambda torch, value: call(torch._C._set_fp32_precision_setter, value))


def reduced_precision(dtype: str) -> Option:
    name = f"allow_{dtype}_reduced_precision_reduction"  # the public getter omits the split-K half
    return lambda torch: getattr(torch._C, f"_get_cublas_{name}")(), attribute("backends.cuda.matmul", name)[1]


def default_device(torch: Any) -> str:
    """torch.get_default_device() creates a tensor, which initializes CUDA."""
    holder = torch._GLOBAL_DEVICE_CONTEXT
    return str(getattr(getattr(holder, "device_context", holder), "device", "cpu"))


def current_device(torch: Any) -> int:
    """The query may block while the GPU is released, and the device cannot change during that time."""
    global last_device
    if torch.cuda.is_initialized() and not gate.released():
        with gate.copying_state():
            last_device = torch.cuda.current_device()
    return last_device


def set_current_device(torch: Any, device: int) -> None:
    """Creates a context, as it did in the saved process."""
    global last_device
    torch.cuda.set_device(device)
    last_device = device


def current_stream(torch: Any) -> int | None:
    """Its ID on the current device; None for the default stream. PyTorch's first query needs a context."""
    global has_streams
    if not torch.cuda.is_initialized():
        return None
    with gate.copying_state():
        has_streams = has_streams or (not gate.released() and torch._C._cuda_hasPrimaryContext(last_device))
        return has_streams and torch._C._cuda_getCurrentStream(last_device)[0] or None


def set_current_stream(torch: Any, stream_id: int | None) -> None:
    from reitos.state.pytorch import stream_pool
    torch.cuda.set_stream(stream_pool.find(torch.device("cuda", last_device), stream_id or 0))


def autocast(device: str) -> dict[str, Option]:
    """Before PyTorch 2.4 there is no get_autocast_dtype(), and is_autocast_enabled() takes no device."""
    return {"dtype": (lambda t: str(t.get_autocast_dtype(device))[6:],
                      lambda t, v: t.set_autocast_dtype(device, getattr(t, v))),
            "enabled": (lambda t: t.get_autocast_dtype and t.is_autocast_enabled(device),
                        lambda t, v: t.set_autocast_enabled(device, v))}


def autocast_nesting(torch: Any) -> int:
    torch.autocast_increment_nesting()
    return int(torch.autocast_decrement_nesting())


def set_autocast_nesting(torch: Any, depth: int) -> None:
    missing = depth - autocast_nesting(torch)
    for _ in range(abs(missing)):
        torch.autocast_increment_nesting() if missing > 0 else torch.autocast_decrement_nesting()


# The keys are stored in images. Options are written in this order: LEGACY_TF32 overwrites "fp32" options.
OPTIONS: dict[str, Option] = {
    "dtype": (lambda t: str(t.get_default_dtype())[6:], lambda t, v: t.set_default_dtype(getattr(t, v))),
    "device": (default_device, lambda t, v: t.set_default_device(v)),
    "current device": (current_device, set_current_device),
    "current stream": (current_stream, set_current_stream),
    "gradients": functions("is_grad_enabled", "set_grad_enabled"),
    "anomalies": functions("is_anomaly_enabled", "autograd.set_detect_anomaly"),
    "deterministic": functions("get_deterministic_debug_mode", "set_deterministic_debug_mode"),
    "precision": functions("get_float32_matmul_precision", "set_float32_matmul_precision"),
    "threads": (lambda t: [t.get_num_threads(), CPUS],  # applies only to a machine of the same size
                lambda t, v: v[1] == CPUS and t.set_num_threads(v[0])),
    "print": (lambda t: {name: getattr(t._tensor_str.PRINT_OPTS, name) for name in PRINT_OPTIONS},
              lambda t, v: t.set_printoptions(**v)),
    "next hook": attribute("utils.hooks.RemovableHandle", "next_id"),  # or a new hook replaces a restored one
    **{f"cudnn {name}": attribute("backends.cudnn", name) for name in (
        "enabled", "benchmark", "benchmark_limit", "deterministic", "allow_tf32", "depthwise_kernel")},
    **{f"mkldnn {name}": attribute("backends.mkldnn", name) for name in ("enabled", "deterministic")},
    **{f"fp32 {backend} {op}": fp32_precision(backend, op) for backend, op in FP32_SCOPES},
    **{f"{dtype} reduction": reduced_precision(dtype) for dtype in ("fp16", "bf16")},
    "fp16 accumulation": attribute("backends.cuda.matmul", "allow_fp16_accumulation"),
    **{f"{name} attention": functions(f"backends.cuda.{name}_sdp_enabled", f"backends.cuda.enable_{name}_sdp")
       for name in ("flash", "mem_efficient", "math", "cudnn")},
    "attention reduction": functions("backends.cuda.fp16_bf16_reduction_math_sdp_allowed",
                                     "backends.cuda.allow_fp16_bf16_reduction_math_sdp"),
    "attention fast path": functions("backends.mha.get_fastpath_enabled", "backends.mha.set_fastpath_enabled"),
    **{f"autocast {device} {name}": option for device in ("cpu", "cuda", "mps", "xpu")
       for name, option in autocast(device).items()},
    "autocast cache": functions("is_autocast_cache_enabled", "set_autocast_cache_enabled"),
    "autocast nesting": (autocast_nesting, set_autocast_nesting),
    "quantized engine": attribute("backends.quantized", "engine"),
}


def read_option(torch: Any, name: str) -> Any:
    """None if this version of PyTorch lacks the option, or a newer option supersedes it."""
    try:
        return OPTIONS[name][0](torch)
    except AttributeError:
        return None
    except RuntimeError:
        if name in LEGACY_TF32:
            return None
        raise


def capture(torch: Any) -> dict[str, Any]:
    return {name: value for name in OPTIONS
            if (value := capture_setting(f"torch {name}", read_option, torch, name)) is not None}


def capture_scoped() -> dict[str, Any]:
    present = capture(sys.modules["torch"]) if "torch" in sys.modules else {}
    return {name: present.get(name, default) for name, default in SCOPED.items()}


def restore(torch: Any, values: dict[str, Any]) -> str | None:
    """Sets the options that differ. Returns a notice that names those that failed."""
    failed, values = [], {"current stream": None, **values}
    for name, (_, write) in OPTIONS.items():
        try:
            if name in values and read_option(torch, name) != values[name]:
                write(torch, values[name])
        except Exception as error:
            cause = str(error).partition("\n")[0]
            failed.append(f"{name} = {values[name]} ({cause})")
    return message("torch-options-lost", options=", ".join(failed)) if failed else None
