"""What a mirror adds to cell latency, and how soon a new machine answers with a large state.

Each daemon is one machine. The mirror is a local folder unless --folder names one on a network file system.
"""

import argparse
import os
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_distribution, format_machine
from jupyter_ws import Server
from live_notebook import Notebook
from servers import BareZmq, Daemon, PlainKernel, machine

TIMEOUT_S = 1800
CELLS = {"trivial": "x += 1", "changes 1 MiB": "a[:] = rng.random(a.size); x += 1"}
SETUP = "import numpy as np\nrng = np.random.default_rng(0)\na = rng.random(1 << 17)\nx = 0"
BLOCK_S = 2.5  # long enough to contain rounds of mirroring
THINK_S = 0.02


def flush(daemon):
    server = Server(daemon.url, daemon.token)
    deadline = time.monotonic() + TIMEOUT_S
    while (status := server.api("POST", "reitos/api/mirror/flush", {}).json()["mirror"]) and (
            status["state"] != "current"):
        assert status["state"] == "copying" and time.monotonic() < deadline, status


def run_block(nb, source):
    """Milliseconds per cell. The mirror then catches up, so that it does not slow the other daemon."""
    times, end = [], time.monotonic() + BLOCK_S
    while time.monotonic() < end:
        started = time.perf_counter()
        nb.run(source)
        times.append((time.perf_counter() - started) * 1000)
        time.sleep(THINK_S)
    nb.calm()
    flush(nb.d)
    return times


def measure_latency(folder, rounds):
    daemons = {"without": Daemon(spares=0), "with": Daemon(spares=0, mirror=folder / "latency")}
    try:
        notebooks = {name: Notebook(daemon.start()) for name, daemon in daemons.items()}
        for nb in notebooks.values():
            nb.run(SETUP)
        for label, source in CELLS.items():
            times = {name: [] for name in notebooks}
            for i in range(rounds):
                for name in sorted(notebooks, reverse=i % 2):
                    times[name] += run_block(notebooks[name], source)
            for name, samples in times.items():
                print(f"{label}, {name} a mirror: {format_distribution(samples, 'ms')}")
            for average in statistics.median, statistics.mean:
                ratio = average(times["with"]) / average(times["without"])
                print(f"{label}: ratio of the {average.__name__}s {ratio:.3f}")
    finally:
        for daemon in daemons.values():
            daemon.close()


def plain_start():
    started = time.perf_counter()
    kernel = PlainKernel()
    try:
        client = BareZmq(kernel.file)
        client.execute("1")
        seconds = time.perf_counter() - started
        client.close()
        return seconds
    finally:
        kernel.close()


def evict(folder):
    for path in folder.iterdir():
        descriptor = os.open(path, os.O_RDONLY)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        os.close(descriptor)


def first_answer(root, mirror, name="a.ipynb", source="print(small)"):
    """Seconds to start a daemon on an empty disk, and from opening the notebook to the cell's answer."""
    evict(mirror / "mirror")
    daemon = Daemon(root=str(root), mirror=mirror)
    try:
        started = time.perf_counter()
        server = Server(daemon.start().url, daemon.token)
        opened = time.perf_counter()
        result = server.connect(server.start_session(name)["kernel"]["id"]).execute(source)
        answered = time.perf_counter()
        assert result.text == "42\n", result.messages
        return opened - started, answered - opened
    finally:
        daemon.close()


def measure_start(folder, mib, rounds):
    root, mirror = folder / "root", folder / "start"
    daemon = Daemon(root=str(root), mirror=mirror)
    try:
        nb = Notebook(daemon.start())
        nb.run(f"import numpy as np, reitos\nsmall = 42\nrng = np.random.default_rng(0)\n"
               f"large = [rng.random({mib} << 15) for _ in range(4)]\nreitos.savepoint({TIMEOUT_S})",
               timeout=TIMEOUT_S)
        nb.calm()
        flush(daemon)
    finally:
        daemon.close()
    plain, empty, starts, answers = [], [], [], []
    for i in range(rounds):
        plain.append(plain_start())
        empty.append(first_answer(root, mirror, f"empty-{i}.ipynb", "print(42)")[1])
        start, answer = first_answer(root, mirror)
        starts.append(start)
        answers.append(answer)
    print(f"plain ipykernel, from launch to the first answer: {format_distribution(plain, 's')}")
    print(f"new machine, a notebook without state, to the first answer: {format_distribution(empty, 's')}")
    print(f"new machine with {mib} MiB, daemon start: {format_distribution(starts, 's')}")
    print(f"new machine with {mib} MiB, from opening to the first answer: {format_distribution(answers, 's')}")
    print(f"ratio {statistics.median(answers) / statistics.median(plain):.2f}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=4096, help="size of the state")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--only", choices=["latency", "start"])
    parser.add_argument("--folder", help="where to create the mirror")
    args = parser.parse_args()
    host = machine()
    folder = Path(tempfile.mkdtemp(prefix="reitos-bench-", dir=args.folder))
    try:
        if args.only != "start":
            measure_latency(folder, args.rounds)
        if args.only != "latency":
            measure_start(folder, args.mib, args.rounds)
    finally:
        shutil.rmtree(folder)
    print(format_machine(host, " ".join(["scripts/bench.sh mirror", *sys.argv[1:]])))


if __name__ == "__main__":
    main()
