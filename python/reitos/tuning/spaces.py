"""Splits an objective into search spaces by the values of some categorical parameters."""

from __future__ import annotations

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Any

from optuna.distributions import CategoricalDistribution

SPACES_MAX = 256
CONTINUOUS_COMPLEXITY = 3.0  # SHADHO's 2 + width, with every range scaled to a width of 1


class SearchSpaces:
    def __init__(self, choices: Mapping[str, Sequence[Any]] | None) -> None:
        choices = {} if choices is None else choices
        if not isinstance(choices, Mapping) or not all(
            isinstance(name, str) and isinstance(values, list | tuple | range) and values
            for name, values in choices.items()
        ):
            raise ValueError('spaces must map parameters to their choices, as in {"kernel": ["linear", "rbf"]}')
        if (count := math.prod(map(len, choices.values()))) > SPACES_MAX:
            raise ValueError(f"spaces has {count} combinations; the limit is {SPACES_MAX}")
        self.names = list(choices)
        self.parameters = [dict(zip(choices, values)) for values in itertools.product(*choices.values())]

    def find(self, parameters: Mapping[str, Any]) -> int | None:
        """The index of the space that a trial with these parameters belongs to."""
        selecting = {name: parameters[name] for name in self.names if name in parameters}
        return self.parameters.index(selecting) if selecting in self.parameters else None

    def measure_complexity(self, distributions: Mapping[str, Any]) -> float:
        return math.prod(_complexity(d) for name, d in distributions.items() if name not in self.names)


def _complexity(distribution: Any) -> float:
    if distribution.single():
        return 1
    if isinstance(distribution, CategoricalDistribution):
        return 2 - 1 / len(distribution.choices)
    if distribution.step is None:
        return CONTINUOUS_COMPLEXITY
    return 2 - 1 / (round((distribution.high - distribution.low) / distribution.step) + 1)
