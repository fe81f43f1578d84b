"""A cell is repaired although the cells around it have shared their saves."""

import re

import pytest
from long_cells import LongCellNotebook, start_daemon
from waiting import code_setting_timers

LOOP = """for i in range(8):
    x += 1; done.append(config['size'] * scale); save_if(i == 2); kill_if(i == 4 and KILL)
    assert i < 6 or done[-1] < 10"""


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="numpy")
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    """Each cell that changes `x` now waits to share its save, on timers that do not expire."""
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    timers = code_setting_timers(large_save_bytes=1 << 20, defer_s=600, cooldown_max_s=600, cooldown_factor=1e9)
    notebook.run(f"{timers}\n__import__('autosave_cues').misjudge_long_cells()\n"
                 "import numpy as np\nx = np.zeros(500_000)")
    notebook.settle(2)
    yield notebook
    notebook.close()


@pytest.mark.parametrize("kill", [False, True], ids=["raised", "killed"])
def test_cells_before_it_were_coalesced(nb, kill):
    nb.run(f"x += 100; done, config, scale, KILL = [], {{'size': 50, 'name': 'a'}}, 1, {kill}")
    nb.run("x += 100; config['name'] = 'b'")
    if kill:
        nb.run_until_killed(LOOP)
        nb.run("scale = -1")
    else:
        nb.run(LOOP, "error")
        nb.run("config['size'] = 5")
    assert any(version.get("coalesced") for version in nb.log()["versions"])
    shown = nb.shown(nb.run("%reitos continue"))
    later = -50 if kill else 5
    assert nb.value("done, float(x[0]), config['name']") == repr(([50] * 3 + [later] * 5, 208.0, "b"))
    assert "without the later changes" not in shown


def test_later_cells_follow_at_once(nb):
    nb.run("done, config, scale, KILL, y = [], {'size': 50}, 1, False, np.zeros(500_000)")
    nb.calm()
    nb.run(LOOP, "error")
    nb.run("y += 1; config['size'] = 5")
    nb.run("y += 1")
    shown = nb.shown(nb.run("%reitos continue"))
    assert nb.value("done, float(x[0]), float(y[0])") == repr(([50] * 3 + [5] * 5, 8.0, 2.0))
    assert "without the later changes" not in shown


@pytest.mark.parametrize("change, doubts", [
    ("os.environ['MODE'] = '2'", {}),
    ("print(os.environ.update(MODE='2'))", {"os.environ['MODE']": "scratch-cell-changes-run"}),
], ids=["setting", "scratch_cell"])
def test_the_environment_changes_beside_coalesced_cells(nb, change, doubts):
    nb.run("import os\ndone, y = [], np.zeros(500_000)")
    nb.calm()
    nb.run("for i in range(8):\n    done.append(os.environ.get('MODE')); save_if(i == 2)\n"
           "    assert i < 6 or done[-1]", "error")
    if not doubts:
        nb.run(change)
        nb.calm()
    for cell in "y += 1; print(y[0])", "y += 1; print(y[0])", "y += 1; " + change * bool(doubts):
        nb.run(cell)
    assert any(version.get("coalesced") for version in nb.log()["versions"])
    if doubts:
        assert nb.doubts() == doubts
    nb.run("%reitos continue" + " --apply" * bool(doubts))
    assert nb.value("done") == repr([None] * 3 + ["2"] * 5)
