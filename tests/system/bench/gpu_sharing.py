"""The gate's cost per CUDA call and the hand-over time between two kernels, on the test doubles."""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from gpu_lab import GpuLab

LAUNCH_LOOP = r"""
#include <dlfcn.h>
#include <stdio.h>
#include <time.h>
#define FIND(name) ((int (*)())dlsym(dlopen("libcuda.so.1", RTLD_NOW), name))
int main(void) {
    void *context;
    int (*launch)() = FIND("cuLaunchKernel"), calls = 5000000;
    if (FIND("cuInit")(0) || FIND("cuDevicePrimaryCtxRetain")(&context, 0) || FIND("cuCtxSetCurrent")(context))
        return 1;
    clock_t start = clock();
    for (int i = 0; i < calls; i++)
        if (launch(context, 1, 1, 1, 1, 1, 1, 0, NULL, NULL, NULL))
            return 1;
    printf("%f\n", 1e9 * (clock() - start) / CLOCKS_PER_SEC / calls);
}
"""


def launch_nanoseconds(lab, rounds):
    """Medians without and with the gate, from alternating runs."""
    program = lab.folder / "launch"
    subprocess.run(["cc", "-std=gnu11", "-O2", "-xc", "-", "-o", program],
                   input=LAUNCH_LOOP, text=True, check=True)
    pairs = [(float(subprocess.check_output([program], env=lab.cuda.environ())),
              float(lab.text("exec", "--", program))) for _ in range(rounds)]
    return map(statistics.median, zip(*pairs, strict=True))


def cell_milliseconds(lab, notebook):
    """The round trip of a cell that reads from the GPU, less the driver's checkpoint and restore copies."""
    copying, start = lab.cuda.copy_seconds(), time.perf_counter()
    assert notebook.text("print(x[-1].item())") == "1.0"
    elapsed = time.perf_counter() - start - (lab.cuda.copy_seconds() - copying)
    notebook.calm()
    return 1000 * elapsed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory() as folder:
        lab = GpuLab(Path(folder), torch=True)
        try:
            notebooks = [lab.notebook("import torch") for _ in range(2)]
            plain, gated = launch_nanoseconds(lab, rounds)
            for notebook in notebooks:
                notebook.run("x = torch.ones(20 << 20).cuda()")
                notebook.calm()
            pairs = [(cell_milliseconds(lab, n), cell_milliseconds(lab, n)) for n in notebooks * rounds]
            assert lab.cuda.restores() == len(pairs)
        finally:
            lab.daemon.close()
    switched, resident = map(statistics.median, zip(*pairs, strict=True))
    print("| Median | Baseline | Measured | Ratio | Added |\n|---|---|---|---|---|")
    for name, base, value, unit in (("Launch through the gate", plain, gated, "ns"),
                                    ("Cell with a hand-over", resident, switched, "ms")):
        added = f"{value - base:.1f} {unit}" if value > base else "below noise"
        print(f"| {name} | {base:.1f} {unit} | {value:.1f} {unit} | {value / base:.2f} | {added} |")


if __name__ == "__main__":
    main()
