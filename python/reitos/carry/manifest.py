"""The list of a version's files and packages, as JSON text (docs/internals/formats.md)."""

from __future__ import annotations

import json
from dataclasses import astuple, dataclass, field
from typing import Any, NamedTuple

from reitos.carry.origin import Origin

FILE, FOLDER, LINK = "file", "folder", "link"


class Item(NamedTuple):
    path: str
    kind: str
    mode: int
    size: int = 0
    mtime_ns: int = 0
    target: str = ""  # of a link

    @property
    def version(self) -> list[int]:
        """As in reitos.demand.file_transfer."""
        return [] if self.kind == FOLDER else [self.size, self.mtime_ns]


def _checked(values: Any, *types: type) -> list[Any]:
    if list(map(type, values)) != list(types):
        raise ValueError("a field has the wrong type")
    return list(values)


@dataclass
class Manifest:
    origin: Origin
    time_ns: int  # of the last change to `items`
    items: list[Item]  # the contents are those of its files, in this order
    left: dict[str, str]  # what is not in the version -> why
    packages: dict[str, tuple[str, bool]]  # imported distribution -> its version, and whether an index has it
    removed: list[str] = field(default_factory=list)  # paths that the run had, and that vanished from its disk
    machine: str = ""  # see identify_machine()
    inputs: dict[str, Any] = field(default_factory=dict)  # see reitos.script.results.inputs

    def encode(self) -> str:
        return json.dumps({**vars(self), "origin": astuple(self.origin)}, separators=(",", ":"))

    @classmethod
    def decode(cls, text: Any) -> Manifest:
        """Raises ValueError. Later releases may add fields."""
        try:
            fields = json.loads(text)
            items = [Item(*_checked(item, str, str, int, int, int, str)) for item in fields["items"]]
            left = dict(_checked(pair, str, str) for pair in fields["left"].items())
            packages = {name: tuple(_checked(value, str, bool)) for name, value in fields["packages"].items()}
            origin = Origin(*_checked(fields["origin"], str, str, str))
            time_ns, removed, machine = _checked(
                [fields["time_ns"], fields.get("removed", []), fields.get("machine", "")], int, list, str)
            _checked(removed, *[str] * len(removed))
            inputs, = _checked([fields.get("inputs", {})], dict)
            return cls(origin, time_ns, items, left, packages, removed, machine, inputs)
        except (TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ValueError("it is malformed") from error
