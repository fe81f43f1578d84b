"""Finds the saved readings that running code measures from, and decides which of them may move.

    start = time.time()
    while time.time() - start < 3600:
        step()

Here `start` holds a *reading*: a point in time from a clock. The subtraction is a *measurement*, and the
comparison is a *limit*. To *move* `start` is to add the downtime to it, so that the loop gets its whole hour.
If the code also had `log.append(start)`, the value might be a timestamp, and would have to *stay*.

This file matches the saved values (holders.py) with their *places*, the nodes for variables and fields in the
graph of the source (flow.py). A *holder* is an object or dict that has a value as a field. Nothing is written
here: downtime.py moves each Reading whose `stays` is false.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from typing import Any

from reitos.analysis.clock_functions import Clock
from reitos.autosave.clocks import moments
from reitos.autosave.clocks.flow import USER, Flow, Kind, Node, Origins
from reitos.autosave.clocks.holders import Holder, Search, fields_of, package_of, set_field
from reitos.autosave.clocks.links import ANY_KEY, CLASS, ENTRY, HOLDER
from reitos.autosave.clocks.moments import Moment
from reitos.state.common.reflection import MRO, class_name, is_a

EXPIRY = re.compile(r"expir|ttl|token|(?<!re)lease|valid_until", re.I)  # somebody else's clock decides
TIMESTAMP = re.compile(r"created|modified|stamp|(?<![a-z])date(?!time)", re.I)


@dataclass(eq=False)
class Reading:
    """A saved value that a measurement depends on. write(value) replaces it where it is stored."""

    name: str
    value: Any
    places: set[Node]
    package: str
    write: Callable[[Any], object]
    clock: Clock
    stays: bool  # it may be a timestamp, or not a reading at all
    is_local: bool = False


class Readings:
    """Collects in `found` the readings that a measurement depends on.

    concerns(holder) returns whether a library's object times the cell's work. `saved` has the clocks' values at
    the savepoint.
    """

    def __init__(self, flow: Flow, search: Search, concerns: Callable[[Holder], bool], saved: Moment) -> None:
        self._flow = flow
        self._saved = saved
        self._origins = functools.cache(flow.origins)  # many objects of one class have the same places
        self._measured = flow.behind(term for node in flow.measurements for term in node.terms)
        self._timed = self._find_timed()
        self._fields: dict[str, dict[Hashable, Node]] = {}  # by name and scope
        for (scope, name), node in flow.places.items():
            if node.kind is Kind.FIELD and node in flow.readings:
                self._fields.setdefault(name, {})[scope] = node
        self.found = list(self._in_variables(search))
        if not self._fields:
            return
        for holder in search.holders.values():
            if is_a(holder.value, dict):
                self.found += self._in_dict(holder)
            else:
                self.found += self._in_object(holder, concerns)

    def _find_timed(self) -> set[Node]:
        """Returns the nodes that are measured against the present time, or against a node that is.

        That leaves out a library's record of when something started and ended.
        """
        flow = self._flow
        timed = flow.behind(flow.terms_against(flow.present))
        return flow.behind(flow.terms_against(flow.derived(timed)))

    def _create(self, name: str, value: Any, places: set[Node], package: str,
                write: Callable[[Any], object]) -> Reading | None:
        """Returns the Reading for a saved value, or None if the code does not measure from the value."""
        if places.isdisjoint(self._measured if package == USER else self._timed):
            return None
        if package != USER and EXPIRY.search(name):
            return None
        origins = self._origins(frozenset(places))
        clock = moments.as_wall_reading(value, origins.clocks, self._saved)
        if clock is not None:
            stays = self._may_be_shown(places)
            if package == USER and origins.may_be_foreign:
                stays = True
        else:
            # The value's size does not identify a clock, so only the source can.
            if moments.is_date(value):
                return None
            is_scaled_date = origins.is_scaled and moments.is_scaled_date(value, self._saved)
            clocks = sorted(clock for clock in origins.clocks if is_scaled_date or not clock.tells_date)
            if not clocks:
                return None
            clock = clocks[0]
            stays = not _is_certain(origins, clocks)
        if EXPIRY.search(name) or self._meets_other_values(places):
            stays = True
        return Reading(name, value, places, package, write, clock, stays)

    def _meets_other_values(self, places: set[Node]) -> bool:
        """Returns whether the value is set against one that would not move, as in `event_time - start`."""
        return any(not self._flow.unbalanced.isdisjoint(node.users) for node in self._flow.ahead(places))

    def _may_be_shown(self, places: set[Node]) -> bool:
        """Returns whether the value may be printed, or kept for another purpose than measuring."""
        for node in self._flow.ahead(places):
            if node.escapes:
                return True
            is_kept = node.kind in (Kind.GLOBAL, Kind.FIELD, Kind.RESULT)
            if is_kept and node not in self._measured:
                return True
        return False

    def _in_variables(self, search: Search) -> Iterator[Reading]:
        """Yields the readings in variables. A cell that several closures share counts once."""
        done = set()
        for variable in search.variables:
            place = self._flow.places.get((variable.scope, variable.name))
            if place is None or variable.identity in done:
                continue
            done.add(variable.identity)
            reading = self._create(variable.name, variable.value, {place}, variable.package, variable.write)
            if reading is not None:
                reading.is_local = place.kind is Kind.LOCAL
                yield reading

    def _in_dict(self, holder: Holder) -> Iterator[Reading]:
        """Yields the readings among the entries of a dict, each under the first name of the dict that fits."""
        for key, value in fields_of(holder.value).items():
            if not moments.may_be_reading(value):
                continue
            for name in holder.names:
                place = self._place_of_entry(name, key)
                if place is None:
                    continue
                label = f"{name}[{key!r}]" if type(key) is str else name
                write = functools.partial(set_field, holder.value, key)
                reading = self._create(label, value, {place}, place.package, write)
                if reading is None:
                    continue
                if place.package == USER:
                    reading.stays |= self._is_data(holder, reading)
                yield reading
                break

    def _place_of_entry(self, name: str, key: object) -> Node | None:
        """Returns the place for `name[key]`, or else the one that stands for any key of `name`."""
        if type(key) is str:
            place = self._fields.get(key, {}).get((ENTRY, name))
            if place is not None:
                return place
        return self._fields.get(ANY_KEY, {}).get((ENTRY, name))

    def _in_object(self, holder: Holder, concerns: Callable[[Holder], bool]) -> Iterator[Reading]:
        """Yields the readings among the attributes of an object or class."""
        kind = holder.value if is_a(holder.value, type) else type(holder.value)
        for name, value in fields_of(holder.value).items():
            if name not in self._fields or not moments.may_be_reading(value):
                continue
            classes = [class_name(base)[1].rpartition(".")[2] for base in MRO(kind)]
            scopes = [(CLASS, each) for each in classes] + [(HOLDER, each) for each in holder.names]
            places = {self._flow.places[scope, name] for scope in scopes if (scope, name) in self._flow.places}
            is_users = any(place.package == USER for place in places)
            package = USER if is_users else package_of(class_name(kind)[0])
            if package != USER and not concerns(holder):
                continue
            write = functools.partial(set_field, holder.value, name)
            if reading := self._create(f"{classes[0]}.{name}", value, places, package, write):
                if is_a(holder.value, tuple):
                    reading.stays = True  # a named tuple cannot be changed
                else:
                    reading.stays |= self._is_record(holder, classes, name, reading)
                yield reading

    def _is_record(self, holder: Holder, classes: list[str], name: str, reading: Reading) -> bool:
        """Returns whether the holder is a record of events, whose timestamps must not move.

        An object that times itself, such as a callback, is not a record. `classes` names the holder's class and
        its bases, and `name` is the attribute that has the reading.
        """
        measures_itself = any(self._flow.own_reads.get((each, name)) in self._measured for each in classes)
        if reading.clock.tells_date and TIMESTAMP.search(name):
            return True
        if reading.package != USER:
            if not moments.is_date(reading.value):
                return False
            return holder.has_peers or not measures_itself
        if not measures_itself:
            return self._is_data(holder, reading)
        if not reading.clock.tells_date:
            return False
        if holder.has_peers:
            return True
        return not self._flow.listed.isdisjoint([*classes, *holder.names])  # as by vars(holder)

    def _is_data(self, holder: Holder, reading: Reading) -> bool:
        """Returns whether a holder of the user's looks like data, such as a row of a log."""
        if not reading.clock.tells_date:
            return holder.has_peers
        if holder.is_item:
            return True
        if not self._flow.used_whole.isdisjoint(holder.names):  # as in save(holder)
            return True
        return bool(TIMESTAMP.search(reading.name))

    def keep_differences(self, deciding: set[Node]) -> None:
        """Marks as staying each reading that is measured against one that stays.

        If `end` stayed and `start` moved, `end - start` would change. One mark can require another, so this
        repeats until nothing changes. `deciding` has the nodes that limits depend on.
        """
        stored = self._entries_that_stay()
        held = {place for reading in self.found for place in reading.places}
        # A place that a limit's loop assigns again will not keep its saved value, so such loops are set apart.
        by_loop: dict[object, list[Node]] = {}
        for measurement in self._flow.measurements:
            by_loop.setdefault(measurement.loop if measurement in deciding else None, []).append(measurement)
        while True:
            before = self._staying_readings()
            staying = stored.union(*(reading.places for reading in before))
            for loop, measurements in by_loop.items():
                fixed = (place for place in staying if loop not in place.renewed_in)
                self._keep_other_terms(measurements, self._flow.derived(fixed, held.__contains__), held)
            if len(self._staying_readings()) == len(before):
                return

    def _staying_readings(self) -> list[Reading]:
        return [reading for reading in self.found if reading.stays]

    def _entries_that_stay(self) -> set[Node]:
        """Returns the places in dicts that the user's code passes on, except those whose readings move."""
        passed_on = {(ENTRY, name) for name in self._flow.used_whole}
        entries = set()
        for fields in self._fields.values():
            for scope, node in fields.items():
                if node.package == USER and scope in passed_on:
                    entries.add(node)
        for reading in self.found:
            if not reading.stays:
                entries -= reading.places
        return entries

    def _keep_other_terms(self, measurements: list[Node], fixed: set[Node], held: set[Node]) -> None:
        """Marks as staying the readings behind each term that is set against a `fixed` one.

        A term is followed back as far as `held`, the places that have saved readings.
        """
        terms = {term for node in measurements if not fixed.isdisjoint(node.terms) for term in node.terms}
        behind = self._flow.behind(terms - fixed, held.__contains__)
        for reading in self.found:
            if not reading.places.isdisjoint(behind):
                reading.stays = True


def _is_certain(origins: Origins, clocks: list[Clock]) -> bool:
    """Returns whether the source shows that a number can only be a reading, of one clock and in one unit."""
    doubts = [origins.may_be_duration, origins.may_be_foreign, origins.may_be_count, origins.is_scaled]
    if any(doubts):
        return False
    return len({(clock.base, clock.unit) for clock in clocks}) == 1
