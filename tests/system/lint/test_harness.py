"""The suite's own machinery: failures are written at once with their logs, and every deadline scales."""

import os
import subprocess
import sys

import pytest
from daemon import REPO
from waiting import DEADLINE, wait_until

FAILING_TESTS = """
import os, pathlib, time
import pytest
from live_notebook import Notebook
from waiting import wait_until

@pytest.fixture
def logged(daemon_factory, request):
    daemon = daemon_factory()
    notebook = Notebook(daemon)
    notebook.run("pass")  # so that the shim has logged the kernel's start
    log = notebook.file("stderr.log")
    with log.open("a") as file:
        file.write(f"kernel log of {request.node.name}\\n")
    return daemon

def test_assertion(logged):
    assert 6 * 7 == 41

@pytest.mark.timeout(0.1, func_only=True)
def test_hang(logged):
    time.sleep(3600)

def test_closed(logged):
    logged.close()
    pytest.fail("after the folders are gone")

def test_last():
    wait_until(pathlib.Path("resume").exists)
"""
SCALED_TESTS = """
import pytest
from waiting import DEADLINE

def test_default(request):
    assert (DEADLINE, request.node.get_closest_marker("timeout").args) == (300, (900,))

@pytest.mark.timeout(600, func_only=True)
def test_marked(request):
    assert request.node.get_closest_marker("timeout").args == (1500,)
    assert request.node.get_closest_marker("timeout").kwargs == {"func_only": True}
"""


def start_pytest(folder, source, *options, **variables):
    """Runs `source` with the suite's configuration. Returns the process and the file of its output."""
    (folder / "test_sample.py").write_text(source)
    output = folder / "output.txt"
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", "-q", "-c", REPO / "pytest.ini", "--rootdir=.",
               *options, "test_sample.py"]
    with output.open("w") as file:
        return subprocess.Popen(command, cwd=folder, stdout=file, stderr=file,
                                env={**env, **variables}), output


@pytest.mark.parametrize("workers", ["0", "1"], ids=["alone", "xdist"])
def test_failures_are_written_at_once_with_their_logs(tmp_path, workers):
    process, output = start_pytest(tmp_path, FAILING_TESTS, "-n", workers)
    try:
        wait_until(lambda: "kernel log of test_closed" in output.read_text() or process.poll() is not None,
                   "the last failure", details=output.read_text)
        assert process.poll() is None, output.read_text()
    finally:
        (tmp_path / "resume").touch()
        status = process.wait(DEADLINE)
    text = output.read_text()
    assert status == 1 and "3 failed, 1 passed" in text, text
    reasons = {"test_assertion": "assert (6 * 7) == 41", "test_hang": "Timeout",
               "test_closed": "folders are gone"}
    for (name, reason), report in zip(reasons.items(), text.split("failed in call")[1:], strict=True):
        assert reason in report and f"kernel log of {name}" in report, report
        assert report.count("/daemon.log") == report.count("/run/shim.log") == 1, report
        assert "kernel ready" in report, report
    assert text.count("def test_assertion") == 1, "the summary repeats a failure"


def test_a_file_that_cannot_be_collected_is_reported(tmp_path):
    process, output = start_pytest(tmp_path, "import no_such_module\n")
    assert process.wait(DEADLINE) == pytest.ExitCode.INTERRUPTED
    assert "No module named 'no_such_module'" in output.read_text()


def test_one_variable_scales_waits_and_time_limits(tmp_path):
    process, output = start_pytest(tmp_path, SCALED_TESTS, REITOS_TEST_TIME_SCALE="2.5")
    assert process.wait(DEADLINE) == 0, output.read_text()


def test_an_expired_wait_says_what_it_missed():
    with pytest.raises(AssertionError, match=r"waiting for a reply \(last value: \[\]\)\nthe log"):
        wait_until(list, "a reply", timeout=0, details=lambda: "the log")
