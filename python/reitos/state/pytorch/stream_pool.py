"""Finds a saved stream in PyTorch's pools.

For each device and priority, PyTorch hands out a fixed set of streams in turn. Their IDs are the same in every
process, so streams that were equal, and thus ordered, are equal after a restore.
"""

from __future__ import annotations

import sys
from typing import Any

from reitos.state.common.errors import restore_notes
from reitos.wording.messages import message

POOL_SIZE = 32  # kStreamsPerPool
PRIORITIES = 0, -1, -2, -3, 1

_found: dict[tuple[Any, int], Any] = {}  # by device and saved ID


def is_external(stream: Any) -> bool:
    """The ID of such a stream is its address."""
    return bool(stream.stream_id >> 16)


def _search(module: Any, device: Any, stream_id: int) -> Any:
    for priority in PRIORITIES:
        pool = [module.Stream(device, priority) for _ in range(POOL_SIZE)]
        ids = [stream.stream_id for stream in pool]
        if stream_id in ids:
            last = max(each for each in ids if each == stream_id or (device, each) in _found)
            for _ in range(ids.index(last) + 1):  # so that the next new stream is none of the restored
                module.Stream(device, priority)
            return pool[ids.index(stream_id)]
    restore_notes.add(message("stream-priority-lost", device=device))
    return module.Stream(device)


def find(device: Any, stream_id: int) -> Any:
    """Initializes the device."""
    torch = sys.modules["torch"]
    if device.type == "cpu":
        return torch.Stream(device)
    module = getattr(torch, device.type)
    if not stream_id:
        return getattr(module, "default_stream", module.current_stream)(device)
    if (device, stream_id) not in _found:
        _found[device, stream_id] = _search(module, device, stream_id)
    return _found[device, stream_id]
