"""Moves a continued cell's readings of clocks by the time for which it did not run.

A savepoint records the clocks (moments.py). Once it is loaded, holders.py lists the numbers and dates that the
cell can reach, and the source shows which of them are readings that the code measures from (sources.py,
scanner.py, readings.py). Each moves by as much as its own clock has, so another host's origin does no harm. No
clock is patched, and a running cell pays nothing.

A reading that may also be a timestamp stays. If a limit depends on it, or on a time that the source does not
explain, a notice names the clock. If the analysis fails, nothing moves, and the cell continues with a notice.

For example, in `while time.time() - start < 3600`, `start` is a *reading* and the comparison is a *limit*. If
the cell continues two hours after its savepoint, two hours are added to `start`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

from reitos.analysis.names import WORD
from reitos.autosave.clocks import moments
from reitos.autosave.clocks.flow import USER, Flow, Limit, Node, closure
from reitos.autosave.clocks.holders import Search
from reitos.autosave.clocks.moments import Moment
from reitos.autosave.clocks.readings import TIMESTAMP, Reading, Readings
from reitos.autosave.clocks.sources import RUNNING, Position, Sources
from reitos.state.common.host import Host
from reitos.state.common.record import text_of
from reitos.state.common.restored import abridged, describe_duration
from reitos.wording.messages import message

DISPLAYS = re.compile(r"tqdm|progress|progbar|notebook|^rich\b|logg")  # modules whose limits only pace output


@dataclass
class Findings:
    """The names that the notices mention."""

    moved: set[str] = field(default_factory=set)  # the user's readings that move
    kept: set[str] = field(default_factory=set)  # the readings that stay
    clocks: set[str] = field(default_factory=set)  # the clocks by which a limit counts the downtime

    def add(self, reading: Reading) -> None:
        """Records a reading that a limit depends on."""
        if not reading.stays:
            if reading.package == USER:
                self.moved.add(reading.name)
            return
        self.clocks.add(reading.clock.name)
        if reading.package == USER:
            self.kept.add(reading.name)
        else:
            self.kept.add(f"{reading.name} in {reading.package}")


class Downtime:
    """Moves the readings for one attempt to continue a cell.

    `source` and `count` are the cell's text and execution count. `saved` has the clocks' values at the
    savepoint. It is None for an older savepoint, whose readings all stay.
    """

    def __init__(self, host: Host, source: str, count: int, saved: Moment | None) -> None:
        self._host = host
        self._source = source
        self._count = count
        self._saved = saved
        self._saved_values: set[Any] | None = None
        self._failure = ""
        self.has_moved = False

    def _search(self, position: Position, is_edited: bool) -> Search:
        """Collects the values that the cell can reach. An edited cell may reach any name in its text."""
        search = Search(self._host.namespace)
        words = set(WORD.findall(self._source))
        search.add_globals(self._host.namespace, [*position["needs"], *(words if is_edited else ())])
        search.add_attributes(words)
        for top in position["top_levels"]:
            search.add_stack(top["stack"])
            if "script" in top:
                words = set(WORD.findall(top["script"].get("text", "")))
                search.add_globals(top["script"]["owner"].__globals__, words)
                search.add_attributes(words)
        for saved in position["functions"]:
            search.add_frame(saved)
        search.run()
        return search

    def before_later_changes(self, position: Position) -> None:
        """Records the savepoint's own values. Call it before the changes of later cells are merged.

        A time that a later cell has set is not the savepoint's, and so does not move.
        """
        try:
            self._saved_values = set(self._search(position, True).values())
        except Exception as error:
            self._failure = text_of(error)

    def skip(self, position: Position, is_edited: bool) -> list[str]:
        """Moves the readings, and returns notices. Call it just before the cell continues."""
        if self._failure:
            return [message("clocks-not-checked", why=self._failure)]
        try:
            search = self._search(position, is_edited)
            sources = Sources(self._host, self._source, self._count, position, search)
            flow = sources.analyze()
            if flow is None:
                return []
            limits = [limit for limit in flow.limits if _is_relevant(limit, search)]
            deciding = closure((limit.node for limit in limits), flow.inputs)
            readings = self._decide(Readings(flow, search, sources.concerns, self._saved or moments.now()),
                                    deciding)
            notices = self._describe(_examine_limits(flow, limits, readings, search))
            moves = self._new_values(readings)
        except Exception as error:  # such as a RecursionError from generated source
            return [message("clocks-not-checked", why=text_of(error))]
        for reading, value in moves.items():
            reading.write(value)
        self.has_moved = bool(moves)
        return notices

    def _new_values(self, readings: list[Reading]) -> dict[Reading, Any]:
        """Returns the new value of each reading that moves, without writing any."""
        present = moments.now()
        if not self._saved:
            return {}
        return {reading: moments.moved(reading.value, reading.clock, self._saved, present)
                for reading in readings if not reading.stays}

    def _decide(self, readings: Readings, deciding: set[Node]) -> list[Reading]:
        """Returns the readings with their final `stays`. `deciding` has the nodes that limits depend on."""
        for reading in readings.found:
            if self._must_stay(reading, deciding):
                reading.stays = True
        readings.keep_differences(deciding)
        return readings.found

    def _must_stay(self, reading: Reading, deciding: set[Node]) -> bool:
        if self._saved_values is not None and reading.value not in self._saved_values:
            return True  # a later cell has set it
        if self._saved is None:
            return True
        if reading.is_local or not reading.places.isdisjoint(deciding):
            return False
        # No limit depends on the reading, so any sign of a timestamp outweighs the gain of moving it.
        if moments.is_date(reading.value):
            return True
        return bool(TIMESTAMP.search(reading.name)) or reading.name.endswith("_at")

    def _describe(self, findings: Findings) -> list[str]:
        """Returns the notices about the readings that move, and the limits that count the downtime."""
        moved = findings.moved
        clocks = findings.clocks
        kept = findings.kept
        pause = "time"
        if self._saved:
            elapsed = moments.now()[moments.WALL] - self._saved[moments.WALL]
            pause = describe_duration(elapsed / moments.SECOND)
        notices: list[str] = []
        if moved:
            notices.append(message("downtime-skipped", pause=pause, names=abridged(sorted(moved))))
        if clocks:
            notices.append(message("clock-ran-on", clocks=", ".join(sorted(clocks)), pause=pause,
                                   names=abridged(sorted(kept)) if kept else "a fixed or saved time"))
        return notices


def _examine_limits(flow: Flow, limits: list[Limit], readings: list[Reading], search: Search) -> Findings:
    """Follows each limit back to the saved readings and the unexplained times that it depends on."""
    by_place: dict[Node, list[Reading]] = {}
    for reading in readings:
        for place in reading.places:
            by_place.setdefault(place, []).append(reading)
    findings = Findings()
    unexplained: set[Node] = set()
    for limit in limits:
        behind = flow.search([limit.node], lambda node: () if node in by_place else flow.inputs(node))
        found = []
        for place in behind & by_place.keys():
            if not flow.is_renewed(place, limit.node.loop, behind):
                found += by_place[place]
        for reading in found:
            findings.add(reading)
        if not _is_reachable(limit, search):
            continue
        unexplained |= behind & flow.unbalanced
        if not found and not search.is_complete:  # the search may have missed the reading
            unexplained |= behind.intersection(flow.measurements)
    for node in unexplained:
        findings.clocks |= _clocks_read_by(flow, node)
    return findings


def _is_reachable(limit: Limit, search: Search) -> bool:
    """Returns whether the limit is in running code, or in a function of the user's that the cell can reach."""
    return limit.scope == RUNNING or limit.scope in search.scopes


def _is_relevant(limit: Limit, search: Search) -> bool:
    """Returns whether the limit may decide how much work the continued cell does."""
    if limit.node.package == USER:
        return _is_reachable(limit, search)
    return not DISPLAYS.search(limit.module)


def _clocks_read_by(flow: Flow, node: Node) -> set[str]:
    """Returns the names of the clocks from which a sum or comparison takes the present time.

    A variable that also serves for other values does not count, unless its reading is scaled.
    """
    names: set[str] = set()
    for term in flow.present.intersection(node.terms):
        origins = flow.origins([term])
        has_other_values = origins.may_be_foreign or origins.may_be_duration
        if origins.is_scaled or not has_other_values:
            names.update(clock.name for clock in origins.clocks)
    return names
