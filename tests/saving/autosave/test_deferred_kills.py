"""A run whose savepoints stay in memory continues exactly, and at the right one, whatever is killed."""

import json
import random
import re
import signal
import subprocess
from contextlib import closing

import pytest
from cli import PYTHON, Cli
from deferral_plans import SETTINGS, first_step, install_cues, write_plan
from long_cells import LongCellNotebook, start_daemon
from rank_jobs import RankJob
from waiting import DEADLINE, scaled

PROGRAM = '''
import os, random, zlib, numpy as np, deferral_cues
from pathlib import Path
out = Path("out" + os.environ.get("RANK", ""))
out.mkdir()
random.seed(1)
weights = [np.arange(1 << 20, dtype=np.uint32) + part for part in range(4)]
rare, notes = np.zeros(1 << 18), {}
held = open(out / "held.log", "w")
for step in range(STEPS):
    list(map(lambda part: part.__iadd__(random.getrandbits(20) + 1), weights))
    if step % 5 == 2:
        rare[step * 1000] = notes[step] = random.random()
    print(step, weights[0][0], file=held, flush=step % 2 == 0)
    with open(out / "appended.log", "a") as file:
        print(step, weights[3][-1], file=file)
    total = out / "total"
    total.write_text(str(int(total.read_text()) + step if step else 0))
    (out / "new").write_text(str(step))
    (out / "new").rename(out / f"checkpoint{step}")
    if step >= 2:
        (out / f"checkpoint{step - 2}").unlink()
    deferral_cues.step(step)
held.close()
_ = (out / "result").write_text(repr((list(map(zlib.crc32, [*weights, rare])), notes)))
'''
# The cues of an attempt's last two steps, and the savepoints at which the next attempt may continue.
KILLS = {
    "program": ([], ["kill_program"], {"last"}),
    "store": (["kill_store"], ["fail"], {"durable"}),
    "both": ([], ["kill_store", "kill_program"], {"durable"}),
    "program in a copy": (["save", "kill_program_in_copy"], [], {"last"}),
    "store in a copy": (["save", "kill_store_in_copy"], ["kill_program"], {"durable"}),
    "both in a copy": (["save", "kill_program_in_copy", "kill_store_in_copy"], [], {"durable"}),
    "program in a write": ([], ["pass_half_an_hour", "kill_program"], {"last"}),
    "both in a write": (["pass_half_an_hour"], ["kill_store", "kill_program"], {"durable", "last"}),
}
OTHER_ENDS = {
    "error": ([], ["fail"], {"last"}),
    "no next savepoint": (["pass_half_an_hour", "is_written"], ["kill_store", "kill_program"], {"last"}),
    "stop": ([], ["stop", "is_written", "kill_store", "kill_program"], {"last"}),
    "time limit": (["near_time_limit", "is_written"], ["kill_store", "kill_program"], {"last"}),
}
FAILED_SUCCESSORS = {
    "unsaveable object": (["open_unsaveable", "save"], ["kill_program"], {"last"}),
    "exception": (["save", "fail_in_copy"], ["kill_program"], {"last"}),
    "interrupt": (["save", "interrupt_in_copy"], ["kill_program"], {"last"}),
    "too late": (["save", "write_in_copy"], ["kill_program"], {"last"}),
    "kill": KILLS["program in a copy"],
}
STEPS_PER_ATTEMPT = 8


def read_files(folder):
    return {path.name: path.read_text() for path in folder.iterdir() if ".after-savepoint" not in path.name}


def run_plainly(source, folder):
    """Returns the files that the program writes without REITOS."""
    (folder / "deferral_cues.py").write_text("step = id")
    subprocess.run([PYTHON, "-c", source], cwd=folder, check=True, timeout=DEADLINE)
    return read_files(folder / "out")


