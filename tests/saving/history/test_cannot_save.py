"""A system that cannot save says so at once, with the cause: in a notebook, a script and the commands."""

import json
import os
import stat
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cli import BUILD, PYTHON, Cli
from live_notebook import Notebook
from other_kernels import Bash, add_plain
from stock_jupyter import install_plain_kernel
from variations import quick_and_extended
from waiting import DEADLINE, code_waiting_for, wait_until

CAUSES = {"map-sealed": "mapping the state of a kernel: Operation not permitted",
          "seal": "sealed memory file (memfd_create, fcntl): Operation not permitted"}
UNLOADABLE = "undefined symbol: PyExample"


def denying(call):
    """Variables for a simulated system."""
    return {"LD_PRELOAD": str(BUILD / "tests/denied_call.so"), "DENIED_CALL": call}


def without_extension(folder):
    """Variables for a Python in which importing the extension fails."""
    (folder / "sitecustomize.py").write_text(f"""import sys
def refuse(event, args):
    if event == 'import' and args[0] == 'reitos._state':
        raise ImportError({UNLOADABLE!r})
sys.addaudithook(refuse)""")
    return {"PYTHONPATH": str(folder)}


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        yield made


def first_notice(nb, request):
    while True:
        m = nb.c.recv(DEADLINE)
        if m["header"]["msg_type"] == "display_data" and m["parent_header"].get("msg_id") == request:
            return m["content"]["data"]["text/plain"]


@pytest.mark.parametrize("call", CAUSES)
def test_a_denied_call_is_reported_while_the_first_cell_runs(daemon_factory, tmp_path, call):
    nb = Notebook(daemon_factory(python=PYTHON, spares=0, zygote=False, env=denying(call)))
    request = nb.c.execute_async(code_waiting_for(tmp_path / "go"))
    notice = first_notice(nb, request)
    (tmp_path / "go").touch()
    assert notice.startswith("State cannot be saved") and CAUSES[call] in notice
    assert nb.collect(request).status == "ok"


def test_a_failed_save_needs_no_further_cell(daemon_factory, tmp_path):
    nb = Notebook(daemon_factory(python=PYTHON, spares=0, zygote=False, state_quota=2))
    request = nb.c.execute_async("import os, reitos; big = os.urandom(3 << 20)", cell_id="a")
    assert "the quota of 2 MiB" in first_notice(nb, request)
    nb.run("del big")
    nb.calm()
    wait = code_waiting_for(tmp_path / "go")  # in exec(), it takes no savepoint that would read the answer
    request = nb.c.execute_async(f"big = os.urandom(3 << 20); reitos.savepoint(0); exec({wait!r})")
    assert "the quota of 2 MiB" in first_notice(nb, request)
    (tmp_path / "go").touch()
    assert not nb.shown(nb.collect(request)) and not nb.shown(nb.run("pass"))


def test_kernels_without_reitos_say_why_once(daemon_factory, tmp_path):
    daemon = daemon_factory(start=False, python=PYTHON, spares=0, zygote=False, env=without_extension(tmp_path))
    add_plain(daemon)
    daemon.start()
    for kernel, cause in ("python3", UNLOADABLE), ("plain", "does not run `python -m ipykernel_launcher`"):
        nb = Bash(daemon, f"{kernel}.ipynb", kernel)
        assert not nb.shown(nb.run("pass", store_history=False))
        assert cause in nb.shown(nb.run("x = 1"))
        assert not nb.shown(nb.run("x = 2"))


def test_a_store_that_cannot_be_opened(daemon_factory, cli):
    daemon = daemon_factory(start=False, python=PYTHON, spares=0, zygote=False)
    Path(daemon.data).mkdir(mode=0o700, exist_ok=True)
    Path(daemon.data, "store").mkdir()
    Path(daemon.data, "store/format").write_text("reitos-store 999\n")
    nb = Notebook(daemon.start())
    assert "has format 999" in nb.shown(nb.run("x = 1"))
    install_plain_kernel(cli)
    cli.env["REITOS_DATA"] = daemon.data
    assert "has format 999" in json.dumps(cli.json("doctor", rc=1))
    assert "has format 999" in cli("kernelspec", "protect", rc=1).err


def test_a_script_does_not_start_if_a_pack_cannot_be_opened(cli):
    pack = cli.data / "store/packs/0000000001.pack"
    pack.parent.mkdir(parents=True)
    pack.symlink_to(pack)
    (cli.work / "train.py").write_text("print('started')")
    result = cli("run", "train.py", "--resume", rc=2)
    assert str(pack) in result.err and not result.out


@pytest.mark.parametrize("call", CAUSES)
def test_a_script_is_warned_before_it_starts(cli, call):
    (cli.work / "train.py").write_text("import sys; print('started', file=sys.stderr)")
    warning, started = cli("run", "train.py", "--resume", env=cli.env | denying(call)).err.splitlines()
    assert CAUSES[call] in warning and started == "started"


def test_a_script_without_the_extension(cli, tmp_path):
    (cli.work / "train.py").write_text("pass")
    said = cli("run", "train.py", "--resume", env=cli.env | without_extension(tmp_path), rc=2).err
    assert UNLOADABLE in said and "Traceback" not in said


@pytest.mark.parametrize("call", quick_and_extended([*CAUSES, "map-pack"], ["map-sealed", "map-pack"]))
def test_the_doctor_names_the_cause(cli, call):
    cli.env |= denying(call)
    recovery = cli.json("doctor", rc=1)["checks"][-1]
    assert CAUSES.get(call, "cannot restore a large array") in recovery["message"]


def test_protect_tries_the_kernel(cli, tmp_path):
    file = install_plain_kernel(cli, env=without_extension(tmp_path))
    original = file.read_text()
    assert cli("kernelspec", "protect", rc=1).err.endswith(f"{UNLOADABLE}\n")
    assert file.read_text() == original and not (cli.home / ".config").exists()


@pytest.mark.parametrize("command", ["python -m hosted_launcher", "start.sh", "wrapper python -m ipykernel"])
def test_protect_refuses_other_launchers(cli, command):
    file = install_plain_kernel(cli, argv=command.split())
    assert command in cli("kernelspec", "protect", rc=1).err
    assert "kernel-proxy" not in file.read_text()
    assert "was not checked" in cli("kernelspec", "protect", "--no-check").out


def test_a_kernel_that_connects_late_is_restored(daemon_factory):
    """The socket is dead while a batch run hands the store over to the daemon, or the daemon restarts."""
    daemon = daemon_factory(python=PYTHON, spares=0, zygote=False)
    channel = Path(daemon.data, "run/state.sock")
    live = channel.rename(channel.with_name("live.sock"))
    os.mknod(channel, stat.S_IFSOCK | 0o600)
    nb = Notebook(daemon)
    nb.run("a = [1]")
    assert nb.model()["keeps_state"] is False
    live.rename(channel)

    def is_connected():
        nb.run("pass")  # the daemon logs these cells itself until then, and must stop in time
        return nb.model()["keeps_state"]

    wait_until(is_connected, "the connection", interval=0)
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    assert nb.text("print(a)") == "[1]"


@pytest.mark.parametrize("module", ["command", "entry", "steps.job_end", "dry_job"])
def test_entry_points_of_scripts_load_before_the_extension_is_built(module):
    code = f"import sys, reitos.script.{module}; print('reitos._state' in sys.modules)"
    env = dict(os.environ, PYTHONPATH=str(BUILD / "python"))
    assert subprocess.check_output([PYTHON, "-c", code], env=env, text=True) == "False\n"
