"""Keeps the serialized form of a Hugging Face tokenizer for as long as the tokenizer is unchanged.

Nearly all of that text is the model's vocabulary, which takes long to serialize. A vocabulary changes only in
the calls that watch() wraps, and each of them discards all texts. The rest of the text is small, so every
save reads it again and compares it. Nothing is kept for a release of the library that has an unknown method.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, NamedTuple

from reitos import _state
from reitos.patches.patching import Patch
from reitos.state.objects import native_properties

TOKENIZERS_MAX = 4  # a text outlives its tokenizer, which has no weak references
COMPONENTS = "normalizer", "pre_tokenizer", "post_processor", "decoder"
CHANGING_METHODS = "train", "train_from_iterator", "__setstate__"
KNOWN_NAMES = frozenset({
    *COMPONENTS, *CHANGING_METHODS, "add_special_tokens", "add_tokens", "async_decode_batch", "async_encode",
    "async_encode_batch", "async_encode_batch_fast", "decode", "decode_batch", "enable_padding",
    "enable_truncation", "encode", "encode_batch", "encode_batch_fast", "encode_special_tokens", "from_buffer",
    "from_file", "from_pretrained", "from_str", "get_added_tokens_decoder", "get_vocab", "get_vocab_size",
    "id_to_token", "model", "no_padding", "no_truncation", "num_special_tokens_to_add", "padding",
    "post_process", "save", "to_str", "token_to_id", "truncation", "get_trainer", "tokenize", "read_file",
    "_clear_cache", "_resize_cache", "__dict__", "__doc__", "__getnewargs__", "__getstate__", "__module__",
    "__new__", "__repr__", "__slotnames__", "__str__"})


class Kept(NamedTuple):
    identity: Any  # a _state.Identity of the tokenizer
    settings: list[object]
    reduced: tuple[Any, ...]


# By id(), from the least recently used. A change replaces the dict, so a text that another thread is making
# meanwhile goes into the discarded one. It is None if changes cannot be observed.
_kept: dict[int, Kept] | None = None


def _discard_texts() -> None:
    global _kept
    _kept = {}


def _discarding(function: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a wrapper for a function that may change a vocabulary, also if it fails halfway."""
    @functools.wraps(function)
    def changing(*args: Any, **named: Any) -> Any:
        _discard_texts()
        try:
            return function(*args, **named)
        finally:
            _discard_texts()

    return changing


def _has_only_known_names(cls: type) -> bool:
    return KNOWN_NAMES.issuperset(vars(cls).keys() - native_properties.writable_names(cls))


def watch(patch: Patch, tokenizer_class: Any, model_class: Any) -> None:
    """Wraps the calls that change a vocabulary, and starts to keep texts."""
    if not KNOWN_NAMES.issuperset(vars(tokenizer_class)):
        return
    if not all(map(_has_only_known_names, [model_class, *model_class.__subclasses__()])):
        return
    for name in CHANGING_METHODS:
        patch.replace(tokenizer_class, name, _discarding(getattr(tokenizer_class, name)))
    model = vars(tokenizer_class)["model"]
    patch.replace(tokenizer_class, "model",
                  property(model.__get__, _discarding(model.__set__), model.__delete__, model.__doc__))
    _discard_texts()


def _read_settings(tokenizer: Any) -> list[object]:
    """Returns all that the tokenizer's text has besides the vocabulary."""
    components = (getattr(tokenizer, name) for name in COMPONENTS)
    added = tokenizer.get_added_tokens_decoder()
    return [tokenizer.padding, tokenizer.truncation, native_properties.read(tokenizer.model),
            [None if component is None else component.__getstate__() for component in components],
            {number: token.__getstate__() for number, token in added.items()}]


def reduce(tokenizer: Any) -> tuple[Any, ...]:
    """Returns the result of the library's reducer, which is called only if the tokenizer has changed."""
    kept = _kept
    if kept is None:
        return tuple(tokenizer.__reduce_ex__(4))
    try:
        settings = _read_settings(tokenizer)
    except Exception:  # a component is written in Python, which the library's reducer reports
        return tuple(tokenizer.__reduce_ex__(4))
    entry = kept.pop(id(tokenizer), None)
    if entry is None or not entry.identity.matches(tokenizer) or entry.settings != settings:
        entry = Kept(_state.Identity(tokenizer), settings, tokenizer.__reduce_ex__(4))
        if _read_settings(tokenizer) != settings:  # another thread uses the tokenizer
            return entry.reduced
    kept[id(tokenizer)] = entry
    for oldest in list(kept)[:-TOKENIZERS_MAX]:
        kept.pop(oldest, None)
    return entry.reduced
