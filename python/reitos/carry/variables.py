"""Writes and reads the two internal variables of a version: the manifest, and the contents of its files."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from reitos import _state
from reitos.carry.contents import FileSource, LateText
from reitos.carry.manifest import Manifest
from reitos.carry.origin import Origin
from reitos.state.common.restored import FILE_CONTENTS, FILE_MANIFEST
from reitos.state.daemon import codes

NOT_FETCHED = "its data is not available from the mirror"


class Variables:
    """Holds the variables for the next save. Each stays the same object until it has to be encoded again."""

    def __init__(self, origin: Origin) -> None:
        self.values: dict[str, Any] = {}
        self.manifest = Manifest(origin, 0, [], {}, {})
        self._sources: list[FileSource] = []

    def update(self, manifest: Manifest, sources: list[FileSource]) -> None:
        """Sets both variables. `sources` are those of the manifest's regular files, in its order."""
        is_encoded = type(self.values.get(FILE_MANIFEST)) is str  # not at first, or after defer_manifest()
        if manifest != self.manifest or not is_encoded:
            self.values[FILE_MANIFEST] = manifest.encode()
        self.manifest = manifest
        if not sources:
            self.values.pop(FILE_CONTENTS, None)
        elif sources != self._sources:
            self.values[FILE_CONTENTS] = [_state.device_bytes(source) for source in sources]
        self._sources = sources

    def defer_manifest(self, encode: Callable[[], str]) -> None:
        """Makes the next save call encode() for the manifest: after other variables, before the contents."""
        self.values[FILE_MANIFEST] = _state.device_bytes(LateText(encode))
        self.values[FILE_CONTENTS] = list(self.values[FILE_CONTENTS])  # a new object, so that it is encoded too


def _read_variable(image: Sequence[int], name: str) -> Any:
    """Returns a variable of the image, or None if it is absent. Raises ValueError if it cannot be loaded."""
    values: dict[str, Any] = {}
    report = _state.decode(image[0], values, {"packs": tuple(image[1:]), "only": {name}})
    if name in report and name not in values:
        why = report[name][1]
        raise ValueError(NOT_FETCHED if codes.is_not_fetched(why) else why)
    return values.get(name)


def read_manifest(image: Sequence[int]) -> Manifest | None:
    """Returns a version's manifest, or None if it has none. Raises ValueError."""
    text = _read_variable(image, FILE_MANIFEST)
    return None if text is None else Manifest.decode(text)


class StoredContents:
    """Loads the contents of a version's files when they are first needed, and tries only once."""

    def __init__(self, image: Sequence[int]) -> None:
        self._image = image
        self._has_tried = False
        self._contents: Sequence[bytes] | None = None
        self._problem = "its copy was erased"

    def read(self) -> Sequence[bytes]:
        """Returns the contents in the manifest's order. Raises ValueError with the reason for the user."""
        if not self._has_tried:
            try:
                self._contents = _read_variable(self._image, FILE_CONTENTS)
            except ValueError as error:
                self._problem = str(error)
            self._has_tried = True
        if not self._contents:
            raise ValueError(self._problem)
        return self._contents
