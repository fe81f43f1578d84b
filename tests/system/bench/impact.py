"""The overhead of `reitos trace`, and the time of an impact query on a large trace.

Overhead is the median, over alternating pairs of runs, of traced to untraced time. The untraced C
programs are not instrumented. Writes build/bench-impact.json.
"""

import argparse
import json
import resource
import shutil
import statistics
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD
from figures import format_distribution, percentile
from tracing import DASK_PYTHON, PROGRAMS, Tracing, compile_c

DASK_TASKS = 200
C_REQUESTS = 20_000
PROCESSES, FUNCTIONS = 64, 1563
QUERIES = 500

# Each process calls its own functions, and passes a token around the ring after every hundred.
RING = f"""
    import os
    pipes = [os.pipe() for _ in range({PROCESSES})]
    os.write(pipes[0][1], b"x")
    for process in range({PROCESSES}):
        if os.fork() == 0:
            source = "".join(f"def f{{process}}_{{i}}(): pass\\n" for i in range({FUNCTIONS}))
            exec(compile(source, f"module{{process}}.py", "exec"))
            for i in range({FUNCTIONS}):
                globals()[f"f{{process}}_{{i}}"]()
                if i % 100 == 0:
                    os.write(pipes[(process + 1) % {PROCESSES}][1], os.read(pipes[process][0], 1))
            os._exit(0)
    assert not any(os.wait()[1] for _ in pipes)
"""
CALLS = 3_000_000
PYTHON_CALLS = f"""
    import time
    def empty(): pass
    def main():
        for _ in range({CALLS}):
            empty()
    start = time.process_time()
    main()
    print((time.process_time() - start) / {CALLS} * 1e9)
"""
C_CALLS = f"""
    #include <stdio.h>
    #include <time.h>
    __attribute__((noinline)) void empty(void) {{ __asm__ volatile(""); }}
    int main(void) {{
        clock_t start = clock();
        for (int i = 0; i < 10 * {CALLS}; i++) empty();
        printf("%f", (double)(clock() - start) / CLOCKS_PER_SEC / (10 * {CALLS}) * 1e9);
    }}
"""


def start(cli, traced, *command):
    prefix = [BUILD / "reitos", "trace", "--out", "trace", "--append", "--"] if traced else []
    return subprocess.Popen([*prefix, *map(str, command)], cwd=cli.work, env=cli.env, text=True,
                            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)


def finish(process):
    output = process.communicate(timeout=300)[0]
    assert process.returncode == 0, process.args
    return output


def run_dask(cli, traced):
    finish(start(cli, traced, DASK_PYTHON, PROGRAMS / "dask_job.py", DASK_TASKS))


def run_client_and_server(cli, traced):
    server = start(cli, traced, f"./server{traced:d}")
    finish(start(cli, traced, f"./client{traced:d}", server.stdout.readline().strip(), C_REQUESTS))
    finish(server)


def time_run(cli, run, traced):
    """Elapsed seconds, and CPU seconds of all processes."""
    shutil.rmtree(cli.work / "trace", ignore_errors=True)
    before = time.perf_counter(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    run(cli, traced)
    return time.perf_counter() - before[0], sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before[1]


def measure_overhead(cli, name, run, pairs):
    samples = [{traced: time_run(cli, run, traced) for traced in ((False, True), (True, False))[pair % 2]}
               for pair in range(pairs)]
    elapsed, cpu = ([100 * (pair[True][i] / pair[False][i] - 1) for pair in samples] for i in range(2))
    print(f"{name}: untraced {statistics.median(pair[False][0] for pair in samples):.2f} s; "
          f"overhead {statistics.median(elapsed):+.1f}% ("
          f"{pairs} pairs from {min(elapsed):+.1f}% to {max(elapsed):+.1f}%); "
          f"CPU time {statistics.median(cpu):+.1f}%")
    return statistics.median(elapsed)


def measure_calls(cli):
    """Nanoseconds for a call of an empty function, untraced and traced."""
    script, source = cli.write("calls.py", PYTHON_CALLS), cli.write("calls.c", C_CALLS)
    costs = {"Python": [], "C": []}
    for traced in False, True:
        for language, command in ("Python", [sys.executable, script]), (
                "C", [compile_c(source, cli.work / "calls", instrument=traced)]):
            costs[language].append(min(float(finish(start(cli, traced, *command))) for _ in range(3)))
    for language, (plain, recorded) in costs.items():
        print(f"Call of an empty {language} function: {plain:.1f} ns untraced, {recorded:.1f} ns traced")
    return costs


def measure_queries(cli):
    shutil.rmtree(cli.work / "trace", ignore_errors=True)
    cli.trace_python(RING, timeout=300)
    names = [f"f{i % PROCESSES}_{i * 37 % FUNCTIONS}" for i in range(QUERIES)]
    load, *rows = subprocess.check_output([BUILD / "tests/impact_query", cli.work / "trace", *names],
                                          text=True).splitlines()
    times, sizes = zip(*(map(float, row.split()) for row in rows), strict=True)
    begin = time.perf_counter()
    summary = cli("impact", "f0_0", "--trace", "trace", "--all").out.splitlines()[-1]
    command_ms = 1000 * (time.perf_counter() - begin)
    print(f"Query: {format_distribution(times, 'ms')}, p99 {percentile(times, 99):.2f} ms; "
          f"median result {statistics.median(sizes):.0f} functions")
    print(f"Loading the trace: {float(load):.1f} ms. The whole command, with its table: {command_ms:.0f} ms")
    print(f"  {summary}")
    return {"query_p99_ms": percentile(times, 99), "load_ms": float(load), "command_ms": command_ms}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pairs", type=int, default=7, help="pairs of Dask runs; C runs three times as many")
    pairs = parser.parse_args().pairs
    with closing(Tracing()) as cli:
        cli.env["OMP_NUM_THREADS"] = "1"
        for name in "server", "client":
            for traced in False, True:
                compile_c(PROGRAMS / f"{name}.c", cli.work / f"{name}{traced:d}", instrument=traced)
        finish(start(cli, False, DASK_PYTHON, PROGRAMS / "dask_job.py", 1))  # fills the page cache
        overheads = {"dask": measure_overhead(cli, "Dask job", run_dask, pairs),
                     "c": measure_overhead(cli, "C client and server", run_client_and_server, 3 * pairs)}
        results = {"overhead_percent": overheads, "call_ns": measure_calls(cli), **measure_queries(cli)}
    (BUILD / "bench-impact.json").write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
