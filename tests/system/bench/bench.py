"""`make bench`: REITOS and a stock Jupyter server side by side, in one run on one machine.

Correctness comes first: each server must give right answers before it is timed. Writes a table,
build/bench.json and build/bench-servers.md.
    bench.py [--quick] [--kernels N] [--no-docs]
"""
import argparse
import json
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from figures import format_increase, format_machine, percentile  # noqa: E402
from page import write_block  # noqa: E402
from servers import (MIB, BareZmq, JupyterServer, PlainKernel, Reitos, client, cpu_ns,  # noqa: E402
                     descriptors, machine, memory, pss)

REPO = Path(__file__).resolve().parents[3]
ANSWER = "print('x' * 10)\nsum(range(10))"


def check(server):
    """Right answers, or no figures."""
    api = client(server)
    kid = api.start_kernel(name="python3")
    channels = api.connect(kid)
    result = channels.execute(ANSWER)
    assert (result.status, result.text, result.value) == ("ok", "x" * 10 + "\n", "45")
    assert channels.execute("1 / 0").reply["ename"] == "ZeroDivisionError"
    big = channels.execute("print('y' * 3000000)")
    if server.name == "reitosd":
        assert len(big.text) == 3000001
    channels.close()
    api.stop_kernel(kid)


def settle(seconds=1.5):
    time.sleep(seconds)


def summary(samples, scale=1000.0):
    scaled = [s * scale for s in samples]
    return {"median": statistics.median(scaled), "p90": percentile(scaled, 90), "n": len(scaled)}


def start_times(server, n, pause):
    """POST of a kernel until the reply of its first cell."""
    api = client(server)
    samples = []
    for _ in range(n):
        begin = time.perf_counter()
        kid = api.start_kernel(name="python3")
        channels = api.connect(kid)
        assert channels.execute("pass").status == "ok"
        samples.append(time.perf_counter() - begin)
        channels.close()
        api.stop_kernel(kid)
        settle(pause)
    return summary(samples)


def time_each(function, n):
    samples = []
    for _ in range(n):
        begin = time.perf_counter()
        function()
        samples.append(time.perf_counter() - begin)
    return samples


