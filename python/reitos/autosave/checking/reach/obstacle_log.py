"""Remembers where a running cell could not take a savepoint, and chooses which reason to report.

An obstacle is a clause that completes "the cell cannot continue because".
"""

from __future__ import annotations

import types
from typing import TYPE_CHECKING, NamedTuple

from reitos.autosave.checking.reach.obstacles import Inexact
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.boundaries import Site
from reitos.autosave.frames.call_stack import Level

if TYPE_CHECKING:
    from reitos.autosave.checking.reach.lasting_obstacle import LastingObstacle


class LoopObstacle(NamedTuple):
    statement: types.CodeType  # the cell's top-level statement that was running
    depth: int  # the number of loops around the boundary
    text: str


class ObstacleLog:
    """The main thread changes it, and any thread may read `reported` and `outermost`."""

    def __init__(self) -> None:
        self.by_site: dict[Site, str] = {}  # the boundaries at which the last attempt failed
        self.lasting: dict[Site, LastingObstacle] = {}  # in a script, for those whose cause can be checked
        self.reported = call_stack.NO_LOOP  # the obstacle that the user is given
        self.outermost: LoopObstacle | None = None  # of the loops, since the last resumable savepoint

    @property
    def of_loop(self) -> str | None:
        """The obstacle of the outermost loop that has one. For any thread."""
        outermost = self.outermost
        return outermost.text if outermost else None

    def is_empty(self) -> bool:
        """Returns whether no loop has a known obstacle."""
        return not self.by_site and self.outermost is None

    def has_lasting(self) -> bool:
        """Returns whether a recent attempt has met an object that is not known to be gone."""
        return not all(obstacle.has_expired() for obstacle in self.lasting.values())

    def note_in_loop(self, obstacle: str, levels: list[Level]) -> None:
        """Makes this the reported obstacle, unless a loop further out in the same statement has one.

        The obstacle of an inner loop, such as one over layers, must not hide that of the training loop.
        """
        statement = levels[0].frame.f_code
        depth = len(call_stack.list_loops(levels))
        known = self.outermost
        if known is None or known.statement is not statement or depth <= known.depth:
            known = LoopObstacle(statement, depth, obstacle)
        self.outermost = known
        self.reported = known.text

    def note_success(self, site: Site) -> None:
        """Records that the cell has taken a resumable savepoint at this boundary."""
        self.by_site.pop(site, None)
        self.lasting.clear()
        self.outermost = None

    def forget_inexact(self) -> None:
        """Allows new attempts at the boundaries whose savepoints were only inexact."""
        self.by_site = {site: why for site, why in self.by_site.items() if not isinstance(why, Inexact)}
