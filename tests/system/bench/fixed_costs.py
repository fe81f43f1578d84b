"""CPU time of a new server's first answer, and of a trivial cell beside 10,000 variables."""

import argparse
import os
import statistics
import sys
import tempfile
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from daemon import REPO, Daemon, home_variables
from figures import format_machine
from jupyter_client import KernelManager
from jupyter_client.kernelspec import KernelSpec
from live_notebook import Notebook
from servers import cpu_ns, machine
from waiting import DEADLINE

PYTHON = REPO / "build/venv-ml/bin/python"  # with pandas and PyArrow
CELLS = 12  # per sample


class PlainKernel(KernelManager):
    kernel_spec = KernelSpec(argv=[str(PYTHON), "-m", "ipykernel_launcher", "-f", "{connection_file}"])


def first_answer_ms():
    with closing(Daemon(python=PYTHON)) as daemon:
        Notebook(daemon.start()).run("pass")
        return cpu_ns(daemon.processes()) / 1e6


def plain_first_answer_ms():
    with tempfile.TemporaryDirectory() as home:
        kernel = PlainKernel(transport="ipc", ip=f"{home}/kernel")
        kernel.start_kernel(env={**os.environ, **home_variables(home)})
        client = kernel.client()
        try:
            client.execute("pass", reply=True, timeout=DEADLINE)
            return cpu_ns([kernel.provisioner.pid]) / 1e6
        finally:
            client.stop_channels()
            kernel.shutdown_kernel(now=True)


def trivial_cell_ms(nb):
    pid = nb.pid()
    before = cpu_ns([pid])
    for i in range(CELLS):
        nb.run(f"x = {i}")
    return (cpu_ns([pid]) - before) / 1e6 / CELLS


def print_row(name, baseline_name, pairs):
    ours, baseline = map(statistics.median, zip(*pairs, strict=True))
    print(f"| {name} | {ours:.1f} ms | {baseline_name} | {baseline:.1f} ms | {ours / baseline:.2f} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    rounds, host = range(parser.parse_known_args()[0].rounds), machine()
    print(f"| Median (n={len(rounds)}) | CPU time | Baseline | Its CPU time | Ratio |\n|---|---|---|---|---|")
    print_row("First answer of a new server, all processes", "ipykernel",
              [(first_answer_ms(), plain_first_answer_ms()) for _ in rounds])
    with closing(Daemon(preload="", spares=0, env={"REITOS_ZYGOTE_WAIT": "1"})) as daemon:
        full, empty = Notebook(daemon.start(), "full.ipynb"), Notebook(daemon, "empty.ipynb")
        full.run("globals().update({f'v{i}': [i] for i in range(10_000)})")
        full.calm()
        print_row("Trivial cell with 10,000 variables, kernel", "Empty kernel",
                  [(trivial_cell_ms(full), trivial_cell_ms(empty)) for _ in rounds])
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
