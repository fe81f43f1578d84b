"""Sentences that also tell programs what they mean, and which variables a restore has affected.

A Note passes as a string from the code that finds something to the notice or error that shows it. Any
operation on its text gives a plain string, so notes are combined with join(), or as the fields of a message
(messages.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final, Literal

Kind = Literal["lost", "partial", "inexact"]
LOST: Final = "lost"  # the variable is not defined
PARTIAL: Final = "partial"  # it reaches a placeholder, which raises an error on use
INEXACT: Final = "inexact"  # it works, but may differ from what was saved

Field = str | int | float  # a string may be a Note


class Note(str):
    """A text in the words of a notebook's cell. `Note(other)` keeps the attributes of another note."""

    affected: frozenset[tuple[Kind, str]] = frozenset()
    code: str | None = None  # of the catalogue
    fields: Mapping[str, Field] = MappingProxyType({})
    parts: tuple[str, ...] = ()  # what join() has made it of
    separator = "\n"  # between those

    def __init__(self, text: str) -> None:
        if isinstance(text, Note):
            vars(self).update(vars(text))


class Aside(Note):
    """A cell that continues does not show it: its savepoint has made sure that the cell is not affected."""


def code_of(text: str | None) -> str | None:
    return text.code if isinstance(text, Note) else None


def note(text: str, kind: Kind, names: Iterable[str]) -> Note:
    """Returns `text` with the variables that it affects. `names` has all, also if `text` abridges them."""
    result = Note(text)
    result.affected = frozenset((kind, name) for name in names)
    return result


def join(texts: Iterable[str], separator: str = "\n") -> Note:
    """Returns the texts that are not empty as one note, which has the code and the fields of the first."""
    parts = tuple(Note(text) for text in texts if text)
    result = Note(separator.join(parts))
    result.parts = parts
    result.separator = separator
    result.affected = Note.affected.union(*(part.affected for part in parts))
    if parts:
        result.code = parts[0].code
        result.fields = dict(parts[0].fields)
    return result


def lines_of(text: str) -> list[str]:
    """Returns the notes that join() has put on lines of their own, or else `text` alone."""
    if not isinstance(text, Note) or not text.parts or text.separator != "\n":
        return [text]
    return [line for part in text.parts for line in lines_of(part)]


def with_name(text: str, internal: str, shown: str) -> Note:
    """Returns a copy of the note that calls an internal variable `shown`, in its fields and parts too."""
    original = Note(text)
    result = Note(text.replace(internal, shown))
    vars(result).update(vars(original))
    result.parts = tuple(with_name(part, internal, shown) for part in original.parts)
    result.fields = {name: with_name(value, internal, shown) if isinstance(value, str) else value
                     for name, value in original.fields.items()}
    return result


def variables_of(text: str) -> dict[str, list[str]]:
    """Returns {kind: names}, without empty lists."""
    found: dict[str, list[str]] = {}
    for kind, name in sorted(Note(text).affected):
        found.setdefault(kind, []).append(name)
    return found
