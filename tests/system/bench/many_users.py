"""Users with a daemon and a kernel each share one GPU of the test doubles through the broker."""

import argparse
import contextlib
import os
import re
import statistics
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from accounts import Accounts
from figures import percentile
from gpu_lab import GpuLab
from jupyter_ws import Result

GRANTS = 2000
SETUP = """import subprocess
p = cu.put(b'data')
relay = subprocess.Popen("cat | cat | cat", shell=True, bufsize=0,
                         stdin=subprocess.PIPE, stdout=subprocess.PIPE)

def milliseconds(action):
    time.sleep(0.005)  # lets the kernel's own threads finish announcing the cell
    start = time.perf_counter(); action()
    return 1000 * (time.perf_counter() - start)"""
# The relay wakes four processes in turn, as a grant does, and so shows the machine's own latency.
TIMED_CALLS = """print(milliseconds(lambda: cu.get(p)), milliseconds(lambda: cu.get(p)),
      milliseconds(lambda: (relay.stdin.write(b"x"), relay.stdout.read(1))))"""
TIMED_WORK = """cu.get(p); start = time.monotonic()
while time.monotonic() < start + {seconds}: cu.get(p); time.sleep(0.01)
print(start, time.monotonic())"""


def grant_milliseconds(notebooks):
    """Returns samples of a cell's first CUDA call, of its second, and of the relay."""
    samples = []
    for notebook in notebooks:
        notebook.run(SETUP)
        for _ in range(-(-GRANTS // len(notebooks))):
            samples.append(tuple(map(float, notebook.text(TIMED_CALLS).split())))
        notebook.run("relay.communicate(); del relay")
    return zip(*samples, strict=True)


def held_over_used(notebooks, seconds):
    """All users submit a cell at once, so some cell waits until the last one starts."""
    clients = [notebook.c for notebook in notebooks]
    cells = [client.execute_async(TIMED_WORK.format(seconds=seconds)) for client in clients]
    with ThreadPoolExecutor(len(notebooks)) as pool:
        results = list(pool.map(lambda client, cell: Result(client.collect(cell, 600)), clients, cells))
    periods = sorted(tuple(map(float, result.text.split())) for result in results)
    return (periods[-1][0] - periods[0][0]) / sum(end - start for start, end in periods[:-1])


def measure(lab, prefixes, seconds):
    with ThreadPoolExecutor(4) as pool:
        daemons = [lab.add_daemon(uid=uid, under=under) for uid, under in prefixes]
        notebooks = list(pool.map(lambda daemon: lab.notebook(daemon=daemon), daemons))
    first_calls, second_calls, relays = grant_milliseconds(notebooks)
    baseline = statistics.median(second_calls)
    grants, ratio = [call - baseline for call in first_calls], held_over_used(notebooks, seconds)
    peak_kib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{lab.broker.process.pid}/status").read_text())[1])
    users = lab.broker.json("usage")["rows"]
    assert lab.cuda.peak_processes() == 1 and len(users) == len({uid for uid, _ in prefixes})
    print(f"{len(notebooks)} daemons of {len(users)} uids; load average {os.getloadavg()[0]:.1f}")
    print("| Figure | Measured |\n|---|---|")
    for name, times in ("Call that needs no grant", second_calls), ("Relay of three `cat` processes", relays):
        print(f"| {name} | median {statistics.median(times):.2f} ms, p99 {percentile(times, 99):.2f} ms |")
    print(f"| Added by an uncontended grant, median | {statistics.median(grants):.2f} ms |")
    figures = ((f"Added by an uncontended grant, p99 (n={len(grants)})", percentile(grants, 99), " ms"),
               ("Peak resident memory of the broker", peak_kib / 1024, " MiB"),
               (f"GPU time held / used, cells of {seconds:g} s", ratio, ""))
    for name, value, unit in figures:
        print(f"| {name} | {value:.2f}{unit} |")
    lab.stop_kernels()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--users", type=int, default=40)
    parser.add_argument("--cell-seconds", type=float, default=0.5)
    arguments = parser.parse_args()
    names = [f"user{number}" for number in range(arguments.users)]
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, contextlib.ExitStack() as stack:
        prefixes = [(None, ())] * len(names)
        if os.geteuid() == 0:
            accounts = stack.enter_context(contextlib.closing(Accounts(*names)))
            prefixes = [(accounts.uids[name], accounts.as_user(name)) for name in names]
        lab = stack.enter_context(contextlib.closing(GpuLab(Path(folder), brokered=True)))
        lab.daemon.stop()
        measure(lab, prefixes, arguments.cell_seconds)


if __name__ == "__main__":
    main()
