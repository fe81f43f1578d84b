"""Kernelspecs that select their own interpreter, or start it through uv or conda."""

import json
import subprocess
from pathlib import Path

import pytest
from conda_forge import conda_env, conda_tools
from daemon import REPO
from live_notebook import Notebook
from waiting import wait_until

PYTHON = REPO / "build/venv/bin/python"
KERNEL = ["-m", "ipykernel_launcher", "-f", "{connection_file}"]


def install_kernelspec(daemon, name, *argv):
    folder = Path(daemon.jupyter_data, "kernels", name)
    folder.mkdir(parents=True)
    spec = {"argv": list(map(str, argv)), "display_name": name, "language": "python"}
    (folder / "kernel.json").write_text(json.dumps(spec))


def link_packages(python):
    """Gives an empty environment the packages of build/venv, but not its kernelspec."""
    code = "import sysconfig; print(sysconfig.get_path('purelib'))"
    own, shared = (subprocess.check_output([p, "-c", code], text=True).strip() for p in (python, PYTHON))
    Path(own, "shared.pth").write_text(shared)


def new_venv(folder):
    subprocess.run(["/usr/bin/python3", "-m", "venv", "--without-pip", folder], check=True)
    link_packages(folder / "bin/python")
    return folder / "bin/python"


def test_named_interpreter_beats_a_shared_kernelspec(daemon_factory, tmp_path):
    python = new_venv(tmp_path)
    daemon = daemon_factory(start=False, python=python, spares=0)
    install_kernelspec(daemon, "python3", PYTHON, *KERNEL)
    assert Notebook(daemon.start()).text("import sys; print(sys.executable)") == str(python)


@pytest.mark.extended
@pytest.mark.timeout(900)  # may download conda
@pytest.mark.parametrize("launcher", ["uv run python", "uv run", "conda run", "conda run --no-capture-output"])
def test_state_is_saved_under_a_launcher(daemon_factory, user, tmp_path, launcher):
    program, *arguments = launcher.split()
    daemon = daemon_factory(start=False, spares=0, env={"UV_OFFLINE": "1"})
    if program == "uv":
        prefix = new_venv(tmp_path).parents[1]
        arguments[1:1] = ["--no-project", "--python", prefix / "bin/python"]
    else:
        prefix = conda_env("kernel", "python=3.11")
        link_packages(prefix / "bin/python")
        arguments += ["--prefix", prefix, "python"]
    install_kernelspec(daemon, "python3", conda_tools() / program, *arguments, *KERNEL)
    user.env |= {"JUPYTER_PATH": str(daemon.jupyter_data), "UV_OFFLINE": "1"}
    assert "save their state" in user("kernelspec", "protect").out
    notebook = Notebook(daemon.start())
    assert notebook.text("import sys, reitos; x = {'answer': 42}; print(sys.prefix)") == str(prefix)
    crash = "import os; reitos.savepoint(); os.kill(os.getpid(), 9)"
    assert notebook.run(crash, status="error").reply["ename"] == "KernelDied"
    status = f"reitos/api/kernels/{notebook.kid}/status"
    wait_until(lambda: (notebook.server.api("GET", status).json()["report"] or {}).get("recovery"),
               "the recovery")
    assert notebook.text("print(x['answer'])") == "42"

    pid = notebook.pid()
    request, _ = notebook.start_blocked()
    notebook.server.api("POST", f"api/kernels/{notebook.kid}/interrupt", expect=204)
    assert notebook.collect(request).reply["ename"] == "KeyboardInterrupt"
    assert notebook.pid() == pid
