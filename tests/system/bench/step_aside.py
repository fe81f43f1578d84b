"""Students and two long trainings share two GPUs of the test doubles.

A variation is `lab` (eight PyTorch students, 24 GiB) or `class` (30 students, 256 MiB), with these endings:
`-pause` if the driver can pause processes, `-old` for the baseline's build, and `-unmanaged` for time-slicing
without a scheduler. The simulator replays the cells of each variation that runs this build's scheduler.
"""

import argparse
import contextlib
import csv
import dataclasses
import itertools
import json
import math
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from daemon import BUILD
from figures import format_machine
from page import write_block
from servers import REPO, machine
from step_aside_room import COPY_MS_PER_GIB, DRIVER_MS_PER_GIB, GPUS, Room, draw_cells, make_class, make_lab

VARIATIONS = ("lab", "lab-pause", "lab-unmanaged", "class", "class-unmanaged",
              "lab-old", "lab-pause-old", "class-old")
OUTPUT = REPO / "build/bench-step-aside"


def describe(variation, baseline):
    """Returns the variation's name in the report."""
    place, *endings = variation.split("-")
    words = {"pause": "with the driver's pause", "unmanaged": "unmanaged time-slicing", "old": baseline,
             "simulated": "simulated"}
    return ", ".join([{"lab": "Lab", "class": "Class of 30"}[place], *(words[ending] for ending in endings)])


def choose_workload(variation, args):
    workload = make_lab(args.scale) if variation.startswith("lab") else make_class()
    return dataclasses.replace(workload, seconds=args.seconds or workload.seconds,
                               head_s=args.head or workload.head_s)


def find_p95(waits):
    """Returns the nearest rank, also for the few cells of a short class. The report shows their number."""
    return sorted(waits)[math.ceil(len(waits) * 0.95) - 1] if waits else None


def summarize(room):
    """A cell that still waits at the end counts with its wait so far. One that fails has no wait."""
    waits = [outcome.wait_s for outcome in room.outcomes if outcome.status != "out of memory"]
    statuses = [outcome.status for outcome in room.outcomes]
    processes = {(outcome.cell.student, outcome.pid) for outcome in room.outcomes if outcome.pid}
    return {"cells": len(statuses), "finished": statuses.count("finished"),
            "errors": statuses.count("out of memory"),
            "median": statistics.median(waits) if waits else None, "p95": find_p95(waits),
            "losses": sorted(room.measure_loss(steps) for steps in room.steps),
            "restarts": len(processes) - len({student for student, _ in processes})}


def write_trace(room):
    """Returns the room's cells as a trace. Each notebook stays open until the trainings have ended."""
    workload = room.workload
    seconds = workload.head_s + workload.seconds
    rows = [f"training{i},0,{seconds},1,{mib + workload.context_mib},1,"
            for i, mib in enumerate(room.training_mib)]
    preemption = "" if workload.students_offload else "never"
    rows += [f"{c.student},{c.due_s:.3f},{c.seconds:.3f},1,{c.mib + workload.context_mib},1,{preemption}"
             for c in sorted(outcome.cell for outcome in room.outcomes)]
    rows += [f"{student},{10 * seconds},0,0,0,1,never" for student in range(workload.students)]
    return "\n".join(["session,start_s,duration_s,gpus,gpu_memory_mib,state_mib,preemption", *rows])


def read_events(room, text):
    """Yields the time and the kernel of each line in the shim's log that has this text."""
    log = Path(room.daemon.data, "run/shim.log").read_text()
    for stamp, kernel in re.findall(rf"^(\S+) .*{text} kernel=(\S+)", log, re.MULTILINE):
        yield datetime.fromisoformat(stamp).timestamp(), kernel


def measure_median_ms(starts, ends):
    """Returns the median time from a kernel's latest start to each of its ends, or None without any."""
    starts, spans = list(starts), []
    for ended, kernel in ends:
        earlier = [started for started, other in starts if other == kernel and started < ended]
        if earlier:
            spans.append(ended - max(earlier))
    return round(1000 * statistics.median(spans)) if spans else None


def measure_process_costs(room):
    """Returns the simulator's costs of a student's exit and restart, as far as the room has had any."""
    exits = list(read_events(room, "kernel sleeps"))
    dues = [(room.start + cell.due_s, room.students[cell.student].kid) for cell, *_ in room.outcomes]
    costs = {"release": measure_median_ms(read_events(room, "asked to leave its GPU"), exits),
             "restore": measure_median_ms(exits + dues, read_events(room, "kernel ready"))}
    return {name: ms for name, ms in costs.items() if ms is not None}


