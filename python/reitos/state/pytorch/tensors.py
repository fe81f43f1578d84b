"""PyTorch's objects: how they are saved and made again. Nothing here loads torch where it is not in use.

A tensor is a window onto a storage, and storages share memory with NumPy arrays. So each storage is saved as
an array of bytes, once, and large ones are watched, compared and mapped as other arrays are. What is on a
device is read through device_memory.py.

A tensor with an autograd graph is saved by value (autograd.py). The encoder writes the same records by itself
for most tensors of a data set (simple_tensors.py), so a new property must be added in both places.
"""

import contextlib
import functools
import re
import sys
import weakref
from io import open  # the notebook may wrap the builtin one
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import cell_content, slots_of
from reitos.state.common.saved_as import AS_ALIAS, AS_GLOBAL, AS_REDUCE, Memory, make
from reitos.state.pytorch import autograd, cuda_random, device_memory, displaced, pinned_memory, wrapper_tensors
from reitos.state.pytorch.tensor_bytes import from_raw, raw
from reitos.wording.stored_reasons import stored_reason

FILE_MAP = re.compile(r"(\w+)-(\w+) ...s \S+ \S+ \d+ +(?!/dev/shm/torch_|/dev/zero)/")

restored = weakref.WeakValueDictionary()  # arrays that storages were made from, by address


def storage_of(t):
    return t.untyped_storage() if hasattr(t, "untyped_storage") else t._storage()  # torch 1


def base_of(t: Any) -> Any:
    """Returns the tensor whose storage a view shows, or None.

    PyTorch keeps `_base` when either of the two gets another storage, as through set_() or `.data`. The values
    of a sparse tensor have a base without any storage.
    """
    base = t._base
    if base is not None and base.layout is t.layout and storage_of(base)._cdata == storage_of(t)._cdata:
        return base
    return None


def device_of(storage):
    """None: the host."""
    return None if storage.device.type == "cpu" else str(storage.device)


# ---- saving ----


