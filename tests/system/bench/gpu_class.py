"""A class of 30 on two 16 GiB GPUs of the test doubles: sharing by memory, exclusive turns, and no scheduler.

The variants run at the same time, each on a machine of its own, and replay the same synthetic students. A
student waits for each cell, thinks, and runs the next. Cells use ctypes instead of PyTorch, to save CPU time.
"""

import argparse
import contextlib
import math
import random
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from websocket import WebSocketTimeoutException

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from gpu_lab import GpuLab

LAUNCH_MS = 25
MACHINE = {"memory_mib": 16 << 10, "context_mib": 300, "handover_ms_per_gib": 450, "launch_ms": LAUNCH_MS,
           "time_slicing": True}
# Students, and the range of their models in MiB: small networks, fine-tuned models, and small language models.
MODELS = ((22, 100, 500), (6, 1000, 2500), (2, 6000, 6000))
ARRIVAL_S = 60
THINK_MEDIAN_S, THINK_SIGMA = 20, 0.9  # log-normal, with a mean of 30 s
LONG_SHARE, LONG_S, SHORT_S = 0.05, (10, 40), (0.05, 0.5)  # GPU time; together about 70% of both GPUs
HOST_MIB = 10 << 10  # the helper checks for host memory, although the doubles use none
# The fixed costs of a hand-over, from published measurements.
FAST, SLOW = {"checkpoint_ms": 260, "restore_ms": 260}, {"checkpoint_ms": 700, "restore_ms": 500}
VARIANTS = {"Sharing by memory, 0.26 s each way": {"shared": True, "knobs": MACHINE | FAST},
            "Sharing by memory, 0.7 s out and 0.5 s in": {"shared": True, "knobs": MACHINE | SLOW},
            "Exclusive turns, 0.26 s each way": {"shared": False, "knobs": MACHINE | FAST},
            "Unmanaged time-slicing": {"lend_gpus": False, "knobs": MACHINE}}
CELL = """if 'model' not in globals(): model = cu.put(b'mine', {mib})
assert cu.get(model) == 'mine'
open({started!r}, 'w').write(str(time.time()))
for _ in range({launches}):
    cu.call('cuLaunchKernel', None, 1, 1, 1, 1, 1, 1, 0, None, None, None); cu.call('cuCtxSynchronize')"""


@dataclass
class Cell:
    short: bool
    wait_s: float  # until its data was usable, or the run ended
    outcome: str  # "finished", "out of memory" or "unfinished"


def model_sizes(seed):
    rng = random.Random(seed)
    sizes = [rng.randint(low, high) for count, low, high in MODELS for _ in range(count)]
    rng.shuffle(sizes)
    return sizes


def messages_until(notebook, deadline):
    """Reading also answers the server's pings. Each restarts the socket's timeout, which is therefore short."""
    while (left := deadline - time.time()) > 0:
        with contextlib.suppress(WebSocketTimeoutException):
            yield notebook.c.recv(min(left, 5))


def run_cell(notebook, code, deadline):
    request = notebook.c.execute_async(code)
    for message in messages_until(notebook, deadline):
        if message["header"]["msg_type"] == "execute_reply" and message["parent_header"]["msg_id"] == request:
            if message["content"]["status"] == "ok":
                return "finished"
            assert message["content"]["evalue"].endswith("CUDA error 2"), message["content"]
            return "out of memory"
    return "unfinished"


def replay_student(notebook, mib, seed, start, deadline):
    """The first cell is short, and loads the model. After an out-of-memory error the next cell tries again."""
    rng, cells, started = random.Random(seed), [], Path(notebook.d.home, f"{notebook.name}.started")
    due = start + rng.uniform(0, ARRIVAL_S)
    while due < deadline - 1:
        short = rng.random() >= LONG_SHARE or not cells
        launches = round(rng.uniform(*(SHORT_S if short else LONG_S)) * 1000 / LAUNCH_MS)
        started.write_text("")
        for _ in messages_until(notebook, due):
            pass
        submitted = time.time()
        outcome = run_cell(notebook, CELL.format(mib=mib, started=str(started), launches=launches), deadline)
        cells.append(Cell(short, float(started.read_text() or time.time()) - submitted, outcome))
        due = time.time() + rng.lognormvariate(math.log(THINK_MEDIAN_S), THINK_SIGMA)
    return cells


def open_notebooks(lab, count, managed):
    """Without a scheduler, the students are assigned to the GPUs in turn."""
    return [lab.notebook(*([] if managed else [f"os.environ['CUDA_VISIBLE_DEVICES'] = '{number % 2}'"]))
            for number in range(count)]


def summarize(cells, checkpoints):
    """Every model fits a GPU by itself, so every out-of-memory error is caused by others."""
    short = [cell for cell in cells if cell.short]
    waits = [cell.wait_s for cell in short if cell.outcome != "out of memory"]
    return {"short": len(short), "prompt": sum(wait <= 1 for wait in waits) / len(short),
            "median": statistics.median(waits), "worst": max(waits),
            "long": sum(not cell.short and cell.outcome == "finished" for cell in cells),
            "errors": sum(cell.outcome == "out of memory" for cell in cells), "checkpoints": checkpoints}


def print_report(results):
    print("| Variant | Short cells | Started within 1 s | Median wait | Longest wait | Long cells finished | "
          "Foreign out-of-memory errors | Checkpoints |\n|---|---|---|---|---|---|---|---|")
    for name, r in results.items():
        print(f"| {name} | {r['short']} | {r['prompt']:.1%} | {r['median']:.2f} s | {r['worst']:.1f} s | "
              f"{r['long']} | {r['errors']} | {r['checkpoints']} |")


def available_mib():
    rows = map(str.split, Path("/proc/meminfo").read_text().splitlines())
    return next(int(row[1]) for row in rows if row[0] == "MemAvailable:") >> 10


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=360)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    sizes = model_sizes(args.seed)
    with contextlib.ExitStack() as stack:
        labs, notebooks = {}, {}
        for name, options in VARIANTS.items():
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            labs[name] = GpuLab(folder, gpus=2, **options)
            stack.callback(labs[name].close)
            notebooks[name] = open_notebooks(labs[name], len(sizes), options.get("lend_gpus", True))
        if available_mib() < HOST_MIB:
            sys.exit(f"this benchmark needs {HOST_MIB >> 10} GiB of available memory")
        start = time.time()
        with ThreadPoolExecutor(len(labs) * len(sizes)) as pool:
            students = {name: [pool.submit(replay_student, notebook, sizes[number], f"{args.seed} {number}",
                                           start, start + args.seconds)
                               for number, notebook in enumerate(notebooks[name])] for name in labs}
        results = {name: summarize([cell for student in students[name] for cell in student.result()],
                                   lab.cuda.checkpoints()) for name, lab in labs.items()}
    demand = sum(sizes) + len(sizes) * MACHINE["context_mib"]
    print(f"{len(sizes)} students for {args.seconds} s; models and contexts total {demand / 1024:.1f} GiB\n")
    print_report(results)


if __name__ == "__main__":
    main()
