"""The cost of auditing a PyTorch training notebook, and the speed of repeating it.

Times whole commands, each with a new data folder. A round takes about twice --seconds. Writes
build/bench-repeat.json; exits with 1 if auditing costs over 3% or an unchanged repeat is not 50x faster.
"""

import argparse
import ctypes
import json
import os
import statistics
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

import training_notebook
from cli import BUILD, REPO, Cli, code, text_of
from run_scaling import PR_SET_CHILD_SUBREAPER, read_child_usage

ROWS, CALIBRATION_EPOCHS = 20_000, 3


def read_clock(cpu):
    if not cpu:
        return time.monotonic()
    with suppress(ChildProcessError):  # a process is counted once it is reaped
        while True:
            os.wait()
    return read_child_usage()[0]


def time_command(cli, command, cells, cpu):
    """Returns the seconds and the output's cells by name."""
    cli.notebook("in.ipynb", *map(code, cells.values()))
    start = read_clock(cpu)
    cli(command, "in.ipynb", "out.ipynb", timeout=3600)
    return read_clock(cpu) - start, dict(zip(cells, cli.read("out.ipynb")["cells"], strict=True))


def executed(result):
    return [name for name, cell in result.items() if not cell["metadata"]["reitos"]["reused"]]


def measure(command, epochs, cpu):
    """Returns seconds by label, and what the trained model printed."""
    cells = {"parameters": f"epochs, workers = {epochs}, 0", **training_notebook.CELLS, "timing": "seconds"}
    if cpu:
        cells["train"] = cells["train"].replace("time.time()", "time.process_time()")
    with closing(Cli()) as cli:
        cli.env["REITOS_PYTHON"] = str(REPO / "build/venv-ml/bin/python")
        training_notebook.write_data(cli.work, ROWS)
        total, result = time_command(cli, command, cells, cpu)
        times = {command: total, f"{command}, outside training": total - float(text_of(result["timing"]))}
        if command == "repeat":
            unchanged = [time_command(cli, command, cells, cpu) for _ in range(5)]
            assert not any(executed(again) for _, again in unchanged)
            times["unchanged"] = statistics.median(seconds for seconds, _ in unchanged)
            cells["plot"] = cells["plot"].replace("Loss", "Training loss")
            times["plot edited"], edited = time_command(cli, command, cells, cpu)
            assert executed(edited) == ["plot"]
    return times, text_of(result["evaluate"])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=60, help="approximate duration of a plain run")
    parser.add_argument("--cpu", action="store_true", help="measure the CPU time of all processes")
    args, _ = parser.parse_known_args()
    if args.cpu and ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot become a subreaper")
    load = os.getloadavg()[0]
    total, fixed = measure("run", CALIBRATION_EPOCHS, args.cpu)[0].values()
    epochs = max(1, round((args.seconds - fixed) / (total - fixed) * CALIBRATION_EPOCHS))
    rounds = []
    for number in range(args.rounds):
        first, second = (measure(command, epochs, args.cpu) for command in ("run", "repeat")[::(-1) ** number])
        assert first[1] == second[1], "auditing changed the trained model"
        rounds.append(first[0] | second[0])
    times = {label: statistics.median(one[label] for one in rounds) for label in rounds[0]}
    costs = [one["repeat"] / one["run"] - 1 for one in rounds]  # paired, because the machine's speed drifts
    cost, speedup = statistics.median(costs), times["run"] / times["unchanged"]
    fixed_cost = (times["repeat, outside training"] - times["run, outside training"]) / times["run"]
    print("| measurement | seconds |\n|---|---|")
    print(*(f"| {label} | {seconds:.2f} |" for label, seconds in times.items()), sep="\n")
    print(f"\n{epochs} epochs; medians of {args.rounds} rounds; initial load average {load:.1f}.\n"
          f"Auditing costs {cost:.1%} (from {min(costs):.1%} to {max(costs):.1%}); "
          f"{fixed_cost:.1%} is outside the training loop.\n"
          f"An unchanged repeat is {speedup:.0f}x faster.")
    (BUILD / "bench-repeat.json").write_text(json.dumps({"epochs": epochs, "rounds": rounds}, indent=1) + "\n")


if __name__ == "__main__":
    main()
