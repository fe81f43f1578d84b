"""`scripts/bench.sh live`: ten minutes of work in the simulator, and in a daemon with simulated devices.

Writes build/bench-live.json and build/bench-live.md."""

import argparse
import json
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from figures import format_machine, supports_percentile  # noqa: E402
from page import write_block  # noqa: E402
from servers import REPO, VENV, Daemon, machine  # noqa: E402

import shared_work  # noqa: E402

SESSIONS, DEVICES, SECONDS, SEED = 12, 4, 600, 1


def run(seconds):
    daemon = Daemon(python=str(VENV / "bin/python"), simulated_devices=DEVICES)
    trace = Path(daemon.home, "work.csv")
    shared_work.write(trace, SEED, SESSIONS, seconds)
    try:
        daemon.start()
        command = [REPO / "build/reitos", "sim", "--trace", trace, "--live", "1", "--data", daemon.data]
        return json.loads(subprocess.check_output([*command, "-o", "json"], env=daemon.env))
    finally:
        daemon.close()


def table(result):
    simulator, daemon = result["rows"]
    lines = ["| Queueing delay | Simulator | Daemon | Ratio |", "|---|---|---|---|"]
    for what in ("mean", *(f"p{p}" for p in (50, 95, 99) if supports_percentile(daemon["cells"], p))):
        a, b = simulator["delay_s"][what], daemon["delay_s"][what]
        lines.append(f"| {what} | {a:.2f} s | {b:.2f} s | {b / a:.2f} |")
    m = result["machine"]
    lines += ["", f"{daemon['cells']} cells of "
              f"{SESSIONS} kernels on {DEVICES} simulated devices, {daemon['wall_s']:.0f} s; "
              f"{daemon['state_losses']} state losses.",
              "", format_machine(m, m["command"])]
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=int, default=SECONDS)
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    result = {"machine": machine(), "rows": run(args.seconds)}
    (REPO / "build/bench-live.json").write_text(json.dumps(result, indent=1) + "\n")
    text = table(result)
    simulated, measured = (row["delay_s"]["mean"] for row in result["rows"])
    print(text)
    if not args.no_docs:
        write_block("live", text)


if __name__ == "__main__":
    main()