def plan_attempt(first, deferred, end):
    """Returns the cues of an attempt that starts at step `first`, and the steps at which the next may start."""
    before_last, last, outcomes = end
    steps = [["save"], ["is_written", "save"], *[["is_deferred", "save"]] * (deferred - 1),
             ["is_deferred", *before_last], last]
    starts = {"durable": first + 1, "last": first + 1 + deferred}
    return dict(enumerate(steps, first)), {starts[outcome] for outcome in outcomes}


def assert_script_survives(ends, choices, folder):
    source = PROGRAM.replace("STEPS", str(STEPS_PER_ATTEMPT * len(ends)))
    with closing(Cli()) as cli:
        cli.env.update(SETTINGS, PYTHONPATH=install_cues(cli.home, cli.work))
        (cli.work / "train.py").write_text(source)
        starts = {0}
        for end in ends:
            plan, next_starts = plan_attempt(max(starts), choices.randint(1, 5), end)
            write_plan(cli.work, plan)
            run = cli.start("run", "train.py", "--resume")
            out, err = run.communicate(timeout=scaled(300))
            assert run.returncode in (-signal.SIGKILL, -signal.SIGALRM) or "RuntimeError: cue" in err, err
            assert first_step(out) in starts, (ends, end, err)
            assert err.count("savepoints stay in memory") == ("Continuing" not in err)  # else it is a detail
            starts = next_starts
        write_plan(cli.work, {})
        assert first_step(cli("run", "train.py", "--resume").out) in starts
        assert read_files(cli.work / "out") == run_plainly(source, folder)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.extended) for n in range(1, 20))])
def test_five_seeded_kills(seed, tmp_path):
    choices = random.Random(seed)
    assert_script_survives(choices.sample(list(KILLS.values()), 5), choices, tmp_path)


def test_savepoint_is_written_when_it_cannot_wait(tmp_path):
    assert_script_survives(list(OTHER_ENDS.values()), random.Random(1), tmp_path)


def test_a_failed_successor_leaves_the_savepoint(tmp_path):
    assert_script_survives(list(FAILED_SUCCESSORS.values()), random.Random(2), tmp_path)


@pytest.mark.parametrize("budget, has_mirror, expected", [
    ("auto", False, 500 * 10**9), ("0", False, 0), ("auto", True, 0), ("2G", True, 2 << 30)])
def test_the_option_and_the_mirror(budget, has_mirror, expected):
    with closing(Cli()) as cli:
        cli.env["REITOS_WRITE_BUDGET"] = budget
        if has_mirror:
            cli.env["REITOS_MIRROR"] = str(cli.home / "mirror")
        (cli.work / "a.py").write_text("from reitos.autosave import service\n"
                                       "print(service._active.durability.terms.bytes_per_day)")
        assert int(cli("run", "a.py", "--resume").out) == expected


@pytest.mark.extended
@pytest.mark.parametrize("budget", ["0", "1000000000"], ids=["off", "ample"])
def test_savepoints_that_fit_are_written(budget):
    with closing(Cli()) as cli:
        cli.env.update(SETTINGS, PYTHONPATH=install_cues(cli.home, cli.work), REITOS_WRITE_BUDGET=budget)
        (cli.work / "train.py").write_text(PROGRAM.replace("STEPS", "4"))
        write_plan(cli.work, {step: ["is_written", "save"] for step in range(4)})
        assert cli("run", "train.py", "--resume").err == ""


@pytest.mark.extended
def test_a_later_loop_that_cannot_be_saved_keeps_the_savepoint():
    later = ("import socket\npeer = socket.socketpair()\n"
             "for step in range(3, 6):\n    peer[0].send(b'a')\n    deferral_cues.step(step)\n")
    with closing(Cli()) as cli:
        cli.env.update(SETTINGS, PYTHONPATH=install_cues(cli.home, cli.work), REITOS_CONTINUE="restore")
        (cli.work / "train.py").write_text(PROGRAM.replace("STEPS", "3") + later)
        write_plan(cli.work, {0: ["save"], 1: ["save"], 3: ["is_deferred", "save"], 4: ["kill_program"]})
        cli("run", "train.py", "--resume", rc=-signal.SIGKILL)
        write_plan(cli.work, {2: ["save"]})
        assert first_step(cli("run", "train.py", "--resume").out) == 2


