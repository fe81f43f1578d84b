"""PyTorch storages that belong on a GPU, and were restored to the host because it was absent or full.

Saves record their home device, so a later restore returns them to it. Those of a full GPU also return in this
process: move_home() gives their tensors new storages, and keeps each tensor's identity.
"""

from __future__ import annotations

import contextlib
import gc
import os
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from reitos.resources import gate
from reitos.state.common import reach
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.pytorch import device_memory, wrapper_tensors
from reitos.wording.messages import message

if TYPE_CHECKING:
    from torch import Tensor, UntypedStorage
    from torch.multiprocessing.reductions import StorageWeakRef
    from torch.optim import Optimizer

SEARCH_MAX = 200_000  # objects that are searched for tensors before a cell


@dataclass
class Home:
    source: StorageWeakRef  # of the host storage; it keeps the key unique
    device: str
    is_full: bool  # otherwise this process cannot use the device
    was_denied: bool = False  # its lease, for example by a quota


_homes: dict[int, Home] = {}  # by the storage's _cdata
_notes: set[str] = set()
_full_devices: set[str] | None = None  # inside overflowing()
_may_queue = True
is_host_only = False  # this process only reads values, as an export does, so it restores nothing to a device


def take_notes() -> list[str]:
    found = sorted(_notes)
    _notes.clear()
    return found


def home_device(storage: UntypedStorage) -> str | None:
    if home := _homes.get(storage._cdata):
        return home.device
    return None


def home_of(value: object) -> str | None:
    """The GPU of a tensor that is on the host instead."""
    if home := _homes.get(_key_of(value)):
        return home.device
    return None


def exist() -> bool:
    return any(not home.source.expired() for home in _homes.values())


def waiting() -> list[UntypedStorage]:
    """The storages whose GPU was full."""
    found = (sys.modules["torch"].UntypedStorage._new_with_weak_ptr(key)
             for key, home in _homes.items() if home.is_full)
    return [storage for storage in found if storage is not None]


# ---- restoring ----


@contextlib.contextmanager
def overflowing(allowed: bool, may_queue: bool) -> Iterator[None]:
    """Lets place() leave on the host what does not fit. The caller reports what is waiting().

    may_queue: under the gate, it first waits for the running cells of other kernels.
    """
    global _full_devices, _may_queue
    before = _full_devices, _may_queue
    if allowed and _keeps_device():
        _full_devices, _may_queue = set(), may_queue
    try:
        yield
    finally:
        _full_devices, _may_queue = before


def _keeps_device() -> bool:
    return os.environ.get("REITOS_KEEP_DEVICE") != "off"


def _displace(host: UntypedStorage, device: str, is_full: bool) -> UntypedStorage:
    _homes[host._cdata] = Home(device_memory.weak_reference(host), device, is_full)
    return host


def _without_device(host: UntypedStorage, device: str, cause: str) -> UntypedStorage:
    if not _keeps_device():
        _notes.add(message("tensors-stay-on-cpu", device=device, why=cause))
        return host
    if os.environ.get("REITOS_KEEP_DEVICE") == "on":  # the on-demand server's setting
        _notes.add(message("tensors-await-request", device=device))
    else:
        _notes.add(message("tensors-await-device", device=device, why=cause))
    _displace(host, device, is_full=False)
    _homes[host._cdata].was_denied = "busy or unavailable" in cause
    return host


def _allocate(size: int, device: str) -> UntypedStorage:
    queueing = contextlib.nullcontext() if _may_queue else gate.without_queueing()
    try:
        with queueing:
            return sys.modules["torch"].UntypedStorage(size, device=device)
    except RuntimeError as error:
        if "out of memory" in str(error):  # a context that does not fit is no OutOfMemoryError
            raise MemoryError(f"{device} is out of memory") from None
        raise


