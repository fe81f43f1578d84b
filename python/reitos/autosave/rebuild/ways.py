"""The two ways of continuing, what a savepoint says about them, and the order in which they are tried."""

from __future__ import annotations

from typing import Any, NamedTuple

from reitos.state.common import continue_options
from reitos.state.common.continue_options import REBUILD, RESTORE
from reitos.wording.messages import from_record, to_record


class Gaps(NamedTuple):
    """Why a savepoint can only be rebuilt. Its record is the field `gaps` of the version's `autosave`."""

    why: str  # completes "because"
    names: tuple[str, ...] = ()  # of the variables that reach a gap, with its class
    kinds: tuple[str, ...] = ()  # the classes of the gaps that the rest of the program can reach

    def to_record(self) -> dict[str, Any]:
        return {"why": to_record(self.why), "names": list(self.names), "kinds": list(self.kinds)}

    @classmethod
    def from_record(cls, record: dict[str, Any] | None) -> Gaps | None:
        if record is None:
            return None
        return cls(from_record(record["why"]), tuple(record["names"]), tuple(record["kinds"]))


def is_allowed(way: str) -> bool:
    """Returns False if the user has forced the other way."""
    forced = continue_options.chosen() & {REBUILD, RESTORE}
    return not forced or way in forced


def list_ways(has_gaps: bool, distrusts_restoring: bool) -> list[str]:
    """Returns the ways to try for one savepoint, in their order. The list may be empty."""
    ways = [RESTORE, REBUILD]
    if has_gaps:
        ways = [REBUILD]
    elif distrusts_restoring:
        ways = [REBUILD, RESTORE]
    return list(filter(is_allowed, ways))
