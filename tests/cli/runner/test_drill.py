"""`reitos run --resume --drill` kills a program, continues it, compares the repeated steps and pauses it."""

import json
import signal

import fragile
import pytest
from cli import PYTHON, Cli, code
from long_cells import install_cues
from run_status import await_status, read_all
from waiting import DEADLINE, scaled, wait_until

RUN = "run", "train.py", "--resume"
DRILL = *RUN, "--drill"
# It trains until the file "enough" appears in the home folder.
TRAIN = """
import ctypes, os, random, sys, time
print("first line", sys.argv[1:], [name for name in os.environ if "DRILL" in name], flush=True)
random.seed(1)
for shard in range(SHARDS):
    time.sleep(0.1)
weight = 0.0
for step in range(10**9):
    weight += random.random() + HIDDEN
    loss = 1 / (1 + weight)
    time.sleep(0.02)
    if os.path.exists(os.environ["HOME"] + "/enough"):
        break
print("done")
"""
NATIVE_COUNTER = "ctypes.CDLL(None).rand() / 2**31"
UNLOADABLE = """
import fragile, time
fragile.set_failure(".", "raise")
thing = fragile.Fragile()
for thing.step in range(10**9):
    loss = 1 / (1 + thing.step)
    time.sleep(0.02)
"""
IS_VERIFIED = """
def is_verified():
    from reitos.kernel import current
    return getattr(current.keeper.execution.verification, "state", "") == "verified"
"""
OBSTRUCTED = """
import socket, time
server = socket.create_server(("127.0.0.1", 0))
while server.fileno():
    time.sleep(0.02)
"""


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_PROTECTION_CHECKS="off")
    fragile.install(made.env["PYTHONPATH"])
    write_script(made)
    yield made
    made.close()


def write_script(cli, shards=0, hidden="0"):
    (cli.work / "train.py").write_text(TRAIN.replace("SHARDS", str(shards)).replace("HIDDEN", hidden))


def drill(cli, *words, rc):
    """Returns the finished command, once it has left no process."""
    done = cli(*words, rc=rc, timeout=scaled(300))
    wait_until(lambda: not cli.processes(), "the end of the drill's processes")
    return done


def finish(cli, *words):
    """Checks that the command continues the run."""
    (cli.home / "enough").touch()
    done = cli(*words)
    assert done.out.endswith("done\n") and "first line" not in done.out, (done.out, done.err)
    return done


def test_script_is_killed_in_its_training_verified_and_paused(cli):
    write_script(cli, shards=12)
    done = drill(cli, *DRILL, "--json", "--", "--lr", "1", rc=0)
    report = json.loads(done.out)
    assert (report["result"], report["cause"], report["run"]) == ("verified", None, "paused")
    assert report["savepoint"]["in_training"] and "step" in report["savepoint"]["where"]
    assert report["steps"] >= 8 and len(report["ranks"]) == 1
    assert all(cost > 0 for cost in report["costs"].values())
    assert {"reitos", "python"} <= report["versions"].keys()
    assert done.err.count("first line ['--lr', '1'] []") == 1
    [status] = read_all(cli.data)
    assert (status["state"], status["command"]["options"]) == ("paused", ["--resume"])
    finish(cli, *RUN, "--", "--lr", "1")
    [status] = read_all(cli.data)
    assert (status["state"], status["verification"]["state"]) == ("finished", "verified")


@pytest.mark.extended
def test_program_with_a_gap_passes_by_rebuilding(cli):
    write_script(cli, hidden="link.fileno() * 0")
    script = cli.work / "train.py"
    script.write_text("import socket\nlink = socket.socket()\n" + script.read_text())
    done = drill(cli, *DRILL, "--json", rc=0)
    assert json.loads(done.out)["result"] == "verified" and "The set-up ran again" in done.err


SCORES_FIRST = """
import time, numpy
weights = numpy.ones(4)
for shard in range(25):
    loss = float(weights.sum()) + shard
    time.sleep(0.1)
for step in range(10**9):
    loss = float(weights.sum())
    weights *= 0.999
    time.sleep(0.02)
"""


def test_loop_with_a_loss_is_no_training_until_its_weights_change(cli):
    (cli.work / "train.py").write_text(SCORES_FIRST)
    savepoint = json.loads(drill(cli, *DRILL, "--json", rc=0).out)["savepoint"]
    assert savepoint["in_training"] and "step" in savepoint["where"]


def test_hidden_state_fails_the_drill(cli):
    write_script(cli, hidden=NATIVE_COUNTER)
    out = drill(cli, *DRILL, rc=1).out
    [status] = read_all(cli.data)
    assert status["verification"]["state"] == "differs"
    assert f"The drill failed. {status['verification']['text']}\n" in out
    assert out.endswith("The run is paused. The same command without --drill continues it.\n")


