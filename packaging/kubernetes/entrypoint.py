#!/usr/bin/env python3
"""Process 1 of a user's pod: runs a command, then lets the REITOS daemon finish.

A container ends with its first process. Jupyter Server exits once its kernels have stopped, when the daemon
that they started in the background may still be copying their last versions to the mirror.
"""

import os
import signal
import site
import sys
from pathlib import Path


def is_daemon(process: Path) -> bool:
    """With worker pods, `reitos cluster up` runs reitosd and exits after it."""
    name, arguments = (process / "comm").read_text(), (process / "cmdline").read_bytes().split(b"\0")[1:3]
    return name == "reitosd\n" or (name, arguments) == ("reitos\n", [b"cluster", b"up"])


def find_daemons() -> list[int]:
    """They have detached from their parents, which makes them children of this process."""
    children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    return [int(pid) for pid in children if is_daemon(Path("/proc", pid))]


def wait_for(pid: int) -> int:
    """Also reaps the orphans that exit meanwhile."""
    while True:
        exited, status = os.wait()
        if exited == pid:
            return os.waitstatus_to_exitcode(status)


def create_user_site() -> None:
    """A kernel that starts without this folder cannot import what `%pip install` puts there."""
    try:
        os.makedirs(site.getusersitepackages(), exist_ok=True)
    except OSError as error:
        print(f"reitos-entrypoint: `%pip install` will not work: {error}", file=sys.stderr)


def main() -> int:
    create_user_site()
    server = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ, setsigdef=[signal.SIGPIPE, signal.SIGXFSZ])
    forwarded = (signal.SIGTERM, signal.SIGINT)
    for number in forwarded:
        signal.signal(number, lambda received, _: os.kill(server, received))
    code = wait_for(server)
    for number in forwarded:
        signal.signal(number, signal.SIG_IGN)
    for daemon in find_daemons():
        os.kill(daemon, signal.SIGTERM)
        os.waitpid(daemon, 0)  # the pod's grace period is the deadline
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main())
