"""`reitos run` as a container's command. Linux kills all of a PID namespace when its first process exits."""

import json
import os
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cli import BUILD, PYTHON, Cli, code
from long_cells import CUES, install_cues
from variations import quick_and_extended
from waiting import DEADLINE, wait_until

CONTAINER = "unshare", "--user", "--map-root-user", "--pid", "--kill-child", "--mount-proc"
INIT = "sh", "-c", '"$@"; exit $?', "sh"  # it exits with its child, as tini does
FORMS = {
    "script": ("train.py", "--resume"),
    "command": ("--resume", "--", PYTHON, "train.py"),
    "retry": ("train.py", "--resume", "--retry", "1"),
    "notebook": ("train.ipynb", "out.ipynb", "--resume"),
}
ENDLESS = """
import os, pathlib, time
step = 0
while not os.path.exists("../go"):
    step += 1
    if step == 3:
        pathlib.Path("../started").touch()
    time.sleep(0.01)
pathlib.Path("../result").write_text(str(step))
"""
# Its second savepoint is too large for the write budget, and so is only in the memory of the store's process.
CRASHING = f"""
import ctypes, os, numpy
from reitos.kernel import current
{CUES}
from autosave_cues import first_time
def is_deferred():
    current.keeper.poll()
    return current.keeper.running_cell.durability.is_in_memory()
def crash():
    while not is_deferred():
        pass
    ctypes.string_at(0)
weights = numpy.ones(80 << 17)
for step in range(8):
    weights += 1
    print(step, flush=True)
    save_if(step == 1, "written")
    save_if(step == 3, "deferred")
    if step == 6 and first_time("crash"):
        crash()
"""
SIGNALLED = """
import os, pathlib, signal, subprocess, sys, time
awaited = signal.SIGINT, signal.SIGUSR1, signal.SIGUSR2
signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
subprocess.Popen(["sleep", "1000"], start_new_session=True)
orphan = int(subprocess.check_output("true & echo $!", shell=True))
while os.path.exists(f"/proc/{orphan}"):
    time.sleep(0.01)
print("reaped", flush=True)
while (number := signal.sigwait(awaited)) != signal.SIGUSR2:
    print(number.name, flush=True)
sys.exit(7)
"""


@pytest.fixture
def cli():
    if subprocess.run([*CONTAINER, "true"], check=False).returncode:
        pytest.skip("PID namespaces are not available")
    with closing(Cli()) as cli:
        cli.env["PYTHONPATH"] = install_cues(cli.home)
        yield cli


def start(cli, *words, init=()):
    command = [*CONTAINER, *init, BUILD / "reitos", "run", *words]
    return subprocess.Popen(command, cwd=cli.work, env=cli.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                            text=True, start_new_session=True)


def first_process(container):
    return int(Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text())


def finish(container, returncode):
    out, err = container.communicate(timeout=DEADLINE)
    assert container.returncode == returncode, err
    return out, err


@pytest.mark.parametrize("form", quick_and_extended(list(FORMS), ["script"]))
def test_sigterm_ends_the_run_at_a_savepoint(cli, form):
    (cli.work / "train.py").write_text(ENDLESS)
    cli.notebook("train.ipynb", code(ENDLESS))
    container = start(cli, *FORMS[form])
    wait_until((cli.home / "started").exists, "the loop")
    os.kill(first_process(container), signal.SIGTERM)
    finish(container, 128 + signal.SIGTERM)
    (cli.home / "go").touch()
    finish(start(cli, *FORMS[form]), 0)
    assert int((cli.home / "result").read_text()) >= 3


@pytest.mark.parametrize("form, init", [("script", ()),
                                        pytest.param("script", INIT, marks=pytest.mark.extended),
                                        pytest.param("command", (), marks=pytest.mark.extended)])
def test_a_deferred_savepoint_outlives_a_crash(cli, form, init):
    cli.env.update(REITOS_STATE_AUTOSAVE="600")
    (cli.work / "train.py").write_text(CRASHING)
    finish(start(cli, *FORMS[form], init=init), 128 + signal.SIGSEGV)
    out, _ = finish(start(cli, *FORMS[form], init=init), 0)
    assert out.split() == ["4", "5", "6", "7"]


def test_a_store_may_renew_its_keys_after_a_crash(cli, bucket):
    cli.env.update(bucket.env(), REITOS_MIRROR=bucket.url, REITOS_STATE_AUTOSAVE="600",
                   AWS_CONFIG_FILE=str(cli.home / "config"))
    keys = {"Version": 1, "AccessKeyId": cli.env.pop("AWS_ACCESS_KEY_ID"),
            "SecretAccessKey": cli.env.pop("AWS_SECRET_ACCESS_KEY"),
            "Expiration": "2001-01-01T00:00:00+00:00"}  # so the store keeps asking for new ones
    program, log = cli.home / "print-keys", cli.home / "keys.log"
    program.write_text(f"echo start >> {log}; sleep 0.2; echo end >> {log}; echo '{json.dumps(keys)}'")
    (cli.home / "config").write_text(f"[default]\ncredential_process = sh {program}\n")
    (cli.work / "train.py").write_text(f"""import ctypes, time
{CUES}
for step in range(3):
    save_if(step == 0, "early")
    if step == 1:
        time.sleep(4)  # longer than RELOAD_US of s3/client.c
    save_if(step == 1, "late")
    if step == 2:
        ctypes.string_at(0)
""")
    finish(start(cli, *FORMS["script"]), 128 + signal.SIGSEGV)
    events = log.read_text().split()
    assert events.count("start") == events.count("end") > 1


@pytest.mark.parametrize("form", quick_and_extended(["script", "plain", "command", "retry"], ["script"]))
def test_signals_arrive_once_and_orphans_are_reaped(cli, form):
    (cli.work / "train.py").write_text(SIGNALLED)
    container = start(cli, *FORMS.get(form, ["train.py"]))
    assert container.stdout.readline() == "reaped\n"
    os.kill(first_process(container), signal.SIGUSR1)
    assert container.stdout.readline() == "SIGUSR1\n"
    os.killpg(container.pid, signal.SIGINT)  # as a terminal does; unshare ignores it
    assert container.stdout.readline() == "SIGINT\n"
    os.kill(first_process(container), signal.SIGUSR2)  # a second SIGINT would be relayed before it
    assert finish(container, 7)[0] == ""
