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

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from accounts import Accounts
from figures import percentile
from gpu_lab import GpuLab
from jupyter_ws import Result

GRANTS = 1000
SETUP = "p = cu.put(b'data')"
# The pause lets the kernel's own threads finish announcing the cell.
TIMED_CALL = "time.sleep(0.005); t = time.perf_counter(); cu.get(p); print(1000 * (time.perf_counter() - t))"
TIMED_WORK = """cu.get(p); start = time.monotonic()
while time.monotonic() < start + {seconds}: cu.get(p); time.sleep(0.01)
print(start, time.monotonic())"""


def reconnect(notebook):
    """The daemon drops a client that has not answered its pings for 90 s."""
    notebook.c.close()
    notebook.c = notebook.server.connect(notebook.kid)
    return notebook.c


def grant_milliseconds(notebooks):
    """The first CUDA call of a cell, in a kernel whose memory is already on the GPU."""
    samples = []
    for notebook in notebooks:
        reconnect(notebook)
        notebook.run(SETUP)
        samples += [float(notebook.text(TIMED_CALL)) for _ in range(-(-GRANTS // len(notebooks)))]
    return samples


def held_over_used(notebooks, seconds):
    """All users submit a cell at once, so some cell waits until the last one starts."""
    clients = [reconnect(notebook) for notebook in notebooks]
    cells = [client.execute_async(TIMED_WORK.format(seconds=seconds)) for client in clients]
    with ThreadPoolExecutor(len(notebooks)) as pool:
        results = list(pool.map(lambda client, cell: Result(client.collect(cell, 600)), clients, cells))
    periods = sorted(tuple(map(float, result.text.split())) for result in results)
    return (periods[-1][0] - periods[0][0]) / sum(end - start for start, end in periods[:-1])


def measure(lab, prefixes, seconds):
    with ThreadPoolExecutor(4) as pool:
        daemons = [lab.add_daemon(uid=uid, under=under) for uid, under in prefixes]
        notebooks = list(pool.map(lambda daemon: lab.notebook(daemon=daemon), daemons))
    grants, ratio = grant_milliseconds(notebooks), held_over_used(notebooks, seconds)
    peak_kib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{lab.broker.process.pid}/status").read_text())[1])
    users = lab.broker.json("usage")["rows"]
    assert lab.cuda.peak_processes() == 1 and len(users) == len({uid for uid, _ in prefixes})
    print(f"{len(notebooks)} daemons of {len(users)} uids; load average {os.getloadavg()[0]:.1f}")
    print("| Figure | Measured | Target |\n|---|---|---|")
    print(f"| Uncontended grant, median | {statistics.median(grants):.2f} ms | |")
    figures = ((f"Uncontended grant, p99 (n={len(grants)})", percentile(grants, 99), " ms", 2),
               ("Peak resident memory of the broker", peak_kib / 1024, " MiB", 20),
               (f"GPU time held / used, cells of {seconds:g} s", ratio, "", 1.05))
    for name, value, unit, target in figures:
        print(f"| {name} | {value:.2f}{unit} | <= {target}{unit}: {'met' if value <= target else 'missed'} |")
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