def place(host: UntypedStorage, device: str) -> UntypedStorage:
    """A storage on `device` with the contents of `host`, or else `host` itself.

    Under the gate this waits for a lease. Outside overflowing(), a full device raises MemoryError.
    """
    from reitos.resources import pool_cuda
    torch = sys.modules["torch"]
    if device.startswith("cuda") and not torch.cuda.is_initialized() and pool_cuda.must_not_start():
        return _without_device(host, device, "no GPU of the pool is attached")
    if _full_devices and device in _full_devices:
        return _displace(host, device, is_full=True)
    try:
        with gate.copying_state():
            storage = _allocate(host.nbytes(), device)
    except MemoryError:
        if _full_devices is None:
            raise
        _full_devices.add(device)
        return _displace(host, device, is_full=True)
    except (RuntimeError, AssertionError) as error:  # a CPU build of torch asserts
        cause = str(error).partition("\n")[0]
        return _without_device(host, device, f"the device is unavailable ({cause})")
    device_memory.upload(host, storage)
    return storage


# ---- tensors that were computed on the host ----


def _is_strided(tensor: Tensor) -> bool:
    return tensor.layout is sys.modules["torch"].strided and not tensor.is_quantized and not tensor.is_nested


def _is_wrapper(tensor: Tensor) -> bool:
    return _is_strided(tensor) and wrapper_tensors.is_wrapper(tensor)


def _is_dense(tensor: Tensor) -> bool:
    return _is_strided(tensor) and not wrapper_tensors.is_wrapper(tensor)


def _components(tensor: Tensor) -> list[Tensor]:
    """The values and indices of a sparse tensor. Any other tensor is its own."""
    torch = sys.modules["torch"]
    if tensor.is_sparse:
        return [tensor._values(), tensor._indices()]
    if tensor.layout in (torch.sparse_csr, torch.sparse_bsr):
        return [tensor.values(), tensor.crow_indices(), tensor.col_indices()]
    if tensor.layout in (torch.sparse_csc, torch.sparse_bsc):
        return [tensor.values(), tensor.ccol_indices(), tensor.row_indices()]
    return [tensor]


def _key_of(value: object) -> int:
    """That of the storage of its values; 0 unless it is a dense or sparse tensor on the host."""
    torch = sys.modules["torch"]
    if not issubclass(type(value), torch.Tensor):
        return 0
    tensor: Tensor = value
    with torch._C.DisableTorchFunction():
        if _is_wrapper(tensor):  # it counts as the first of its tensors that is displaced
            keys = map(_key_of, wrapper_tensors.inner_tensors(tensor))
            return next((key for key in keys if key in _homes), 0)
        tensor = _components(tensor)[0]
        if _is_dense(tensor) and tensor.is_cpu and torch._C._has_storage(tensor):
            return int(tensor.untyped_storage()._cdata)
    return 0


def follow(tensor: Tensor, owner: Tensor) -> None:
    """Gives a tensor the home of `owner`, which cannot work with it across devices."""
    if _homes and (home := _homes.get(_key_of(owner))) and _key_of(tensor) and _is_dense(tensor):
        _displace(tensor.untyped_storage(), home.device, home.is_full)


def set_gradient(tensor: Tensor, gradient: Tensor) -> None:
    """For a gradient on another device, which PyTorch refuses to assign."""
    if not _is_waiting(gradient):
        tensor.grad = gradient.to(tensor.device)
        return
    data = tensor.data
    tensor.data = gradient.data.to(tensor.dtype)
    tensor.grad = gradient
    tensor.data = data


def follow_parameters(optimizer: Optimizer) -> None:
    """Places the state as Optimizer.load_state_dict() would."""
    if not _homes:
        return
    states = vars(optimizer).get("state", {})
    for group in vars(optimizer).get("param_groups", ()):
        counts_on_device = group.get("fused") or group.get("capturable")
        for parameter in group["params"]:
            for name, value in states.get(parameter, {}).items():
                # Restored storages are not resizable.
                is_new = _key_of(value) and _is_dense(value) and value.untyped_storage().resizable()
                if is_new and (name != "step" or counts_on_device):
                    follow(value, parameter)


# ---- returning to a GPU that was full ----


@contextlib.contextmanager
def retrying_denied() -> Iterator[None]:
    """Counts the storages whose lease was denied as waiting."""
    denied = [home for home in _homes.values() if home.was_denied]
    for home in denied:
        home.is_full = True
    try:
        yield
    finally:
        for home in denied:
            home.is_full = False