def test_a_notebook(tmp_path):
    source = PROGRAM.replace("STEPS", "18")
    cell = source.replace("    deferral_cues.step", "    print('shown', step)\n    deferral_cues.step")
    with closing(start_daemon(SETTINGS)) as daemon:
        nb = LongCellNotebook(daemon, "a")
        install_cues(daemon.home, nb.folder)
        nb.run("import importlib; importlib.invalidate_caches()")
        write_plan(nb.folder, plan_attempt(0, 4, KILLS["program in a copy"])[0])
        nb.run_until_killed(cell)
        write_plan(nb.folder, {4: ["fail"], **plan_attempt(5, 2, (["copy_status"], ["kill_program"], {}))[0]})
        nb.run_until_killed("%reitos continue")
        running = json.loads((nb.folder / ".cache/status").read_bytes().partition(b"\0")[0])["running"]
        assert f"from {running['savepoint']['durable_time']}, which is on disk" in running["detail"]

        write_plan(nb.folder, {7: ["fail"], **plan_attempt(8, 1, (["pause"], [], {}))[0]})
        paused = nb.c.execute("%reitos continue", cell_id="loop")
        assert [error["content"]["ename"] for error in paused.of("error")] == ["CellPaused"]
        write_plan(nb.folder, {10: ["fail"], 11: ["save"], 12: ["save"], 13: ["is_deferred"]})
        finished = nb.c.execute("%reitos continue", cell_id="loop")
        assert re.findall(r"shown (\d+)", finished.text) == list(map(str, range(18)))
        assert read_files(nb.folder / "out") == run_plainly(source, tmp_path)


@pytest.mark.extended
def test_two_ranks_find_a_common_round(tmp_path):
    source = PROGRAM.replace("STEPS", "16")
    attempts = [
        (0, {0: ["save"], 1: ["save"], 2: ["save"], "3/0": ["is_deferred", "barrier", "barrier"],
             "3/1": ["is_deferred", "barrier", "kill_program"]}),
        # One rank makes both write. One then writes a round by itself, so the next only makes the other do so.
        (3, {3: ["save"], 4: ["save"], "5/0": ["save"], "5/1": ["require_write", "save"],
             6: ["is_written", "save"], "7/0": ["pass_half_an_hour", "is_written", "save"], "7/1": ["save"],
             8: ["is_written", "save"], 9: ["is_deferred", "save"], "10/0": ["is_deferred", "save"],
             "10/1": ["save", "kill_program_in_copy"], 11: ["barrier"]}),
        # A successor that fails in one rank is dropped in both.
        (10, {10: ["save"], 11: ["save"], "12/0": ["is_deferred", "save"], "12/1": ["open_unsaveable", "save"],
              "13/0": ["barrier", "barrier"], "13/1": ["barrier", "kill_program"]}),
        (12, {12: ["save"], 13: ["save"], "14/0": ["is_deferred", "barrier", "barrier"],
              "14/1": ["is_deferred", "barrier", "kill_store", "kill_program"]}),
        (13, {}),
    ]
    with closing(RankJob()) as job:
        job.env.update(SETTINGS, PYTHONPATH=install_cues(job.home, job.work))
        (job.work / "train.py").write_text("import torch.distributed as dist\ndist.init_process_group('gloo')\n"
                                           f"{source}dist.barrier()\ndist.destroy_process_group()\n")
        for start, plan in attempts:
            write_plan(job.work, plan)
            done = job.launch(job.torchrun(ranks=2))
            assert "AssertionError" not in done.err
            assert (first_step(done.out), done.returncode == 0) == (start, not plan), done.err
        assert read_files(job.work / "out0") == read_files(job.work / "out1") == run_plainly(source, tmp_path)
