"""Transformers."""

from __future__ import annotations
from reitos.state.objects.field_rules import RECORDER, FieldRule

import math
import sys
from typing import Any

from reitos.state.common.reflection import class_name
from reitos.state.objects import scalars
from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("transformers", tested="5.27", oldest="4.47")

JAPANESE = "transformers.models.bert_japanese.tokenization_bert_japanese"

FIELD_RULES = {
    "TrainingArguments": FieldRule(ignored=("logging_dir",)),
    "Trainer": FieldRule(traces_of_use=("state", "accelerator", "_memory_tracker", "_eval_dataloaders")),
    "CallbackHandler": FieldRule(traces_of_use=("eval_dataloader",)),
    "TrainerCallback": RECORDER,
}


@adapter.progress("transformers.trainer.Trainer")
def epoch_and_step(trainer: Any, variables: dict[str, Any]) -> dict[str, int] | None:
    """The state counts epochs in fractions: 2.5 is halfway through the third."""
    if not trainer.is_in_train:
        return None
    return {"epoch": max(1, math.ceil(trainer.state.epoch or 0)), "step": trainer.state.global_step}


def _has_nan_weight(trainer: Any) -> bool:
    """Reads one trained number. A gradient that is NaN spreads to all of them."""
    torch = sys.modules["torch"]
    with torch._C.DisableTorchFunction(), torch._C._DisableTorchDispatch():
        for group in getattr(trainer.optimizer, "param_groups", []):
            for weight in group["params"]:
                local = vars(weight).get("_local_tensor", weight)  # reading a whole sharded one is a collective
                if type(local) not in (torch.Tensor, torch.nn.Parameter) or local.is_meta or local.is_sparse:
                    continue
                # A matrix may be an embedding with an unused row, and FSDP frees a storage between steps.
                if local.dim() == 1 and local.numel() and local.untyped_storage().nbytes():
                    return math.isnan(scalars.read(local.detach()[:1]) or 0)
    return False


@adapter.losses("transformers.trainer.Trainer")
def last_loss(trainer: Any, variables: dict[str, Any]) -> dict[str, object]:
    """Returns the loss of the last batch. The logged one may be 500 steps old, and leaves out NaN."""
    if not trainer.is_in_train:
        return {}
    share = scalars.read(variables.get("tr_loss_step"))
    if share is None and "epoch" not in variables:  # the loop is in another method
        return {}
    if share is None and _has_nan_weight(trainer):
        return {"loss": math.nan}
    if share is None:  # it is between two epochs
        return {"loss": [entry["loss"] for entry in trainer.state.log_history if "loss" in entry]}
    batches = len(variables.get("batch_samples") or ()) or trainer.args.gradient_accumulation_steps
    return {"loss": share * batches}


def _describe_word_splitter(splitter: Any) -> dict[str, Any]:
    """Returns the options of a MecabTokenizer, with the dictionaries of its native tagger."""
    return {**vars(splitter), "mecab": splitter.mecab.dictionary_info}


@adapter.completion(f"{JAPANESE}.BertJapaneseTokenizer")
def vouch_for_word_splitter(tokenizer: Any, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
    """Marks the MeCab splitter as saved if it equals the one that __setstate__() will put in its place."""
    splitter = vars(tokenizer).get("word_tokenizer")
    if class_name(type(splitter)) != (JAPANESE, "MecabTokenizer") or tokenizer.word_tokenizer_type != "mecab":
        return reduced
    function, arguments, state, *rest = reduced
    rebuilt = function(*arguments)
    try:
        rebuilt.__setstate__(dict(state))
    except RuntimeError:  # its dictionary is gone, so the general rules report the splitter as lost
        return reduced
    description = _describe_word_splitter(splitter)
    if description != _describe_word_splitter(rebuilt.word_tokenizer):
        return reduced
    return function, arguments, {**state, "word_tokenizer": description}, *rest