def _is_waiting(value: object) -> bool:
    home = _homes.get(_key_of(value))
    return home is not None and home.is_full


def _with_hidden(tensor: Tensor) -> Iterator[Tensor]:
    """A tensor, and those that it holds out of the garbage collector's sight."""
    yield tensor
    if tensor._base is not None:
        yield from _with_hidden(tensor._base)
    if (tensor.is_leaf or tensor.retains_grad) and tensor.grad is not None:
        follow(tensor.grad, tensor)
        yield from _with_hidden(tensor.grad)


def holds_displaced(values: Iterable[object], namespace: dict[str, object],
                    only_waiting: bool = False) -> bool | None:
    """Whether code that uses only `values` can reach such a tensor. None: there is too much to search."""
    if not _homes:
        return False

    def parts_of(value: object) -> Iterator[object]:
        is_main_code = callable(value) and getattr(value, "__module__", None) in MAIN_MODULES
        return filter(gc.is_tracked, gc.get_referents(value) if is_main_code else reach.data_in(value))

    traversal = reach.Traversal(parts_of, SEARCH_MAX)
    traversal.seen[id(namespace)] = namespace
    for value in traversal.visit(*values):
        if home_of(value) and (not only_waiting or _is_waiting(value)):
            return True
    return False if traversal.is_complete else None


def _find_waiting_tensors(namespace: dict[str, object]) -> list[Tensor]:
    """Only those that a container holds. The tensor behind a NumPy array must keep its memory."""
    torch, found = sys.modules["torch"], {}
    for holder in namespace, *gc.get_objects():
        if issubclass(type(holder), torch.optim.Optimizer):
            follow_parameters(holder)
        for value in gc.get_referents(holder):
            if issubclass(type(value), torch.Tensor):
                found.update({id(tensor): tensor for tensor in _with_hidden(value)})
    return list(filter(_is_waiting, found.values()))


def _rebind(tensor: Tensor, storage: UntypedStorage) -> None:
    torch = sys.modules["torch"]
    with torch.inference_mode(tensor.is_inference()):
        data = torch.empty(0, dtype=tensor.dtype, device=storage.device)
        data.set_(storage, tensor.storage_offset(), tensor.size(), tensor.stride())
        torch._C._set_conj(data, tensor.is_conj())
        torch._C._set_neg(data, tensor.is_neg())
        tensor.data = data


def move_home(namespace: dict[str, object]) -> None:
    """Moves all waiting tensors, or none if they do not fit. Under the gate this waits for a lease."""
    torch = sys.modules["torch"]
    gc.collect()  # variables that a checkout has replaced may still occupy the GPU
    with torch._C.DisableTorchFunction():
        found = _find_waiting_tensors(namespace)
        tensors = list(filter(_is_dense, found))
        hosts = {_key_of(tensor): tensor.untyped_storage() for tensor in tensors}
        keys = {_key_of(part) for tensor in found for part in _components(tensor)}
        wrappers = [(tensor, _homes[_key_of(tensor)].device) for tensor in found if _is_wrapper(tensor)]
        targets = {}
        try:
            for key, host in hosts.items():  # not in gate.copying_state(), whose waits ignore interrupts
                targets[key] = _allocate(host.nbytes(), _homes[key].device)
            sparse = [(tensor, tensor.detach().to(_homes[_key_of(tensor)].device))
                      for tensor in found if not _is_strided(tensor)]
        except (MemoryError, RuntimeError):  # the latter if the lease is denied, or its wait interrupted
            targets.clear()
            torch.cuda.empty_cache()
            return
        for key, host in hosts.items():
            device_memory.upload(host, targets[key], host_is_shared=True)
        for tensor in tensors:
            _rebind(tensor, targets[_key_of(tensor)])
        for tensor, data in sparse:
            tensor.data = data
        for tensor, device in wrappers:
            wrapper_tensors.set_device(tensor, device)
    for key in keys:
        _homes.pop(key, None)
