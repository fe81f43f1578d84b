"""Latency under interference and of kernel control, each as a ratio to a baseline of the same run."""

import argparse
import contextlib
import socket
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from daemon import VENV, Daemon  # noqa: E402
from figures import format_distribution  # noqa: E402
from jupyter_ws import Server  # noqa: E402


def time_ms(action, *arguments, **options):
    start = time.perf_counter()
    action(*arguments, **options)
    return (time.perf_counter() - start) * 1000


def print_row(name, samples, baseline_name, baseline):
    ratio = statistics.median(samples) / statistics.median(baseline)
    print(f"| {name} | {format_distribution(samples, 'ms')} | {baseline_name} "
          f"| {format_distribution(baseline, 'ms')} | {ratio:.2f} |", flush=True)


def run_cell(client, code):
    assert client.execute(code).status == "ok"


def start_long_cell(client, code="import time; time.sleep(600)"):
    cell = client.execute_async(f"print('started', flush=True)\n{code}")
    while client.recv(60)["header"]["msg_type"] != "stream":
        pass
    return cell


def interrupt_cell(client, cell):
    client.server.api("POST", f"api/kernels/{client.kid}/interrupt", expect=204)
    client.collect(cell)


def measure_life_cycle(daemon):
    """Return the milliseconds of each step in the life of one kernel."""
    server = Server(daemon.url, daemon.token)
    start = time.perf_counter()
    client = server.connect(server.start_kernel())
    run_cell(client, "1")
    steps = {"Start a kernel and run a cell": (time.perf_counter() - start) * 1000}
    run_cell(client, "import numpy as np; a = np.random.rand(1200, 1200); (a @ a).sum()")
    steps["Multiply matrices"] = float(client.execute(
        "import timeit; 1000 * min(timeit.repeat(lambda: a @ a, number=1, repeat=5))").value)
    steps["Interrupt a cell"] = time_ms(interrupt_cell, client, start_long_cell(client))
    start_long_cell(client)
    steps["Restart a busy kernel"] = time_ms(server.api, "POST",
                                             f"api/kernels/{client.kid}/restart", expect=200)
    run_cell(client, "1")
    steps["Stop a kernel"] = time_ms(server.stop_kernel, client.kid)
    client.drop()
    return steps


def report_interference(daemon, count):
    server = Server(daemon.url, daemon.token)
    client, noisy = (server.connect(server.start_kernel()) for _ in range(2))
    for kernel in client, noisy:
        run_cell(kernel, "1")

    def time_requests():
        return [time_ms(server.api, "GET", "api/status", expect=200) for _ in range(count)]

    def time_cells():
        return [time_ms(run_cell, client, "print(1)") for _ in range(count)]

    requests, cells = time_requests(), time_cells()
    with contextlib.ExitStack() as stalled:
        for _ in range(200):
            stalled.enter_context(socket.create_connection(("127.0.0.1", daemon.port))).sendall(b"GET /api")
        print_row("Request beside 200 stalled clients", time_requests(), "Idle server", requests)
    start_long_cell(noisy, "while True: display('x' * 1000)")
    print_row("Cell beside a kernel that floods output", time_cells(), "Idle server", cells)
    server.stop_kernel(noisy.kid)
    terminals = (server.api("POST", "api/terminals").json()["name"] for _ in range(count // 10))
    closes = [time_ms(server.api, "DELETE", f"api/terminals/{name}", expect=204) for name in terminals]
    print_row("Close a terminal", closes, "Status request", requests)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    rounds = parser.parse_args().rounds
    print("| Operation | Time | Baseline | Baseline time | Ratio |\n|---|---|---|---|---|")
    with contextlib.ExitStack() as daemons:
        options = dict(python=VENV / "bin/python", env={"REITOS_ZYGOTE_WAIT": "1"})
        forking, plain = (
            daemons.enter_context(contextlib.closing(Daemon(zygote=zygote, **options))).start()
            for zygote in (True, False))
        # The first round warms up the zygote and the page cache.
        pairs = [(measure_life_cycle(forking), measure_life_cycle(plain)) for _ in range(rounds + 1)][1:]
        for step in pairs[0][0]:
            print_row(step, [a[step] for a, _ in pairs], "`--no-zygote`", [b[step] for _, b in pairs])
        report_interference(forking, 10 * rounds)


if __name__ == "__main__":
    main()
