"""Derives the place of each of a fork's outputs from the settings that differ from the original's.

| The setting                     | The original's path | The fork's path |
| out: runs/a -> runs/b           | runs/a/log.csv      | runs/b/log.csv  |
| prefix: out/a -> out/b          | out/a_best.pt       | out/b_best.pt   |
| lr: 0.1 -> 0.01, tag: a -> b    | log_0.1_a.csv       | log_0.01_b.csv  |

A whole number is never replaced within a name, because it may as well be an epoch. Neither is any part of a
name that the script spells out.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable

from reitos.state.process.moved_folder import is_below

PATH_MAX = 4096
WHOLE_NUMBER = re.compile(r"[-+]?\d+")
NUMBER = re.compile(r"[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?")
BEFORE_VALUE = r"(?<![^\W_])"
BEFORE_NUMBER = r"(?<!\d)(?<!\d\.)"  # it may follow a word, as in lr0.1
AFTER_VALUE = r"(?![^\W_])(?!\.\d)"
STARTS_WORD = re.compile(r"[^\W_]|\.\d")


def may_be_path(text: str) -> bool:
    """Returns whether a text is worth resolving as a path."""
    return 0 < len(text) < PATH_MAX and "\0" not in text and "\n" not in text


def _match_value(value: str) -> str:
    """Returns a pattern for the value as a part of a name."""
    return (BEFORE_NUMBER if value[0].isdigit() else BEFORE_VALUE) + re.escape(value) + AFTER_VALUE


def _select_unambiguous(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Returns the new text for each old one that has exactly one."""
    found: dict[str, set[str]] = {}
    for old, new in pairs:
        found.setdefault(old, set()).add(new)
    return {old: min(news) for old, news in found.items() if len(news) == 1 and old not in news}


class Moves:
    """`pairs` has the old and the new text of each changed setting, and `source` is the script's text.

    `expected` are the paths that the fork's set-up uses, which need no guess.
    """

    def __init__(self, pairs: Iterable[tuple[str, str]], source: str, expected: Collection[str]) -> None:
        self._source = source
        self._expected = expected
        self._texts = [(old, new) for old, new in sorted(pairs) if may_be_path(old) and may_be_path(new)]
        self.places = _select_unambiguous((os.path.realpath(old), os.path.realpath(new))
                                          for old, new in self._texts)
        self._values = _select_unambiguous((old, new) for old, new in self._texts
                                           if os.sep not in old + new and not WHOLE_NUMBER.fullmatch(old))
        longest_first = sorted(self._values, key=len, reverse=True)
        self._pattern = re.compile("|".join(map(_match_value, longest_first)) or "(?!)")

    def may_name_place(self) -> bool:
        """Returns whether the fork's set-up uses a new path, or a setting other than a number has changed."""
        return bool(self._expected) or any(not NUMBER.fullmatch(new) for _, new in self._texts)

    def _split(self, path: str) -> tuple[str, str]:
        """Returns the new start of a path, and the rest of the old one."""
        for old in sorted(self.places, key=len, reverse=True):
            rest = path.removeprefix(old)
            if is_below(path, old):
                return self.places[old], rest
            is_prefix = rest != path and not STARTS_WORD.match(rest) and not old.rpartition(os.sep)[2].isdigit()
            if is_prefix and not self._is_spelled_out(os.path.basename(old) + rest.partition(os.sep)[0]):
                return self.places[old], rest
        start = os.path.commonpath([path, os.getcwd()]).rstrip(os.sep)
        return start, path.removeprefix(start)

    def _is_spelled_out(self, name: str) -> bool:
        return bool(re.search(rf"""["'/]{re.escape(name)}["'/]""", self._source))

    def _rename(self, name: str) -> str:
        renamed = self._pattern.sub(lambda match: self._values[match[0]], name)
        return name if renamed == name or self._is_spelled_out(name) else renamed

    def find(self, path: str) -> str:
        """Returns the fork's path for a resolved one of the original. They are equal if no setting names it."""
        start, rest = self._split(path)
        if start + rest in self._expected:
            return start + rest
        return start + os.sep.join(map(self._rename, rest.split(os.sep)))

    def is_guess(self, path: str, is_numbered: bool) -> bool:
        """Returns whether the file's name has a changed value, which may or may not stand for that setting.

        With `is_numbered`, other files differ from it only in their numbers, so a whole one is a counter.
        """
        name = os.path.basename(self._split(path)[1])
        if self.find(path) in self._expected or self._is_spelled_out(name):
            return False
        if is_numbered:
            return self._rename(name) != name
        return any(re.search(_match_value(old), name) for old, _ in self._texts)

    def respell(self, text: str, target: str) -> str:
        """Returns `target` as the fork's settings would spell it, if `text` is the original's spelling."""
        for old, new in self._texts:
            if text.startswith(old) and os.path.realpath(new + text.removeprefix(old)) == target:
                return new + text.removeprefix(old)
        return target if os.path.isabs(text) else os.path.relpath(target)
