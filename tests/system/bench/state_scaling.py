"""CPU time and bytes written for N and 10 N versions of one kernel."""

import argparse
import os
import re
import statistics
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_machine
from live_notebook import Notebook
from servers import Daemon, machine


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def read_counters(nb, pid):
    written = int(re.search(r"wchar: (\d+)", Path(f"/proc/{nb.d.pid}/io").read_text())[1])
    return {"Kernel CPU time (s)": cpu_seconds(pid), "Daemon CPU time (s)": cpu_seconds(nb.d.pid),
            "Written by the daemon (MB)": written / 1e6,
            "Stored (MB)": nb.server.api("GET", "reitos/api/store").json()["bytes"] / 1e6}


def measure(versions):
    """The counters after N and after 10 N cells, without the kernel's startup."""
    daemon = Daemon()
    try:
        nb = Notebook(daemon.start())
        pid = nb.pid()
        nb.calm()
        start, totals = read_counters(nb, pid), []
        for cells in range(versions), range(versions, 10 * versions):
            for i in cells:
                nb.run(f"x = {i}")
            nb.calm(compared=False)
            totals.append({key: value - start[key] for key, value in read_counters(nb, pid).items()})
        assert nb.log(1)["count"] > 10 * versions
        return totals
    finally:
        daemon.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--versions", type=int, default=500, help="N")
    args, _ = parser.parse_known_args()
    host = machine()
    rounds = [measure(args.versions) for _ in range(args.rounds)]
    print(f"| Median (n={args.rounds}) | {args.versions} versions | {10 * args.versions} versions | Ratio |")
    print("|---|---|---|---|")
    for key in rounds[0][0]:
        few, many = (statistics.median(r[i][key] for r in rounds) for i in (0, 1))
        print(f"| {key} | {few:.2f} | {many:.2f} | {many / few:.1f} |")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
