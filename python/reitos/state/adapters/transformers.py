"""Transformers."""

from __future__ import annotations

import math
from typing import Any

from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("transformers", tested="5.27", oldest="4.47")
READ_AGAIN = frozenset("""
    per_device_eval_batch_size eval_accumulation_steps eval_do_concat_batches prediction_loss_only
    eval_strategy eval_delay save_strategy logging_strategy max_grad_norm torch_empty_cache_steps
    output_dir save_total_limit save_only_model load_best_model_at_end metric_for_best_model greater_is_better
    """.split())
TIMESTAMPED = frozenset({"logging_dir"})  # differs between any two TrainingArguments of Transformers 4


@adapter.progress("transformers.trainer.Trainer")
def epoch_and_step(trainer: Any, variables: dict[str, Any]) -> dict[str, int] | None:
    """The state counts epochs in fractions: 2.5 is halfway through the third."""
    if not trainer.is_in_train:
        return None
    return {"epoch": max(1, math.ceil(trainer.state.epoch or 0)), "step": trainer.state.global_step}


@adapter.run_settings("transformers.trainer.Trainer")
def training_arguments(trainer: Any) -> tuple[object, frozenset[str]]:
    changeable = READ_AGAIN | TIMESTAMPED
    if trainer.args.dataloader_persistent_workers:  # the loader for evaluation is kept too
        changeable -= {"per_device_eval_batch_size"}
    return trainer.args, changeable
