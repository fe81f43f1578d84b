"""Hugging Face Datasets. A pass over a stream that holds readers or threads is restored by reading it again.

The library's own state_dict() would lose the shuffle buffer. The examples are compared with the original ones
by a running checksum. Stored states name Pass and its attributes.
"""

from __future__ import annotations

import functools
import zlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from reitos import random_generators
from reitos.state.common import replays
from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.field_rules import FieldRule
from reitos.state.pytorch.loader_passes import fingerprint
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

adapter = BuiltIn("datasets", oldest="3.2", tested="5.2")
adapter.needs("datasets.iterable_dataset", "IterableDataset.__iter__", "IterableDataset.iter")
PASSES = adapter.patch("datasets.IterableDataset.__iter__, iter",
                       "Counts the examples of a pass, so that a restore can read up to the same place.")


_plain: dict[str, Any] = {}  # the methods that start a pass

FIELD_RULES = {"Dataset": FieldRule(only=("_format_kwargs",))}  # it has the function of set_transform()


def _extended(checksum: int, item: object) -> int:
    return zlib.crc32(fingerprint(item).to_bytes(4, "little"), checksum)


class Pass:
    items: Iterator[Any] | None = None  # the library's generator

    def __init__(self, dataset: Any, method: str, args: tuple[Any, ...], named: dict[str, Any]) -> None:
        self.dataset, self.call = dataset, (method, args, named)
        with PASSES.recording(self):
            self.start = {"_epoch": int(dataset._epoch),
                          "_starting_state_dict": getattr(dataset, "_starting_state_dict", None)}
        self.count = self.checksum = 0

    def __iter__(self) -> Pass:
        return self

    def replay(self) -> None:
        """Reads a restored pass up to its saved place now, and not at its next use."""
        if self.count:
            self._started()

    def _started(self) -> Iterator[Any]:
        if self.items is None:
            method, args, named = self.call
            start = _plain.get(method) or getattr(type(self.dataset), method)  # the adapter may be off
            items = start(self.dataset, *args, **named)
            if self.count:
                self._repeat(items)
            self.items = items
        return self.items

    def __next__(self) -> Any:
        item = next(self._started())
        with PASSES.recording(self):
            self.count, self.checksum = self.count + 1, _extended(self.checksum, item)
        return item

    def _repeat(self, items: Iterator[Any]) -> None:
        held, checksum = vars(self.dataset), 0
        present = {name: held.get(name) for name in self.start}
        held.update(self.start)
        try:
            with random_generators.preserved():
                for _ in replays.affordable(self.count):
                    checksum = _extended(checksum, next(items, None))
        finally:
            held.update(present)
        if checksum != self.checksum:
            replays.report_difference(message("items-differ", count=self.count), message("other-items"))

    def __reduce__(self) -> tuple[Any, ...]:
        return restore_pass, (), {**vars(self), "items": None}


def restore_pass() -> Pass:
    return object.__new__(Pass)


@adapter.handler(f"{__name__}.Pass")
def _save_pass(save: Handlers, current: Pass) -> How:
    """Generators that can be saved as they are need no second reading."""
    save.fallbacks.candidates.add(id(Pass))
    if save.fallbacks.applies_to(current):
        return AS_REDUCE, current.__reduce__()
    return AS_REDUCE, (restore_pass, (), dict(vars(current)))


def _recording(method: str) -> Any:
    @functools.wraps(_plain[method])
    def iterate(self: Any, *args: Any, **named: Any) -> Iterator[Any]:
        yield from Pass(self, method, args, named)

    return iterate


@adapter.on_import("datasets.iterable_dataset")
def _watch(module: Any) -> None:
    for method in "__iter__", "iter":
        _plain[method] = getattr(module.IterableDataset, method)
        PASSES.replace(module.IterableDataset, method, _recording(method))
