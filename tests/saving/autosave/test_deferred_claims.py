"""A savepoint stays in memory, and is shown as saved, only while it can reach the disk."""

import os
import signal
import subprocess
from contextlib import closing

import pytest
from cli import BUILD, PYTHON, Cli
from deferral_plans import SETTINGS, first_step, install_cues, write_plan
from waiting import DEADLINE, wait_until

PROGRAM = """
import numpy as np, deferral_cues
weights = np.random.default_rng(1).integers(1 << 62, size=1 << 20)
for step in range(8):
    weights *= 3
    deferral_cues.step(step)
"""
TWO_SAVEPOINTS = {0: ["save"], 1: ["is_written", "save"]}
SCRIPT = "run", "train.py", "--resume"
MIB = 1 << 20


@pytest.fixture
def cli():
    with closing(Cli()) as cli:
        cli.env.update(SETTINGS, PYTHONPATH=install_cues(cli.home, cli.work))
        (cli.work / "train.py").write_text(PROGRAM)
        yield cli


@pytest.fixture
def small_disk(cli):
    cli.data.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=96m,mode=700", "tmpfs", cli.data],
                      capture_output=True).returncode:
        pytest.skip("mount is not permitted")
    yield cli.data
    subprocess.run(["umount", "-l", cli.data], check=True)


def start_until_held(cli, plan):
    write_plan(cli.work, plan)
    with (cli.home / "log").open("w") as log:
        run = cli.start(*SCRIPT, stdout=log, stderr=log)
    wait_until(lambda: (cli.work / ".cache/held").exists() or run.poll() is not None, "the script to wait")
    assert run.poll() is None, read_log(cli)
    return run


def read_log(cli):
    return (cli.home / "log").read_text()


def read_row(cli):
    return cli.json("runs")["runs"][0]


def shows_savepoint_in_memory(cli):
    row = read_row(cli)
    return row["saved_at"] != row["durable_at"]


def await_admission_of_loss(cli, reason):
    wait_until(lambda: reason in read_log(cli), "the notice")
    wait_until(lambda: (read_row(cli)["protection"] or {}).get("state") == "unprotected", "the verdict")
    assert not shows_savepoint_in_memory(cli)


def release(cli):
    (cli.work / ".cache/held").unlink()


def find_next_start(cli):
    write_plan(cli.work, {})
    return first_step(cli(*SCRIPT).out)


def test_a_savepoint_beyond_the_quota_is_not_shown_as_saved(cli):
    cli.env["REITOS_STATE_QUOTA"] = "13"
    run = start_until_held(cli, {**TWO_SAVEPOINTS, 2: ["hold", "kill_program"]})
    await_admission_of_loss(cli, "the quota of 13 MiB")
    release(cli)
    run.wait(DEADLINE)
    assert find_next_start(cli) == 1


@pytest.mark.parametrize("left_mib, next_start", [(15, 2), (2, 1)], ids=["fits", "full"])
def test_the_disk_fills_while_a_savepoint_waits(cli, small_disk, left_mib, next_start):
    cli.env["REITOS_SPACE_BUDGET"] = "0"
    run = start_until_held(cli, {**TWO_SAVEPOINTS, 2: ["is_deferred", "hold", "kill_store", "kill_program"]})
    wait_until(lambda: shows_savepoint_in_memory(cli), "the savepoint to be shown")
    durable_at = read_row(cli)["durable_at"]
    disk = os.statvfs(small_disk)
    with (small_disk / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, disk.f_bavail * disk.f_frsize - left_mib * MIB)
    if next_start == 2:
        wait_until(lambda: read_row(cli)["durable_at"] != durable_at, "the savepoint to be written")
    else:
        await_admission_of_loss(cli, "the disk is full")
    release(cli)
    run.wait(DEADLINE)
    (small_disk / "filler").unlink()
    assert find_next_start(cli) == next_start


