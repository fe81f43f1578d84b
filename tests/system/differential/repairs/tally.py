"""Counts the outcomes of repairs by their kind, site and circumstances."""

import collections

from repairs.runner import Outcome


def labels(session, each):
    fault, program = each.fault, session.program
    yield "all", "repairs"
    yield "all", "common repairs" if fault.is_common else "other repairs"
    yield "kind", fault.kind
    yield "repair", f"{fault.kind}: {fault.how}"
    yield "site", fault.site
    yield "loop in", program.host
    yield "shape", program.shape
    yield "order", each.order
    yield "delivery", session.delivery
    if program.is_timed:
        yield "shape", "%%time"
    if fault.number:
        yield "order", "second fault"
    for name in fault.edits:
        yield "edit", name


def is_acceptable(session, result):
    """Refusing is no way to pass: a session must continue while its repairs are common."""
    if result.outcome is Outcome.EQUAL:
        return True
    if result.outcome is Outcome.FAILED:
        return False
    return not all(each.fault.is_common for each in session.rounds[:result.round + 1])


class Tally:
    """A repair that is followed by another one counts as equal. One that is never reached is not counted."""

    def __init__(self):
        self._counts = collections.defaultdict(collections.Counter)

    def add(self, session, result):
        self._counts["all", "sessions"][result.outcome] += 1
        for number, each in enumerate(session.rounds[:result.round + 1]):
            for label in labels(session, each):
                self._counts[label][result.outcome if number == result.round else Outcome.EQUAL] += 1

    def __str__(self):
        rows = [f"{'':72}" + "".join(f"{outcome.value:>10}" for outcome in Outcome) + "  % refused"]
        for (group, name), counts in sorted(self._counts.items()):
            cells = "".join(f"{counts[outcome]:10}" for outcome in Outcome)
            rows.append(f"{group:9}{name:63}{cells}{100 * counts[Outcome.REFUSED] / counts.total():11.0f}")
        return "\n".join(rows)
