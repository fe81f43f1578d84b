"""Budgets for the function calls and system calls of a cell, and of an idle kernel and its server.

A slow machine does not raise these counts. Each budget is about one and a half to two times its count.
"""

import collections
import math
import re
import time
from pathlib import Path

import pytest
from daemon import REPO, Daemon
from live_notebook import Notebook
from waiting import wait_until

CELLS = 30
PERIOD_S = 10  # of a kernel's heartbeat and its energy meter
IDLE_PERIODS = 3
# Their number depends on how threads are scheduled and how the allocator is used.
UNSTEADY = {"futex", "poll", "ppoll", "epoll_wait", "epoll_pwait", "epoll_ctl", "getpid", "sched_yield", "brk",
            "mmap", "munmap", "mremap", "madvise", "mprotect", "clock_gettime", "restart_syscall"}
NO_CHECKS = "from reitos.state.common.timers import timers\ntimers.set(check_delay_s=1e6)\ndel timers"


class Traced:
    """A server whose system calls, and those of its kernels, are logged by strace."""

    def __init__(self, folder):
        self.log = folder / "calls"
        self.daemon = Daemon(under=["strace", "-D", "-f", "-qq", "-o", self.log], zygote=False, spares=0,
                             env={"PYTHONPATH": str(REPO / "tests/lib")})

    def mark(self):
        return self.log.stat().st_size

    def calls_since(self, mark, threads):
        """Returns the names and arguments of the steady calls of these threads."""
        found = re.findall(r"(?m)^(\d+) +(\w+)\((.*)", self.log.read_bytes()[mark:].decode(errors="replace"))
        return [(name, rest) for thread, name, rest in found if int(thread) in threads and name not in UNSTEADY]

    def close(self):
        try:
            assert self.daemon.stop() == 0, self.daemon.log
            wait_until(lambda: not self.daemon.processes(), "the end of strace")
        finally:
            self.daemon.close()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    traced = Traced(tmp_path_factory.mktemp("strace"))
    traced.daemon.start()
    yield traced
    traced.close()


@pytest.fixture
def nb(server, request):
    notebook = Notebook(server.daemon, re.sub(r"\W", "_", request.node.name) + ".ipynb")
    notebook.run("import call_counter, math\nx = 0")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


def threads_of(*pids):
    return {int(task.name) for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()}


def require_within(calls, budget):
    print(len(calls), "system calls of", budget)
    assert 0 < len(calls) <= budget, collections.Counter(name for name, _ in calls)


def count_calls_per_cell(nb, source):
    nb.run("call_counter.start()")
    for _ in range(CELLS):
        nb.run(source)
    calls = int(nb.text("print(call_counter.stop())")) / CELLS
    print(calls, "function calls")
    return calls


@pytest.mark.parametrize(("source", "functions", "system_calls"),
                         [("x += 1", 1650, 160), ("x = math.floor(x + 1)", 3100, 550)], ids=["plain", "call"])
def test_a_trivial_cell(server, nb, source, functions, system_calls):
    pid = nb.pid()
    nb.run(NO_CHECKS)
    assert 0 < count_calls_per_cell(nb, source) <= functions
    mark = server.mark()
    for _ in range(CELLS):
        nb.run(source)
    require_within(server.calls_since(mark, {pid}), system_calls * CELLS)


def test_the_calls_of_a_cell_do_not_grow_with_the_variables(nb):
    nb.run(NO_CHECKS)
    counts = []
    for count in 100, 1000:
        nb.run(f"globals().update({{f'v{{i}}': [i] for i in range({count})}})")
        counts.append(count_calls_per_cell(nb, "x = math.floor(x + 1)"))
    assert counts[1] < 1.5 * counts[0]


def test_an_idle_kernel_and_its_server(server, nb):
    """The work repeats in each period, so a few periods stand for a minute. The budgets are per period."""
    resting = Notebook(server.daemon, "resting.ipynb")  # its background checks have become rare
    resting_pid, pid = resting.pid(), nb.pid()
    resting.run(NO_CHECKS)
    resting.calm(compared=False)
    nb.calm()
    nb.run("call_counter.start()")
    serving = threads_of(*set(server.daemon.processes()) - {pid, resting_pid})
    mark, started = server.mark(), time.monotonic()
    time.sleep(IDLE_PERIODS * PERIOD_S)
    of_server, of_kernel = server.calls_since(mark, serving), server.calls_since(mark, threads_of(pid))
    periods = math.ceil((time.monotonic() - started) / PERIOD_S)
    require_within(of_server, 250 * periods)
    require_within(of_kernel, 150 * periods)
    calls = int(nb.text("print(call_counter.stop())"))
    print(calls, "function calls")
    assert 0 < calls <= 3500 * periods
    surveys = [rest for _, rest in of_server if f'"/proc/{resting_pid}/task"' in rest]
    assert len(surveys) <= periods / 2
    resting.server.stop_kernel(resting.kid)
