"""`%reitos drill` kills the kernel in a cell, which continues, compares its repeated steps and pauses."""

import json
from pathlib import Path

import pytest
from long_cells import LongCellNotebook, pause, start_daemon
from run_status import await_status
from waiting import scaled

SETUP = "import ctypes, os, random, time\nrandom.seed(1)\nweight, earlier = 0.0, [1, 2]"
LOOP = """\
for step in range(10**9):
    weight += random.random() + HIDDEN
    loss = 1 / (1 + weight)
    time.sleep(0.02)
    if os.path.exists("enough"):
        break
print("done")
"""


@pytest.fixture(scope="module")
def daemon():
    made = start_daemon()
    yield made
    made.close()


@pytest.fixture
def notebook(daemon, request):
    made = LongCellNotebook(daemon, request.node.name)
    made.run(SETUP)
    yield made
    made.close()


def drill(notebook, code):
    """Returns the report of a drill that has paused its cell."""
    result = notebook.run(code, "error", timeout=scaled(300))
    assert [error["content"]["ename"] for error in result.of("error")] == ["CellPaused"], notebook.shown(result)
    texts = [shown["content"]["data"]["text/plain"] for shown in result.of("display_data")]
    [report] = [text for text in texts if text.startswith(("The drill ", "{"))]
    return report


def test_cell_is_killed_verified_and_paused(notebook):
    pid = notebook.pid()
    report = drill(notebook, "%reitos drill\n" + LOOP.replace("HIDDEN", "0"))
    assert report.startswith("The drill passed. Verified") and "after the restart" in report
    assert notebook.pid() != pid
    (notebook.folder / "enough").touch()
    assert notebook.text("%reitos continue") == "done"
    assert notebook.value("earlier") == "[1, 2]"


@pytest.mark.extended
def test_lone_command_drills_the_paused_cell_and_finds_hidden_state(notebook, daemon):
    assert "no unfinished cell" in notebook.run("%reitos drill", "error").text
    request = notebook.c.execute_async(LOOP.replace("HIDDEN", "ctypes.CDLL(None).rand() / 2**31"))
    await_status(Path(daemon.data), lambda status: status.get("position"), kernel=notebook.kid)
    pause(notebook, request)
    report = json.loads(drill(notebook, "%reitos drill --json"))
    assert (report["result"], report["cause"]["code"], report["run"]) == ("differs", "drill-differs", "paused")


def test_kernel_is_not_killed_if_that_would_lose_a_variable(notebook):
    pid = notebook.pid()
    notebook.run("%reitos exclude earlier")
    report = drill(notebook, "%reitos drill\n" + LOOP.replace("HIDDEN", "0"))
    assert "The kernel was not killed" in report and "earlier is excluded" in report
    assert notebook.pid() == pid


def test_short_cell_is_reported(notebook):
    assert "The cell finished before the drill did" in notebook.shown(notebook.run("%reitos drill\nweight = 1"))
