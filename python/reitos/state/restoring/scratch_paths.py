"""Replaces an earlier job's scratch folders in the values of a savepoint, while they are loaded.

The decoder passes each text, array and constructed object here before anything refers to it, so constructors,
dictionaries and sets see only the new paths. A path inside other binary data, such as a pickle, cannot be
replaced. It is noted in its Move, and stops the run.
"""

from __future__ import annotations

import os
import pathlib
import re
import sys
from typing import Any

from reitos.state.common.reflection import class_name
from reitos.state.process.scratch_folders import SAMPLE_BYTES, Move
from reitos.wording.messages import message

MARSHALLED_CODE = re.compile(rb"[c\xe3].\0\0\0", re.DOTALL)  # it has the name of its file only for tracebacks
ARROW_TEXTS = ("pyarrow.lib", "StringArray"), ("pyarrow.lib", "LargeStringArray")
LARGE_TEXT = 1024


class ScratchPaths:
    """For one load. Keep it until the kernel has forgotten the addresses of the loaded buffers."""

    def __init__(self, moves: list[Move]) -> None:
        assert moves
        self.has_replaced = False
        self._moves = [move for move in moves if move.new != move.old]
        self._targets: dict[str, tuple[Move, str]] = {}
        for move in moves:  # a new folder may lie in the old one, and must not be replaced again
            self._targets[move.new] = move, move.new
        for move in moves:
            self._targets[os.path.realpath(move.old)] = move, os.path.realpath(move.new)
            self._targets[move.old] = move, move.new
        folders = "|".join(map(re.escape, sorted(self._targets, key=len, reverse=True)))
        self._pattern = re.compile(rf"(?<![\w.~-])({folders})(?![\w.+-])(?=/*([^/\"\n]*))")
        self._originals: list[object] = []
        self._widened: dict[int, object] = {}  # arrays, by id()

    def _replace(self, match: re.Match[str]) -> str:
        move, folder = self._targets[match[1]]
        move.used.add(match[2])
        self.has_replaced |= folder != match[1]
        return folder

    def _in_text(self, text: str) -> str:
        if not any(map(text.__contains__, self._targets)):
            return text
        replaced = self._pattern.sub(self._replace, text)
        return text if replaced == text else replaced

    def in_plain_data(self, value: Any) -> Any:
        """Returns a copy of a part of the ambient state with the present paths."""
        if type(value) is dict:
            return {key: self.in_plain_data(item) for key, item in value.items()}
        if type(value) is list:
            return list(map(self.in_plain_data, value))
        return self._in_text(value) if type(value) is str else value

    def translate(self, value: Any) -> Any:
        """Returns the value with the present paths, or the value itself. Raises ValueError."""
        kind = type(value)
        if kind is str and len(value) < LARGE_TEXT:  # the usual case, which has no buffer
            return self._in_text(value) if os.sep in value else value
        if issubclass(kind, pathlib.PurePath):  # older Pythons save it in parts
            text = self._in_text(str(value))
            return value if text == str(value) else kind(text)
        result = value
        if kind is str:
            result = self._in_text(value)
        elif not self._moves:
            return value
        elif kind is bytes or kind is bytearray:
            self._note_fixed(bytes(value[:SAMPLE_BYTES]))
        elif class_name(kind) == ("numpy", "str_"):
            result = kind(self._in_text(value))
        elif class_name(kind) == ("numpy", "ndarray"):
            result = self._in_array(value)
        elif class_name(kind) in ARROW_TEXTS:
            result = self._in_arrow(value)
        if result is not value:
            self._originals.append(value)
        return result

    def _note_fixed(self, sample: bytes) -> None:
        for move in self._moves:
            if os.fsencode(move.old + os.sep) in sample and not MARSHALLED_CODE.match(sample):
                move.fixed.add(sample)

    def _in_array(self, array: Any) -> Any:
        if id(array.base) in self._widened:
            raise ValueError(message("scratch-paths-in-view"))
        if array.dtype.char == "B":
            self._note_fixed(array.flat[:SAMPLE_BYTES].tobytes())
        if array.dtype.kind not in "SU":
            return array
        numpy = sys.modules["numpy"]
        spell: Any = os.fsencode if array.dtype.kind == "S" else os.fsdecode
        if not any(numpy.any(numpy.char.find(array, spell(folder)) >= 0) for folder in self._targets):
            return array
        old = [os.fsdecode(item) for item in array.ravel().tolist()]
        new = list(map(self._in_text, old))
        if new == old:
            return array
        items = numpy.array(list(map(spell, new))).reshape(array.shape)
        result = array.astype(max(array.dtype, items.dtype, key=lambda dtype: dtype.itemsize))
        result[...] = items
        if result.itemsize != array.itemsize:
            self._widened[id(result)] = result
        return result

    def _in_arrow(self, array: Any) -> Any:
        data = memoryview(array.buffers()[2] or b"")
        moves = [move for move in self._moves if re.search(re.escape(os.fsencode(move.old)), data)]
        if not moves:
            return array
        for move in moves:
            move.fixed.discard(bytes(data[:SAMPLE_BYTES]))
        texts = [text and self._in_text(text) for text in array.to_pylist()]
        return sys.modules["pyarrow"].array(texts, array.type)
