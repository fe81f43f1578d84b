"""A program that starts a launcher passes the job on to it."""

import os
import signal

import pytest
from cli import PYTHON, Cli
from long_cells import CUES, install_cues
from waiting import DEADLINE

RUN = "run", "--resume", "--", "python", "tool.py"
# A double of torchrun with one worker, which spares the import of PyTorch.
LAUNCHER = f"""#!{PYTHON}
import signal, subprocess, sys
signal.signal(signal.SIGTERM, lambda *_: worker.terminate())
worker = subprocess.Popen([sys.executable, *sys.argv[1:]], start_new_session=True)
sys.exit(worker.wait() != 0)
"""
TRAIN = f"""import os
{CUES}
for step in range(4):
    print("step", step, flush=True)
    save_if(step == 1); kill_if(step == 2)
print(os.environ["PYTHONPATH"], "REITOS_JOB" in os.environ)
"""
ENDLESS = """import itertools, os, time
for step in itertools.count():
    print(step, flush=True)
    if os.path.exists("../end"): break
    time.sleep(0.01)
"""
READS_OUTPUT = """process = subprocess.Popen(["torchrun", "train.py"], stdout=subprocess.PIPE, text=True)
for line in process.stdout:
    print(line, end="", flush=True)
process.wait()"""


@pytest.fixture
def cli():
    made = Cli()
    (made.home / "torchrun").write_text(LAUNCHER)
    (made.home / "torchrun").chmod(0o755)
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000",
                    PATH=f"{os.path.dirname(PYTHON)}:{made.home}:{made.env['PATH']}")
    yield made
    made.close()


def write(cli, tool, train=TRAIN):
    (cli.work / "tool.py").write_text(f"import os, subprocess, sys\n{tool}\n")
    (cli.work / "train.py").write_text(train)


def extended(*values):
    return [pytest.param(value, marks=pytest.mark.extended) for value in values]


@pytest.mark.parametrize("call", [
    "subprocess.call(['torchrun', 'train.py'], env={'PATH': os.environ['PATH'], 'PYTHONPATH': 'CUES'})",
    "os.execvpe('torchrun', ['torchrun', 'train.py'], os.environ | {'PYTHONPATH': 'CUES'})",
    *extended("os.system('cd . && PYTHONPATH=CUES torchrun train.py')",
              "subprocess.call('PYTHONPATH=CUES bash launch.sh', shell=True)")])
def test_the_launched_program_continues(cli, call):
    cues = cli.env.pop("PYTHONPATH")
    write(cli, f"sys.exit({call.replace('CUES', cues)} != 0)")
    (cli.work / "launch.sh").write_text('# It is not for sbatch.\nA="b c" \\\n  torchrun train.py\n')
    cli(*RUN, rc=1)
    assert cli(*RUN).out == f"step 2\nstep 3\n{cues} False\n"
    assert not list(cli.work.glob("*.resume*"))


@pytest.mark.parametrize("call", [READS_OUTPUT, *extended("os.system('torchrun train.py')")],
                         ids=["pipe", "wait"])
@pytest.mark.parametrize("send", [os.kill, *extended(os.killpg)])
def test_sigterm_saves_the_launched_program_and_ends_the_front_end(cli, call, send):
    write(cli, f"{call}\nopen('after', 'x').close()", ENDLESS)
    job = cli.start(*RUN, start_new_session=True)
    assert [job.stdout.readline() for _ in range(2)] == ["0\n", "1\n"]
    send(job.pid, signal.SIGTERM)
    job.communicate(timeout=DEADLINE)
    assert job.returncode == -signal.SIGTERM and not (cli.work / "after").exists()
    (cli.work.parent / "end").touch()
    assert int(cli(*RUN).out) >= 2
    assert not list(cli.work.glob("*.resume*"))


def test_a_front_end_continues_between_equal_launches(cli):
    write(cli, f"""{CUES}
from os import system
for trial in range(2):
    print("trial", trial, flush=True)
    os.makedirs(f"out/{{trial}}", exist_ok=True)
    with open("trials.log", "a") as log:
        print(trial, file=log)
    assert system("torchrun train.py") == 0
    save_if(trial == 0, "tool")""", f"""import os
{CUES}
trial = max(os.listdir("out"))
for step in range(4):
    print(step, flush=True)
    with open(f"out/{{trial}}/steps", "a") as log:
        log.write(str(step))
    save_if(step == 1, trial); kill_if(step == 2 and trial == "1")
""")
    cli(*RUN, rc=1)
    assert cli(*RUN).out == "trial 1\n2\n3\n"
    assert [path.read_text() for path in cli.work.glob("out/*/steps")] == ["0123", "0123"]
    assert (cli.work / "trials.log").read_text() == "0\n1\n"
    assert not list(cli.work.glob("*.resume*"))


def test_a_program_that_calls_elastic_launch_is_a_launcher(cli):
    api = cli.work / "torch/distributed/launcher/api.py"  # a mock, which spares the import of PyTorch
    api.parent.mkdir(parents=True)
    api.write_text("""import os, subprocess
def launch_agent(config, entrypoint, args):
    subprocess.run([entrypoint, *args], env=dict(os.environ, TORCHELASTIC_RUN_ID="none"), check=True)""")
    write(cli, "from torch.distributed.launcher import api\n"
               "api.launch_agent(None, sys.executable, ['train.py'])\nprint('REITOS_JOB' in os.environ)")
    cli(*RUN, rc=1)
    assert cli(*RUN).out == f"step 2\nstep 3\n{cli.env['PYTHONPATH']} False\nFalse\n"
    assert not list(cli.work.glob("*.resume*"))


def test_other_commands_stay_plain(cli):
    write(cli, """os.system("echo torchrun $REITOS_JOB")
subprocess.run([sys.executable, "train.py", "--launcher", "srun"])
subprocess.run(["missing/torchrun"])""", "import sys\nprint('reitos' in sys.modules)")
    done = cli(*RUN, rc=1)
    assert done.out == "torchrun\nFalse\n"
    assert "FileNotFoundError" in done.err and "calls.py" not in done.err


def test_a_script_outside_a_job_is_told_how_to_protect_its_ranks(cli):
    write(cli, "os.system('torchrun train.py')", "print('ran')")
    done = cli("run", "tool.py", "--resume")
    assert done.out == "ran\n" and "reitos run --resume -- python" in done.err
