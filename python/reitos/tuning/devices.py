"""Device classes: groups of equal workers, each in a sticky context of its own."""

from __future__ import annotations

import functools
import numbers
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from reitos.contexts import StickyContext
from reitos.tuning.remote_trial import prepare_objective

CLASSES_MAX = 32
DEFAULT_CLASS = "default"
STICKY_OPTIONS = {"setup", "workers", "gpu", "client", "retries", "timeout", "setup_timeout"}

Workers = int | Mapping[str, int | Mapping[str, Any]]


@dataclass
class DeviceClass:
    name: str
    context: StickyContext
    slots: int
    busy: int = 0


def parse_workers(workers: Workers, common: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Returns the arguments of reitos.sticky() for each class."""
    classes = workers if isinstance(workers, Mapping) else {DEFAULT_CLASS: workers}
    if not 1 <= len(classes) <= CLASSES_MAX:
        raise ValueError(f"workers must have from 1 to {CLASSES_MAX} device classes")
    parsed = {}
    for name, options in classes.items():
        if not isinstance(name, str) or not isinstance(options, numbers.Integral | Mapping):
            raise ValueError(
                'workers must be a number, or device classes such as {"gpu": {"gpu": 1}, "cpu": 4}'
            )
        parsed[name] = {**common, **(options if isinstance(options, Mapping) else {"workers": options})}
        if unknown := sorted(set(parsed[name]) - STICKY_OPTIONS):
            hint = "pass workers=" if unknown[0] == "n_jobs" else "for a sampler or pruner, pass study="
            raise TypeError(f"tune() has no option {unknown[0]!r}; {hint}")
    return parsed


def start_class(name: str, objective: Callable[..., Any], options: Mapping[str, Any]) -> DeviceClass:
    options = dict(options)
    setup = options.pop("setup", None)
    if setup is not None and not callable(setup):
        raise TypeError("setup must be a function that returns the state; pass it without calling it")
    hosts = len(options["client"].nthreads()) if options.get("client") else 1
    if not hosts:
        raise ValueError(f"the Dask cluster of {name!r} has no workers; call client.wait_for_workers() first")
    context = StickyContext(functools.partial(prepare_objective, objective, setup), **options)
    return DeviceClass(name, context, hosts * options.get("workers", 1))
