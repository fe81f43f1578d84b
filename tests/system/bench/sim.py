"""`scripts/bench.sh sim`: a month of interactive training under each scheduling policy, and how fast that goes.

Writes build/bench-sim.json, build/bench-sim.md and build/bench-sim_speed.md. The trace
is not part of the repository; docs/tools/simulator.md says where it comes from."""

import argparse
import csv
import json
import random
import resource
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from figures import format_machine  # noqa: E402
from page import write_block  # noqa: E402
from servers import REPO, machine  # noqa: E402

HOSTS = range(44, 65, 4)
POLICIES = ["reserve", "cull:30m", "cull:60m", "batch-fcfs", "on-demand", "fair-share", "replicated", "las",
            "interactive", "guarantee", "oracle"]
# What preemption depends on: a policy, and the options that differ from the defaults.
VARIANTS = ["interactive --savepoints off", "interactive", "las --savepoints off", "las", "guarantee"]
DECIDING = ["on-demand", "fair-share", "las"]
PLACEMENTS = ["pack", "spread", "fgd"]
ROUNDS = 3
TRACES = REPO.parent / "shared/traces"


def sim(*args):
    return json.loads(subprocess.run([REPO / "build/reitos", "sim", *map(str, args), "-o", "json"], check=True,
                                     stdout=subprocess.PIPE).stdout)


