"""Decides which saved values a rank of the new job takes, and writes them.

| The value                                                           | The new rank has                     |
| A weight, or an optimizer's state                                   | The saved one, sharded anew          |
| An array or list of the same shape, a generator, an output's path   | The saved one, unless ranks differ   |
| Is named like a property of the job, such as `rank` or `batch_size` | The fresh one                        |
| The loop assigns it, or its object's load_state_dict() does         | The saved one                        |
| Is still zero or empty after the set-up, as a library's counter is  | The saved one, if that is plain data |
| Any other                                                           | The fresh one                        |

The saved value is that of the rank's *source*, which is the old rank with its number, or else the last one.
Only an added rank keeps a fresh array or generator because the ranks differ.
A weight that differs between the old ranks, or an optimizer without a partner, raises Mismatch.
"""

from __future__ import annotations

import collections
import math
import os
import pathlib
import pickle
import re
import zlib
from collections.abc import Callable, Iterable
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.comparing.outline import SHORT_LIST
from reitos.autosave.continuing.resizing import sharding, slots
from reitos.autosave.continuing.resizing.slots import Slot
from reitos.autosave.walk import arrays, protocols
from reitos.autosave.walk.graph import ATOMS, Call, Gap, Node, SavedState, children_of, is_made, name_of
from reitos.autosave.walk.loading import Loader
from reitos.autosave.walk.pairing import Pairing
from reitos.autosave.walk.pairs import Mismatch
from reitos.state.common.reach import Traversal
from reitos.state.common.reflection import ABSENT, is_a, is_ndarray
from reitos.state.objects import attributes
from reitos.wording.messages import message

OF_JOB = re.compile(r"(?i)rank|world|replica|device|gpu|accumulat|batch_size|process(?!ed)|distributed")
OF_OLD_JOB = re.compile(r"reitos\.state\.pytorch\.(replicas|shards|process_groups|loader_|wrapper_tensors)")
RATE = ".defaults.lr"  # ends the path of the rate with which an optimizer was made
CONTAINERS = list, dict, set, collections.deque


def _digest(value: Any) -> int:
    """Returns a checksum of a fresh or saved value. Of an object with parts, it covers numbers and arrays."""
    import torch
    total = 0
    for part in Traversal(lambda part: () if sharding.is_tensor(part) else children_of(part)).visit(value):
        if is_made(part, "tensor"):
            part = sharding.read(part)
        if arrays.is_tensor(part) and part.layout is torch.strided and not kinds.is_a(part, "torch.DTensor"):
            part = part.detach().cpu().contiguous().view(-1).view(torch.uint8).numpy()
        if is_ndarray(part) and not part.dtype.hasobject:
            total = zlib.crc32(part.tobytes(), total)
        elif kinds.is_plain(part) or kinds.is_random_generator(part):
            total = zlib.crc32(pickle.dumps(part), total)
    return total


def _is_initial(value: Any) -> bool:
    if is_a(value, CONTAINERS):
        return not value
    return kinds.is_number(value) and value in (0, math.inf, -math.inf)


def _is_data(saved: Any) -> bool:
    """Returns whether a part of a graph has only numbers, texts, tensors and their containers."""
    def parts_of(part: Any) -> Iterable[Any]:
        return () if isinstance(part, Node) else children_of(part)

    return all(is_made(part, "tensor") or not isinstance(part, Node) and not callable(part)
               for part in Traversal(parts_of).visit(saved))


class _Builder(Loader):
    """Builds what the loop has made, on this rank's device. Raises LookupError for a part of the old job."""

    device = "cpu"

    def has_loaded(self, saved: Any) -> bool:
        return id(saved) in self._loaded

    def value(self, saved: Any) -> Any:
        if id(saved) not in self._pairing.pairs:
            maker = name_of(saved.function)[0] if isinstance(saved, Call) else ""
            if isinstance(saved, Gap) or OF_OLD_JOB.match(maker):
                raise LookupError
            if is_made(saved, "storage") and saved.args[1]:
                saved.args = saved.args[0], None if self.device == "cpu" else self.device, *saved.args[2:]
        return super().value(saved)


