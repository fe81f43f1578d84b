"""A stop uses the time that it is given, and the next kernel says what was lost."""

import os
import signal
import time
from pathlib import Path

import pytest
from live_notebook import Notebook
from long_cells import LongCellNotebook, start_daemon
from waiting import code_setting_timers, scaled, wait_until

SLOW_MODEL = """import os, time
class Model:
    def __getstate__(self):
        if not os.path.exists('saving'):
            open('saving', 'w').close()
            time.sleep({})
        return self.__dict__
"""


def start_slow_save(daemon, seconds):
    Path(daemon.root, "slow.py").write_text(SLOW_MODEL.format(seconds))
    nb = Notebook(daemon)
    nb.run("import slow; x = 1")
    nb.c.execute_async("model = slow.Model(); x = 2")
    wait_until(Path(daemon.root, "saving").exists, "the save to start")


@pytest.mark.parametrize(("seconds", "signals_all"), [
    (8, False),
    pytest.param(25, False, marks=pytest.mark.extended),
    pytest.param(25, True, marks=pytest.mark.extended),
])
def test_slow_save_uses_the_notice_of_a_job(daemon_factory, seconds, signals_all):
    env = {"SLURM_JOB_END_TIME": str(int(time.time()) + 300),
           "REITOS_STATE_LOOK": "0.001"}  # the background check is due before the kernel has exited
    d = daemon_factory(spares=0, preload="json", env=env)
    start_slow_save(d, seconds)
    for pid in d.processes() if signals_all else [d.process.pid]:
        os.kill(pid, signal.SIGTERM)
    assert d.process.wait(scaled(300)) == 0
    nb = Notebook(d.start(), create=False)
    result = nb.run("print(x)")
    assert result.text == "2\n" and "Cell" not in nb.shown(result)
    assert nb.text("print(type(model).__name__)") == "Model"


def test_cell_that_misses_the_deadline_is_named(daemon_factory):
    d = daemon_factory(spares=0, preload="json", env={"REITOS_STOP_TIMEOUT": "1"})
    start_slow_save(d, 600)
    assert d.stop() == 0
    nb = Notebook(d.start(), create=False)
    result = nb.run("print(x)")
    assert result.text == "1\n" and "Cell [2] was not saved" in nb.shown(result)


@pytest.mark.parametrize("handler", ["raise", "pass"])
def test_cell_that_a_stop_interrupts_is_offered(handler):
    d = start_daemon(spares=0, preload="json")
    try:
        nb = LongCellNotebook(d, "slow")
        nb.run("import signal; from autosave_cues import first_time; done = []")
        nb.c.execute_async(f"""try:
    for i in range(9):
        done.append(i); save_if(i == 3)
        if i == 6 and first_time('block'):
            open('blocked', 'w').close(); signal.pause()
except KeyboardInterrupt:
    {handler}""")
        wait_until((nb.folder / "blocked").exists, "the slow step")
        d.stop()
        nb = Notebook(d.start(), "slow/a.ipynb", create=False)
        assert "Run `%reitos continue` to resume" in nb.shown(nb.run("pass"))
        assert "Files returned to the savepoint: blocked." in nb.shown(nb.run("%reitos continue"))
        assert nb.text("print(done)") == str([*range(9)])
    finally:
        d.close()


TRAINING = """\
for step in range(20):
    weight += 0.5 * step + HIDDEN
    with open('log', 'a') as log:
        log.write(f'{step} ')
    hold_if(step == 3)
"""
IN_CLUSTER = """\
from reitos.kernel import current
current.keeper.files.on_welcome({'cluster': True})
"""


@pytest.mark.parametrize(("signals_all", "setup", "hidden", "steps", "result"), [
    (False, "", "0", 12, "Verified: 8 repeated steps match."),
    (True, "", "ctypes.CDLL(None).lrand48()", 12, "Differs from the first attempt"),
    (False, IN_CLUSTER, "0", 4, "Not verified: no steps were repeated, so there was nothing to compare."),
], ids=["server", "job", "cluster"])
def test_cell_takes_further_steps_when_its_server_stops(signals_all, setup, hidden, steps, result):
    d = start_daemon({"REITOS_STOP_TIMEOUT": "600"}, spares=0, preload="json")
    try:
        nb = LongCellNotebook(d, "stopped")
        nb.run("import ctypes; weight = 0.0\n" + setup + code_setting_timers(further_steps_s=600))
        nb.run_until_held(TRAINING.replace("HIDDEN", hidden))
        for pid in d.processes() if signals_all else [d.process.pid]:
            os.kill(pid, signal.SIGTERM)
        assert d.process.wait(scaled(300)) == 0
        log = nb.folder / "log"
        assert log.read_text().split() == list(map(str, range(steps)))
        nb = Notebook(d.start(), "stopped/a.ipynb", create=False)
        assert result in nb.shown(nb.run("%reitos continue"))
        assert log.read_text().split() == list(map(str, range(20)))
    finally:
        d.close()
