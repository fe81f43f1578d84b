"""A pytest plugin that records each test file as it passes, and skips the files that are recorded.

scripts/check/ledger.sh describes the format. Only the controller reads and writes the ledger; workers get the
list from it, so that they all collect the same tests. A file with a failure, or with nothing but skipped
tests, is not recorded.
"""

import collections
from pathlib import Path

import pytest


def file_of(nodeid):
    return nodeid.partition("::")[0]


class Ledger:
    def __init__(self, config, path, stage, commit):
        self.path, self.stage, self.commit = Path(path), stage, commit
        self.is_worker = hasattr(config, "workerinput")
        self.recorded = config.workerinput["recorded_files"] if self.is_worker else self.read()
        self.remaining = collections.Counter()  # tests, by file
        self.outcomes = collections.defaultdict(set)

    def read(self):
        if not self.path.exists():
            return []
        rows = [line.split("\t") for line in self.path.read_text().splitlines()]
        return [row[1] for row in rows if row[0] == self.stage]

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["recorded_files"] = self.recorded

    def pytest_collection_modifyitems(self, config, items):
        recorded = set(self.recorded)
        config.hook.pytest_deselected(items=[item for item in items if file_of(item.nodeid) in recorded])
        items[:] = [item for item in items if file_of(item.nodeid) not in recorded]

    def pytest_collection_finish(self, session):
        self.remaining.update(file_of(item.nodeid) for item in session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        if not self.remaining:  # each worker reports the same tests
            self.remaining.update(map(file_of, ids))

    def pytest_runtest_logreport(self, report):
        file = file_of(report.nodeid)
        if report.failed or report.when == "call":
            self.outcomes[file].add(report.outcome)
        if self.is_worker or report.when != "teardown":
            return
        self.remaining[file] -= 1
        if self.remaining[file] == 0 and self.outcomes[file] - {"skipped"} == {"passed"}:
            with self.path.open("a") as ledger:
                ledger.write(f"{self.stage}\t{file}\t{self.commit}\n")

    def pytest_sessionfinish(self, session):
        if self.recorded and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK
