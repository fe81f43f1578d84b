"""Fixtures for whole-daemon tests: `daemon` (one per test file) and `daemon_factory`. pytest.ini loads it."""

import gc
import os
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import both_ways
import pytest
from ci_share import CiShare, is_light
from cluster import Cluster
from daemon import Daemon
from failure_report import FailureReport
from gpu_lab import GpuLab
from in_memory.client import HOSTS, KERNEL, InMemory, MemoryServer
from ledger import Ledger
from long_cells import start_daemon
from longest_first import LongestFirst
from s3_server import Bucket, S3Server
from shuffled import Shuffled, shares_a_fixture
from time_profile import TimeProfile
from variations import SEED
from waiting import TIME_SCALE, scaled

sys.dont_write_bytecode = False  # each worker of each stage would otherwise compile every test file again
os.environ["REITOS_BROKER"] = "none"  # tests must not join the host's own broker
os.environ["REITOS_CONTAINER_NOTICE"] = "off"  # they may run in a container
os.environ.setdefault("REITOS_ZYGOTE_WAIT", "1")  # whether a kernel is forked must not depend on timing
os.environ["SHELL"] = "/bin/bash"  # terminals must not depend on the login shell of whoever runs the tests

CLUSTER_TESTS = "tests/clusters/"
KUBERNETES_TESTS = "tests/system/kubernetes/"


def pytest_addoption(parser):
    parser.addoption("--durations-file", help="write the wall and CPU seconds of each test to this file")
    parser.addoption("--longest-first", metavar="HISTORY", help="order the files by the durations in this file")
    parser.addoption("--shuffle", metavar="SEED", help="reorder the files, and the tests of each")
    parser.addoption("--ledger", help="skip the test files that this file lists, and add those that pass")
    parser.addoption("--ledger-stage", default="pytest", help="the stage whose lines of the ledger apply")
    parser.addoption("--ledger-commit", default="unknown", help="the commit to record in the ledger")
    parser.addoption("--ci-share", action="store_true", help="mark the tests that CI does not draw as extended")
    parser.addoption("--require-tests", action="store_true", help="fail if every test is skipped")


def pytest_configure(config):
    config.pluginmanager.register(FailureReport(config))
    if path := config.getoption("--durations-file"):
        config.pluginmanager.register(TimeProfile(config, path))
    if path := config.getoption("--longest-first"):
        config.pluginmanager.register(LongestFirst(config, path))
    if seed := config.getoption("--shuffle"):
        config.pluginmanager.register(Shuffled(seed))
    if path := config.getoption("--ledger"):
        stage, commit = config.getoption("--ledger-stage"), config.getoption("--ledger-commit")
        config.pluginmanager.register(Ledger(config, path, stage, commit))


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Spares the garbage collector the objects of all test modules, which stay until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_sessionfinish(session):
    config = session.config
    if not config.getoption("--require-tests") or hasattr(config, "workerinput"):
        return
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if session.exitstatus == pytest.ExitCode.OK and not terminal.stats.get("passed"):
        terminal.line("\ncheck: every test was skipped")
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.hookimpl(tryfirst=True)  # before -m selects by marker
def pytest_collection_modifyitems(config, items):
    """Cluster tests are serial: a node that is starved of CPU looks like a failed one."""
    for item in items:
        if item.nodeid.startswith(CLUSTER_TESTS):
            item.add_marker(pytest.mark.multinode)
        if item.get_closest_marker("multinode"):
            item.add_marker(pytest.mark.serial)
        if item.nodeid.startswith(KUBERNETES_TESTS):  # the first one also waits for the wheel and the image
            for marker in pytest.mark.kubernetes, pytest.mark.extended, pytest.mark.timeout(1800):
                item.add_marker(marker)
        if is_light(item.nodeid):
            item.add_marker(pytest.mark.light)
        if shares_a_fixture(item):
            item.add_marker(pytest.mark.sharing)
        if TIME_SCALE != 1:
            scale_time_limit(item)
    if config.getoption("--ci-share"):
        CiShare(Path(__file__).parents[1], SEED).mark(items)


def scale_time_limit(item):
    """Scales the limit that pytest-timeout takes from a marker or from pytest.ini. --timeout stays as given."""
    marker = item.get_closest_marker("timeout")
    if marker or item.config.getoption("timeout") is None:
        seconds = marker.args[0] if marker else float(item.config.getini("timeout"))
        options = marker.kwargs if marker else {}
        item.add_marker(pytest.mark.timeout(scaled(seconds), **options), append=False)


def pytest_generate_tests(metafunc):
    """A test that uses `brokered` runs with both lenders, unless it parametrizes that name itself."""
    both_ways.parametrize(metafunc)
    marks = metafunc.definition.iter_markers("parametrize")
    if "brokered" in metafunc.fixturenames and not any("brokered" in mark.args[0] for mark in marks):
        quick = metafunc.definition.get_closest_marker("quick_with_broker")
        broker = pytest.param(True, id="broker", marks=() if quick else pytest.mark.extended)
        metafunc.parametrize("brokered", [pytest.param(False, id="local"), broker], scope="module")


@pytest.fixture(scope="module")
def daemon():
    d = Daemon()
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture(scope="module")
def cue_daemon() -> Iterator[Daemon]:
    """Starts a daemon whose kernels take savepoints only on the cues of autosave_cues.py."""
    with closing(start_daemon()) as started:
        yield started


@pytest.fixture(scope="module")
def memory_server():
    with MemoryServer() as server:
        yield server


@pytest.fixture(autouse=True)
def forced_way(request):
    both_ways.forced.update(getattr(request, "param", {}))
    yield
    both_ways.forced.clear()


@pytest.fixture(params=HOSTS)
def notebook_host(request):
    return request.param


@pytest.fixture
def open_notebook(notebook_host, memory_server, request):
    """A call with a class of LongCellNotebook opens one, in memory or in the test file's `daemon`."""
    def open_as(kind):
        if notebook_host == KERNEL:
            notebook = kind(request.getfixturevalue("daemon"), re.sub(r"\W", "_", request.node.name))
        else:
            notebook = type(kind.__name__, (InMemory, kind), {})(memory_server)
        return notebooks.enter_context(closing(notebook))

    with ExitStack() as notebooks:
        yield open_as


@pytest.fixture
def daemon_factory():
    """Calls give started daemons with the options named; all end with the test."""
    made = []

    def make(start=True, **options):
        # Preloading pandas doubles the start-up time. The `daemon` fixture covers the default.
        options["env"] = {"REITOS_PRELOAD": "json", **(options.get("env") or {})}
        d = Daemon(**options)
        made.append(d)
        return d.start() if start else d

    yield make
    for d in made:
        d.close()


@pytest.fixture(scope="session")
def s3_server():
    server = S3Server()
    yield server
    server.close()


@pytest.fixture
def bucket(s3_server):
    return Bucket(s3_server)


@pytest.fixture
def cluster():
    """Calls give started clusters (see Cluster); all end with the test."""
    made = []

    def make(*args, **options):
        made.append(Cluster(*args, **{"preload": "json", **options}))
        return made[-1].start()

    yield make
    for c in made:
        c.close()


@pytest.fixture
def gpu_lab(tmp_path, brokered):
    """A call starts a GpuLab, which stops with the test. Exclusive turns must never have overlapped."""
    labs = []

    def start(**options):
        labs.append(GpuLab(tmp_path, brokered=brokered, **options))
        return labs[-1]

    yield start
    for lab in labs:
        lab.close()
        assert lab.shared or (lab.cuda.peak_processes(0) <= 1 and lab.cuda.peak_processes(1) <= 1)
