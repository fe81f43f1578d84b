"""CPU time of a new server's first answer, of an empty script and of a trivial cell."""

import argparse
import os
import resource
import statistics
import subprocess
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


def command_ms(folder, *words):
    """Returns the CPU time of a command's own process, and of those that it waits for."""
    env = {**os.environ, **home_variables(folder), "REITOS_PYTHON": str(PYTHON)}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(words, cwd=folder, env=env, check=True, timeout=DEADLINE)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1e3


def compare_empty_script(rounds):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "empty.py").touch()
        protected = REPO / "build/reitos", "run", "empty.py", "--resume"
        command_ms(folder, *protected)  # creates the data folder
        print_row("Empty script under `reitos run --resume`", "Plain Python",
                  [(command_ms(folder, *protected), command_ms(folder, PYTHON, "empty.py")) for _ in rounds])


def compare_with_no_state(rounds):
    options = {"python": PYTHON, "preload": "", "spares": 0}
    with closing(Daemon(**options)) as saving, closing(Daemon(no_state=True, **options)) as plain:
        notebooks = [Notebook(daemon.start()) for daemon in (saving, plain)]
        for nb in notebooks:
            nb.run("import numpy, pandas\nx = 0")
        notebooks[0].calm()
        print_row("`x += 1` with NumPy and pandas imported, kernel", "`--no-state`",
                  [[trivial_cell_ms(nb, "x += 1") for nb in notebooks] for _ in rounds])


def trivial_cell_ms(nb, source="x = {i}"):
    pid = nb.pid()
    before = cpu_ns([pid])
    for i in range(CELLS):
        nb.run(source.format(i=i))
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
    compare_with_no_state(rounds)
    compare_empty_script(rounds)
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
