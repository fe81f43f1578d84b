"""Lets a library's adapter say which fields of its objects are compared before a run continues.

The module of an adapter may have two tables. `FIELD_RULES` has a FieldRule by the name of a class, and covers
its subclasses. `GLOBAL_SETTINGS` names the package's variables in which a program keeps its settings.
"""

from __future__ import annotations

import functools
import sys
from typing import NamedTuple

from reitos import adapters


class FieldRule(NamedTuple):
    """Says how the instances of a class are compared. By default, each attribute is a setting."""

    is_opaque: bool = False  # they hold the state of a process or a display
    only: tuple[str, ...] = ()  # the attributes or properties that are their settings, even if they are opaque
    ignored: tuple[str, ...] = ()  # attributes that are no settings, such as caches and generated names
    traces_of_use: tuple[str, ...] = ()  # attributes that change when a model is merely evaluated
    attributes_in: str = ""  # the dict that has what users see as attributes
    kind: str = ""  # one name for all subclasses, if two runs of a program may get different ones
    wrapped_in: str = ""  # the entry of a wrapper's pickled state that stands for `__wrapped__`


ALL_BUT_OPTIONS = "*"  # as a trace of use: each attribute that is not named like a parameter of the constructor
OPAQUE = FieldRule(is_opaque=True)
RECORDER = FieldRule(traces_of_use=(ALL_BUT_OPTIONS,))  # it counts or shows what a model does
WITHOUT_ADAPTER = {"argparse": {"_ActionsContainer": OPAQUE, "Action": OPAQUE},
                   "omegaconf": {"Node": FieldRule(ignored=("_flags_cache",))},
                   "peft": {"BaseTuner": FieldRule(traces_of_use=(
                       "prepare_inputs_for_generation", "_prepare_encoder_decoder_kwargs_for_generation"))},
                   "torchmetrics": {"Metric": RECORDER},
                   "torchvision": {"DatasetFolder": FieldRule(ignored=("extensions",))}}


def _rules_of(package: str) -> dict[str, FieldRule]:
    if package in adapters.built_in_packages():
        return getattr(adapters.built_in(package), "FIELD_RULES", {})
    return WITHOUT_ADAPTER.get(package, {})


@functools.lru_cache(4096)
def find(lineage: frozenset[str]) -> FieldRule:
    """Returns the rules for a class and its bases as one. Each class is written as "package.Class"."""
    combined = FieldRule()
    for base in sorted(lineage):
        package, _, name = base.partition(".")
        if rule := _rules_of(package).get(name):
            given = {key: value for key, value in rule._asdict().items() if value}
            given["traces_of_use"] = combined.traces_of_use + rule.traces_of_use
            combined = combined._replace(**given)
    return combined


def global_settings() -> dict[str, object]:
    """Returns the values that the adapters of the imported libraries name, by "package.variable"."""
    found = {}
    for package in sorted(adapters.built_in_packages() & sys.modules.keys()):
        for name in getattr(sys.modules.get(f"{adapters.BUILT_IN}.{package}"), "GLOBAL_SETTINGS", ()):
            found[f"{package}.{name}"] = vars(sys.modules[package]).get(name)
    return found
