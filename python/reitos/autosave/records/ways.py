"""What a savepoint says about the ways of continuing. ladder.py decides in which order they are tried."""

from __future__ import annotations

from typing import Any, NamedTuple, cast

from reitos.state.common import continue_options
from reitos.state.common.continue_options import REBUILD, RESTORE
from reitos.state.common.restored import abridged
from reitos.wording.losses import Note
from reitos.wording.messages import from_record, has_code, message, to_record

FLOOR = "floor"  # the way after RESTORE and REBUILD; it is stored, but is no word of REITOS_CONTINUE
FLOOR_CODES = {"only-floor"}


class Gaps(NamedTuple):
    """Why a savepoint can only be rebuilt. Its record is the field `gaps` of the version's `autosave`."""

    why: str  # completes "because"
    names: tuple[str, ...] = ()  # of the variables that reach a gap, with its class
    kinds: tuple[str, ...] = ()  # the classes of the gaps that the rest of the program can reach
    # Only in a notebook:
    cells: tuple[int, ...] = ()  # the counts of the earlier cells that run again
    variables: tuple[str, ...] = ()  # that they make
    incomplete: tuple[str, ...] = ()  # all variables that were not saved completely before the cell
    is_inexact: bool = False  # `--inexact` may restore the savepoint
    # The gaps that a fresh object does not replace exactly, by the names that the user reads. Savepoints of
    # 0.6.0 and earlier have none.
    losses: tuple[str, ...] = ()  # hold results, which continuing would lose
    feeders: tuple[str, ...] = ()  # feed the loop, and cannot be advanced to their saved place
    unchecked: tuple[str, ...] = ()  # may have had state that nothing can read, which rules out "Verified"

    def to_record(self) -> dict[str, Any]:
        return {"why": to_record(self.why), "names": list(self.names), "kinds": list(self.kinds),
                "cells": list(self.cells), "variables": list(self.variables),
                "incomplete": list(self.incomplete), "inexact": self.is_inexact,
                "losses": list(self.losses), "feeders": list(self.feeders), "unchecked": list(self.unchecked)}

    @classmethod
    def from_record(cls, record: dict[str, Any] | None) -> Gaps | None:
        if record is None:
            return None
        return cls(from_record(record["why"]), tuple(record["names"]), tuple(record["kinds"]),
                   tuple(record["cells"]), tuple(record["variables"]), tuple(record["incomplete"]),
                   record["inexact"], tuple(record.get("losses", ())), tuple(record.get("feeders", ())),
                   tuple(record.get("unchecked", ())))


def describe_cells(counts: tuple[int, ...]) -> str:
    """Returns "cell [2]" or "cells [2], [5]"."""
    listed = ", ".join(f"[{count}]" for count in counts)
    return f"cell {listed}" if len(counts) == 1 else f"cells {listed}"


def name_cells(why: str, counts: tuple[int, ...]) -> str:
    """Adds the earlier cells that run again, if any, to a reason for rebuilding."""
    return message("set-up-includes-cells", why=why, cells=describe_cells(counts)) if counts else why


def split_cells(why: str) -> tuple[str, str]:
    """Undoes name_cells(). Returns the reason, and the words for the cells, which may be empty."""
    if not isinstance(why, Note) or why.code != "set-up-includes-cells":
        return why, ""
    return cast(str, why.fields["why"]), cast(str, why.fields["cells"])


def describe_set_up(why: str) -> str:
    """Returns what runs again before a notebook's cell continues, given a result of name_cells()."""
    cells = split_cells(why)[1]
    return message("set-up-with-cells", cells=cells) if cells else message("set-up-of-cell")


def is_allowed(way: str) -> bool:
    """Returns False if the user has forced the other way."""
    forced = continue_options.chosen() & {REBUILD, RESTORE}
    return not forced or way in forced


def describe_need(gaps: Gaps) -> str:
    """Returns why a savepoint with these gaps is rebuilt. Only the floor gives fresh feeders their counts."""
    if gaps.feeders:
        return message("only-floor", why=message("feeders-unsaved", names=abridged(gaps.feeders)))
    return gaps.why


def describe_losses(gaps: Gaps) -> str:
    """Returns what continuing would lose, after "because", or an empty string."""
    return message("continuing-loses", names=abridged(gaps.losses)) if gaps.losses else ""


def is_floor(why: str) -> bool:
    """Returns whether this reason for rebuilding is one for the floor."""
    return has_code(why, FLOOR_CODES)
