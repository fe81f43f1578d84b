"""A run measures the time that REITOS takes in its thread, and `reitos runs show` gives that share."""

import re
from contextlib import closing

import pytest
from cli import Cli
from deferral_plans import SETTINGS, install_cues, write_plan
from waiting import wait_until

PROGRAM = """
import deferral_cues
for step in range(3):
    deferral_cues.step(step)
"""
# Each kind of work adds to the same figure, and the witness gives way once that is used up.
LEDGER = """
import deferral_cues
from reitos.autosave.frames import watcher
def check():
    cell = deferral_cues.service._active
    recorder, measure = cell.witness._recorder, cell.context.activity.measure_overhead
    assert cell.schedule.total_cost > cell.schedule.last_cost > 0
    cell.context.activity._started -= 1e6
    recorder._started -= 1e6
    recorder._count, recorder._cost, recorder._traced = 8, 100, None
    assert measure() < 0.01 and recorder._is_affordable()
    {spend}
    assert 0.029 < measure() < 0.031 and not recorder._is_affordable()
for step in range(2):
    deferral_cues.step(step)
check()
"""


@pytest.fixture
def cli():
    with closing(Cli()) as cli:
        cli.env.update(SETTINGS, PYTHONPATH=install_cues(cli.home, cli.work))
        yield cli


def test_a_running_script_shows_its_overhead(cli):
    (cli.work / "train.py").write_text(PROGRAM)
    write_plan(cli.work, {0: ["save"], 1: ["hold"]})
    run = cli.start("run", "train.py", "--resume")
    held = cli.work / ".cache/held"
    try:
        wait_until(held.exists, "the step after the savepoint")
        wait_until(lambda: cli.json("runs")["runs"][0]["overhead"], "the status")
        assert re.search(r"^Overhead  \d+\.\d% of its time$", cli("runs", "show", "train.py").out, re.M)
    finally:
        run.kill()
        run.communicate()


@pytest.mark.parametrize("spend", ["cell.schedule.total_cost += 3e4", "cell.schedule.search_cost += 3e4",
                                   "watcher.estimate_cost = lambda: 3e4"], ids=["pauses", "search", "tracing"])
def test_the_witness_gets_what_other_work_leaves(cli, spend):
    (cli.work / "train.py").write_text(LEDGER.format(spend=spend))
    write_plan(cli.work, {0: ["save"]})
    cli("run", "train.py", "--resume")
