"""Parses `%reitos continue`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from reitos.autosave.records.markers import AS_SAVED, RERUN
from reitos.resources import resource_requests

INEXACT = "--inexact"
APPLY = "--apply"
DRY_RUN = "--dry-run"
JSON = "--json"
KEPT = "--kept"
_OPERANDS = "VERSION is the number of a savepoint, and CELL that of a later cell"
USAGE = (f"%reitos continue [VERSION] [{APPLY} | {AS_SAVED}] [{DRY_RUN} [{JSON}]] [{INEXACT}] [{KEPT}] "
         f"[{RERUN} CELL]; {_OPERANDS}")
OPEN_USAGE = f"%reitos open [VERSION] [{AS_SAVED}] [{RERUN} CELL]; {_OPERANDS}"
CELLS = re.compile(r"[0-9]{1,9}(,[0-9]{1,9}){0,15}")
VERSION = re.compile(r"[0-9]{1,18}")


@dataclass(frozen=True)
class Command:
    version: str | None = None
    inexact: bool = False
    as_saved: bool = False  # later changes to variables and code are not taken over
    source: str | None = None  # the corrected cell, if the command is a line above its code
    source_note: str = ""  # says where `source` is from, if the request has not brought it
    rerun: tuple[int, ...] = ()  # later cells to run again on the savepoint
    earlier_cells: Sequence[tuple[int, Sequence[str], str]] = ()  # see corrections/earlier_cells.py
    apply: bool = False  # the user accepts the plan
    dry_run: bool = False  # the plan is only shown
    as_json: bool = False
    kept: bool = False  # the cell's programs use their savepoints, even if they would start over
    unrun: dict[str, str] = field(default_factory=dict)  # edited earlier cells, as in markers.Edits
    was_accepted: bool = False  # `apply` stems from an earlier command
    rebuilds_because: str = ""  # why the savepoint is to be rebuilt, if it is
    is_automatic: bool = False  # after a crash or a move, so nobody is there to accept a change


def parse_words(words: Sequence[str]) -> Command | None:
    """Takes the words after `continue`. Returns None if they are not valid."""
    if APPLY in words and AS_SAVED in words:
        return None
    if JSON in words and DRY_RUN not in words:
        return None
    numbers = [word for word in words if word not in (INEXACT, AS_SAVED, APPLY, DRY_RUN, JSON, KEPT)]
    cells = []
    while RERUN in numbers[:-1]:
        index = numbers.index(RERUN)
        cells.append(numbers[index + 1].strip("[]"))
        del numbers[index:index + 2]
    if cells and not CELLS.fullmatch(",".join(cells)):
        return None
    rerun = tuple(sorted({int(count) for listed in cells for count in listed.split(",")}))
    if len(numbers) > 1 or not all(map(VERSION.fullmatch, numbers)):
        return None
    return Command(next(iter(numbers), None), INEXACT in words, AS_SAVED in words, rerun=rerun,
                   apply=APPLY in words, dry_run=DRY_RUN in words, as_json=JSON in words, kept=KEPT in words)


def parse(code: str) -> Command | None:
    """Returns None unless the command is the cell's first line, apart from comments and a resource request."""
    if "continue" not in code:
        return None
    lines = resource_requests.without_request(code).split("\n")
    words = [line.partition("#")[0].split() for line in lines]
    used = [index for index, line in enumerate(words) if line]
    if not used or words[used[0]][:2] != ["%reitos", "continue"]:
        return None
    command = parse_words(words[used[0]][2:])
    if command is None or len(used) == 1:
        return command
    lines = code.split("\n")
    del lines[used[0]]
    return replace(command, source="\n".join(lines))


def without_source(code: str) -> str:
    """Returns only the command's line of a cell that parse() accepts."""
    return next(line for line in code.split("\n") if line.split()[:2] == ["%reitos", "continue"])


def is_command(code: str) -> bool:
    return parse(code) is not None
