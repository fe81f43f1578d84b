"""How soon the next cell runs after `rows[0]` on a million records, beside ipykernel.

The delay is the round trip of an empty cell, sent at once or after a pause in which the save has started.
Writes build/bench-large-collection.json.
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "differential"))

from daemon import BUILD
from drivers import PlainKernel, ReitosKernel, ReitosServer

PAUSES_S = 0, 0.35, 0.6
RECORDS = """
import dataclasses, datetime
@dataclasses.dataclass
class Row:
    n: int
    at: datetime.datetime
rows = [Row(i, datetime.datetime.fromtimestamp(i)) for i in range(1_000_000)]
"""


def delay_ms(kernel, pause):
    assert kernel.run("rows[0]").text().startswith("Row(n=0")
    time.sleep(pause)
    started = time.perf_counter()
    kernel.run("pass")
    return 1000 * (time.perf_counter() - started)


def measure(kernel, settle, rounds):
    assert not kernel.run(RECORDS).error
    settle()
    figures = {}
    for pause in PAUSES_S:
        delays = [delay_ms(kernel, pause) for _ in range(rounds)]
        figures[f"Delay after {pause} s (ms)"] = statistics.median(delays)
    settle()
    status = Path(f"/proc/{kernel.pid}/status").read_text()
    figures["Memory afterwards (MiB)"] = int(status.partition("VmRSS:")[2].split()[0]) / 2**10
    figures["Peak memory (MiB)"] = kernel.peak_bytes() / 2**20
    return figures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    args, _ = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as folder, PlainKernel(folder) as kernel:
        peer = measure(kernel, lambda: None, args.rounds)
    with ReitosServer() as server, ReitosKernel(server, "records") as kernel:
        ours = measure(kernel, lambda: kernel.settle(compared=False), args.rounds)
        kernel.kill()
        assert kernel.run("print(rows[-1].n, Out[2] is rows[0])").stdout == "999999 True\n"
    print("| | ipykernel | REITOS | Ratio |\n|---|---|---|---|")
    for name, value in ours.items():
        print(f"| {name} | {peer[name]:.0f} | {value:.0f} | {value / peer[name]:.2f}x |")
    results = {"ipykernel": peer, "reitos": ours}
    (BUILD / "bench-large-collection.json").write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
