"""Makes messages from the catalogue (messages/README.md), and renders them for a host.

A message is a Note with a code and fields. A field may be another message, as the reason of a refusal is. The
engine makes messages without knowing where it runs, and the host calls render() to show one. Only the
catalogue's words depend on the host: a field, such as a file's name, is never rewritten.

A message reaches another process or a stored version as a record. That has the text too, so a reader whose
catalogue lacks the code, or expects other fields, can still show it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Container
from typing import Any, Final, Literal, TypeVar

from reitos.wording.catalogue import HOST_TEXTS, TEXTS
from reitos.wording.losses import Field, Note

Wording = Literal["cell", "batch", "script", "cell_command"]
CELL: Final = "cell"
BATCH: Final = "batch"  # a cell under `reitos run NOTEBOOK`
SCRIPT: Final = "script"
CELL_COMMAND: Final = "cell_command"  # a script that a cell has started with `!python`
_Place = TypeVar("_Place")

worker = "job"  # what runs GPU cells on demand: a batch system's job, or a pod


def about_worker(text: str) -> str:
    """Returns a text of the catalogue with the worker's name. Call it before the fields are filled in."""
    return re.sub(r"(?<![\w-])job(?=s?\b)", worker, text)


def _template(code: str, wording: Wording) -> str:
    text = HOST_TEXTS[wording].get(code, TEXTS[code])
    return about_worker(text) if code.startswith("job-") else text


def message_in(error: BaseException | None) -> Note | None:
    """Returns the message with which an exception was raised, if any. It runs no code of the exception."""
    if error is None:
        return None
    arguments = vars(BaseException)["args"].__get__(error)
    if len(arguments) == 1 and issubclass(type(arguments[0]), Note):
        return Note(arguments[0])
    return None


def reason_of(error: BaseException) -> str:
    """Returns the text of an exception. Unlike str(), it keeps a message's code and fields."""
    return message_in(error) or str(error)


def _as_field(value: object) -> Field:
    if isinstance(value, BaseException):
        return reason_of(value)
    if isinstance(value, (str, int, float)):
        return value
    return str(value)


def message(code: str, /, **fields: object) -> Note:
    """Returns the catalogue's message with this code."""
    values = {name: _as_field(value) for name, value in fields.items()}
    return coded(code, _template(code, CELL).format(**values), **values)


def coded(code: str, text: str, /, **fields: object) -> Note:
    """Returns a message whose text the caller has assembled. The catalogue has an example of it."""
    result = Note(text)
    if result.code and not result.parts:  # `text` is a message itself, and keeps its own code as a part
        result.parts = (text,)
    result.code = code
    result.fields = {name: _as_field(value) for name, value in fields.items()}
    return result


def in_file(place: _Place, path: str) -> _Place | str:
    """Returns a line's number or description with its file, as "12 in train.py". A cell has no file."""
    if os.path.isfile(path):
        return f"{place} in {os.path.basename(path)}"
    return place


def has_code(text: Field | None, codes: Container[str | None]) -> bool:
    """Returns whether the message, or any message within it, has one of the codes."""
    if not isinstance(text, Note):
        return False
    if text.code in codes:
        return True
    return any(has_code(inner, codes) for inner in (*text.parts, *text.fields.values()))


def render(text: str, wording: Wording) -> Note:
    """Returns the same message in the words of a host. It is empty if that host does not show it."""
    original = Note(text)
    parts = tuple(render(part, wording) for part in original.parts)
    fields = {name: render(value, wording) if isinstance(value, str) else value
              for name, value in original.fields.items()}
    if parts:
        words = original.separator.join(filter(None, parts))
    elif original.code in TEXTS:
        try:
            words = _template(original.code, wording).format(**fields)
        except (KeyError, ValueError):  # another release has recorded it with other fields
            return original
    else:
        return original
    result = Note(words)
    vars(result).update(vars(original), parts=parts, fields=fields)
    return result


def _record_field(value: Field) -> object:
    if isinstance(value, Note) and (value.code or value.parts):
        return to_record(value)
    if isinstance(value, str):
        return str(value)
    if abs(value) < 2**63:
        return value
    return str(value)  # our JSON parser rejects larger numbers, infinity and NaN


def to_record(text: str) -> dict[str, Any]:
    """Returns a message as JSON data: its `text`, and the `code`, `fields` and `parts` that it has."""
    note = Note(text)
    record: dict[str, Any] = {"text": str(note)}
    if note.code:
        record["code"] = note.code
        record["fields"] = {name: _record_field(value) for name, value in note.fields.items()}
    if note.parts:
        record["parts"] = [to_record(part) for part in note.parts]
        record["separator"] = note.separator
    return record


def from_record(record: dict[str, Any]) -> Note:
    """Returns the message that to_record() has described."""
    result = Note(record["text"])
    result.code = record.get("code")
    result.fields = {name: from_record(value) if isinstance(value, dict) else value
                     for name, value in record.get("fields", {}).items()}
    result.parts = tuple(map(from_record, record.get("parts", ())))
    result.separator = record.get("separator", Note.separator)
    return result