def timed(*args):
    """One run, with the processor time of the whole command: other work on the machine does not count."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    row, = sim(*args)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return {**row, "cpu_s": after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime}


def median_run(*args):
    """The run with the median CPU time of ROUNDS."""
    return sorted((timed(*args) for _ in range(ROUNDS)), key=lambda r: r["cpu_s"])[ROUNDS // 2]


def filled(placement, seed=1):
    """The part of the GPUs that work when the openb nodes are asked for as many as they have: pods of the openb
    trace come one after the other, drawn by chance, and stay. The second figure: when 95 % are asked for."""
    nodes = TRACES / "openb_nodes.csv"
    with open(nodes) as f:
        gpus = sum(int(r["gpu"]) for r in csv.DictReader(f))
    with open(TRACES / "openb_pods.csv") as f:
        pods = [p for p in csv.DictReader(f) if p["num_gpu"] == "0" or p["gpu_milli"] != "0"]
    draw, asked, rows = random.Random(seed), 0, []
    while asked < gpus:
        p = draw.choice(pods)
        share = int(p["gpu_milli"]) if p["num_gpu"] != "0" else 1000
        rows.append((asked, f"{len(rows)},{len(rows) / 10},300000000,{p['num_gpu']},{share},"
                            f"{p['cpu_milli']},{p['memory_mib']}\n"))
        asked += int(p["num_gpu"]) * share / 1000
    with tempfile.TemporaryDirectory() as out:
        trace = Path(out, "fill.csv")
        trace.write_text("session,start_s,duration_s,gpus,gpu_milli,cpu_milli,memory_mib\n"
                         + "".join(text for _, text in rows))
        sim("--trace", trace, "--nodes", nodes, "--policy", "on-demand", "--placement", placement, "--out", out)
        with open(next(Path(out).glob("cells-*.csv"))) as f:
            works = [(asked, float(c["gpus"]))
                     for (asked, _), c in zip(rows, csv.DictReader(f), strict=True)
                     if float(c["began_s"]) < len(rows)]
    return {"placement": placement, "filled": sum(n for _, n in works) / gpus,
            "at_95": sum(n for asked, n in works if asked < .95 * gpus) / gpus}


def grid(title, rows, form):
    """A row for each policy, a column for each number of hosts."""
    cells = {(r["policy"], r["hosts"]): form(r) for r in rows}
    return ["", f"| {title} | " + " | ".join(f"{n} hosts" for n in HOSTS) + " |",
            "|---" * (len(HOSTS) + 1) + "|",
            *(f"| {p} | " + " | ".join(cells[p, n] for n in HOSTS) + " |" for p in POLICIES)]


def speeds(result):
    slowest, many = result["slowest"], result["many"]
    for what, run in ((f"the month under the slowest policy, {slowest['policy']}", slowest),
                      (f"{many['cells'] / 1e6:.2f} million cells on 640 hosts under las", many)):
        yield f"CPU time for {what} (median of {ROUNDS})", f"{run['cpu_s']:.2f} s"
    rate = min(r["events"] / r["cpu_s"] for r in (slowest, many))
    yield "Events per CPU-second, including input", f"{rate / 1e6:.1f} million"
    for r in result["decisions"]:
        yield f"Decision latency, p99: {r['policy']}", f"{r['decision_us']['p99']} µs"
    slow = max(result["decisions"], key=lambda r: r["cpu_s"] / r["events"])
    rate = slow["events"] / slow["cpu_s"]
    yield f"Decisions per CPU-second ({slow['policy']}, one run)", f"{rate / 1e6:.1f} million"


def table(result):
    rows = result["month"]
    lines = ["| Measurement | Result |", "|---|---|"]
    lines += [f"| {what} | {figure} |" for what, figure in speeds(result)]
    lines += grid("Short cells that start within 1 s", rows, lambda r: f"{100 * r['started_1s_short']:.2f}%")
    lines += grid("Slowdown of long cells", rows, lambda r: f"{100 * r['stretch_long']:.2f}%")
    lines += grid("GPU-hours allocated per GPU-hour used; state losses", rows,
                  lambda r: f"{r['gpu_hours_held'] / r['gpu_hours_used']:.2f}; {r['state_losses']}")
    lines += grid("Fairness across 344 users (Jain's index)", rows,
                  lambda r: f"{r['users']['jain']:.2f}")
    lines += grid("Mean wait of the lighter; heavier half of users", rows,
                  lambda r: f"{r['users']['light_delay_s']:.1f} s; {r['users']['heavy_delay_s']:.1f} s")
    return "\n".join([*lines, "", *placement_table(result)])


def run_month(trace):
    """Returns the results on 48 hosts, by policy and options. They do not depend on the machine."""
    names = list(dict.fromkeys([*VARIANTS, *POLICIES]))
    with ThreadPoolExecutor() as pool:
        rows = pool.map(lambda name: sim("--trace", trace, "--hosts", 48, "--policy", *name.split())[0], names)
        return dict(zip(names, rows, strict=True))


def month_summary(month):
    """The figures for the manual: one cluster size instead of the grids."""
    lines = ["| Policy | Short cells that start within 1 s | p99 wait | Slowdown of long cells "
             "| GPU-hours allocated per GPU-hour used | State losses | Fairness (Jain's index) "
             "| Mean wait of the lighter; heavier half of users |", "|---" * 8 + "|"]
    lines += [f"| `{r['policy']}` | {r['started_1s_short']:.2%} | {r['delay_s']['p99']:.1f} s "
              f"| {r['stretch_long']:.2%} "
              f"| {r['gpu_hours_held'] / r['gpu_hours_used']:.2f} | {r['state_losses']} "
              f"| {r['users']['jain']:.2f} "
              f"| {r['users']['light_delay_s']:.1f} s; {r['users']['heavy_delay_s']:.1f} s |"
              for r in map(month.get, POLICIES)]
    lines += ["", "![GPU-hours allocated per GPU-hour used](bench-policies.svg)", "",
              "| Policy and options | Mean wait | p95 | p99 | Slowdown of long cells | Preemptions "
              "| Through savepoints |", "|---" * 7 + "|"]
    for name in VARIANTS:
        r = month[name]
        waits = " | ".join(f"{r['delay_s'][key]:.1f} s" for key in ("mean", "p95", "p99"))
        lines.append(f"| `{name}` | {waits} | {r['stretch_long']:.2%} | {r['pauses']} | {r['suspensions']} |")
    return "\n".join(lines)


def speed_summary(result):
    decisions = ", ".join(f"{r['decision_us']['p99']} µs under `{r['policy']}`" for r in result["decisions"])
    return "\n".join([f"The p99 of decision latency is {decisions}.", "", *placement_table(result)])


def placement_table(result):
    lines = ["| Placement | GPUs allocated at 95% demand | At 100% demand |", "|---|---|---|"]
    lines += [f"| {r['placement']} | {100 * r['at_95']:.1f}% | {100 * r['filled']:.1f}% |"
              for r in result["placements"]]
    m = result["machine"]
    return [*lines, "", format_machine(m, m["command"])]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--trace", type=Path, default=TRACES / "idlt_adobe_june_15s.csv")
    parser.add_argument("--no-docs", action="store_true")
    parser.add_argument("--month-only", action="store_true", help="only the tables for 48 hosts")
    args, _ = parser.parse_known_args()
    if not args.trace.exists():
        sys.exit(f"bench: there is no trace {args.trace}; docs/tools/simulator.md says where it comes from")
    month = run_month(args.trace)
    print(month_summary(month), end="\n\n")
    if not args.no_docs:
        write_block("sim", month_summary(month))
    if args.month_only:
        return
    policies = [word for p in POLICIES for word in ("--policy", p)]
    result = {"machine": machine()}
    sweep = f"hosts={HOSTS[0]}..{HOSTS[-1]}:{HOSTS.step}"
    result["month"] = sim("--trace", args.trace, "--sweep", sweep, *policies)
    slowest = max(POLICIES, key=lambda policy: month[policy]["wall_s"])
    result["slowest"] = median_run("--trace", args.trace, "--hosts", 48, "--policy", slowest)
    result["many"] = median_run("--synthetic", "adobe-like:4500", "--hosts", 640, "--policy", "las")
    result["decisions"] = [timed("--synthetic", "adobe-like:10000", "--hosts", 1000, "--policy", p)
                           for p in DECIDING]
    result["placements"] = [filled(p) for p in PLACEMENTS]
    (REPO / "build/bench-sim.json").write_text(json.dumps(result, indent=1) + "\n")
    text = table(result)
    print(text)
    if not args.no_docs:
        write_block("sim_speed", speed_summary(result))


if __name__ == "__main__":
    main()
