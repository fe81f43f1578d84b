"""A pytest plugin that runs the tests of each file in a random order, to find those that depend on others.

A test's place follows from the seed and its ID alone. All workers therefore agree on the order, and a selection
of tests repeats their order in the whole run. Files stay together, so that each starts its servers once.
"""

import random

import pytest
from ledger import file_of


def shares_a_fixture(item):
    """Whether a test uses something of its file that outlives it, such as a server."""
    definitions = item._fixtureinfo.name2fixturedefs  # pytest offers no public way to read scopes
    names = definitions.keys() - {"brokered"}  # only a parameter
    return any(definitions[name][-1].scope in ("class", "module") for name in names)


class Shuffled:
    def __init__(self, seed):
        self.seed = seed

    @pytest.hookimpl(tryfirst=True)  # before pytest groups the tests by the parameters of their shared fixtures
    def pytest_collection_modifyitems(self, items):
        def rank(item):
            names = file_of(item.nodeid), item.nodeid
            return [random.Random(f"{self.seed} {name}").random() for name in names]

        items.sort(key=rank)

    def pytest_terminal_summary(self, terminalreporter):
        terminalreporter.line(f"The tests ran in the order of --shuffle={self.seed}.")
