"""Counts the outcomes of sessions, and those of their rounds by kind and circumstances."""

import collections

from repairs.outcomes import Outcome


class Tally:
    """A round that is never reached is not counted."""

    def __init__(self):
        self._counts = collections.defaultdict(collections.Counter)

    def add(self, family, session, result):
        self._counts["all", "sessions"][result.outcome] += 1
        self._counts["all", family][result.outcome] += 1
        for number, outcome in enumerate(result.outcomes):
            for label in session.labels(number):
                self._counts[label][outcome] += 1

    def summary(self):
        counts = self._counts["all", "sessions"]
        return f"{counts.total()} runs: " + ", ".join(f"{counts[each]} {each.value}" for each in Outcome)

    def __str__(self):
        rows = [f"{'':72}" + "".join(f"{outcome.value:>9}" for outcome in Outcome)]
        for (group, name), counts in sorted(self._counts.items()):
            rows.append(f"{group:9}{name:63}" + "".join(f"{counts[outcome]:9}" for outcome in Outcome))
        return "\n".join(rows)
