"""Attaches GPUs and NVMe drives from a composable fabric to this host; see docs/tools/pools.md.

The functions match the actions of `reitos pool`, return what it prints with `-o json`, and raise PoolError.
`broker` is the broker's socket; the default is that of the kernel, or REITOS_BROKER.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from typing import Any

from reitos.pool.broker_client import PoolError, call
from reitos.pool.composition import Composition

__all__ = ["Composition", "PoolError", "apply", "attach", "compose", "detach", "free", "snapshot"]  # not list

_Socket = str | os.PathLike[str] | None


def _device_ids(devices: Iterable[str] | None) -> tuple[str, ...] | None:
    return None if devices is None else (devices,) if isinstance(devices, str) else tuple(devices)


def list(*, broker: _Socket = None) -> dict[str, Any]:
    """Returns the pool's `devices`, and the `faults` of racks that cannot be read."""
    return call(broker, "list")


def compose(name: str | None = None, *, gpu: int = 0, nvme: int = 0, model: str | None = None,
            same: str | None = None, devices: Iterable[str] | None = None, ttl: str | float | None = None,
            bind: bool = False, dry_run: bool = False, broker: _Socket = None) -> Composition:
    """Attaches `gpu` GPUs and `nvme` drives, or the named `devices`, as a new composition.

    `model` is a part of the GPUs' model name, and `same` is "switch" or "zone". The composition ends after
    `ttl` (seconds, or text such as "2h") and, with `bind`, when this process exits.
    """
    name = f"python-{os.urandom(4).hex()}" if name is None else name
    result = call(broker, "compose", name=name, gpu=gpu, nvme=nvme, model=model, same=same,
                  devices=_device_ids(devices), ttl=ttl, bind=bind, dry_run=dry_run)
    return Composition(name, result, broker)


def attach(name: str, *, gpu: int = 0, nvme: int = 0, model: str | None = None, same: str | None = None,
           devices: Iterable[str] | None = None, ttl: str | float | None = None, dry_run: bool = False,
           broker: _Socket = None) -> dict[str, Any]:
    """Adds devices to a composition. `ttl` replaces its expiry."""
    return call(broker, "attach", name=name, gpu=gpu, nvme=nvme, model=model, same=same,
                devices=_device_ids(devices), ttl=ttl, dry_run=dry_run)


def detach(name: str, *, gpu: int = 0, nvme: int = 0, model: str | None = None,
           devices: Iterable[str] | None = None, dry_run: bool = False,
           broker: _Socket = None) -> dict[str, Any]:
    """Returns some devices of a composition to the pool."""
    return call(broker, "detach", name=name, gpu=gpu, nvme=nvme, model=model, devices=_device_ids(devices),
                dry_run=dry_run)


def free(name: str, *, dry_run: bool = False, broker: _Socket = None) -> dict[str, Any]:
    """Returns all devices of a composition to the pool."""
    return call(broker, "free", name=name, dry_run=dry_run)


def snapshot(*, broker: _Socket = None) -> dict[str, Any]:
    """Returns your compositions, or for root everyone's, as an argument for apply()."""
    return call(broker, "snapshot")


def apply(layout: Mapping[str, Any], *, prune: bool = False, dry_run: bool = False,
          broker: _Socket = None) -> dict[str, Any]:
    """Restores a snapshot in one transaction. With `prune`, frees the compositions that it does not list."""
    return call(broker, "apply", snapshot=layout, prune=prune, dry_run=dry_run)
