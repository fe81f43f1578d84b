"""Fifty notebooks on three nodes with simulated devices replay an hour of recorded training in two minutes,
while one node is killed and another one drained.

    scripts/bench.sh crowd [--seconds N] [--no-docs]

The cells are real, and so are the kernels and their states; what runs in a cell is a sleep. All pages are
at the first node, which stays. Writes build/bench-crowd.json and build/bench-crowd.md.
"""

import argparse
import contextlib
import csv
import json
import random
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TESTS / "system/bench"), str(TESTS / "lib")]

import websocket  # noqa: E402
from figures import format_machine  # noqa: E402
from page import write_block  # noqa: E402
from servers import REPO, machine  # noqa: E402

from cluster import Cluster  # noqa: E402
from cluster_api import api  # noqa: E402
from live_notebook import Notebook  # noqa: E402

NOTEBOOKS, DEVICES, HOUR, SEED = 50, 64, 60, 1
CELL = "{need}import time; n += 1; time.sleep({seconds:.2f}); print(n)"


def work(seconds):
    """[(start, duration, devices)] for each notebook: one session's hour. The trace tells whole minutes; when
    in a minute a cell was sent is drawn. Needs are halved, so that what a lost node leaves is enough."""
    hours, draw, scale = defaultdict(list), random.Random(SEED), seconds / HOUR
    with open(REPO / "tests/lib/data/adobe_june_day.csv") as f:
        for row in csv.DictReader(f):
            session, _, start, duration, gpus = map(int, row.values())
            runs = min(duration, HOUR - start % HOUR)
            hours[session, start // HOUR].append(((start % HOUR + draw.random()) * scale, runs * scale,
                                                  (gpus + 1) // 2))
    return draw.sample(sorted(hours.values()), NOTEBOOKS)


class Book:
    """Counts in `n` what it has run: a version that was lost would count less."""

    def __init__(self, cluster, i):
        self.nb = Notebook(cluster.nodes[0], f"crowd{i}.ipynb")
        self.nb.run("n = 0")
        self.nb.calm()
        self.n, self.delays, self.cut, self.queued, self.losses = 0, [], 0, 0, []

    def cell(self, seconds, devices):
        at, sent = time.monotonic(), time.time()
        r = self.nb.c.execute(CELL.format(need=f"%%reitos gpu={devices}\n", seconds=seconds), timeout=300)
        begun = r.of("execute_input")
        began = begun and datetime.fromisoformat(begun[0]["header"]["date"].replace("Z", "+00:00")).timestamp()
        self.delays.append((at, began - sent if begun else None))
        self.queued += any(m["content"].get("transient", {}).get("display_id", "").startswith("reitos-queue-")
                           for m in r.of("display_data"))
        if r.status != "ok":  # its node was lost while it ran
            self.cut += 1
            self.check(r)
            return
        n = int(r.text)
        if n <= self.n:
            self.losses.append((self.n, n))
        self.n = n

    def check(self, r):
        """After a cell that has failed: what earlier ones have left is there, or is lost."""
        said = self.nb.c.execute("print(n)", timeout=300)
        if said.status != "ok" or int(said.text) < self.n:
            self.losses.append((self.n, said.text, str(r.messages)[-500:]))

    def listen(self, until):
        """Reads between cells, as a browser does, and so confirms the output."""
        while (left := until - time.monotonic()) > 0:
            self.nb.c.ws.settimeout(left)
            with contextlib.suppress(websocket.WebSocketTimeoutException):
                self.nb.c.ws.recv_data_frame(control_frame=True)  # returns after a ping, too
        self.nb.c.ws.settimeout(60)

    def run(self, cells, begin):
        for start, seconds, devices in cells:
            self.listen(begin + start)
            self.cell(seconds, devices)


def faults(cluster, seconds, begin):
    """One node is gone for a fifth of the time, another one empty for another."""
    page, lost, _ = cluster.nodes

    def at(part):
        time.sleep(max(0, begin + part * seconds - time.monotonic()))

    at(.2)
    lost.lose()
    at(.4)
    lost.start()
    at(.6)
    api(page, "POST", "reitos/api/nodes/n2/drain", {"on": True})
    at(.8)
    api(page, "POST", "reitos/api/nodes/n2/drain", {"on": False})


def measure(seconds):
    cluster = Cluster(3, members=3, simulated_devices=DEVICES, heartbeat_timeout=None)
    cells = work(seconds)
    try:
        cluster.start()
        with ThreadPoolExecutor(4) as pool:
            books = list(pool.map(lambda i: Book(cluster, i), range(NOTEBOOKS)))
        time.sleep(3)  # copies settle
        begin = time.monotonic()
        trouble = threading.Thread(target=faults, args=(cluster, seconds, begin))
        trouble.start()
        with ThreadPoolExecutor(NOTEBOOKS) as pool:
            list(pool.map(lambda b, c: b.run(c, begin), books, cells))
        trouble.join()
        took = time.monotonic() - begin
    finally:
        for d in cluster.nodes:
            d.lose()  # fifty kernels take long to end well on a busy machine, and nobody measures that
        cluster.close()
    delays = [d for b in books for _, d in b.delays]
    return {"cells": len(delays), "began_1s": sum(d is not None and d <= 1 for d in delays),
            "never_began": delays.count(None), "worst_s": max(d for d in delays if d is not None),
            "late": sorted((at - begin, d) for b in books for at, d in b.delays if d and d > 1),
            "queued": sum(b.queued for b in books), "cut_short": sum(b.cut for b in books),
            "losses": [x for b in books for x in b.losses],
            "device_s": sum(s * n for c in cells for _, s, n in c), "wall_s": took}


def table(result):
    r, m = result["run"], result["machine"]
    part = r["began_1s"] / r["cells"]
    figure = f"{100 * part:.1f}% of {r['cells']}; {len(r['losses'])}"
    return f"""\
| Measurement | Result |
|---|---|
| Cells that start within 1 s; state losses | {figure} |
| Cells queued for more than 0.3 s | {r["queued"]} |
| Longest start delay | {r["worst_s"]:.1f} s |
| Running cells lost with the killed node | {r["cut_short"]} |
| Mean devices in use, of {3 * DEVICES} | {r["device_s"] / r["wall_s"]:.0f} |

One run of {r["wall_s"]:.0f} s. {format_machine(m, m["command"])}"""


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    result = {"machine": machine(), "run": measure(args.seconds)}
    (REPO / "build/bench-crowd.json").write_text(json.dumps(result, indent=1) + "\n")
    text = table(result)
    print(text)
    if not args.no_docs:
        write_block("crowd", text)


if __name__ == "__main__":
    main()
