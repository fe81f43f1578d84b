"""Finds the cell of an execution: by ID, or by the rule of merge_match.c in a notebook that stores no IDs."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, NamedTuple


class Place(NamedTuple):
    """Digests of an execution's source, and of the source that ran before it."""

    source: str
    previous: str


def digest(source: str) -> str:
    return hashlib.sha256(source.encode(errors="replace")).hexdigest()


def code_cells(notebook: Any, places: Mapping[str, Place]) -> dict[str, Any]:
    """By ID. `places` are by the IDs of requests, oldest first. A client's notebook is not validated yet."""
    cells = notebook.get("cells") if isinstance(notebook, dict) else None
    cells = [cell for cell in (cells if isinstance(cells, list) else ())
             if isinstance(cell, dict) and cell.get("cell_type") == "code"]
    unnamed = [cell for cell in cells
               if "id" not in cell and isinstance(cell.get("source"), str) and cell["source"].strip()]
    digests = [digest(cell["source"]) for cell in unnamed]
    ids: dict[int, str] = {}
    for cell_id, place in places.items():
        matches = [n for n, source in enumerate(digests) if source == place.source]
        if len(matches) > 1:
            matches = [n for n in matches if (digests[n - 1] if n else "") == place.previous]
        if len(matches) == 1:
            ids[matches[0]] = cell_id
    return {**{cell_id: unnamed[n] for n, cell_id in ids.items()},
            **{cell["id"]: cell for cell in cells if isinstance(cell.get("id"), str)}}
