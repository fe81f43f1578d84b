"""Draws CI's share of the costly tests, and marks the others extended.

tests/costs.tsv gives costly tests a weight in CPU seconds, and tests/shares.txt says how much of each file's
weight CI runs. A test without a weight or a share stays in CI, so a new or renamed test is never left out.
A slow test stays only if its share is 100%; `make check-changed` runs it when a change selects it.

The draw depends only on the tables, the seed and the tests of one file. All workers and stages that collect
that file therefore agree, and each test runs either in CI or in an extended stage.
"""

import collections
import random
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from ledger import file_of

SLOW_CPU_S = 10
LIGHT_TESTS = set((Path(__file__).parents[1] / "light.txt").read_text().splitlines())


def is_light(test):
    """Returns whether `make check` runs the test with this ID."""
    return file_of(test) in LIGHT_TESTS or test.partition("[")[0] in LIGHT_TESTS


def read_rows(path):
    """Returns the number that starts each line of a table, keyed by the rest of the line."""
    lines = [line for line in path.read_text().splitlines() if line and not line.startswith("#")]
    rows = [line.split(maxsplit=1) for line in lines]
    return {name: float(number) for number, name in rows}


def read_weights(path):
    """Returns the weights in tests/costs.tsv, keyed by the tests that have one."""
    rows = [line.split("\t") for line in path.read_text().splitlines() if not line.startswith("#")]
    return {test: float(weight) for weight, test in rows}


class CiShare:
    def __init__(self, folder, seed):
        self.costs = read_weights(folder / "costs.tsv")
        self.shares = read_rows(folder / "shares.txt")
        self.seed = seed

    def percent_of(self, test):
        """Returns the share that applies to a test ID."""
        if test not in self.costs:
            return 100
        for pattern, percent in self.shares.items():
            if fnmatchcase(test, pattern + "*"):
                return percent
        return 100

    def in_drawing_order(self, tests):
        """Returns the IDs in a seeded order that favours cheap tests, with further variations last."""
        def weight(test):
            return random.Random(f"{self.seed} {test}").random() * self.costs[test]

        variations = collections.Counter()
        ranks = {}
        for test in sorted(tests, key=weight):
            function = test.partition("[")[0]
            ranks[test] = variations[function]
            variations[function] += 1
        return sorted(ranks, key=ranks.get)

    def left_out(self, tests):
        """Returns those test IDs of one file that CI does not run. At least one stays, unless all are slow."""
        optional = [test for test in tests if self.percent_of(test) < 100]
        slow = [test for test in optional if self.costs[test] >= SLOW_CPU_S]
        candidates = [test for test in optional if test not in slow]
        seconds = sum(self.costs[test] * self.percent_of(test) / 100 for test in candidates)
        left_out = []
        for test in self.in_drawing_order(candidates):
            if self.costs[test] <= seconds:
                seconds -= self.costs[test]
            else:
                left_out.append(test)
        if len(slow) + len(left_out) == len(tests):
            return slow + left_out[1:]
        return slow + left_out

    def mark(self, items):
        """Marks the pytest items that are not drawn as extended. The tests of `make check` all stay."""
        files = collections.defaultdict(dict)
        for item in items:
            if not (item.get_closest_marker("extended") or item.get_closest_marker("light")):
                files[file_of(item.nodeid)][item.nodeid] = item
        for tests in files.values():
            for test in self.left_out(list(tests)):
                tests[test].add_marker(pytest.mark.extended)
