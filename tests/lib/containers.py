"""Real containers, run by runc, that look to the broker like Kubernetes pods. Needs root.

They have no image: the host's /usr and /etc, this clone and its environments are mounted read-only.
"""

import json
import os
import runpy
import shutil
import socket
import subprocess
import uuid
from pathlib import Path

import pytest
from broker import Broker, BrokerClient
from daemon import BUILD, REPO
from waiting import DEADLINE, scaled, wait_until

KUBERNETES = REPO / "packaging/kubernetes"
KEY = "a key of at least thirty-two characters"
PATH = f"{BUILD}:/usr/bin:/bin"
sign_token = runpy.run_path(str(KUBERNETES / "chart/files/reitos_tokens.py"))["sign_token"]
needs_runc = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("runc"), reason="needs root and runc")


def token_broker(folder, **options):
    """Has only the capability that the chart gives it."""
    (folder / "key").write_text(KEY + "\n")
    return Broker(under=["setpriv", "--bounding-set=-all,+kill"], token_key=folder / "key", **options)


def bind(source, destination=None, writable=False):
    return {"source": str(source), "destination": str(destination or source), "type": "bind",
            "options": ["bind", "rw" if writable else "ro"]}


def _system_mounts():
    environments = {path.resolve().parent for path in (REPO / "build").glob("venv-*") if path.is_symlink()}
    folders = {REPO, BUILD, *environments, *map(Path, ("/usr", "/bin", "/lib", "/lib64"))}
    files = ("passwd", "group", "ld.so.cache", "alternatives", "ssl")
    return [{"destination": "/proc", "type": "proc", "source": "proc"},
            *({"destination": path, "type": "tmpfs", "source": "tmpfs", "options": ["mode=1777"]}
              for path in ("/dev", "/dev/shm", "/tmp", "/var/tmp")),
            {"destination": "/sys/fs/cgroup", "type": "cgroup", "source": "cgroup", "options": ["ro"]},
            *(bind(path) for path in sorted(folders) if path.exists()),
            *(bind(f"/etc/{name}") for name in files)]


class Container:
    """Has its own mount, IPC and host name spaces and, without `host_pid`, its own PID namespace."""

    def __init__(self, folder, command, *, pod=None, env=None, mounts=(), uid=1000, cwd="/",
                 host_pid=False, memory_mib=None, stdin=subprocess.DEVNULL):
        self.pod, self.name = pod or str(uuid.uuid4()), uuid.uuid4().hex[:12]
        self.bundle = folder / f"container-{self.name}"
        (self.bundle / "rootfs").mkdir(parents=True)
        (self.bundle / "hosts").write_text("127.0.0.1 localhost reitos-etcd\n")
        namespaces = [{"type": kind} for kind in ("mount", "ipc", "uts", *(() if host_pid else ("pid",)))]
        env = {"PATH": PATH, "LANG": "C.UTF-8", **(env or {})}
        (self.bundle / "config.json").write_text(json.dumps({
            "ociVersion": "1.0.2", "hostname": self.name, "root": {"path": "rootfs", "readonly": True},
            "mounts": [*_system_mounts(), bind(self.bundle / "hosts", "/etc/hosts"), *mounts],
            "process": {"args": list(map(str, command)), "cwd": str(cwd), "user": {"uid": uid, "gid": uid},
                        "env": [f"{name}={value}" for name, value in env.items() if value is not None],
                        "noNewPrivileges": True,
                        "capabilities": {kind: [] for kind in ("bounding", "effective", "permitted")}},
            "linux": {"cgroupsPath": f"reitos-test-pod{self.pod}-{self.name}",
                      "resources": {"memory": {"limit": memory_mib << 20}} if memory_mib else {},
                      "namespaces": namespaces}}))
        self.runc = ["runc", "--root", self.bundle / "state"]
        with open(self.bundle / "log", "w") as log:
            started = subprocess.run([*self.runc, "run", "--detach", "--bundle", self.bundle, self.name],
                                     stdin=stdin, stdout=log, stderr=log, timeout=DEADLINE, check=False)
        assert started.returncode == 0, self.log

    @property
    def log(self):
        return (self.bundle / "log").read_text()

    def state(self):
        return json.loads(subprocess.check_output([*self.runc, "state", self.name], timeout=DEADLINE))

    def run(self, *command):
        """Like `kubectl exec`."""
        return subprocess.run([*self.runc, "exec", self.name, *command], stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=DEADLINE, check=False)

    def terminate(self):
        """Like `kubectl delete` within the grace period."""
        subprocess.run([*self.runc, "kill", self.name, "TERM"], timeout=DEADLINE, check=True)
        wait_until(lambda: self.state()["status"] == "stopped", "the container to stop", scaled(180))

    def close(self):
        """Kills whatever is left."""
        subprocess.run([*self.runc, "delete", "--force", self.name], timeout=DEADLINE, check=True)


CONNECTOR = """
import os, signal, socket, sys
control = socket.socket(fileno=0)
if not (child := os.fork()):
    signal.pause()
control.send(str(child).encode())
while fds := socket.recv_fds(control, 1, 1)[1]:
    with socket.socket(fileno=fds[0]) as connection:
        connection.connect(sys.argv[1])
    control.send(b".")
"""


class ProtocolPod(Container):
    """Connects the test's sockets, which the broker then attributes to it. Its one other process has the PID
    `inner_pid` there and `host_pid` here."""

    def __init__(self, folder, broker, **options):
        self.broker, (self.control, theirs) = broker, socket.socketpair()
        with theirs:
            super().__init__(folder, ["/usr/bin/python3", "-ISc", CONNECTOR, broker.socket],
                             mounts=[bind(broker.folder)], stdin=theirs, **options)
        self.control.settimeout(DEADLINE)
        self.inner_pid, pid = int(self.control.recv(16)), self.state()["pid"]
        self.host_pid = int(Path(f"/proc/{pid}/task/{pid}/children").read_text())

    def token(self, user, *groups, key=KEY, lifetime_s=3600):
        return sign_token(key, user, groups, self.pod, lifetime_s)

    def connect(self, token=None):
        """Returns a BrokerClient, whose `greeting` is the broker's first message."""
        connection = socket.socket(socket.AF_UNIX)
        socket.send_fds(self.control, [b"."], [connection.fileno()])
        assert self.control.recv(1), self.log
        client = BrokerClient(self.broker, hello=False, connection=connection)
        client.send(op="hello", version=1, **({"token": token} if token else {}))
        client.greeting = client.expect("op")
        return client

    def child_is_alive(self):
        return Path(f"/proc/{self.host_pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"

    def close(self):
        self.control.close()
        super().close()