class Tensors:
    """Handlers of one save, as reitos.state.objects.save has them."""

    def __init__(self, copier):
        import torch
        self.torch = torch
        self.plain = torch.Tensor, torch.nn.Parameter
        self.creation = getattr(torch._C._autograd, "_get_creation_meta", None)
        self.storages = {}  # by id: the one Python object that stands for it, and its bytes
        self.memories = {}
        self.copier = copier
        self.may_be_pinned = pinned_memory.in_use()

    def tensor(self, v):
        with self.torch._C.DisableTorchFunction():  # it is the notebook's, where a class has its own
            graph = autograd.graph_status(v)
            if graph == autograd.LIVE:
                autograd.saved_live[id(v)] = v
            if v.layout is not self.torch.strided or v.is_quantized or v.is_nested:
                return self.unusual(v, graph)
            tp = type(v)
            if tp not in self.plain and wrapper_tensors.is_wrapper(v):
                return self.wrapper(v, graph)
            if tp not in self.plain and slots_of(tp):
                raise Unsaveable(stored_reason("unsaved-tensor-slots", kind=tp.__qualname__))
            if device_of(storage_of(v)) == "meta" and not v.is_meta:
                raise Unsaveable(stored_reason("unsaved-tensor-without-data", kind=tp.__name__))
            cls = tp if tp is not self.torch.Tensor else None
            return make("tensor", (*self.window(v, graph), cls), self.state(v, graph))

    def wrapper(self, v, graph):
        function, args, *own_state = wrapper_tensors.reduce(v)
        if any(part is not None for part in own_state):
            return AS_REDUCE, (function, args, *own_state)
        state = self.state(v, graph) or {}
        if function is not wrapper_tensors.unflatten:
            state.pop("__dict__", None)
        if v.requires_grad and graph:  # the constructor may have made a leaf of it
            state = {"requires_grad": False, **state}
        return AS_REDUCE, (function, args, state or None, None, None, fill_tensor)

    def window(self, v, graph):
        """What it shows, and how. A view that autograd knows is made as one: writing to it later on tells
        the other."""
        parts = v.dtype, tuple(v.size()), v.stride(), v.storage_offset()
        flags = v.is_conj(), v.is_neg(), v.is_inference()
        flags = flags if any(flags) else None
        if not graph and base_of(v) is not None:
            return v._base, *parts, flags, int(self.creation(v)) if self.creation else None
        return self.canonical(storage_of(v)), *parts, flags, None

    def state(self, v, graph):
        retains = graph and v.retains_grad
        found = {"graph": graph, "grad_fn": graph and autograd.node_name(v), "retains_grad": retains or None,
                 "requires_grad": v.requires_grad and not graph or None,
                 "grad": v.grad if retains or not graph else None, "names": self.names(v),
                 "_backward_hooks": v._backward_hooks, "__dict__": vars(v) or None,
                 "_post_accumulate_grad_hooks": getattr(v, "_post_accumulate_grad_hooks", None)}
        displaced.follow(found["grad"], v)
        return {k: x for k, x in found.items() if x is not None} or None

    def part(self, x):
        """Of an unusual tensor; some count as views of the whole."""
        if type(x) is tuple:
            return tuple(map(self.part, x))
        return x.detach() if isinstance(x, self.torch.Tensor) else x

    @staticmethod
    def names(v):
        return v.names if hasattr(v, "has_names") and v.has_names() else None

    def unusual(self, v, graph):
        """Sparse, quantized, nested: made of others, as torch itself says."""
        if type(v) is not self.torch.Tensor:
            raise Unsaveable(stored_reason("unsaved-tensor-layout", kind=type(v).__name__))
        function, args = (v.detach() if graph else v)._reduce_ex_internal(4)
        args = tuple(map(self.part, args))
        state = self.state(v, graph) or {}
        if v.layout is self.torch.sparse_coo and v.is_coalesced():
            state = {"coalesced": True, **state}
        return AS_REDUCE, (function, args, state, None, None, fill_tensor)

    def canonical(self, storage):
        return self.storages.setdefault(storage._cdata, storage)

    def storage(self, s):
        known, device = self.canonical(s), device_of(s)
        args = (self.memory(known, device), device or displaced.home_device(known),
                device is None and known.is_shared())
        pinned = self.pinned(known)
        how = make("storage", (*args, pinned) if pinned else args)
        return how if known is s else (AS_ALIAS, known, how)

    def pinned(self, s):
        return pinned_memory.status(s, self.may_be_pinned) if device_of(s) is None else None

    def typed_storage(self, s):
        return AS_REDUCE, (typed_storage, (self.canonical(s._untyped_storage if hasattr(s, "_untyped_storage")
                                                          else s._storage), s.dtype))

    def memory_of(self, v):
        s = self.canonical(storage_of(v))
        if self.pinned(s):
            pinned_memory.mark_aliased(s)
        return self.memory(s, device_of(s))

    @functools.cached_property
    def array(self):
        """What makes an array that shows memory."""
        try:
            import numpy  # torch has loaded it, if it is there

            from reitos import _state
        except ImportError:
            return Memory
        byte = numpy.dtype("u1")
        return lambda *memory: _state.memory(*memory, byte)

    def memory(self, s, device):
        """An array of its bytes; None if there are none."""
        if s._cdata not in self.memories and s.nbytes() and device != "meta":
            self.memories[s._cdata] = self.host_array(s) if device is None else self.device_array(s, device)
        return self.memories.get(s._cdata)

    def host_array(self, s):
        if self.pinned(s):
            pinned_memory.require_intact(s)
        return self.array(s.data_ptr(), s.nbytes(), s, self.foreign(s))

    def device_array(self, s, device):
        from reitos import _state
        if device_memory.is_streamed(s):
            return _state.device_array(self.copier.buffer(s, device), sys.modules["numpy"].dtype("u1"))
        mirror = self.copier.mirror(s, device)
        return self.array(mirror.data_ptr(), mirror.nbytes(), mirror, True)  # rewritten, so it is hashed

    def foreign(self, s):
        """May others than this process's code write to it?"""
        if self.pinned(s):
            return True
        if (hasattr(s, "resizable") and s.resizable()) or s.data_ptr() in restored:
            return False
        if any(low <= s.data_ptr() < high for low, high in self.file_maps):
            raise Unsaveable(stored_reason("unsaved-memory-map"))
        return True

    @functools.cached_property
    def file_maps(self):
        """(from, to) of memory where a write is one to a file."""
        with open("/proc/self/maps") as f:
            return [(int(m[1], 16), int(m[2], 16)) for m in map(FILE_MAP.match, f) if m]

    def generator(self, g):
        if g is self.torch.default_generator:
            return AS_GLOBAL, "torch", "default_generator"
        state = cuda_random.read_state(g) if g.device.type == "cuda" else raw(g.get_state())
        return make("generator", (str(g.device), state))

    def optimizer(self, v):
        """Its reducer leaves out what others have set, like schedulers."""
        displaced.follow_parameters(v)
        return make("optimizer", (type(v),), vars(v))


