"""A pytest plugin that writes the wall and CPU time of each test, including its fixtures.

The process that ran a test attaches the CPU time to the report of its teardown. The controller writes a line
for each test: wall seconds, CPU seconds and the test's ID, separated by tabs, the slowest first.
"""

import collections
from pathlib import Path

import pytest
from cpu_clock import CpuClock


class TimeProfile:
    def __init__(self, config, path):
        self.path = Path(path)
        self.is_worker = hasattr(config, "workerinput")
        self.clock = CpuClock()
        self.cpu_at_start = 0.0
        self.wall, self.cpu = collections.Counter(), collections.Counter()

    def pytest_runtest_logstart(self):
        self.cpu_at_start = self.clock.seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        if report.when == "teardown":
            report.cpu_seconds = self.clock.seconds() - self.cpu_at_start
        return report

    def pytest_runtest_logreport(self, report):
        self.wall[report.nodeid] += report.duration
        self.cpu[report.nodeid] += getattr(report, "cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter):
        if self.is_worker:
            return
        lines = [f"{wall:.2f}\t{self.cpu[test]:.2f}\t{test}\n" for test, wall in self.wall.most_common()]
        self.path.write_text("".join(lines))
        if not self.clock.is_complete:
            terminalreporter.line("The tests' CPU times omit kernels, because perf_event_open(2) is denied.")
