"""Unmodified Jupyter clients that start kernels through the REITOS kernelspec."""

import json
import os
import subprocess

import requests
from cli import BUILD, REPO, Cli
from daemon import free_port
from jupyter_client import BlockingKernelClient
from jupyter_client.connect import write_connection_file
from jupyter_ws import Server
from waiting import wait_until

KERNEL = "reitos-python3"
TEST_PYTHON = REPO / "build/venv-test/bin/python"
STOCK_PYTHON = REPO / "build/venv-stock/bin/python"  # with JupyterLab and extensions; extended tests only
SAVED_PID = "import os, reitos; reitos.savepoint(); print(os.getpid())"


def new_user(**env):
    """A home folder with the kernelspec installed and no daemon. The caller closes it."""
    user = Cli()
    user.env |= {"REITOS_PRELOAD": "", **env}
    user("kernelspec", "install")
    return user


def install_lab_extension(user):
    """Also disables extensions that would contact other hosts, or log errors of their own."""
    disabled = ["@jupyterlab/apputils-extension:announcements", "@jupyterlab/git", "nbdime-jupyterlab",
                "jupyterlab-jupytext"]
    extension = user.home / "jupyter/labextensions/@reitos/labextension"
    extension.parent.mkdir(parents=True)
    extension.symlink_to(BUILD / "web/labextension")
    config = user.home / "config/labconfig/page_config.json"
    config.parent.mkdir(parents=True)
    config.write_text(json.dumps({"disabledExtensions": dict.fromkeys(disabled, True)}))
    user.env["JUPYTER_CONFIG_DIR"] = str(user.home / "config")


class StockServer(Server):
    """Serves `user.work` until `user` is closed. `installed`: `python` has the wheel."""

    def __init__(self, user, python=TEST_PYTHON, app="jupyter_server", installed=False, options=(), under=()):
        port, env = free_port(), dict(user.env)
        super().__init__(f"http://127.0.0.1:{port}/base/", "stock")
        self.user = user
        # Unix sockets, because parallel tests could take a TCP port before the kernel binds it.
        command = [*under, python, "-m", app, "--allow-root", "--no-browser", f"--port={port}",
                   "--port-retries=0",
                   "--ServerApp.base_url=/base/", "--IdentityProvider.token=stock", "--transport=ipc",
                   "--KernelRestarter.time_to_dead=0.3", *options]
        if app == "jupyterlab":
            command.append("--LabApp.extension_manager=readonly")  # the default one queries PyPI
        if not installed:
            env["PYTHONPATH"] = str(BUILD / "python")
            command.append("--ServerApp.jpserver_extensions=reitos.jupyter_server=True")
        self.process = subprocess.Popen(command, env=env, cwd=user.work, stdin=subprocess.DEVNULL)
        wait_until(self.is_listening, "Jupyter Server to start", 170)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(60) == 0

    def is_listening(self):
        assert self.process.poll() is None
        try:
            return self.api("GET", "api").ok
        except requests.ConnectionError:
            return False

    def open(self, name):
        if not (self.user.work / name).exists():
            self.user.notebook(name)
        return ServerNotebook(self, self.start_session(name, KERNEL))


class ServerNotebook:
    def __init__(self, server, session):
        self.server, self.session, self.kid = server, session["id"], session["kernel"]["id"]
        self.reconnect()

    def reconnect(self):
        self.channels = self.server.connect(self.kid, timeout=120)

    def run(self, code):
        """Returns what the cell printed; `notices` has its displays."""
        result = self.channels.execute(code, timeout=120)
        assert result.status == "ok", result.reply
        self.notices = " ".join(m["content"]["data"]["text/plain"] for m in result.of("display_data"))
        return result.text.strip()

    def close(self):
        self.channels.close()
        self.server.api("DELETE", f"api/sessions/{self.session}", expect=204)


class VSCodeNotebook:
    """Launches a kernel as src/kernels/raw/launcher/kernelProcess.node.ts of microsoft/vscode-jupyter
    does: with --f="FILE" for -f FILE, without JPY_ variables, and with hidden start-up code."""

    def __init__(self, user, name, argv=None, under=()):
        argv = argv or json.loads((user.home / "jupyter/kernels" / KERNEL / "kernel.json").read_text())["argv"]
        ports = {f"{channel}_port": free_port() for channel in ("shell", "iopub", "stdin", "hb", "control")}
        file, _ = write_connection_file(str(user.home / f"kernel-v3 {os.urandom(8).hex()}.json"), key=b"k",
                                        ip="127.0.0.1", **ports)
        at = argv.index("{connection_file}")
        self.process = subprocess.Popen([*under, *argv[:at - 1], *argv[at + 1:], f'--f="{file}"'],
                                        env=user.env, cwd=user.work)
        self.client = BlockingKernelClient(connection_file=file)
        self.client.load_connection_file()
        self.client.start_channels(hb=False)
        self.client.wait_for_ready(timeout=120)
        path = user.work / name if (user.work / name).exists() else user.notebook(name)
        self.run(f'pass\n__vsc_ipynb_file__ = "{path}"\n', store_history=False)

    def run(self, code, **options):
        seen = []
        reply = self.client.execute_interactive(code, output_hook=seen.append, timeout=120, **options)
        assert reply["content"]["status"] == "ok", reply["content"]
        self.notices = " ".join(m["content"]["data"]["text/plain"] for m in seen
                                if m["msg_type"] == "display_data")
        return "".join(m["content"]["text"] for m in seen if m["msg_type"] == "stream").strip()

    def close(self):
        self.client.stop_channels()
        self.process.terminate()
        assert self.process.wait(60) == 0


def kill_kernel(user, notebook):
    """Sends SIGKILL once the state is durable, and waits for the next process."""
    pid = int(notebook.run(SAVED_PID))
    (kid,) = [row["id"] for row in user.json("ps") if row["pid"] == pid]
    os.kill(pid, 9)
    wait_for_new_process(user, kid, pid)


def wait_for_new_process(user, kid, old_pid):
    wait_until(lambda: any(row["id"] == kid and row["pid"] != old_pid and row["state"] == "idle"
                           for row in user.json("ps")), "a new kernel process", 120)
