"""A run keeps its identity in a new job, and never finishes the run of another setting unasked."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import closing

import pytest
from cli import BUILD, PYTHON, Cli, code
from long_cells import CUES, install_cues
from waiting import DEADLINE

KILLED = -signal.SIGKILL
STEP_KILLED = 128 + signal.SIGKILL
JOB = "--", "sh", "job.sh"
TRAIN = f"""import os, sys
{CUES}
rate, out = os.environ.get("RATE", sys.argv[1]), sys.argv[2]
os.makedirs(out, exist_ok=True)
for step in range(4):
    print(step, rate, flush=True)
    with open(out + "/log", "a") as log: log.write(str(step))
    save_if(step == 1, "save" + rate); kill_if(step == 2, "kill" + rate)
"""


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000",
                        PATH=f"{os.path.dirname(PYTHON)}:{made.env['PATH']}")
        (made.work / "train.py").write_text(TRAIN)
        yield made


def run(cli, *words, rc=0, **variables):
    cli.env.update(variables)
    return cli("run", "--resume", *words, rc=rc)


def test_a_resubmitted_job_continues_in_its_first_folder(cli):
    (cli.work / "show.py").write_text("import sys\nprint(open(sys.argv[1]).read())")
    (cli.work / "job.sh").write_text("""set -e
export CACHE=cache/$PBS_JOBID STARTED=$$
python train.py 1 run-${PBS_JOBID%.*} --master-port $$ --host=$MASTER_ADDR
python show.py run-${PBS_JOBID%.*}/log""")
    run(cli, *JOB, rc=STEP_KILLED, PBS_JOBID="4815.server", MASTER_ADDR="node1")
    done = run(cli, *JOB, PBS_JOBID="6234.server", MASTER_ADDR="node2")
    assert done.out == "2 1\n3 1\n0123\n" and "such as cp in the job script get the new name" in done.err
    assert [path.name for path in cli.work.glob("run-*")] == ["run-4815"]


@pytest.mark.parametrize(("command", "difference"), [
    ("python train.py {0} out{0}", "1 out1 -> 2 out2"),
    pytest.param("env RATE={0} python train.py 0 out", "$RATE", marks=pytest.mark.extended)])
def test_apply_finds_the_run_after_the_fresh_start_was_stopped(cli, command, difference):
    (cli.work / "train.py").write_text(TRAIN.replace('out + "/log"', "os.devnull"))
    run(cli, "--", *command.format(1).split(), rc=KILLED)
    [first] = cli.work.glob("*.d/*.resume")
    fresh = run(cli, "--", *command.format(2).split(), rc=KILLED)
    assert fresh.out.startswith("0 2") and difference in fresh.err and "--apply" in fresh.err
    assert run(cli, "--apply", "--", *command.format(2).split()).out == "2 2\n3 2\n"
    assert not first.exists()


@pytest.mark.parametrize("is_empty", [True, False])
def test_apply_finds_the_run_after_the_fresh_start_was_stopped_at_once(cli, is_empty):
    """Ctrl-C right after the notice leaves a run file that is empty, or does not have its command yet."""
    (cli.work / "train.py").write_text(TRAIN.replace('out + "/log"', "os.devnull"))
    run(cli, "--", "python", "train.py", "1", "out", rc=KILLED)
    [first] = cli.work.glob("*.d/*.resume")
    (cli.work / "cue-save2").touch()
    run(cli, "--", "python", "train.py", "2", "out", rc=KILLED)
    [second] = set(cli.work.glob("*.d/*.resume")) - {first}
    record = json.loads(second.read_text())
    del record["command"]
    second.write_text("" if is_empty else json.dumps(record))
    assert run(cli, "--apply", "--", "python", "train.py", "2", "out").out == "2 2\n3 2\n"


@pytest.mark.extended
def test_apply_does_not_give_a_sweeps_run_to_another_setting(cli):
    for name in "save1", "kill1":
        (cli.work / f"cue-{name}").touch()
    (cli.work / "job.sh").write_text("set -e; for rate in 1 2; do python train.py $rate out$rate; done")
    run(cli, *JOB, rc=STEP_KILLED)
    done = run(cli, "--apply", *JOB)
    assert done.out in ("0 1\n1 1\n2 1\n3 1\n2 2\n3 2\n", "2 2\n3 2\n")  # a slow first step is skipped


def test_array_indices_separate_runs(cli):
    (cli.work / "job.sh").write_text("python train.py 0 out$PBS_ARRAY_INDEX")
    run(cli, *JOB, rc=STEP_KILLED, RATE="1", PBS_ARRAY_INDEX="1")
    assert (cli.work / "job.1.resume.d").is_dir()
    assert "$RATE" in run(cli, *JOB, rc=2, RATE="100").err


@pytest.mark.extended
def test_a_run_file_without_a_command_is_found(cli):
    command = "--", "python", "train.py", "1", "out"
    run(cli, *command, rc=KILLED)
    [path] = cli.work.glob("*.d/*.resume")
    record = json.loads(path.read_text())
    released = "reitos_run", "script", "sha256", "arguments", "folder", "saved_on", "python"
    path.write_text(json.dumps({name: record[name] for name in released}))
    assert run(cli, *command).out == "2 1\n3 1\n"


@pytest.mark.parametrize(("command", "move"), [
    ("train.py -- 1 out", shutil.move),
    pytest.param("-- python train.py 1 out", shutil.move, marks=pytest.mark.extended),
    pytest.param("-- python train.py 1 out", shutil.copytree, marks=pytest.mark.extended)])
def test_a_name_outlasts_the_checkout(cli, command, move):
    first = cli.work = cli.work / "first"
    first.mkdir()
    (first / "helper.py").write_text("class Model: pass")
    (first / "train.py").write_text(f"import helper\nmodel = helper.Model()\n{TRAIN}")
    run(cli, "--name", "big", *command.split(), rc=KILLED)
    cli.work = first.with_name("second")
    move(first, cli.work)
    done = run(cli, "--name", "big", *command.split())
    assert done.out == "2 1\n3 1\n"
    assert ((first if first.exists() else cli.work) / "out/log").read_text() == "0123", done.err


def test_bad_names(cli):
    for options in ("--name=",), ("--name=../a",), ("--name=a", "-o", "b"):
        assert "--name" in run(cli, "train.py", *options, rc=2).err
    cli.notebook("a.ipynb", code("1"))
    assert "--name" in run(cli, "a.ipynb", "--name=a", rc=2).err


@pytest.mark.extended
def test_a_finished_step_runs_again_for_variables_that_its_code_does_not_spell(cli):
    (cli.work / "job.sh").write_text("python train.py; false")
    (cli.work / "train.py").write_text(f"""import os
{CUES}
print(os.path.expandvars("data/$SET"), [name for name in os.environ if name.startswith("APP_")])
for step in range(2): save_if(step == 0, os.urandom(4).hex())""")
    assert run(cli, *JOB, rc=1, SET="a").out == "data/a []\n"
    assert run(cli, *JOB, rc=1, UNREAD="1").out == ""
    assert run(cli, *JOB, rc=1, SET="b").out == "data/b []\n"
    assert run(cli, *JOB, rc=1, APP_X="1").out == "data/b ['APP_X']\n"


@pytest.mark.extended
def test_a_sweep_over_a_large_data_set_keeps_its_settings_apart(cli):
    (cli.work / "data").mkdir()
    for number in range(50_001):
        (cli.work / f"data/{number}").touch()
    (cli.work / "train.py").write_text(TRAIN.replace("sys.argv[1]", "open('rate').read()"))
    (cli.work / "job.sh").write_text("for n in 1 2; do printf $n > rate; python train.py data out; done")
    assert run(cli, *JOB, rc=STEP_KILLED).out == "0 1\n1 1\n2 1\n0 2\n1 2\n2 2\n"


@pytest.mark.parametrize(("clock", "restart"), [("%s", "requeue"), ("%F_%H-%M-%S", "retry")])
def test_a_restart_that_reads_the_clock_again_continues_in_its_first_folder(cli, clock, restart):
    (cli.work / "job.sh").write_text(f"""mkdir -p .cache
