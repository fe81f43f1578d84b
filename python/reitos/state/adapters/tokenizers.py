"""Hugging Face's tokenizers.

Stored states name restore_unigram(), set_unigram_state() and set_splitting_state().
"""

from __future__ import annotations

import json
from typing import Any

from reitos.state.adapters import _tokenizer_texts
from reitos.state.objects import native_properties
from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("tokenizers", tested="0.23")
CHANGES = adapter.patch("tokenizers.Tokenizer.train, train_from_iterator, model and __setstate__",
                        "Notices changes of a vocabulary, so that an unchanged one is serialized only once.")


@adapter.on_import("tokenizers")
def install_patches(module: Any) -> None:
    _tokenizer_texts.watch(CHANGES, module.Tokenizer, module.models.Model)


@adapter.exact_reducer("tokenizers.models.Unigram")
def reduce_unigram(model: Any) -> tuple[Any, ...]:
    return restore_unigram, (type(model), model.__getstate__(), native_properties.read(model))


@adapter.exact_reducer("tokenizers.Tokenizer")
def reduce_tokenizer(tokenizer: Any) -> Any:
    reduced = _reduce_serialized_parts(tokenizer)
    if not getattr(tokenizer, "encode_special_tokens", False):
        return reduced
    function, arguments, state = reduced[:3]
    setter = reduced[5] if len(reduced) > 5 else None
    return function, arguments, (setter, state), None, None, set_splitting_state


def set_splitting_state(tokenizer: Any, saved: tuple[Any, Any]) -> None:
    """Restores a tokenizer that splits special tokens. The library's own pickle omits that setting."""
    setter, state = saved
    if setter is None:
        tokenizer.__setstate__(state)
    else:
        setter(tokenizer, state)
    tokenizer.encode_special_tokens = True


def _reduce_serialized_parts(tokenizer: Any) -> tuple[Any, ...]:
    """Returns the reduced form of everything that the tokenizer's JSON text has."""
    reduced = _tokenizer_texts.reduce(tokenizer)
    model = tokenizer.model
    if type(model).__name__ != "Unigram":
        return reduced
    function, arguments, text = reduced[:3]
    return function, arguments, (text, native_properties.read(model)), None, None, set_unigram_state


def _build_unigram(cls: type, fields: dict[str, Any], properties: dict[str, Any]) -> Any:
    """Returns the model with its exact scores. The library's own JSON parser changes the last bit of some."""
    model = cls(list(map(tuple, fields["vocab"])), fields["unk_id"], fields["byte_fallback"])
    native_properties.assign(model, properties)
    return model


def restore_unigram(cls: type, text: bytes, properties: dict[str, Any]) -> Any:
    return _build_unigram(cls, json.loads(text), properties)


def set_unigram_state(tokenizer: Any, state: tuple[bytes, dict[str, Any]]) -> None:
    text, properties = state
    tokenizer.__setstate__(text)
    tokenizer.model = _build_unigram(type(tokenizer.model), json.loads(text)["model"], properties)