def simulate(variation, room):
    """Replays the room's cells with the doubles' copy times, and the room's own exits and restarts."""
    workload = room.workload
    costs = {"offload": COPY_MS_PER_GIB * workload.scale, "handover": DRIVER_MS_PER_GIB * workload.scale,
             **measure_process_costs(room)}
    print(f"{variation}: the simulator's costs in ms are {costs}", file=sys.stderr)
    with tempfile.TemporaryDirectory() as out:
        subprocess.run([BUILD / "reitos", "sim", "--trace", "-", "--hosts", "1", "--gpus", str(GPUS),
                        "--gpu-memory", f"{workload.gpu_mib}M", "--context-size", f"{workload.context_mib}M",
                        "--checkpoints", "single" if "-pause" in variation else "off", "--savepoints", "off",
                        "--policy", "interactive", "--out", out,
                        *(f"--cost={name}={ms}ms" for name, ms in costs.items())],
                       input=write_trace(room), text=True, check=True, stdout=subprocess.DEVNULL)
        results = list(csv.DictReader(Path(out, "cells-interactive-1.csv").read_text().splitlines()))
    cells = sorted(outcome.cell for outcome in room.outcomes)
    waits = [float(row["began_s"]) - cell.due_s
             for cell, row in zip(cells, results[GPUS:-workload.students], strict=True)]
    lost = [float(row["ended_s"]) - workload.head_s - workload.seconds for row in results[:GPUS]]
    return {"cells": len(waits), "finished": len(waits), "errors": 0, "median": statistics.median(waits),
            "p95": find_p95(waits), "losses": sorted(seconds / workload.seconds for seconds in lost),
            "restarts": "-"}


def keep_evidence(variation, room):
    """Keeps the shim's log, and the time of each cell and step, for profiling."""
    shutil.copy(Path(room.daemon.data, "run/shim.log"), OUTPUT / f"{variation}.log")
    cells = [{**outcome.cell._asdict(), "status": outcome.status, "wait_s": outcome.wait_s, "pid": outcome.pid}
             for outcome in sorted(room.outcomes)]
    record = {"start": room.start, "trainers": [notebook.kid for notebook in room.trainers],
              "students": [notebook.kid for notebook in room.students], "cells": cells, "steps": room.steps,
              "training_mib": room.training_mib}
    (OUTPUT / f"{variation}.json").write_text(json.dumps(record, indent=1) + "\n")


def read_cpu_ticks():
    """Returns the machine's idle and total CPU time."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def run_together(variations, args):
    """Returns the row of each variation. All kernels import first, and then all classes run at once."""
    with contextlib.ExitStack() as stack:
        rooms = {}
        for variation in variations:
            build = Path(args.baseline[1]).resolve() if "-old" in variation else BUILD
            rooms[variation] = Room(stack, choose_workload(variation, args), build,
                                    can_pause="-pause" in variation, is_managed="-unmanaged" not in variation)
            started = time.monotonic()
            rooms[variation].prepare()
            print(f"{variation}: prepared in {time.monotonic() - started:.0f} s", file=sys.stderr)
        idle_before, total_before = read_cpu_ticks()
        with ThreadPoolExecutor(len(rooms)) as pool:
            list(pool.map(lambda room: room.run(draw_cells(room.workload, args.seed)), rooms.values()))
        idle, total = read_cpu_ticks()
        load = {"together": len(rooms), "busy": 1 - (idle - idle_before) / (total - total_before),
                "load": os.getloadavg()[1]}
        rows = {}
        for variation, room in rooms.items():
            keep_evidence(variation, room)
            rows[variation] = summarize(room) | load
            print(f"{variation}: {rows[variation]}", file=sys.stderr)
            if room.is_managed and "-old" not in variation:
                rows[f"{variation}-simulated"] = simulate(variation, room)
        return rows


def format_row(name, row):
    waits = ["-" if row[key] is None else f"{row[key]:.2f} s" for key in ("median", "p95")]
    losses = ", ".join(f"{loss:.1%}" for loss in row["losses"])
    load = f"{row['busy']:.0%} ({row['together']})" if "busy" in row else "-"
    cells = [name, f"{row['finished']} of {row['cells']}", row["errors"], *waits, losses, row["restarts"], load]
    return "| " + " | ".join(map(str, cells)) + " |"


def format_report(result):
    return "\n".join([
        "| Variation | Cells finished | Out of memory | Median wait | p95 wait | Loss of each training "
        "| Restarts of students | CPU use (variations at once) |", "|---" * 8 + "|",
        *itertools.starmap(format_row, result["variants"].items()), "",
        format_machine(result["machine"], "scripts/bench.sh step_aside")])


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("groups", nargs="*", metavar="VARIATION[+VARIATION...]",
                        help=f"those joined by + run at once; by default, all of {', '.join(VARIATIONS)}")
    parser.add_argument("--baseline", nargs=2, metavar=("NAME", "BUILD"), help="the build folder for `-old`")
    parser.add_argument("--seconds", type=int, help="the length of a class")
    parser.add_argument("--head", type=int, help="the seconds for which the trainings run before the class")
    parser.add_argument("--scale", type=int, default=16, help="the lab's bytes for each byte of the doubles")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--no-docs", action="store_true")
    args = parser.parse_args()
    groups = args.groups or [name for name in VARIATIONS if args.baseline or "-old" not in name]
    args.groups = [group.split("+") for group in groups]
    for variation in itertools.chain(*args.groups):
        if variation not in VARIATIONS:
            parser.error(f"there is no variation {variation}")
        if "-old" in variation and not args.baseline:
            parser.error(f"{variation} needs --baseline")
    return args


def main():
    args = parse_arguments()
    OUTPUT.mkdir(exist_ok=True)
    result = {"machine": machine(), "variants": {}}
    for group in args.groups:
        for variation, row in run_together(group, args).items():
            result["variants"][describe(variation, args.baseline and args.baseline[0])] = row
    OUTPUT.with_suffix(".json").write_text(json.dumps(result, indent=1) + "\n")
    print(format_report(result))
    if not args.no_docs:
        write_block("step_aside", format_report(result))


if __name__ == "__main__":
    main()
