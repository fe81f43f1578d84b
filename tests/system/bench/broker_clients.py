"""One broker with 200 clients of different users, which all queue for its eight simulated GPUs."""

import argparse
import contextlib
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from broker import Broker, BrokerClient

FIRST_UID = 50000
KERNELS = 3
CELL_SECONDS = 0.05


def work(client, rounds):
    """Describes its kernels as a shim does, and asks for the status after each cell as an open tab does."""
    client.send(op="shim")
    for number in range(KERNELS):
        client.send(op="kernel", kernel=f"k{number}", state="idle", memory_mib=100)
    for number in range(rounds):
        kernel = f"k{number % KERNELS}"
        if "granted" not in client.acquire(kernel=kernel):
            client.expect(op="decision", kernel=kernel, granted=1)
        time.sleep(CELL_SECONDS)
        client.release(kernel=kernel)
        client.status()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=200)
    parser.add_argument("--rounds", type=int, default=10)
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        print("Skipped: connecting as different users needs root.")
        return
    with contextlib.ExitStack() as stack:
        broker = stack.enter_context(contextlib.closing(
            Broker(simulated_devices=8, user_limit="gpu=1 gpu-hours=40/7d"))).start()
        clients = [stack.enter_context(contextlib.closing(BrokerClient(broker, uid=FIRST_UID + number)))
                   for number in range(arguments.clients)]
        with ThreadPoolExecutor(len(clients)) as pool:
            list(pool.map(lambda client: work(client, arguments.rounds), clients))
        assert len(broker.json("usage")["rows"]) == len(clients)
        status = Path(f"/proc/{broker.process.pid}/status").read_text()
    peak_mib = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) / 1024
    print(f"{len(clients)} clients, {len(clients) * arguments.rounds} leases")
    print("| Figure | Measured |\n|---|---|")
    print(f"| Peak resident memory of the broker | {peak_mib:.1f} MiB |")


if __name__ == "__main__":
    main()
