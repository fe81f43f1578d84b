"""A reitosd of its own for a test: folders, port and token are private, and nothing stays behind.

REITOS_BUILD names the build folder (default: build/).
"""

import contextlib
import itertools
import os
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import process_logs
import requests
from waiting import DEADLINE, scaled, wait_until

REPO = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("REITOS_BUILD", REPO / "build")).resolve()
VENV = REPO / "build" / "venv"


def is_free(port):
    with socket.socket() as s, contextlib.suppress(OSError):
        s.bind(("127.0.0.1", port))
        return True
    return False


def own_ports():
    """Free ports, again and again, that no other process which asks here is given, nor the system hands out to
    clients. Each process has a range of its own, which the name of a socket keeps for it."""
    for begin in range(12000, 32000, 200):
        keeps = socket.socket(socket.AF_UNIX)
        with contextlib.suppress(OSError):
            keeps.bind(f"\0reitos-test-ports-{begin}")
            return keeps, filter(is_free, itertools.cycle(range(begin, begin + 200)))
        keeps.close()
    raise AssertionError("all ranges of ports are taken")


KEEPS, PORTS = own_ports()


def free_port():
    """It stays free until it is used, however long that takes."""
    return next(PORTS)


def signal_processes(pids, number):
    """Skips processes that have exited since they were listed, such as a zygote's short-lived children."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def flags(options):
    """{"cull_busy": True, "grace": 5, "zygote": False} as --cull-busy --grace 5 --no-zygote."""
    out = []
    for key, value in options.items():
        name = key.replace("_", "-")
        if value is True or value is False:
            out.append(f"--{name}" if value else f"--no-{name}")
        else:
            out += [f"--{name}", str(value)]
    return out


def home_variables(home):
    return {"HOME": home, "JUPYTER_DATA_DIR": home + "/jupyter", "JUPYTER_CONFIG_DIR": home + "/config",
            "IPYTHONDIR": home + "/ipython", "XDG_CONFIG_HOME": home + "/xdg",
            "XDG_DATA_HOME": home + "/xdg-data", "MPLCONFIGDIR": home + "/mpl"}


class Daemon:
    """Options are those of reitosd; `env` is added to the environment (None removes a name); `under` is a
    command that starts it."""

    def __init__(self, env=None, root=None, under=(), **options):
        self.under = [str(word) for word in under]
        self.home = tempfile.mkdtemp(prefix="reitos-test-")
        self.root = root or os.path.join(self.home, "root")
        self.own_disk = None  # what it sees in place of `root`
        self.data = os.path.join(self.home, "data")
        self.jupyter_data = os.path.join(self.home, "jupyter")
        for folder in (self.root, self.jupyter_data):
            os.makedirs(folder, exist_ok=True)
        self.token = options.pop("token", None) or secrets.token_hex(16)
        self.base_url = options.pop("base_url", "/")
        self.listen = options.pop("listen", None)
        if self.listen is None:
            self.port = free_port()
            self.listen = f"127.0.0.1:{self.port}"
            self.url = f"http://{self.listen}{self.base_url}"
        else:
            self.port = self.url = None
        self.options = options
        self.env = {**os.environ, **home_variables(self.home)}
        kept = {"REITOS_STATE_LATE", "REITOS_ZYGOTE_WAIT"}  # so that a whole run can be made with another value
        for key in [k for k in self.env if k.startswith(("REITOS_", "JUPYTERHUB_")) and k not in kept]:
            del self.env[key]
        self.env["REITOS_BROKER"] = "none"  # not the host's own
        self.env["REITOS_CONTAINER_NOTICE"] = "off"  # the tests may run in a container
        for key, value in (env or {}).items():
            if value is None:
                self.env.pop(key, None)
            else:
                self.env[key] = value
        self.process = None
        self.log_path = os.path.join(self.home, "daemon.log")

    def command(self):
        return [*self.under, str(BUILD / "reitosd"), "--listen", self.listen, "--root", self.root,
                "--data", self.data, "--token", self.token, "--base-url", self.base_url,
                *flags(self.options)]

    @property
    def disk(self):
        """Where a test finds the served folder."""
        return self.own_disk or self.root

    @property
    def log(self):
        return Path(self.log_path).read_text() if os.path.exists(self.log_path) else ""

    @property
    def pid(self):
        return self.process.pid

    def start(self, wait=DEADLINE):
        with open(self.log_path, "a") as log:
            self.process = subprocess.Popen(self.command(), env=self.env, cwd=self.root,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        process_logs.watch(self, self.home, self.data)
        if self.url:
            self.wait_ready(wait)
        return self

    def wait_ready(self, wait):
        def answers():
            with contextlib.suppress(requests.RequestException):
                if requests.get(self.url + "api", timeout=scaled(5)).ok:
                    return True
            assert self.process.poll() is None, f"reitosd ended:\n{self.log}"

        wait_until(answers, "reitosd to answer", wait, details=lambda: self.log, interval=0.02)

    def kill(self):
        """kill -9: its kernels stay for the grace period."""
        self.process.kill()
        self.process.wait()

    def lose(self):
        """As when its machine is gone: daemon, shim and kernels at once."""
        for pid in self.processes():
            with contextlib.suppress(ProcessLookupError):  # it died with its parent
                os.kill(pid, signal.SIGKILL)
        self.process.wait()

    @contextlib.contextmanager
    def halted(self):
        """All its processes stand still meanwhile."""
        pids = self.processes()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)

    def stop(self, wait=DEADLINE):
        """A clean end; gives the exit status."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(wait)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
                raise AssertionError(f"reitosd did not end in {wait} s:\n{self.log[-3000:]}")
        return self.process.returncode

    def processes(self):
        """Pids of everything that belongs to this data folder: daemon, shim, zygotes, kernels."""
        found = []
        for entry in os.listdir("/proc"):
            if not entry.isdigit() or int(entry) == os.getpid():
                continue
            try:
                text = Path(f"/proc/{entry}/cmdline").read_bytes()
                text += Path(f"/proc/{entry}/environ").read_bytes()
            except OSError:
                continue
            if self.home.encode() in text:
                found.append(int(entry))
        return found

    def close(self):
        """Ends it and removes the folders. A clean end says so and leaves nothing running; after
        kill() what the grace period keeps is ended here."""
        left, status = [], 0
        process_logs.preserve(self)  # a clean end removes the kernels' logs
        try:
            if self.process and self.process.poll() is None:
                status = self.stop()
                left = self.processes()
        finally:
            for pid in self.processes():
                try:
                    os.kill(pid, signal.SIGKILL)
                except OSError:
                    pass
            log = self.log
            process_logs.release(self)
            shutil.rmtree(self.home, ignore_errors=True)
        assert status == 0, f"reitosd ended with {status}:\n{log[-6000:]}"
        assert not left, f"processes {left} outlived a clean end:\n{log[-3000:]}"
        assert "Sanitizer" not in log and "runtime error" not in log, log[-6000:]
