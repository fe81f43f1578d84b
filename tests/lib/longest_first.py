"""A pytest plugin that starts the longest test files first, so that no worker ends long after the others.

The history has a line for each file: its seconds in the last run that included it, a tab and its path.
Files that it lacks come first, those with most tests before the others. Tests keep their order in a file.
"""

import collections
import math
import os
from pathlib import Path

import pytest
from ledger import file_of


class LongestFirst:
    def __init__(self, config, path):
        self.path = Path(path)
        self.is_worker = hasattr(config, "workerinput")
        # Another run may replace the file meanwhile, and all workers must agree on the order.
        self.history = config.workerinput["file_seconds"] if self.is_worker else self.read()
        self.seconds = collections.Counter()

    def read(self):
        if not self.path.exists():
            return {}
        rows = [line.split("\t") for line in self.path.read_text().splitlines()]
        return {file: float(seconds) for seconds, file in rows}

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["file_seconds"] = self.history

    @pytest.hookimpl(trylast=True)  # after -m has selected
    def pytest_collection_modifyitems(self, items):
        counts = collections.Counter(file_of(item.nodeid) for item in items)

        def rank(item):
            file = file_of(item.nodeid)
            return -self.history.get(file, math.inf), -counts[file], file

        items.sort(key=rank)

    def pytest_runtest_logreport(self, report):
        self.seconds[file_of(report.nodeid)] += report.duration

    def pytest_sessionfinish(self):
        if self.is_worker:
            return
        merged = {**self.history, **self.seconds}
        self.path.parent.mkdir(parents=True, exist_ok=True)
        temporary = self.path.with_suffix(f".{os.getpid()}")
        temporary.write_text("".join(f"{seconds:.1f}\t{file}\n" for file, seconds in merged.items()))
        temporary.replace(self.path)