if test -e .cache/started; then ago=1; else ago=600; fi; touch .cache/started
python train.py 1 run-$(date -d "$ago seconds ago" +{clock})""")
    if restart == "retry":
        assert run(cli, "--retry=1", *JOB).out == "0 1\n1 1\n2 1\n2 1\n3 1\n"
    else:
        run(cli, *JOB, rc=STEP_KILLED, SLURM_JOB_ID="4815")
        assert run(cli, *JOB, SLURM_RESTART_COUNT="1").out == "2 1\n3 1\n"
    assert [path.read_text() for path in cli.work.glob("run-*/log")] == ["0123"]


def test_another_day_in_a_requeued_sweep_is_another_run(cli):
    run(cli, "--", "python", "train.py", "1", "day-2024-01-02", rc=KILLED, SLURM_JOB_ID="4815")
    done = run(cli, "--", "python", "train.py", "1", "day-2024-01-01", SLURM_RESTART_COUNT="1")
    assert done.out.startswith("0 1\n")


LOGGING = f"""{CUES}
print("header")
for step in range(7):
    print(step)
    save_if(step in (1, 3), f"save{{step}}"); kill_if(step in (2, 4), f"kill{{step}}")
"""
WHOLE_LOG = "header\n0\n1\n2\n3\n4\n5\n6\n"


def run_line(cli, line):
    """Returns the errors of a shell's line, in which $RUN stands for `reitos run --resume`."""
    (cli.work / "train.py").write_text(LOGGING)
    env = cli.env | {"RUN": f"{BUILD}/reitos run --resume", "PYTHONUNBUFFERED": ""}
    return subprocess.run(["sh", "-c", line], cwd=cli.work, env=env, stdin=subprocess.DEVNULL, text=True,
                          capture_output=True, timeout=DEADLINE, check=False).stderr


