"""Joins the shards of FSDP2 and of DeepSpeed's ZeRO stage 3, in one process and without a process group.

The ranks' copies of a variable are loaded one after another. Each shard is copied into its whole tensor, so
memory holds one model and one rank's state. The libraries' own gathering needs all ranks at once, or their own
checkpoint files. A tensor that is not filled completely is an error.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import Any

from reitos.exporting.models import MODULE, OPTIMIZER, classes_of, is_tensor, unwrap
from reitos.state.common import reach
from reitos.wording.messages import message


def _is_shard(value: Any) -> bool:
    return is_tensor(value) and (hasattr(value, "placements") or hasattr(value, "ds_tensor"))


def _has_shards(value: object) -> bool:
    return any(map(_is_shard, reach.Traversal(reach.data_in).visit(value)))


def require_whole(value: object) -> None:
    """Raises ValueError if the value leads to any shard."""
    if _has_shards(value):
        raise ValueError(message("export-not-joined", what=f"the shards in this {type(value).__name__}"))


def _find_places(holder: Any) -> Iterator[tuple[Any, Any]]:
    """Yields the holder and key of each shard in a dict or list, in the same order for each rank."""
    for key, value in holder.items() if isinstance(holder, dict) else enumerate(holder):
        value = unwrap(value)
        classes = classes_of(value)
        if _is_shard(value):
            yield holder, key
        elif isinstance(value, (dict, list)):
            yield from _find_places(value)
        elif OPTIMIZER in classes:
            yield from _find_places(value.state)
        elif MODULE in classes:
            # After an evaluation, FSDP has left gathered copies, which mixed precision has rounded. Its hook
            # of state_dict() puts the shards back.
            value.state_dict()
            if "torch.FSDPModule" in classes:  # a configuration would name the class that FSDP has derived
                value.__class__ = type(value).__mro__[value._orig_cls_mro_index]
            yield from _find_places([value._parameters, value._buffers, value._modules])
        else:  # the state_dict() of such an object may turn ZeRO's shards into empty tensors
            require_whole(value)


class WholeTensor:
    """A tensor that is being filled from its shards."""

    def __init__(self, shard: Any) -> None:
        import torch
        self.tensor = torch.empty(getattr(shard, "ds_shape", shard.shape), dtype=shard.dtype)
        self.missing: int = self.tensor.numel()
        self._offsets: set[object] = set()  # of the shards so far; a hybrid mesh has several replicas of each

    def add(self, shard: Any, rank: int) -> None:
        """Copies that rank's shard to its place. Raises ValueError."""
        target = self.tensor
        if hasattr(shard, "ds_tensor"):
            # ZeRO pads the flattened parameter, and gives each rank an equal part.
            size = shard.ds_tensor.numel()
            target = target.view(-1)[rank * size:(rank + 1) * size]
            local = shard.ds_tensor[:len(target)]
        else:
            local, mesh = shard._local_tensor, shard.device_mesh
            for place, count, index in zip(shard.placements, mesh.shape, mesh.get_coordinate(), strict=True):
                if type(place).__name__ == "Shard":  # and no strided one
                    size, start = place.local_shard_size_and_offset(target.size(place.dim), count, index)
                    target = target.narrow(place.dim, start, size)
                elif not place.is_replicate():
                    raise ValueError(message("export-not-joined", what=f"a tensor placed as {place!r}"))
        if (local.shape, local.dtype) != (target.shape, target.dtype):
            raise ValueError(message("export-not-joined", what="shards of this shape or type"))
        if target.numel() and target.storage_offset() not in self._offsets:
            self._offsets.add(target.storage_offset())
            target.copy_(local.detach())
            self.missing -= target.numel()


def join(copies: Iterator[Any]) -> Any:
    """Returns rank 0's value with whole tensors in place of its shards. Raises ValueError.

    `copies` loads the variable of rank 0, 1 and so on. It is advanced only while shards are missing.
    """
    root = [next(copies)]
    places = list(_find_places(root)) if _has_shards(root) else []
    shards = [holder[key] for holder, key in places]
    wholes = {shard: WholeTensor(shard) for shard in shards}  # tied weights stay one tensor
    theirs, rank = list(shards), 0
    while len(theirs) == len(shards):
        for shard in shards:
            wholes[shard].add(theirs.pop(0), rank)
        if not any(whole.missing for whole in wholes.values()):
            for (holder, key), shard in zip(places, shards, strict=True):
                holder[key] = wholes[shard].tensor
            return root[0]
        gc.collect()  # the last rank's model has reference cycles
        theirs, rank = [holder[key] for holder, key in _find_places([next(copies, None)])], rank + 1
    raise ValueError(message("export-rank-missing", rank=rank))
