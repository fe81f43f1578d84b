"""Decides in which ways, and in which order, a savepoint is continued. Scripts, ranks and notebooks ask here.

| Rung        | Is left out if                                                   |
| RESTORE     | The savepoint has gaps                                           |
| REBUILD     |                                                                  |
| FLOOR       | The loop does not train, so it must neither skip nor repeat work |
| A new start | Any other rung is left                                           |

The rung that the run's status has announced comes first. A way that has failed for the savepoint is left out,
so that no command stays blocked. A way fails if it does not load, or if the run raises an exception before its
next savepoint. Steps that merely differ are no failure, because many programs differ between any two runs.

If continuing would lose results, a run with little work has no way at all. Any other stops and asks, which is
a line of its plan (continuing/rebuild/attempt.py).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import NamedTuple

from reitos.autosave.records import ways
from reitos.autosave.records.savepoint import Details
from reitos.autosave.records.ways import FLOOR
from reitos.state.common import continue_options
from reitos.state.common.continue_options import INEXACT, REBUILD, RESTORE
from reitos.wording.messages import from_record, message, to_record

RUNGS = RESTORE, REBUILD, FLOOR
LITTLE_WORK_S = 600


class Ladder(NamedTuple):
    """`why` completes "because". It says why the first way is not RESTORE, or why there is none."""

    ways: list[str]
    why: str

    @property
    def rebuilds_because(self) -> str:
        return self.why if self.ways and self.ways[0] != RESTORE else ""


def _list_facts(savepoint: Details, doubt: str) -> dict[str, str]:
    """Returns what holds for this process's savepoint, each with the reason that the user would be given."""
    gaps = savepoint.gaps
    need = ways.describe_need(gaps) if gaps else ""
    expected = need if need and not ways.is_floor(doubt) else doubt
    facts = {"gaps": gaps.why if gaps else "",
             "expects floor" if ways.is_floor(expected) else "expects rebuild": expected,
             "loses": ways.describe_losses(gaps) if gaps else "",
             "trains": "yes" * savepoint.trains,
             "has worked long": "yes" * (savepoint.work_s >= LITTLE_WORK_S)}
    return {name: why for name, why in facts.items() if why}


def list_ways(savepoint: Details, doubt: str, failed: Mapping[str, str], may_start_over: bool,
              gather: Callable[[str, list[str]], list[str]]) -> Ladder:
    """Returns the ways to try. All ranks must call it, and what holds for one of them holds for all.

    doubt: why restoring is not to come first, if so. failed: why each of these ways has failed.
    may_start_over: nobody has asked for this savepoint in particular.
    """
    own = {**_list_facts(savepoint, doubt), **failed}
    posts = gather("ways", [json.dumps([name, to_record(why)]) for name, why in own.items()])
    facts = {name: from_record(why) for name, why in map(json.loads, reversed(posts))}
    if may_start_over and "loses" in facts and "has worked long" not in facts:
        if INEXACT not in continue_options.chosen():
            return Ladder([], facts["loses"])
    if not ways.is_allowed(REBUILD):  # the user insists on restoring
        return Ladder([RESTORE], "")
    first = FLOOR if "expects floor" in facts else REBUILD if "expects rebuild" in facts else RESTORE
    left = [way for way in dict.fromkeys([first, *RUNGS]) if way not in facts]
    if RESTORE in left and ("gaps" in facts or not ways.is_allowed(RESTORE)):
        left.remove(RESTORE)
    if FLOOR in left and "trains" not in facts:
        left.remove(FLOOR)

    def explain(*names: str) -> str:
        return next((facts[name] for name in names if name in facts), message("rebuilding-chosen"))

    if not left:
        return Ladder([], explain(*RUNGS))
    if left[0] != FLOOR:
        return Ladder(left, explain("gaps", RESTORE, "expects rebuild"))
    return Ladder(left, facts.get("expects floor") or message("only-floor", why=explain(REBUILD)))