# ---- restoring ----


def make_storage(memory, device, shared, pinned=None):
    import torch
    if displaced.is_host_only and device != "meta":
        device = shared = pinned = None
    if memory is None:
        if device == "meta":
            return torch.UntypedStorage(0, device=device)  # it grows with the tensors that use it
        empty = torch.UntypedStorage(0)
        return empty if device is None else displaced.place(empty, device)
    made = storage_of(torch.frombuffer(memory, dtype=torch.uint8) if type(memory) is bytearray
                      else torch.from_numpy(memory))
    if shared:
        made.share_memory_()
    else:
        restored[made.data_ptr()] = made if type(memory) is bytearray else memory
    if pinned:
        return pinned_memory.restore(made, pinned)
    return made if device is None else displaced.place(made, device)


def typed_storage(storage, dtype):
    import torch
    if hasattr(torch.Tensor, "untyped_storage"):
        return torch.storage.TypedStorage(wrap_storage=storage, dtype=dtype, _internal=True)
    return torch.storage.TypedStorage(wrap_storage=storage, dtype=dtype)


def seen_as(base, dtype):
    """All memory of a tensor, for a view of another type."""
    import torch
    if base.dtype == dtype:
        return base
    if base.is_complex() and not dtype.is_complex:
        return torch.view_as_real(base.conj() if base.is_conj() else base)
    size = storage_of(base).nbytes() // base.element_size()
    if dtype.is_complex and not base.is_complex():
        return torch.view_as_complex(base.as_strided((size // 2, 2), (2, 1), 0))
    wide = max(1, torch.empty(0, dtype=dtype).element_size() // base.element_size())
    return base.as_strided((size // wide * wide,), (1,), 0).view(dtype)


def make_tensor(of, dtype, size, stride, offset, flags, creation, cls):
    import torch
    conj, neg, inference = flags or (False, False, False)
    with torch._C.DisableTorchFunction():
        if isinstance(of, torch.Tensor):
            with torch.set_grad_enabled(not of.requires_grad):
                v = seen_as(of, dtype).as_strided(size, stride, offset)
            if creation is not None:
                torch._C._autograd._set_creation_meta(v, torch._C._autograd.CreationMeta(creation))
        else:
            with torch.inference_mode() if inference else contextlib.nullcontext():
                v = torch.empty(0, dtype=dtype, device=of.device).set_(of, offset, size, stride)
        if v.is_conj() != conj:
            torch._C._set_conj(v, conj)
        if v.is_neg() != neg:
            torch._C._set_neg(v, neg)
        if cls is None:
            return v
        return v.as_subclass(cls) if v._is_view() else torch.Tensor._make_subclass(cls, v)


def fill_tensor(v, state):
    import torch
    with torch._C.DisableTorchFunction(), torch.no_grad():
        for name, value in state.items():
            if name == "__dict__":
                vars(v).update(value)
            elif name == "graph":
                autograd.attach_lost_graph(v, value, state.get("grad_fn", autograd.UNNAMED))
            elif name == "retains_grad":
                v.retain_grad()
            elif name == "grad" and value.device != v.device:
                displaced.set_gradient(v, value)
            elif name == "coalesced":
                v._coalesced_(value)
            elif name != "grad_fn":
                setattr(v, name, value)


def make_generator(device, state):
    import torch
    if displaced.is_host_only and device != "cpu":
        return None  # its failure would cost all local variables
    g = torch.Generator(device)
    g.set_state(from_raw(state))
    return g


def make_optimizer(cls):
    return object.__new__(cls)


def fill_optimizer(v, state):
    vars(v).update(state)
    if "_optimizer_step_pre_hooks" not in state and "defaults" not in state:
        return  # only of its class, around another one
    prepare_class = getattr(v, "_patch_step_function", None) or v._hook_for_profile  # torch 1
    prepare_class()
    hooked = type(v).step  # calls the step hooks. A scheduler's wrapper held it, and it was saved by name
    for cell in getattr(state.get("step"), "__closure__", None) or ():
        if any(held is getattr(hooked, "__wrapped__", hooked) for held in cell_content(cell)):
            cell.cell_contents = hooked