def test_a_dead_store_is_started_again(cli):
    plan = {**TWO_SAVEPOINTS, 2: ["is_deferred", "kill_store", "hold", "save"], 3: ["is_written", "save"],
            4: ["is_deferred", "kill_program"]}
    run = start_until_held(cli, plan)
    await_admission_of_loss(cli, "State not saved: the process that stores savepoints has ended")
    wait_until(lambda: "was started again" in read_log(cli), "the new process")
    assert read_row(cli)["state"] == "running"
    release(cli)
    assert run.wait(DEADLINE) == -signal.SIGKILL, read_log(cli)
    log = read_log(cli)
    assert log.count("State not saved") == 1 and "server" not in log and "daemon" not in log
    assert find_next_start(cli) == 4


def test_a_script_finishes_after_its_store_has_died(cli):
    write_plan(cli.work, {**TWO_SAVEPOINTS, 7: ["kill_store"]})
    cli(*SCRIPT)
    assert read_row(cli)["state"] == "finished" and not read_row(cli)["unfinished"]
    wait_until(lambda: not cli.processes(), "the store's process to exit")


def write_mock_groups(root, flagged, groups):
    for process, group in groups.items():
        (root / f"proc/{process}").mkdir(parents=True)
        (root / f"proc/{process}/cgroup").write_text(f"1:cpu:/other\n0::{group}\n")
    for group in {*groups.values(), flagged}:
        if ".." not in group:
            (root / f"sys/fs/cgroup{group}").mkdir(parents=True, exist_ok=True)
            (root / f"sys/fs/cgroup{group}/memory.oom.group").write_text(f"{int(group == flagged)}\n")


@pytest.mark.parametrize("cause", ["share_oom_group", "lack_memory_for_two", "slurm"])
def test_every_savepoint_is_written_where_memory_is_unsafe(cli, cause):
    write_mock_groups(cli.work / ".cache/root", "/", {"self": "/"})
    cli.env["SLURM_OOM_KILL_STEP"] = str(int(cause == "slurm"))
    cues = [] if cause == "slurm" else [cause]
    write_plan(cli.work, {0: [*cues, "save"], 1: ["save"], 2: ["is_written", "save"], 3: ["is_written"]})
    assert "stay in memory" not in cli(*SCRIPT).err


@pytest.mark.parametrize("cause", ["share_oom_group", "lack_memory_for_two"])
@pytest.mark.parametrize("end", ["loop ends", "write fails"])
def test_savepoints_that_cannot_wait_become_rarer_while_their_loop_is_saved(cli, cause, end):
    write_mock_groups(cli.work / ".cache/root", "/", {"self": "/"})
    (cli.work / "train.py").write_text(f"{PROGRAM}deferral_cues.has_usual_interval()")
    last = ["note_failed_write", "has_usual_interval"] if end == "write fails" else ["has_long_interval"]
    write_plan(cli.work, {0: [cause, "save"], 1: ["save"], 2: ["has_usual_interval", "save"],
                          3: ["is_written", "has_long_interval"], 7: last})
    errors = cli(*SCRIPT).err
    assert errors.count("20 min apart") == 1 and "A crash can lose that much work" in errors


def test_savepoints_that_wait_in_memory_keep_their_interval(cli):
    write_plan(cli.work, {**{step: ["save"] for step in range(4)}, 4: ["is_deferred", "has_usual_interval"]})
    assert "min apart" not in cli(*SCRIPT).err


def test_which_control_groups_are_killed_together(tmp_path):
    cases = [  # the group with the flag, the program's, the store's, and whether both are killed
        ("/pod", "/pod", "/pod", True),
        ("/pod", "/pod/kernels/1", "/pod/server", True),
        ("/pod", "/pod/kernels/1", None, True),
        ("/pod/kernels/1", "/pod/kernels/1", "/pod/server", False),
        ("/pod", "/pod", "/pod2", False),
        ("/", "/", "/../other", False),
        ("/other", "/pod", "/pod", False),
    ]
    for number, (flagged, ours, theirs, _) in enumerate(cases):
        write_mock_groups(tmp_path / str(number), flagged, {"self": ours, **({7: theirs} if theirs else {})})
    code = ("import pathlib; from reitos.resources import group_kill\n"
            f"print([group_kill.includes(7, pathlib.Path(str(n))) for n in range({len(cases)})])")
    found = subprocess.check_output([PYTHON, "-c", code], cwd=tmp_path, text=True, timeout=DEADLINE,
                                    env={"PYTHONPATH": str(BUILD / "python")})
    assert found.strip() == str([case[-1] for case in cases])
