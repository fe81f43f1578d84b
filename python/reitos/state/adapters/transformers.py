"""Transformers."""

from __future__ import annotations

import math
from typing import Any

from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("transformers", tested="5.27", oldest="4.47")


@adapter.progress("transformers.trainer.Trainer")
def epoch_and_step(trainer: Any, variables: dict[str, Any]) -> dict[str, int] | None:
    """The state counts epochs in fractions: 2.5 is halfway through the third."""
    if not trainer.is_in_train:
        return None
    return {"epoch": max(1, math.ceil(trainer.state.epoch or 0)), "step": trainer.state.global_step}
