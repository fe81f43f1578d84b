"""Peak memory for a 377 MiB pandas frame of strings and four cells that derive frames from it.

Compares default options with ipykernel, then kills the kernel and reads all restored data.
Writes build/bench-columns.json.
"""

import argparse
import json
import os
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "differential"))

from cuda_double import ML_PYTHON
from daemon import BUILD
from drivers import PlainKernel, ReitosKernel, ReitosServer
from figures import format_machine
from servers import machine

MIB = 1 << 20
SAMPLE_S = 0.01
# Built within Arrow, so that a list of Python strings does not raise the peak of both kernels.
CELLS = ["""import pandas as pd
df = pd.DataFrame({'text': pd.Series(range(642_000)).astype(str).str.zfill(10).str.repeat(60), 'n': 1})
print(df.memory_usage(deep=True).sum() >> 20)""",
         "renamed = df.rename(columns=str.upper)\nrenamed", "df.drop(columns='n')",
         "wider = df.assign(m=2)\nwider", "df.reset_index()"]
READ = "print([int(s.str.endswith('7').sum()) for s in (df.text, renamed.TEXT, _3.text, wider.text, _5.text)])"


def resident_and_snapshots(pid):
    """A save's copy lies in a memory file, which is no part of the resident size."""
    total = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # closed meanwhile
            if os.readlink(descriptor).startswith("/memfd:"):
                total += descriptor.stat().st_blocks * 512
    return total


def sample_peak(pid, done):
    peak = 0
    while not done.wait(SAMPLE_S):
        peak = max(peak, resident_and_snapshots(pid))
    return peak


def run_cells(kernel, settle):
    outputs = []
    for cell in *CELLS, READ:
        outputs.append(kernel.run(cell))
        assert not outputs[-1].error, outputs[-1].error
        settle()
    assert outputs[0].stdout == "377\n"
    return outputs


def measure():
    with tempfile.TemporaryDirectory() as folder, PlainKernel(folder, ML_PYTHON) as plain:
        expected = run_cells(plain, lambda: None)
        peaks = {"ipykernel": plain.peak_bytes()}
    with ReitosServer(ML_PYTHON) as server, ReitosKernel(server, "columns") as kernel:
        done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            sampled = pool.submit(sample_peak, kernel.pid, done)
            try:
                assert run_cells(kernel, kernel.settle) == expected
            finally:
                done.set()
        peaks["REITOS"] = kernel.peak_bytes()
        peaks["REITOS, with the snapshot of the first save"] = max(sampled.result(), peaks["REITOS"])
        kernel.kill()
        assert kernel.run(READ) == expected[-1]
        kernel.settle()
        peaks["REITOS after a crash"] = kernel.peak_bytes()
    return peaks


def main():
    argparse.ArgumentParser(description=__doc__.partition("\n\n")[0]).parse_known_args()
    host, peaks = machine(), measure()
    Path(BUILD, "bench-columns.json").write_text(json.dumps(peaks))
    print("| Kernel | Peak memory | Relative to ipykernel |\n|---|---|---|")
    for name, peak in peaks.items():
        print(f"| {name} | {peak / MIB:,.0f} MiB | {peak / peaks['ipykernel']:.2f} |")
    print(format_machine(host, "scripts/bench.sh columns"))


if __name__ == "__main__":
    main()