class Transfer:
    """Call survey() for each old rank in turn, and then load() with the source's slots.

    `outputs` are the paths that the run has written. gather() exchanges texts with the other new ranks.
    """

    def __init__(self, outputs: list[str], gather: Callable[[str, list[str]], list[str]]) -> None:
        self._outputs = outputs
        self._gather = gather
        self._shards = sharding.Shards()
        self._states: dict[tuple[int, Any], Any] = {}  # optimizers' tensors, by id() of the weight and by name
        self._digests: dict[tuple[int, str], set[int]] = collections.defaultdict(set)  # of the old ranks
        self.own_to_rank: list[str] = []  # the paths of the user's values that differed between the old ranks
        self.as_saved: list[str] = []  # of data that the set-up has made differently, such as a random split
        self.left_out: list[str] = []  # of those that could not be built
        self.lacks_weights = False  # a saved layer has no partner, as when only a closure holds it
        self.kept: list[Slot] = []  # the user's numbers that the new set-up has changed

    def _copy_optimizer(self, slot: Slot, builder: _Builder | None) -> None:
        """Copies the shards of its state or, with a builder, all the rest. Weights are paired in order."""
        import torch
        fields = slots.fields_of(slot.saved)
        states = slots.fields_of(fields["state"])
        saved = [weight for group in fields["param_groups"] for weight in group["params"]]
        weights = [weight for group in slot.fresh.param_groups for weight in group["params"]]
        if len(saved) != len(weights):
            raise Mismatch(message("floor-lacks-object"))
        for old, weight in zip(saved, weights, strict=True):
            state = {}
            for name, value in slots.fields_of(states.get(old)).items():
                key = id(weight), name
                if sharding.is_shard(value) or (sharding.is_tensor(value) and sharding.shape_of(value)):
                    if key not in self._states and sharding.shape_of(value) == weight.shape:
                        self._states[key] = torch.zeros_like(weight, dtype=sharding.read(value).dtype)
                if key in self._states and sharding.is_shard(value) == (builder is None):
                    self._shards.copy(value, self._states[key], slot.path)
                if builder:
                    state[name] = self._states[key] if key in self._states else builder.value(value)
            if builder:
                slot.fresh.state[weight] = state
                weight.grad = None  # its batches go back to the pass, because each rank had its own sum

    def survey(self, walked: list[Slot], rank: int) -> None:
        """Copies an old rank's shards, and notes what differs between the first two ranks."""
        copied = set()
        for slot in walked:
            if id(slot.fresh) in copied:
                continue
            if slot.is_searched and "param_groups" in slots.fields_of(slot.saved):
                copied.add(id(slot.fresh))
                self._copy_optimizer(slot, None)
            elif sharding.is_shard(slot.saved) and arrays.is_tensor(slot.fresh):
                copied.add(id(slot.fresh))
                self._shards.copy(slot.saved, slot.fresh, slot.path)
            elif rank < 2 and (slot.changes or arrays.is_tensor(slot.fresh) or is_ndarray(slot.fresh)):
                self._digests[slot.scope, slot.path].add(0 if slot.is_searched else _digest(slot.saved))

    def _is_output(self, slot: Slot) -> bool:
        """Returns whether the set-up has given an output another name, as one with the time."""
        if not is_a(slot.fresh, (str, pathlib.PurePath)) or type(slot.saved) is not type(slot.fresh):
            return False
        old, new = str(slot.saved), str(slot.fresh)
        if old == new or re.split(r"\d+", old) != re.split(r"\d+", new):
            return False
        return any(path.startswith(os.path.realpath(slot.saved)) for path in self._outputs)

    def _list_own_to_new_ranks(self, candidates: list[Slot]) -> set[str]:
        """Returns the paths of those values that the set-up makes differently in each rank."""
        posts = self._gather("fresh values", [f"{_digest(slot.fresh)} {slot.path}" for slot in candidates])
        counts = collections.Counter(post.partition(" ")[2] for post in set(posts))
        return {path for path, count in counts.items() if count > 1}

    def _assign(self, slot: Slot, builder: _Builder) -> None:
        try:
            value = builder.value(slot.saved)
        except LookupError:
            self.left_out += [slot.path] * (not slot.is_in_library)
            return
        if is_a(slot.fresh, CONTAINERS) and type(value) is type(slot.fresh):  # others may refer to it
            if value is not slot.fresh:
                slot.fresh.clear()
                (slot.fresh.update if is_a(value, (dict, set)) else slot.fresh.extend)(value)
        elif is_a(slot.holder, (dict, list, collections.deque)):
            slot.holder[slot.key] = value
        elif not is_a(slot.holder, tuple):
            attributes.assign(slot.holder, slot.key, value)

    def _is_assigned(self, slot: Slot) -> bool:
        """Returns whether the saved value replaces a fresh one that is no array and no generator."""
        if OF_JOB.search(str(slot.key)) or callable(slot.fresh) or kinds.is_iterator(slot.fresh):
            return False
        if slot.changes and not slot.is_in_library:
            return True
        if type(slot.saved) is list and set(map(type, slot.saved)) == {str} and slot.is_in_library:
            return slot.changes  # otherwise they are options, which a single process may lack
        is_missing_item = slot.fresh is ABSENT and is_a(slot.holder, dict) and not slot.is_in_library
        is_new = _is_initial(slot.fresh) or (is_missing_item and "." in slot.path) or "best" in str(slot.key)
        return (slot.changes or is_new) and _is_data(slot.saved)

    def load(self, saved: SavedState, walked: list[Slot], namespace: dict[str, Any],
             has_own_source: bool) -> Loader:
        """Writes the source's values. Returns what builds other parts of its graph."""
        pairing = Pairing(saved)
        builder = _Builder(pairing, namespace)
        leaves = [slot for slot in walked if not slot.is_searched]
        filled = {id(slot): slot for slot in leaves if _has_same_shape(slot) and not _is_weight(slot)}
        filled |= {id(slot): slot for slot in leaves
                   if kinds.is_random_generator(slot.fresh) or self._is_output(slot)}
        own_to_new = self._list_own_to_new_ranks(list(filled.values()))
        for slot in walked:
            stays = _is_weight(slot) or kinds.is_code(slot.fresh)
            if slot.is_searched or stays or (id(slot) in filled and type(slot.saved) not in ATOMS):
                pairing.identify(slot.saved, slot.fresh)
            if slot.is_weight and arrays.is_tensor(slot.fresh):
                builder.device = str(slot.fresh.device)
        parts = list(Traversal(children_of).visit(saved.variables))
        tensors = [each for part in parts for table in ("_parameters", "_buffers")
                   for each in slots.fields_of(slots.fields_of(part).get(table)).values()]
        for part in parts:
            if is_made(part, "optimizer") and "param_groups" in part.state and id(part) not in pairing.pairs:
                raise Mismatch(message("floor-lacks-object"))
        with builder.loading():
            for slot in walked:
                is_own = len(self._digests[slot.scope, slot.path]) > 1
                if slot.is_searched:
                    if "param_groups" in slots.fields_of(slot.saved):
                        self._copy_optimizer(slot, builder)
                elif _is_weight(slot):
                    if is_own and slot.fresh.requires_grad:
                        raise Mismatch(message("ranks-split-model", path=slot.path))
                    self._fill(slot, builder)
                elif id(slot) in filled:
                    if has_own_source or not (slot.path in own_to_new or is_own):
                        self._fill(slot, builder)
                elif kinds.is_a(slot.fresh, "datasets.Dataset") and not slot.changes:
                    old = slots.fields_of(slot.saved).get("_fingerprint")
                    self.left_out += [slot.path] * (old not in (None, slot.fresh._fingerprint))
                elif self._is_assigned(slot):
                    self._assign(slot, builder)
                elif kinds.is_number(slot.saved) and kinds.is_number(slot.fresh) and slot.saved != slot.fresh:
                    self.kept += [slot] * (not slot.is_in_library or slot.path.endswith(RATE))
                if is_own and slot.changes and not slot.is_in_library and slot.fresh is not ABSENT:
                    self.own_to_rank += [slot.path] * (_is_data(slot.saved) and not _is_weight(slot))
        self.lacks_weights = any(sharding.is_tensor(each) and not builder.has_loaded(each) for each in tensors)
        return builder

    def _fill(self, slot: Slot, builder: _Builder) -> None:
        is_data = not (slot.changes or _is_weight(slot) or kinds.is_random_generator(slot.fresh))
        if is_data and not sharding.is_shard(slot.saved) and _digest(slot.saved) != _digest(slot.fresh):
            self.as_saved.append(slot.path)
        if type(slot.fresh) is list:
            slot.fresh[:] = slot.saved
        elif is_made(slot.saved, "tensor"):
            self._shards.copy(slot.saved, slot.fresh, slot.path)
        elif is_ndarray(slot.fresh):
            slot.fresh[...] = slot.saved
        elif kinds.is_random_generator(slot.fresh):
            if pair := protocols.match(slot.saved, slot.fresh, arrays.Memories({}), True):
                pair.write(builder)
        elif self._is_output(slot):
            self._assign(slot, builder)
            builder.replaced[str(slot.fresh)] = str(slot.saved)
        elif not sharding.is_shard(slot.saved):  # as a quantized weight, whose layout is its library's
            raise Mismatch(message("floor-lacks-object"))


def _is_weight(slot: Slot) -> bool:
    return arrays.is_tensor(slot.fresh) and (slot.is_weight or kinds.is_a(slot.fresh, "torch.Parameter"))


def _has_same_shape(slot: Slot) -> bool:
    """Returns whether a saved array or list fits into the fresh one. A view may be a batch of the data set."""
    if type(slot.saved) is type(slot.fresh) is list and not slot.changes:
        is_alike = len(slot.saved) == len(slot.fresh) > SHORT_LIST
        return is_alike and slots.is_plain_list(slot.saved) and slot.saved != slot.fresh
    if is_ndarray(slot.saved) and is_ndarray(slot.fresh):
        flags = slot.fresh.flags
        return bool(slot.saved.shape == slot.fresh.shape and flags.owndata and flags.writeable)
    if not sharding.is_tensor(slot.saved) or not arrays.is_tensor(slot.fresh):
        return False
    return bool(sharding.shape_of(slot.saved) == slot.fresh.shape and slot.fresh._base is None)
