"""The pairs of NumPy arrays and PyTorch tensors. Their saved bytes are copied into the memory that they have.

Arrays, tensors and storages are windows onto memory, which several may share. So each saved block of memory is
paired with one live block of the same size, and is copied once. A window keeps its identity if it shows the
same part of that block. A saved window without a partner is made over the live block.
"""

from __future__ import annotations

import ctypes
import mmap
import sys
from collections.abc import Iterator
from typing import Any

from reitos.autosave.walk.graph import Call, Make, Node, is_made
from reitos.autosave.walk.pairs import Builder, Mismatch, Pair, Part, attribute_parts
from reitos.state.common.reflection import ABSENT, is_a, is_ndarray
from reitos.state.pytorch import device_memory, tensors
from reitos.wording.messages import message

HOOKS = "_backward_hooks", "_post_accumulate_grad_hooks"


def is_tensor(value: object) -> bool:
    return is_a(value, getattr(sys.modules.get("torch"), "Tensor", ()))


def _address_of(array: Any) -> int:
    return int(array.__array_interface__["data"][0])


def _block_of(window: Any) -> Any:
    """Returns the array, tensor or buffer that has all the memory of an array."""
    while is_ndarray(window) and (is_ndarray(window.base) or is_tensor(window.base)
                                  or is_a(window.base, (bytearray, ctypes.Array, memoryview, mmap.mmap))):
        window = window.base
    return window


def _bytes_of(block: Any) -> Any:
    """Returns an array of bytes over a block on the host, or None if its memory is not contiguous."""
    numpy = sys.modules["numpy"]
    if is_tensor(block):
        block = tensors.storage_of(block)
    if is_a(block, getattr(sys.modules.get("torch"), "UntypedStorage", ())):
        torch = sys.modules["torch"]
        return torch.empty(0, dtype=torch.uint8, device="cpu").set_(block).numpy()
    if not is_ndarray(block):
        return numpy.frombuffer(memoryview(block).cast("B"), "u1")
    if block.dtype.hasobject or not (block.flags.c_contiguous or block.flags.f_contiguous):
        return None
    return block.ravel("K").view("u1")


class Memories:
    """The pairs of blocks on the host. `owners` is SavedState.owners."""

    def __init__(self, owners: dict[int, Node]) -> None:
        self._owners = owners
        self._blocks: dict[int, tuple[Any, Any]] = {}  # by id() of the saved one: the bytes of both
        self._addresses: set[int] = set()  # of the live blocks
        self._written: set[int] = set()
        self.storages: set[int] = set()  # the live ones that have a partner, by their native address

    def pair(self, window: Any, live: Any, address: int) -> bool:
        """Pairs the block of a saved array with a live block. Returns whether `address` then corresponds."""
        block = _block_of(window)
        old, new = self._blocks.get(id(block)) or (_bytes_of(block), _bytes_of(live))
        if old is None or new is None or old.nbytes != new.nbytes or not new.flags.writeable or not new.nbytes:
            return False
        if _address_of(window) - _address_of(old) != address - _address_of(new):
            return False
        if id(block) not in self._blocks:
            if _address_of(new) in self._addresses:
                return False
            self._blocks[id(block)] = old, new
            self._addresses.add(_address_of(new))
        return True

    def write(self, window: Any) -> None:
        """Copies the block of a saved array into its partner, unless that is done."""
        key = id(_block_of(window))
        if key not in self._written:
            self._written.add(key)
            old, new = self._blocks[key]
            new[:] = old

    def place(self, window: Any, builder: Builder) -> Any:
        """Returns a saved array that has no partner: itself, or the same window onto the live block."""
        block = _block_of(window)
        if id(block) in self._owners and id(block) not in self._blocks:
            self._blocks[id(block)] = _bytes_of(block), _bytes_of(builder.value(self._owners[id(block)]))
        if id(block) not in self._blocks:
            return window
        self.write(window)
        old, new = self._blocks[id(block)]
        offset = _address_of(window) - _address_of(old)
        placed = sys.modules["numpy"].ndarray(window.shape, window.dtype, new, offset, window.strides)
        placed.flags.writeable = window.flags.writeable
        return placed


class Array(Pair):
    """A NumPy array."""

    def __init__(self, saved: Any, live: Any, memories: Memories) -> None:
        super().__init__(saved, live)
        self._memories = memories

    def write(self, builder: Builder) -> None:
        self._memories.write(self.saved)
        if not self.saved.flags.writeable:  # the loop may have frozen it
            self.live.flags.writeable = False


def match_array(saved: Any, live: Any, memories: Memories) -> Pair | None:
    if not is_ndarray(live) or saved.dtype != live.dtype:
        return None
    if (saved.shape, saved.strides) != (live.shape, live.strides):
        return None
    if not memories.pair(saved, _block_of(live), _address_of(live)):
        return None
    return Array(saved, live, memories)


class SharedValue(Pair):
    """A number or array of multiprocessing, which workers may have mapped."""

    def write(self, builder: Builder) -> None:
        memoryview(self.live).cast("B")[:] = self.saved.args[2]


def match_shared_value(saved: Call, live: Any) -> Pair | None:
    if is_a(live, (ctypes.Array, ctypes._SimpleCData)) and ctypes.sizeof(live) == len(saved.args[2]):
        return SharedValue(saved, live)
    return None


