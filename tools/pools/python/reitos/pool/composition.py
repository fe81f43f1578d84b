"""The result of compose(), as a context manager."""

from __future__ import annotations

import os
import warnings
from typing import Any

from reitos.pool.broker_client import PoolError, call
from reitos.resources import gate, pool_cuda


class Composition:
    """A named set of attached devices. Leaving a `with` block frees it.

    `devices` has the rows of `reitos.pool.list()`, and `steps` the plan, as of the time it was composed.
    """

    def __init__(self, name: str, result: dict[str, Any], broker: str | os.PathLike[str] | None) -> None:
        self.name = name
        self.devices: list[dict[str, Any]] = result["devices"]
        self.steps: list[dict[str, str]] = result["steps"]
        self.dry_run: bool = result["dry_run"]
        self._broker = broker
        self._freed = self.dry_run
        self._visible: tuple[str, str] | None = None  # CUDA_VISIBLE_DEVICES before the block, and in it

    def __repr__(self) -> str:
        devices = ", ".join(f"{device['id']} ({device['model']})" for device in self.devices)
        return f"<Composition {self.name}{' (dry run)' if self.dry_run else ''}: {devices}>"

    def free(self) -> None:
        """Returns the devices, unless that has happened already. Does not wait for GPUs that are in use."""
        try:
            if not self._freed:
                call(self._broker, "free", name=self.name)
        except PoolError as error:
            if error.code != "NOT_FOUND":  # its ttl has expired
                raise
        self._freed = True

    def __enter__(self) -> Composition:
        gpus = 0 if self.dry_run else sum(device["kind"] == "gpu" for device in self.devices)
        is_new = all(step["action"] == "attach" for step in self.steps)  # or it may see them already
        if gpus and is_new and pool_cuda.has_started():
            warnings.warn("CUDA has already started in this process, so only child processes can use the new "
                          "GPUs. To use them here, call reitos.pool.compose() in an earlier cell and start "
                          f"this one with %%reitos gpu={gpus}.", RuntimeWarning, stacklevel=2)
        elif gpus and gate.epoch() is not None and os.environ.get(gate.VISIBLE, "").startswith("00"):
            # Under the gate, the placeholder says how many GPUs the process gets when CUDA starts.
            self._visible = os.environ[gate.VISIBLE], gate.placeholder(gpus)
            os.environ[gate.VISIBLE] = self._visible[1]
        return self

    def __exit__(self, *_exception: object) -> None:
        if self._visible and os.environ.get(gate.VISIBLE) == self._visible[1]:
            os.environ[gate.VISIBLE] = self._visible[0]
        self.free()
