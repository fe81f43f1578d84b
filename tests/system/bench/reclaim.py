"""How much memory an idle kernel releases without exiting; figures for docs/reference/measurements.md.

    build/venv-test/bin/python tests/system/bench/reclaim.py [--mib MIB]

A kernel holds random NumPy arrays of several sizes, or PyTorch tensors, and is left idle.
"""
import argparse
import re
import time
from pathlib import Path

from figures import format_machine
from servers import MIB, Reitos, client, machine

REPO = Path(__file__).resolve().parents[3]
RECLAIM_AFTER = 2
# name: interpreter, imports, an array of `n` MiB
WORKLOADS = {
    "NumPy": ("venv", "import numpy as np; rng = np.random.default_rng(0)", "rng.random(n << 17)"),
    "PyTorch": ("venv-ml", "import torch; torch.rand(9).sum()", "torch.rand(n << 18)"),
}
READ = "print([float(a.sum()) for a in arrays], os.getpid())"


def resident(pid):
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10


def timed(channels, code):
    started = time.perf_counter()
    result = channels.execute(code, timeout=600)
    assert result.status == "ok", result.messages
    return result.text, time.perf_counter() - started


def wait_for_reclaim(log, count):
    deadline = time.monotonic() + 600
    while log.read_text().count("idle: moved") < count:
        assert time.monotonic() < deadline, log.read_text()
        time.sleep(0.05)


def measure(name, mib):
    """Prints a table row."""
    venv, imports, array = WORKLOADS[name]
    server = Reitos(python=REPO / "build" / venv / "bin/python", reclaim_after=RECLAIM_AFTER, spares=0)
    server.start()
    try:
        api = client(server)
        kernel = api.start_kernel(name="python3")
        channels, log = api.connect(kernel), Path(server.data, "kernels", kernel, "stderr.log")
        pid = int(timed(channels, f"{imports}\nimport os; print(os.getpid())")[0])
        sizes = [mib // 2, *[mib // 16] * 4, *[mib // 256] * 64]
        timed(channels, f"arrays = [{array} for n in {sizes}]")
        expected = timed(channels, READ)[0]
        before, count = resident(pid), log.read_text().count("idle: moved")
        wait_for_reclaim(log, count + 1)
        after = resident(pid)
        found, first_sum = timed(channels, READ)
        second_sum = timed(channels, READ)[1]
        assert found == expected, "the values or the PID have changed"
    finally:
        server.close()
    share = (before - after) / (sum(sizes) * MIB)
    print(f"| {name} | {before / MIB:,.0f} MiB | {after / MIB:,.0f} MiB | {share:.0%} "
          f"| kept | {first_sum:.2f} s | {second_sum:.2f} s |")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--mib", type=int, default=1024, help="a multiple of 256")
    mib, host = parser.parse_args().mib, machine()
    print("| Arrays | RSS before | RSS when idle | Released | PID | First sum | "
          "Second sum |\n" + "|---" * 7 + "|")
    for name in WORKLOADS:
        measure(name, mib)
    print(format_machine(host, "scripts/bench.sh reclaim"))


if __name__ == "__main__":
    main()
