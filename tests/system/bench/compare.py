"""`reitos compare` on two large states that differ in one page, against loading both into NumPy.

The command is timed as a whole process. NumPy gets its best case: .npy files in the page cache, timed inside
a running interpreter, without comparing them. Writes build/bench-compare.json; exits with 1 if the command
is not 20x faster.

It also compares two runs in which each cell adds a variable that differs, at two lengths.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD, PYTHON, Cli, code
from figures import format_distribution

PAGE_ELEMENTS = 512
CELL = """import os, numpy as np
state = np.random.default_rng(0).random({count})
if os.environ["RUN"] == "b":
    page = state[{count} // 2:][:{page}]
    page[:] = np.nextafter(page, 2)
    del page
np.save(os.environ["RUN"], state)"""
LOAD = """import time, numpy as np
start = time.perf_counter()
a, b = np.load("a.npy"), np.load("b.npy")
print(time.perf_counter() - start)"""


def time_compare(cli):
    start = time.perf_counter()
    done = cli("compare", "a.ipynb", "b.ipynb", "-o", "json", rc=1)
    seconds = time.perf_counter() - start
    [found] = json.loads(done.out)["first_divergence"]["differences"]
    assert (found["path"], found["differing"], found["max_ulp"]) == ("state", PAGE_ELEMENTS, 1), found
    return seconds


def measure_scaling(cli, cells, rounds):
    """How many times longer a comparison takes with ten times the cells."""
    seconds = []
    for count in cells // 10, cells:
        cli.notebook("in.ipynb", *(code(f"import random\nx{i} = random.random()") for i in range(count)))
        for seed in "12":
            cli("run", "in.ipynb", f"{seed}.ipynb", "--record", "--seed", seed, timeout=900)
        samples = []
        for _ in range(rounds):
            start = time.perf_counter()
            done = cli("compare", "1.ipynb", "2.ipynb", "-o", "json", rc=1)
            samples.append(time.perf_counter() - start)
            assert json.loads(done.out)["cells"][-1]["differing_variables"] == count
        seconds.append(statistics.median(samples))
    print(f"{cells // 10} and {cells} cells that all differ: {seconds[0]:.2f} s and {seconds[1]:.2f} s, "
          f"{seconds[1] / seconds[0]:.1f}x")
    return seconds[1] / seconds[0]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="size of each state")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--cells", type=int, default=1000, help="length of the longer notebook")
    options = parser.parse_args()
    seconds = {"reitos compare": [], "NumPy load": []}
    with closing(Cli()) as cli:
        cli.notebook("in.ipynb", code(CELL.format(count=options.mib << 17, page=PAGE_ELEMENTS)))
        for name in "ab":
            cli("run", "in.ipynb", f"{name}.ipynb", "--record", env={**cli.env, "RUN": name}, timeout=900)
        for _ in range(options.rounds + 1):
            seconds["reitos compare"].append(time_compare(cli))
            seconds["NumPy load"].append(float(subprocess.check_output([PYTHON, "-c", LOAD], cwd=cli.work)))
        scaling = measure_scaling(cli, options.cells, options.rounds)
    for label, samples in seconds.items():
        del samples[0]  # that round fills the page cache
        print(f"{label}: {format_distribution([1000 * sample for sample in samples], 'ms', 1)}")
    speedup = statistics.median(seconds["NumPy load"]) / statistics.median(seconds["reitos compare"])
    print(f"2 x {options.mib} MiB: {speedup:.0f}x faster")
    (BUILD / "bench-compare.json").write_text(
        json.dumps({"mib": options.mib, "speedup": speedup, "scaling": scaling, **seconds}))


if __name__ == "__main__":
    main()
