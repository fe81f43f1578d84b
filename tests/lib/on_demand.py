"""A user's on-demand servers on mock_slurm.py. Each host is a folder, and each job has one simulated GPU."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import mock_slurm
from cli import BUILD, PYTHON, REPO
from jupyter_ws import Server
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

UP = ("cluster", "up", "--slurm", "--on-demand", "--address", "127.0.0.1")


def files_with(folder, text):
    found = []
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # a daemon has just replaced it
            if path.is_file() and text.encode() in path.read_bytes():
                found.append(path)
    return found


class Facility:
    def __init__(self, job_env=None):
        self.top = Path(tempfile.mkdtemp(prefix="od"))
        self.home, self.slurm, self.processes = self.folder("home"), self.folder("slurm"), []
        self.dir = self.home / "reitos-cluster"
        shutil.copy(REPO / "tests/lib/autosave_cues.py", self.home)
        programs = {name: f'exec {sys.executable} -IS {mock_slurm.__file__} {name} "$@"'
                    for name in ("sbatch", "squeue", "scancel")}
        for name, line in (programs | {"etcd": "exit 127"}).items():
            (self.slurm / name).write_text(f"#!/bin/sh\n{line}\n")
            (self.slurm / name).chmod(0o755)
        disk = str(self.folder("gpu"))
        job_env = {"TMPDIR": disk, "REITOS_SCRATCH": disk, **(job_env or {"REITOS_SIMULATED_DEVICES": "1"})}
        (self.slurm / "env.json").write_text(json.dumps(job_env))
        self.env = {name: value for name, value in os.environ.items()
                    if name == "REITOS_ZYGOTE_WAIT"
                    or not name.startswith(("REITOS_", "JUPYTER", "XDG_", "SLURM_"))}
        self.env.update(HOME=str(self.home), MOCK_SLURM=str(self.slurm), REITOS_PYTHON=str(PYTHON),
                        PATH=f"{self.slurm}:{BUILD}:{os.environ['PATH']}", REITOS_BROKER="none",
                        REITOS_CONTAINER_NOTICE="off", REITOS_SPARES="0", REITOS_PRELOAD="")

    def folder(self, name):
        (self.top / name).mkdir(exist_ok=True)
        return self.top / name

    def start(self, *command, host="login", **variables):
        """Returns the process, with the path of its output as `log`."""
        log = self.home / f"{len(self.processes)}-{host}.log"
        env = self.env | {"REITOS_SCRATCH": str(self.folder(host))} | variables
        with open(log, "w") as out:
            process = subprocess.Popen(command, env=env, cwd=self.home, stdout=out, stderr=out)
        process.log = log
        self.processes.append(process)
        return process

    def run(self, *command, rc=0, **variables):
        process = self.start(*command, **variables)
        assert process.wait(DEADLINE) == rc, process.log.read_text()
        return process.log.read_text()

    def serve(self, *options, **variables):
        return OnDemandServer(self.home, self.start("reitos", *UP, *options, **variables))

    def jobs(self):
        return [pid.parent.name for pid in self.slurm.glob("*/*/pid") if mock_slurm.is_active(pid.parent)]

    def pids(self, host=""):
        wanted = f"REITOS_SCRATCH={self.top}/{host}".encode()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if wanted in (process / "environ").read_bytes():
                    yield int(process.name)

    def kill(self, host=""):
        """Kills all processes of a host, or of all hosts, before any can react."""
        def kill_remaining():
            pids = list(self.pids(host))
            for number in (signal.SIGSTOP, signal.SIGKILL):
                for pid in pids:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, number)
            return not pids

        wait_until(kill_remaining, "the processes to exit")

    def close(self):
        self.kill()
        for process in self.processes:
            process.wait(DEADLINE)
        for log in sorted(self.home.rglob("*.log")):
            print(f"--- {log.name}\n{log.read_text()[-4000:]}")  # shown when a test has failed
        shutil.rmtree(self.top)


class OnDemandServer:
    """As much of a Daemon as a Notebook needs."""

    def __init__(self, home, process):
        def find_url():
            assert process.poll() is None, process.log.read_text()
            return re.search(r"REITOS_DATA=(\S+).*(http://\S+/)lab\?token=(\w+)\n",
                             process.log.read_text(), re.S)

        self.home = self.disk = home
        self.process = process
        self.data, self.url, self.token = wait_until(find_url, "the server's URL").groups()
        self.api = Server(self.url, self.token).api

    def open(self, name="a.ipynb"):
        return Notebook(self, name, create=not (self.home / name).exists())

    def flush(self):
        wait_until(lambda: self.api("POST", "reitos/api/mirror/flush").json()["mirror"]["state"] == "current",
                   "the mirror")

    def stop(self):
        self.process.terminate()
        assert self.process.wait(DEADLINE) == 0
