"""Kernels that REITOS has not started, on simulated machines with their own home and working folders."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

from cli import BUILD, PYTHON
from jupyter_client import BlockingKernelClient
from jupyter_client.connect import write_connection_file

from waiting import DEADLINE, scaled, wait_until

LAUNCHER = "from ipykernel import kernelapp; kernelapp.launch_new_instance()"  # as a hosted service's own
IDLE = {"execution_state": "idle"}
LOAD = "%load_ext reitos"
NEVER = 10 ** 6  # seconds between savepoints; cells ask for theirs (autosave_cues.py)


class Machine:
    """`env` is that of the kernels that start from now on."""

    def __init__(self, folder, python=None):
        self.home, self.work, self.kernels = folder / "home", folder / "work", []
        self.data = self.home / ".local/share/reitos"
        self.python = python or os.environ.get("REITOS_STATE_PYTHON", PYTHON)
        self.env = {name: value for name, value in os.environ.items()
                    if not name.startswith(("REITOS_", "JPY_", "XDG_"))}
        self.env.update(HOME=str(self.home), PYTHONPATH=f"{BUILD}/python:{Path(__file__).parent}",
                        REITOS_STATE_AUTOSAVE=str(NEVER), REITOS_BROKER="none", REITOS_CONTAINER_NOTICE="off")
        self._make_folders()

    def _make_folders(self):
        self.home.mkdir()
        self.work.mkdir()

    def start(self, notebook="train.ipynb", **env):
        """With `notebook`, as Jupyter Server starts a kernel."""
        if notebook:
            cell = {"cell_type": "code", "id": notebook[0], "source": LOAD, "metadata": {}, "outputs": []}
            cells = {"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}
            (self.work / notebook).write_text(json.dumps(cells))
            env = {"JPY_SESSION_NAME": str(self.work / notebook), **env}
        self.kernels.append(Kernel(self, {**self.env, **env}))
        return self.kernels[-1]

    def store_processes(self):
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            try:
                is_store = b"\0kernel-store\0" in (process / "cmdline").read_bytes()
                if is_store and f"HOME={self.home}\0".encode() in (process / "environ").read_bytes():
                    found.append(int(process.name))
            except OSError:  # it has exited
                continue
        return found

    def await_stores(self):
        wait_until(lambda: not self.store_processes(), "the store processes to exit")

    def close(self):
        for kernel in self.kernels:
            kernel.kill()
        self.await_stores()

    def replace(self):
        self.close()
        shutil.rmtree(self.home)
        shutil.rmtree(self.work)
        self._make_folders()


class Kernel:
    def __init__(self, machine, env):
        file = machine.home / f"kernel-{len(machine.kernels)}.json"
        write_connection_file(str(file), transport="ipc", ip=str(file.with_suffix("")), key=b"key")
        with open(machine.home.parent / "kernels.log", "ab") as log:
            self.process = subprocess.Popen([machine.python, "-c", LAUNCHER, "-f", file], cwd=machine.work,
                                            env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            start_new_session=True)
        self.client = BlockingKernelClient(connection_file=str(file))
        self.client.load_connection_file()
        self.client.start_channels(hb=False)
        wait_until(lambda: Path(f"{file.with_suffix('')}-1").exists(), "the kernel's sockets")
        self.client.is_alive = lambda: self.process.poll() is None
        self.client.wait_for_ready(DEADLINE)
        self.reply = {}

    def _receive(self, channel, request):
        def has_arrived():
            assert self.process.poll() is None, "the kernel has died"
            return channel.msg_ready()

        while True:
            wait_until(has_arrived, "a message from the kernel", scaled(300))
            message = channel.get_msg(0)
            if message["parent_header"].get("msg_id") == request:
                return message

    def run(self, code, status="ok"):
        """Returns all that the cell has shown."""
        shown = []

        def collect(message):
            content = message["content"]
            shown.append(content.get("text", ""))
            if "data" in content:
                shown.append(content["data"]["text/plain"] + "\n")
            shown.extend(content.get("traceback", ()))

        request = self.client.execute(code, stop_on_error=False)
        while (message := self._receive(self.client.iopub_channel, request))["content"] != IDLE:
            collect(message)
        self.reply = self._receive(self.client.shell_channel, request)["content"]
        print(f">>> {code}", "".join(shown), sep="\n")  # for the report of a failure
        assert self.reply["status"] == status, "".join(shown)
        return "".join(shown).strip()

    def save(self, code):
        shown = self.run(code)
        wait_until(lambda: "(durable)" in self.run("%reitos status"), "the save")
        return shown

    def die_in(self, code, timeout=DEADLINE):
        """Of a cell that kills its kernel."""
        self.client.execute(code)
        assert self.process.wait(timeout) == -signal.SIGKILL

    def kill(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(DEADLINE)
        self.client.stop_channels()