class Storage(Pair):
    """A storage of PyTorch. `memories` is given if its memory is a paired block."""

    def __init__(self, saved: Make, live: Any, memories: Memories | None) -> None:
        super().__init__(saved, live)
        self._memories = memories

    def write(self, builder: Builder) -> None:
        memory = self.saved.args[0]
        if self._memories:
            self._memories.write(memory)
            return
        host = tensors.make_storage(builder.value(memory), None, False)
        if self.live.device.type == "cpu":
            self.live.copy_(host)
        else:
            device_memory.upload(host, self.live)


def match_storage(saved: Make, live: Any, memories: Memories) -> Pair | None:
    if not is_a(live, getattr(sys.modules.get("torch"), "UntypedStorage", ())):
        return None
    memory, device, *_ = saved.args
    if memory is None or isinstance(memory, Node) or live._cdata in memories.storages:
        return None
    if len(memory) != live.nbytes() or (device or "cpu").partition(":")[0] != live.device.type:
        return None
    is_block = device is None and is_ndarray(memory)
    if is_block and not memories.pair(memory, live, live.data_ptr()):
        return None
    memories.storages.add(live._cdata)
    return Storage(saved, live, memories if is_block else None)


def storage_node(tensor: Any) -> Any:
    while is_made(tensor, "tensor"):
        tensor = tensor.args[0]
    return tensor


class TensorState(Pair):
    """The gradient, the hooks and the attributes of a tensor."""

    is_library = True

    def _state(self) -> dict[str, Any]:
        return self.saved.state or {}

    def parts(self) -> Iterator[Part]:
        state = self._state()
        for name in "grad", *HOOKS:
            yield f".{name}", state.get(name), getattr(self.live, name, None)
        yield from attribute_parts(state.get("__dict__", {}), vars(self.live))

    def write(self, builder: Builder) -> None:
        state, live = self._state(), self.live
        held = vars(live)
        for name, saved in state.get("__dict__", {}).items():
            if (new := self._choose(builder, name, saved, held.get(name, ABSENT))) is not ABSENT:
                held[name] = new
        changes = {"requires_grad": bool(state.get("requires_grad"))} if not live._is_view() else {}
        changes |= {name: builder.slot(state[name], getattr(live, name)) for name in HOOKS if name in state}
        changes["grad"] = builder.slot(state.get("grad"), live.grad)
        with sys.modules["torch"]._C.DisableTorchFunction():
            for name, value in changes.items():
                if getattr(live, name) is not value:
                    setattr(live, name, value)


class Tensor(TensorState):
    """A strided tensor. It follows the saved one to other memory, as after an assignment to `.data`."""

    def parts(self) -> Iterator[Part]:
        if is_made(self.saved.args[0], "tensor") and self.live._is_view():
            yield "._base", self.saved.args[0], self.live._base
        yield "", storage_node(self.saved), tensors.storage_of(self.live)
        yield from super().parts()

    def write(self, builder: Builder) -> None:
        _, dtype, size, stride, offset, flags, *_ = self.saved.args
        live = self.live
        storage = builder.value(storage_node(self.saved))
        is_empty = not storage.nbytes() and not live.numel()
        is_in_place = is_empty or storage._cdata == tensors.storage_of(live)._cdata
        window = live.dtype, tuple(live.size()), live.stride(), live.storage_offset()
        if not is_in_place or window != (dtype, size, stride, offset):
            live.data = tensors.make_tensor(storage, dtype, size, stride, offset, flags, None, None)
        super().write(builder)


def match_tensor(saved: Make, live: Any, is_same_class: bool) -> Pair | None:
    """Raises Mismatch for a parameter with another shape. One without elements is a shard that is put away."""
    if not is_same_class or not is_tensor(live):
        return None
    torch = sys.modules["torch"]
    if live.layout is not torch.strided or live.is_nested or live.is_quantized or live.is_meta:
        return None
    if "graph" in (saved.state or {}) or live.grad_fn is not None:
        return None
    _, dtype, size, *_ = saved.args
    is_same_shape = (dtype, size) == (live.dtype, tuple(live.size()))
    if not isinstance(live, torch.nn.Parameter):
        storage = storage_node(saved)
        device = (storage.args[1] or "cpu") if is_made(storage, "storage") else ""
        return Tensor(saved, live) if is_same_shape and device.partition(":")[0] == live.device.type else None
    if size != tuple(live.size()) and 0 not in size and live.numel():
        raise Mismatch(message("rebuild-other-shape", saved=list(size), fresh=list(live.size())))
    return Tensor(saved, live)


class Wrapper(TensorState):
    """A tensor whose data is in other tensors, such as the shard of a distributed one."""

    def parts(self) -> Iterator[Part]:
        for name, inner in self.saved.args[1].items():
            yield f".{name}", inner, getattr(self.live, name, ABSENT)
        yield "", self.saved.args[2], self.live.__tensor_flatten__()[1]
        yield from super().parts()

    def write(self, builder: Builder) -> None:
        for name, saved in self.saved.args[1].items():
            inner = builder.value(saved)
            if inner is not getattr(self.live, name, None):
                setattr(self.live, name, inner)
        super().write(builder)
