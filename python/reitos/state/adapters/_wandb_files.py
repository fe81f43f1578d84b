"""Reads the history of a W&B run from the files that wandb-core has written, one for each attempt.

A file has LevelDB's log format: blocks of 32 KiB, in which each part of a record has a header with a checksum,
size and kind. The first block starts with a header of wandb's own. A kill may have cut the last record short.
"""

from __future__ import annotations

import json
import pathlib
import struct
import sys
from collections.abc import Iterator
from typing import Any

BLOCK_BYTES = 32768
HEADER = struct.Struct("<4xHB")  # as long as wandb's own
ENDS_RECORD = 1, 4  # the kinds FULL and LAST

Row = dict[tuple[str, ...], Any]  # by the path through nested dictionaries


def _read_records(path: pathlib.Path) -> Iterator[bytes]:
    record, at = b"", HEADER.size
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            while at + HEADER.size <= len(block):
                size, kind = HEADER.unpack_from(block, at)
                at += HEADER.size + size
                record += block[at - size:at]
                if kind in ENDS_RECORD and at <= len(block):
                    yield record
                    record = b""
            at = 0


def flatten(values: dict[str, Any], path: tuple[str, ...] = ()) -> Row:
    """Returns the values as wandb-core writes them."""
    row: Row = {}
    for key, value in values.items():
        row.update(flatten(value, (*path, key)) if isinstance(value, dict) else {(*path, key): value})
    return row


def read_rows(settings: Any, first_step: int) -> dict[int, Row]:
    """Returns the rows from a step on. Of several attempts at a step, the latest counts."""
    parse = sys.modules["wandb.proto.wandb_internal_pb2"].Record.FromString
    rows = {}
    for path in sorted(pathlib.Path(settings.wandb_dir).glob(f"*run-*/run-{settings.run_id}.wandb")):
        for record in _read_records(path):
            history = parse(record).history
            if history.item and history.step.num >= first_step:
                rows[history.step.num] = {tuple(item.nested_key or [item.key]): json.loads(item.value_json)
                                          for item in history.item}
    return rows