def round_trips(ours, stock, n):
    """`pass` to reply and idle; rounds are interleaved so that all see the same machine."""
    api, other = client(ours), client(stock)
    kid, other_kid = api.start_kernel(name="python3"), other.start_kernel(name="python3")
    v1, legacy = api.connect(kid), api.connect(kid, v1=False)
    stock_v1 = other.connect(other_kid)
    plain = PlainKernel()
    bare_plain = BareZmq(plain.file)
    bare = BareZmq(f"{ours.data}/kernels/{kid}/connection.json")
    ways = {
        "bare ZMQ, plain ipykernel": lambda: bare_plain.execute("pass"),
        "bare ZMQ, the same kernel as REITOS": lambda: bare.execute("pass"),
        "REITOS v1": lambda: v1.execute("pass"),
        "REITOS legacy": lambda: legacy.execute("pass"),
        "jupyter-server v1": lambda: stock_v1.execute("pass"),
    }
    samples = {name: [] for name in ways}
    for way in ways.values():
        time_each(way, 10)
    rounds = 10
    for _ in range(rounds):
        for name, way in ways.items():
            # those that only listen must not fall behind
            samples[name] += time_each(way, max(1, n // rounds))
    for closing in (bare, bare_plain, plain, v1, legacy, stock_v1):
        closing.close()
    api.stop_kernel(kid)
    other.stop_kernel(other_kid)
    return {name: summary(s) for name, s in samples.items()}


def cpu_per_execute(server, n):
    api = client(server)
    kid = api.start_kernel(name="python3")
    channels = api.connect(kid)
    for _ in range(10):
        channels.execute("pass")
    pids = server.server_pids()
    before = cpu_ns(pids)
    for _ in range(n):
        channels.execute("pass")
    used = cpu_ns(pids) - before
    channels.close()
    api.stop_kernel(kid)
    return used / n / 1e6


def idle_memory(server, n):
    """The server's own PSS before and with n idle kernels; one kernel's memory."""
    api = client(server)
    warm = api.start_kernel(name="python3")  # so that whatever is started once is there
    api.connect(warm).execute("pass")
    settle()
    base, base_fds = pss(server.server_pids()), descriptors(server.server_pids())
    kids, pids = [], []
    for _ in range(n):
        kid = api.start_kernel(name="python3")
        channels = api.connect(kid)
        pids.append(int(channels.execute("import os; os.getpid()").value))
        channels.close()
        kids.append(kid)
    settle()
    kernels = [memory(p) for p in pids]
    out = {
        "kernels": n,
        "server MiB": base / MIB,
        "server MiB per kernel": (pss(server.server_pids()) - base) / n / MIB,
        "descriptors per kernel": (descriptors(server.server_pids()) - base_fds) / n,
        "kernel PSS MiB": statistics.median(k[0] for k in kernels) / MIB,
        "kernel private MiB": statistics.median(k[1] for k in kernels) / MIB,
    }
    for kid in [*kids, warm]:
        api.stop_kernel(kid)
    return out


def many(server, n, workers=8):
    """n kernels opened at once, each with its first answer; then all idle."""
    api = client(server)

    def one(i):
        mine = client(server)
        kid = mine.start_kernel(name="python3")
        channels = mine.connect(kid, timeout=240)
        result = channels.execute(f"{i} * 2", timeout=240)
        assert result.value == str(i * 2), result.messages
        return kid, channels

    begin = time.perf_counter()
    with ThreadPoolExecutor(workers) as pool:
        opened = list(pool.map(one, range(n)))
    seconds = time.perf_counter() - begin
    settle(3)
    pids = server.server_pids()
    out = {"kernels": n, "seconds": seconds, "server MiB": pss(pids) / MIB, "descriptors": descriptors(pids)}
    for i, (kid, channels) in enumerate(opened):
        assert channels.execute(f"{i} + 1").value == str(i + 1)
        channels.close()
    with ThreadPoolExecutor(workers) as pool:
        list(pool.map(lambda pair: client(server).stop_kernel(pair[0]), opened))
    assert api.api("GET", "api/kernels").json() == []
    return out


def measure(args):
    n_start, n_pass, n_memory = (4, 60, 3) if args.quick else (12, 400, 10)
    result = {"machine": machine(), "start ms": {}, "memory": {}, "server CPU ms per execute": {}}
    stock = JupyterServer().start()
    try:
        check(stock)
        with Running(spares=1) as ours:
            check(ours)
            settle(2)
            result["start ms"]["REITOS, spare"] = start_times(ours, n_start, 1.0)
            result["start ms"]["jupyter-server"] = start_times(stock, n_start, 0.2)
            result["pass ms"] = round_trips(ours, stock, n_pass)
            for server, label in ((ours, "REITOS"), (stock, "jupyter-server")):
                result["server CPU ms per execute"][label] = cpu_per_execute(server, n_pass)
        with Running(spares=0) as ours:
            check(ours)
            result["start ms"]["REITOS, zygote"] = start_times(ours, n_start, 0.2)
            result["memory"]["REITOS"] = idle_memory(ours, n_memory)
            result["memory"]["jupyter-server"] = idle_memory(stock, n_memory)
        with Running(zygote=False, spares=0) as ours:
            result["start ms"]["REITOS, plain start"] = start_times(ours, n_start, 0.2)
    finally:
        stock.close()
    with Running(spares=0, state=False) as ours:
        result["server CPU ms per execute"]["REITOS, messages alone"] = cpu_per_execute(ours, n_pass)
    with Running(spares=0) as ours:
        result["many"] = many(ours, args.kernels)
    return result


class Running:
    def __init__(self, **options):
        self.server = Reitos(env={"REITOS_ZYGOTE_WAIT": "1"}, **options)  # every sample is forked

    def __enter__(self):
        return self.server.start()

    def __exit__(self, *exc):
        self.server.close()


def latency_rows(r):
    """(label, summary, decimal places) of each latency."""
    start, trip = r["start ms"], r["pass ms"]
    stock, fork, spare = start["jupyter-server"], start["REITOS, zygote"], start["REITOS, spare"]
    bare, v1 = trip["bare ZMQ, the same kernel as REITOS"], trip["REITOS v1"]
    yield "Kernel start: REITOS, spare", spare, 0
    yield "Kernel start: REITOS, fork", fork, 0
    yield "Kernel start: REITOS, `--no-zygote`", start["REITOS, plain start"], 0
    yield "Kernel start: Jupyter Server", stock, 0
    yield "Round trip: REITOS, v1 framing", v1, 2
    yield "Round trip: REITOS, legacy framing", trip["REITOS legacy"], 2
    yield "Round trip: direct to the REITOS kernel", bare, 2
    yield "Round trip: direct to a plain ipykernel", trip["bare ZMQ, plain ipykernel"], 2
    yield "Round trip: Jupyter Server, v1 framing", trip["jupyter-server v1"], 2


def resource_rows(r):
    """(label, REITOS, Jupyter Server) of each CPU and memory figure."""
    cpu, cells = r["server CPU ms per execute"], r["pass ms"]["REITOS v1"]["n"]
    ours, theirs = r["memory"]["REITOS"], r["memory"]["jupyter-server"]
    yield (f"Server CPU time per cell (mean of {cells})", f"{cpu['REITOS']:.2f} ms",
           f"{cpu['jupyter-server']:.2f} ms")
    yield "The same with `--no-state`", f"{cpu['REITOS, messages alone']:.2f} ms", ""
    yield ("Server memory (PSS)", f"{ours['server MiB']:.1f} MiB",
           f"{theirs['server MiB']:.0f} MiB")
    each = [format_increase(m["server MiB per kernel"], "MiB") for m in (ours, theirs)]
    yield "Server memory per additional kernel", *each
    yield (f"Private memory of an idle kernel (median of {ours['kernels']})",
           f"{ours['kernel private MiB']:.0f} MiB", f"{theirs['kernel private MiB']:.0f} MiB")


def table(r):
    lines = []
    for title, plot in (("Kernel start", ["![Median kernel start](bench-kernel-start.svg)", ""]),
                        ("Round trip", [])):
        lines += [f"| {title} | Median | p90 | Samples |", "|---|---|---|---|"]
        for label, s, digits in latency_rows(r):
            if label.startswith(title):
                p90 = "" if s["p90"] is None else f"{s['p90']:.{digits}f} ms"
                lines.append(f"| {label.removeprefix(title + ': ')} | {s['median']:.{digits}f} ms | {p90} "
                             f"| {s['n']} |")
        lines += ["", *plot]
    lines += ["| Resource | REITOS | Jupyter Server |", "|---|---|---|"]
    for label, ours, theirs in resource_rows(r):
        lines.append(f"| {label} | {ours} | {theirs} |")
    opened = r["many"]
    lines += ["", f"Starting {opened['kernels']} kernels, eight at a time, takes "
              f"{opened['seconds']:.0f} s (one run). With all of them idle, the server uses "
              f"{opened['server MiB']:.0f} MiB.",
              "", format_machine(r["machine"], r["machine"]["command"])]
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--kernels", type=int, default=200)
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    result = measure(args)
    (REPO / "build/bench.json").write_text(json.dumps(result, indent=1) + "\n")
    text = table(result)
    print(text)
    if not (args.no_docs or args.quick):
        write_block("servers", text)


if __name__ == "__main__":
    main()
