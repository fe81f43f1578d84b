"""The worker's side of a trial: runs the objective and forwards its Optuna calls to trial_server.py."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from multiprocessing.connection import Client, Connection
from typing import Any

METHODS = frozenset({
    "suggest_float", "suggest_int", "suggest_categorical", "suggest_uniform", "suggest_loguniform",
    "suggest_discrete_uniform", "report", "should_prune", "set_user_attr", "set_constraint",
})  # fmt: skip
PROPERTIES = frozenset({"params", "distributions", "user_attrs", "constraints", "datetime_start"})

Address = str | tuple[str, int]


class RemoteTrial:
    """Stands in for optuna.Trial. The sampler, the pruner and the storage stay in the calling process."""

    def __init__(self, connection: Connection, number: int) -> None:
        self._connection = connection
        self._lock = threading.Lock()
        self.number = number

    def __getattr__(self, name: str) -> Any:
        if name in METHODS:
            return functools.partial(self._call, name)
        if name in PROPERTIES:
            return self._call(name)
        raise AttributeError(f"trial.{name} is not available in a worker of reitos.tune()")

    def _call(self, attribute: str, /, *args: Any, **kwargs: Any) -> Any:
        with self._lock:
            self._connection.send((self.number, attribute, args, kwargs))
            result, error = self._connection.recv()
        if error is not None:
            raise error
        return result


def prepare_objective(objective: Callable[..., Any], setup: Callable[[], Any] | None) -> Callable[..., Any]:
    """The state of a worker. It holds the objective, so that data which that captures is sent only once."""
    return objective if setup is None else functools.partial(objective, setup())


def run_trial(objective: Callable[..., Any], address: Address, key: bytes, number: int) -> Any:
    with Client(address, authkey=key) as connection:
        return objective(RemoteTrial(connection, number))
