"""Runs a command beside a real TaskVine worker, in a network namespace that has only loopback.

A manager listens on every interface, hence the namespace. It has no name, so it reports to no catalog.
"""

import contextlib
import fcntl
import os
import signal
import socket
import struct
import subprocess
import sys

from waiting import scaled

PORT = 9123
MANAGER = f"import ndcctools.taskvine as vine\nmanager = vine.Manager({PORT})"
ISOLATE = ["unshare", "--map-root-user", "--net"]
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def run_with_worker(cli, *arguments, timeout=scaled(170)):
    """Returns the standard error of `reitos ARGUMENTS`."""
    from cli import BUILD, REPO

    create = [REPO / "scripts/conda-env.sh", "taskvine", "python=3.11", "ndcctools=7.16.4", "ipykernel=7.4.0"]
    programs = subprocess.check_output(create, text=True).strip() + "/bin"
    env = {**cli.env, "REITOS_PYTHON": f"{programs}/python", "PATH": f"{programs}:{cli.env['PATH']}"}
    done = subprocess.run([*ISOLATE, sys.executable, __file__, BUILD / "reitos", *arguments], cwd=cli.work,
                          env={**env, "CATALOG_HOST": "127.0.0.1"}, capture_output=True, text=True,
                          timeout=timeout)
    assert done.returncode == 0, done.stderr
    return done.stderr


def kill_worker(leader):
    """Kills its tasks too. On a busy host a library can miss getting its own process group, and a worker
    that is asked to stop then signals that group and waits forever."""
    for pid in leader, *map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(pid) == leader:
                os.kill(pid, signal.SIGKILL)


def main():
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    command = ["vine_worker", "--cores=1", "--memory=500", "--disk=200", "--parent-death", "--max-backoff=1",
               "--workspace", os.path.expanduser(f"~/worker-{os.getpid()}"), "127.0.0.1", str(PORT)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, start_new_session=True) as worker:
        status = subprocess.call(sys.argv[1:])
        kill_worker(worker.pid)
    return status


if __name__ == "__main__":
    sys.exit(main())
