"""Copies saved tensors into fresh ones. Either may be whole, or a shard of FSDP2.

Each old rank's shard is copied to where it overlaps this rank's, so no rank holds a whole sharded model.
PyTorch's distributed checkpoint finds that overlap, as it does when it loads on another number of ranks.
"""

from __future__ import annotations

import collections
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.walk import arrays, loading
from reitos.autosave.walk.graph import Call, is_made
from reitos.autosave.walk.pairs import Mismatch
from reitos.state.pytorch import tensors, wrapper_tensors
from reitos.wording.messages import message


def is_shard(saved: Any) -> bool:
    return (isinstance(saved, Call) and saved.function is wrapper_tensors.unflatten
            and "_local_tensor" in saved.args[1])


def is_tensor(saved: Any) -> bool:
    return is_made(saved, "tensor") or is_shard(saved)


def shape_of(saved: Any) -> tuple[int, ...]:
    """Returns the shape of the whole tensor."""
    return tuple(saved.args[3 if is_shard(saved) else 2])


def read(saved: Any) -> Any:
    """Returns a tensor on the host with the values that the old rank had."""
    if is_shard(saved):
        saved = saved.args[1]["_local_tensor"]
    storage = tensors.make_storage(loading.build(arrays.storage_node(saved).args[0], {}), None, False)
    _, dtype, size, stride, offset, flags, *_ = saved.args
    return tensors.make_tensor(storage, dtype, size, stride, offset, flags, None, None)


class Shards:
    """Call copy() with a sharded tensor of each old rank in turn, or once with a whole one."""

    def __init__(self) -> None:
        self._offsets = collections.Counter[int]()  # by id() of the fresh tensor: where its next shard starts

    def copy(self, saved: Any, fresh: Any, path: str) -> None:
        """Raises Mismatch if the shapes differ, or the shards are not slices along one dimension."""
        import torch
        source, size = read(saved), shape_of(saved)
        if size != tuple(fresh.shape):
            why = message("rebuild-other-shape", saved=list(size), fresh=list(fresh.shape))
            raise Mismatch(message("rebuild-differs-at", path=path, why=why))
        is_sharded = kinds.is_a(fresh, "torch.DTensor")
        with torch.inference_mode(fresh.is_inference()), torch.no_grad():
            if not is_sharded and source.shape == size:
                fresh.copy_(source)
                return
            from torch.distributed._shard._utils import narrow_tensor_by_index as narrow
            from torch.distributed.checkpoint import ChunkStorageMetadata, TensorStorageMetadata
            from torch.distributed.checkpoint.planner_helpers import create_read_items_for_chunk_list
            cut = [dim for dim, length in enumerate(size) if source.shape[dim] != length]
            if len(cut) > 1:
                raise Mismatch(message("ranks-split-model", path=path))
            offsets = [0] * len(size)
            wanted = fresh.__create_chunk_list__() if is_sharded else [ChunkStorageMetadata(offsets[:], size)]
            for dim in cut:  # under hybrid sharding, the shards start over with each replica
                offsets[dim] = self._offsets[id(fresh)] % size[dim]
                self._offsets[id(fresh)] += source.shape[dim]
            stored = TensorStorageMetadata(None, size, [ChunkStorageMetadata(offsets, source.shape)])
            target = fresh._local_tensor if is_sharded else fresh
            for item in create_read_items_for_chunk_list("", stored, wanted):
                narrow(target, item.dest_offsets, item.lengths).copy_(
                    narrow(source, item.storage_offsets, item.lengths))
