"""reitos sim preempts only as the daemon can, and charges for state, host memory and a host's start."""

import csv

import pytest
from cli import Cli

COSTS = {"warm": 0, "restore": 0, "move": 0, "pause": 2, "resume": 1, "exit": 1, "save": 3, "restart": 5,
         "load": 7, "transfer": 11, "carry": 13, "release": 17, "protect": 60, "boot": 100}
HEADER = "session,start_s,duration_s,gpus"


@pytest.fixture
def cli():
    cli = Cli()
    yield cli
    cli.close()


def simulate(cli, rows, *options, columns="", policy="interactive", hosts=1, gpus=2):
    """Returns the summary, and when each cell started and ended."""
    (cli.work / "work.csv").write_text("\n".join([HEADER + columns, *rows]))
    [summary] = cli.json("sim", "--trace", "work.csv", "--hosts", hosts, "--gpus", gpus, "--policy", policy,
                         "--out", "out", *(f"--cost={name}={time}s" for name, time in COSTS.items()), *options)
    table = (cli.work / f"out/cells-{policy.replace(':', '-')}-{hosts}.csv").read_text().splitlines()
    return summary, [(float(row["began_s"]), float(row["ended_s"])) for row in csv.DictReader(table)]


PAUSED = ([(0, 1013), (502, 512)], 1, 0)
SUSPENDED = ([(0, 1021), (504, 514)], 1, 1)  # its restart overlaps the short cell
KEPT = ([(0, 1000), (1000, 1010)], 0, 0)


@pytest.mark.parametrize(("gpus", "method", "options", "expected"), [
    (1, "", "", PAUSED),
    (2, "", "", SUSPENDED),
    (2, "", "--savepoints off", KEPT),
    (2, "", "--checkpoints all", PAUSED),
    (1, "", "--checkpoints off", SUSPENDED),
    (1, "", "--savepoints always", SUSPENDED),
    (1, "", "--host-memory 9G", PAUSED),
    (1, "", "--host-memory 8G", SUSPENDED),
    (1, "", "--host-memory 8G --savepoints off", KEPT),
    (1, "never", "", KEPT),
    (1, "Savepoint", "", SUSPENDED),
    (2, "both", "", PAUSED),
    (2, "checkpoint", "--savepoints always", PAUSED),
])
def test_the_method_of_preemption(cli, gpus, method, options, expected):
    summary, times = simulate(cli, [f"long,0,1000,{gpus},{method}", "short,500,10,1,"], *options.split(),
                              columns=",preemption", gpus=gpus)
    assert (times, summary["pauses"], summary["suspensions"]) == expected


def test_a_cell_steps_aside_only_once_it_has_a_savepoint(cli):
    _, times = simulate(cli, ["long,0,1000,2", "short,1,10,1"])
    assert times[1][0] == 60 + 1 + 3


@pytest.mark.parametrize(("size", "options"), [("4096", []), ("", ["--state-size", "4G"])])
def test_a_larger_state_takes_longer(cli, size, options):
    _, times = simulate(cli, [f"long,0,1000,2,{size}", "short,500,10,1,"], *options, columns=",state_mib")
    assert times == [(0, 1000 + 13 + 10 + 4 * 7), (513, 523)]


@pytest.mark.parametrize(("method", "end"), [("checkpoint", 1000 + 2 + 25 + 1),
                                             ("savepoint", 1000 + 4 + 5 + 13 + 11 + 7)])
def test_only_a_suspended_cell_changes_hosts(cli, method, end):
    _, times = simulate(cli, [f"long,0,1000,2,{method}", "other,0,505,2,never", "short,500,25,2,"],
                        columns=",preemption", hosts=2)
    assert times[0][1] == end


def test_an_idle_kernel_without_checkpoints_exits_and_is_restored(cli):
    _, times = simulate(cli, ["a,0,1,2", "a,50,1,2", "b,100,1,1", "a,200,1,2"], policy="on-demand")
    assert [began for began, _ in times] == [0, 50, 117, 207]


def test_a_kernel_stays_on_its_host_while_that_has_a_free_gpu(cli):
    _, times = simulate(cli, ["a,0,10,2", "b,1,1000,1", "a,100,1,1"], policy="on-demand", hosts=2)
    assert times[2][0] == 100


def test_an_idle_host_stops_and_must_fetch_the_state_again(cli):
    summary, times = simulate(cli, ["a,0,1,1", "a,200,1,1", "a,1000,1,1"], "--host-idle", "5m")
    assert [began for began, _ in times] == [100, 200, 1000 + 100 + 11 + 7]
    assert summary["host_starts"] == 2


@pytest.mark.parametrize(("policy", "wanted", "pauses"), [
    ("guarantee", 1, 1),
    ("guarantee", 2, 2),  # the fair share
    ("guarantee", 3, 0),
    ("guarantee:3", 1, 1),
    ("guarantee:3", 2, 0),  # it would take one of the three that Ann is guaranteed
])
def test_only_gpus_beyond_a_guarantee_are_reclaimed(cli, policy, wanted, pauses):
    rows = [*(f"{i},{i},1000,1,ann" for i in range(4)), f"4,500,10,{wanted},bob"]
    summary, times = simulate(cli, rows, columns=",user", policy=policy, gpus=4)
    assert summary["pauses"] == pauses and not summary["live"]
    assert times[0] == (0, 1000)
    assert (times[4][0] == 502) == bool(pauses)


@pytest.mark.parametrize(("method", "options", "error"), [
    ("maybe", "", "work.csv:2: column 5 (preemption)"),
    ("None", "", "is not never, checkpoint, savepoint or both"),
    ("", "--savepoints on", "expected auto, always or off"),
    ("", "--checkpoints 1", "expected single, all or off"),
    ("", "--state-size big", "--state-size: expected a size"),
    ("", "--host-memory 0", "--host-memory: expected a size"),
    ("", "--host-idle 0s", "--host-idle: expected a time"),
    ("", "--policy guarantee:0", "expected a number of GPUs"),
])
def test_bad_input(cli, method, options, error):
    (cli.work / "work.csv").write_text(f"{HEADER},preemption\na,0,1,1,{method}\n")
    assert error in cli("sim", "--trace", "work.csv", "--hosts", 1, *options.split(), rc=2).err


def test_only_the_missing_memory_of_a_training_is_offloaded(cli):
    """Beside 23 GiB on a GPU of 24, a cell of 2 GiB lacks one. That takes 0.1 s each way, and parking 0.1 s."""
    (cli.work / "lab.csv").write_text("session,start_s,duration_s,gpus,gpu_memory_mib\n"
                                      "training,0,200,1,23552\nstudent,100,1,1,2048\n")
    cli.json("sim", "--trace", "lab.csv", "--hosts", 1, "--gpus", 1, "--gpu-memory", "24G",
             "--checkpoints", "off", "--policy", "interactive", "--out", "out")
    training, student = csv.DictReader((cli.work / "out/cells-interactive-1.csv").read_text().splitlines())
    assert float(student["began_s"]) == pytest.approx(100.22, abs=0.01)
    assert float(training["ended_s"]) == pytest.approx(201.36, abs=0.02)
