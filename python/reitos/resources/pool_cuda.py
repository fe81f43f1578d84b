"""CUDA lists the GPUs once per process, so it must not start before those of the pool are attached."""

from __future__ import annotations

import functools
import json
import time
from pathlib import Path

from reitos.resources import gate
from reitos.resources.broker_request import BrokerError, exchange, find_socket


def has_started() -> bool:
    """Whether this process has called cuInit through the gate, which then maps a shared page."""
    return gate.epoch() is not None and b"/memfd:reitos-gate " in Path("/proc/self/maps").read_bytes()


@functools.lru_cache(maxsize=1)
def _lacks_gpus(path: str, _second: int) -> bool:
    try:
        if not json.loads(Path(f"{path}.json").read_bytes()).get("has_pool"):
            return False
        devices = exchange(path, {"op": "status"})["model"]["devices"]
    except (OSError, ValueError, BrokerError):  # there is no broker, or the gate will report its failure
        return False
    return all(device["lost"] or device.get("leaving") for device in devices)


def must_not_start() -> bool:
    """Whether the host has a pool and no usable GPU. Asks the broker at most once a second."""
    return gate.epoch() is not None and _lacks_gpus(find_socket(), int(time.monotonic()))
