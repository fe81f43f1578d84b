"""Time until the dashboard is interactive with many kernels.

The kernels are copies of one sleeping kernel, which a restarted shim loads from disk. The original
then fills the timeline with leases of a simulated GPU.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import uuid
from pathlib import Path

from figures import format_distribution, format_machine
from servers import Reitos, client, machine

# isort: split
from daemon import REPO
from waiting import wait_until

LEASES = 500


def list_kernels(server):
    return client(server).api("GET", "reitos/api/overview").json()["kernels"]


def create_kernels(server, count):
    """Returns the ID of the original."""
    original = client(server).start_session("original.ipynb")["kernel"]["id"]
    wait_until(lambda: list_kernels(server)[0]["state"] == "asleep", "the kernel to sleep")
    for pid in server.server_pids():
        os.kill(pid, signal.SIGKILL)
    server.process.wait()
    wait_until(lambda: not server.processes(), "the shim to exit")
    source = Path(server.data, "kernels", original)
    for number in range(1, count):
        copy = shutil.copytree(source, source.with_name(str(uuid.uuid4())))
        record = json.loads((source / "kernel.json").read_text().replace(original, copy.name))
        record["annotation"]["sessions"][0].update(id=str(uuid.uuid4()), path=f"notebook-{number}.ipynb")
        (copy / "kernel.json").write_text(json.dumps(record))
    server.start(wait=120)
    wait_until(lambda: len(list_kernels(server)) == count, "all kernels to be listed")
    return original


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kernels", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=10)
    args = parser.parse_args()
    host = machine()
    server = Reitos(sleep_after=2, simulated_devices=8, carbon=400, preload="")
    try:
        channels = client(server.start()).connect(create_kernels(server, args.kernels))
        for _ in range(LEASES):
            assert channels.execute("%%reitos gpu=1\npass").status == "ok"
        script = REPO / "tests/system/e2e/time-dashboard.mjs"
        times = json.loads(subprocess.check_output(["node", script, server.url,
                                                    server.token, str(args.kernels), str(args.rounds)]))
    finally:
        server.close()
    print(f"Dashboard with {args.kernels} kernels and {LEASES} leases, from navigation with an empty cache:")
    print(f"  painted: {format_distribution([t['painted'] for t in times], 'ms', 0)}")
    print(f"  filter applied: {format_distribution([t['filtered'] for t in times], 'ms', 0)}")
    print(format_machine(host, " ".join(["scripts/bench.sh dashboard", *sys.argv[1:]])))


if __name__ == "__main__":
    main()