@pytest.mark.parametrize(("line", "start"), [
    ("$RUN train.py > log", ""), ("$RUN train.py >> log", ""),
    ("$RUN -- sh -c 'python train.py > log'", ""), ("(echo job; $RUN -- python train.py) > log", "job\n")])
def test_the_log_of_a_script_that_has_continued_twice_is_whole(cli, line, start):
    said = "".join(run_line(cli, line) for _ in range(3))
    assert (cli.work / "log").read_text() == start + WHOLE_LOG, said
    assert said.count("Continuing") == 2 and "lacks" not in said, said


def test_an_emptied_log_without_a_copy_is_named(cli):
    run_line(cli, "$RUN train.py > log")
    [copy] = cli.data.glob("undo/*/.output-*")
    copy.unlink()
    assert "log has been emptied" in run_line(cli, "$RUN train.py > log")
    assert "lacks" not in run_line(cli, "$RUN train.py > other")
    assert (cli.work / "other").read_text() == "4\n5\n6\n"


@pytest.mark.parametrize("option", ["", "-a"])
def test_a_log_that_tee_has_emptied_is_named(cli, option):
    (cli.work / "first.py").write_text("print('x' * 200000)\n" + LOGGING)  # more than a pipe holds
    run_line(cli, f"$RUN first.py | tee {option} log")
    await_tee = "echo; until test -s last; do sleep 0.01; done"
    said = run_line(cli, f"({await_tee}; $RUN first.py) | tee {option} log last")
    assert "Continuing" in said and ("log has been emptied" in said) == (not option), said


@pytest.mark.parametrize(("readers", "is_emptied"), [
    ("cat > log", True), ("cat >> log", False), ("cat | sort > log", True)])
def test_a_log_that_a_pipe_has_emptied_is_named(cli, readers, is_emptied):
    """`sort` has written nothing at the savepoint."""
    (cli.work / "first.py").write_text("print('x' * 400000)\n" + LOGGING)  # more than two pipes hold
    line = f"(until test -e log; do sleep 0.01; done; $RUN first.py) | {readers}"
    run_line(cli, line)
    if is_emptied:
        (cli.work / "log").unlink()  # so that the script waits for the shell to open it
    said = run_line(cli, line)
    assert "Continuing" in said and ("log has been emptied" in said) == is_emptied, said


AWAIT_TEE = "echo; until test -s last; do sleep 0.01; done"


@pytest.mark.parametrize("line", ["({}; $RUN first.py) | tee /dev/null log last",
                                  "({}; $RUN first.py > /dev/null) 2>&1 | tee log last >&2"])
def test_a_further_file_of_tee_and_a_log_of_errors_are_named(cli, line):
    start = "import sys\nprint('x' * 200000); print('x' * 200000, file=sys.stderr)\n"  # more than a pipe holds
    (cli.work / "first.py").write_text(start + LOGGING)
    run_line(cli, line.format(AWAIT_TEE))
    (cli.work / "last").unlink()
    assert "log has been emptied" in run_line(cli, line.format(AWAIT_TEE))


def test_a_log_that_gets_lines_twice_is_named(cli):
    flushing = LOGGING.replace("(step)", "(step, flush=True)")
    (cli.work / "first.py").write_text("print('x' * 200000)\n" + flushing)
    line = f"({AWAIT_TEE}; $RUN first.py) | tee -a log last"
    assert "twice" not in run_line(cli, line)
    (cli.work / "last").unlink()
    assert "log has grown since the savepoint" in run_line(cli, line)
    assert (cli.work / "log").read_text().split()[1:] == ["header", *"012234"]


@pytest.mark.parametrize(("mode", "is_named"), [("t", True), ("a", False)])
def test_a_log_that_slurm_writes_elsewhere_is_named(cli, mode, is_named):
    line = f"SLURM_JOB_ID=8 SLURM_STEP_ID=0 SLURM_OPEN_MODE={mode} $RUN train.py"
    assert "cannot check" not in run_line(cli, line)
    said = run_line(cli, line)
    assert "Continuing" in said and ("cannot check" in said) == is_named, said


def test_a_log_that_has_been_emptied_behind_srun_is_named(cli):
    """As under Slurm, the script's output is no pipe to `srun`. A copy of `cat` takes that name."""
    shutil.copy(shutil.which("cat"), cli.work / "srun")
    line = ("export SLURM_JOB_ID=7; (until test -s log; do sleep 0.01; done; "
            "SLURM_STEP_ID=0 $RUN train.py > /dev/null; true) | ./srun {} - > log")
    (cli.work / "long").write_text("earlier output")
    (cli.work / "short").write_text("job")
    run_line(cli, line.format("long"))
    (cli.work / "log").unlink()
    said = run_line(cli, line.format("short"))
    assert "Continuing" in said and "log has been emptied" in said, said