@pytest.mark.extended
def test_damage_is_not_saved_over_the_savepoint(cli):
    script = TRAIN.replace("SHARDS", "0").replace("HIDDEN", "0").replace("0.02", "0.4")
    script = script.replace("weight = 0.0", "import numpy\nweight, pid = numpy.zeros(2), os.getpid()")
    script = script.replace("loss = 1 / (1 + weight)", "weight += 1e6 * (pid != os.getpid()); loss = weight[0]")
    (cli.work / "train.py").write_text(script)
    report = json.loads(drill(cli, *DRILL, "--json", rc=1).out)
    assert (report["result"], report["run"]) == ("differs", "stopped")
    assert report["cause"]["text"].endswith("repeat the command with --apply.")


@pytest.mark.extended
def test_program_that_finishes_after_its_repeated_steps_passes(cli):
    script = TRAIN.replace("SHARDS", "0").replace("HIDDEN", "0")
    script = script.replace('os.path.exists(os.environ["HOME"] + "/enough")', "is_verified()")
    (cli.work / "train.py").write_text(IS_VERIFIED + script)
    assert drill(cli, *DRILL, rc=0).out.endswith("then finished by itself, so there is nothing to continue.\n")


def test_command_is_killed_with_its_shell_and_a_second_drill_continues_it(cli):
    (cli.work / "job.sh").write_text(f"sleep 1000 &\n{PYTHON} train.py\nkill $!\necho >> after\n")
    command = "--", "sh", "job.sh"
    first = drill(cli, "run", "--resume", "--drill", *command, rc=0)
    assert "The drill passed. Verified" in first.out and "after the restart" in first.out
    assert not (cli.work / "after").exists()
    second = drill(cli, "run", "--resume", "--drill", *command, rc=0)
    assert "first line" not in second.out
    finish(cli, "run", "--resume", *command)
    assert (cli.work / "after").read_text() == "\n"


@pytest.mark.extended
def test_command_that_removes_its_run_file_starts_over(cli):
    (cli.work / "job.sh").write_text(f"rm -f job.resume.d/*.resume\n{PYTHON} train.py\n")
    out = drill(cli, "run", "--resume", "--drill", "--", "sh", "job.sh", rc=1).out
    assert "The drill failed. After the kill, the script started from its first line." in out


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGINT, marks=pytest.mark.extended)])
def test_signal_leaves_a_run_that_continues(cli, number):
    write_script(cli, hidden="(time.sleep(0.5) or 0)")
    process = cli.start(*DRILL)
    await_status(cli.data, lambda status: status.get("drill", {}).get("state") == "chosen", state="running")
    process.send_signal(number)
    out, err = process.communicate(timeout=DEADLINE)
    assert process.returncode == 128 + number and "The drill failed. It was interrupted." in out, err
    wait_until(lambda: not cli.processes(), "the end of the drill's processes")
    finish(cli, *RUN)


@pytest.mark.parametrize(("script", "variables", "cause", "words"), [
    ("print(1)", {}, "drill-program-finished", "finished before the drill did"),
    ("1 / 0", {}, "drill-program-raised", "ZeroDivisionError"),
    ("import time\nwhile True: time.sleep(1)", {"REITOS_AUTOSAVE_INTERVAL": "0"}, "drill-no-savepoint", "off"),
    (UNLOADABLE.replace("loss", "share"), {}, "drill-not-loaded", "ZeroDivisionError"),
    pytest.param(OBSTRUCTED, {"REITOS_CONTINUE": "restore"}, "drill-no-savepoint", "server",
                 marks=pytest.mark.extended),
], ids=["finished", "raised", "off", "unloadable", "obstacle"])
def test_cause_is_named(cli, script, variables, cause, words):
    (cli.work / "train.py").write_text(script)
    cli.env.update(variables)
    report = json.loads(drill(cli, *DRILL, "--json", rc=1).out)
    assert (report["result"], report["cause"]["code"]) == ("incomplete", cause), report
    assert words in report["cause"]["text"]


def test_training_that_continues_only_as_from_a_checkpoint_fails_the_drill(cli):
    (cli.work / "train.py").write_text(UNLOADABLE)  # its loop computes a loss, so it does not start over
    report = json.loads(drill(cli, *DRILL, "--json", rc=1).out)
    assert (report["result"], report["cause"]["code"]) == ("not-verified", "drill-not-verified"), report
    assert "as from a checkpoint" in report["cause"]["text"]


def test_senseless_requests_are_refused(cli):
    cli.notebook("a.ipynb", code("1"))
    assert "--drill needs --resume" in cli("run", "train.py", "--drill", rc=2).err
    assert "either --drill or --dry-run" in cli(*DRILL, "--dry-run", rc=2).err
    assert "either --drill or --from" in cli(*DRILL, "--from", "1", rc=2).err
    assert "%reitos drill" in cli("run", "a.ipynb", "--resume", "--drill", rc=2).err
    assert "No such file" in cli("run", "other.py", "--resume", "--drill", rc=2).err
    assert "tasks of srun" in cli("run", "--resume", "--drill", "--", "srun", "python", "train.py", rc=2).err
    cli.env["SLURM_STEP_NUM_TASKS"] = "2"
    assert "tasks of srun" in cli(*DRILL, rc=2).err
    assert not list(cli.work.glob("*.resume*"))
