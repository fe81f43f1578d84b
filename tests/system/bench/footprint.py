"""One notebook's energy by `reitos usage` and by CodeCarbon, and the time that recording adds to a cell.

    scripts/bench.sh footprint [--seconds SECONDS]

Both measure the same run. Figures are for docs/reference/measurements.md.
"""
import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from figures import format_distribution, format_machine
from servers import Reitos, client, machine
from waiting import wait_until

BUILD = Path(__file__).resolve().parents[3] / "build"
PACKAGES = BUILD / f"venv-codecarbon/lib/python3.{sys.version_info.minor}/site-packages"
JOULES_PER_KWH = 3.6e6
TARGET_MS = 0.2
CELL_LENGTHS_US = {"1 ms": (1000, 1000), "20 ms": (20_000, 200)}  # and how many cells

# The offline tracker asks no geolocation or cloud metadata service, and without an output method or a token
# no other one. The audit hook makes sure of that.
SETUP = """
import socket, sys
refused = []
def refuse_network(event, args):
    is_remote = event in ("socket.connect", "socket.sendto") and args[0].family != socket.AF_UNIX
    if is_remote or event in ("socket.getaddrinfo", "socket.gethostbyname"):
        refused.append(event)
        raise PermissionError("this benchmark uses no network")
sys.addaudithook(refuse_network)
sys.path.insert(0, {packages!r})
import codecarbon, json, multiprocessing, time
import numpy as np
def work(seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        sum(range(10_000))
sys.tracker = codecarbon.OfflineEmissionsTracker(
    country_iso_code="DEU", tracking_mode="process", measure_power_secs=1, output_methods=[],
    allow_multiple_runs=True, log_level="error")
sys.tracker.start()
"""
NOTEBOOK = {
    "data": "data = np.random.default_rng(0).random(1 << 26)",
    "serial": "work({seconds})",
    "workers": "with multiprocessing.get_context('fork').Pool(2) as pool:\n    pool.map(work, [{seconds}] * 2)",
    "waiting": "time.sleep({seconds})",
}
STOP = """
sys.tracker.stop()
assert not refused, refused
result = sys.tracker.final_emissions_data
print(json.dumps({"version": codecarbon.__version__, "seconds": result.duration,
                  "cpu": result.cpu_energy, "memory": result.ram_energy, "kwh": result.energy_consumed,
                  "grams": result.emissions * 1000}))
"""


def execute(channels: Any, code: str, cell_id: str) -> str:
    result = channels.execute(code, cell_id=cell_id, timeout=600)
    assert result.status == "ok", result.messages
    return str(result.text)


def read_rows(server: Reitos) -> list[dict[str, Any]]:
    """Those of the notebook's cells, once the cell after them has its own."""
    def read() -> list[dict[str, Any]]:
        output = subprocess.check_output([BUILD / "reitos", "--data", server.data, "usage", "--by", "cell",
                                          "-o", "json"], env=server.env, timeout=60)
        rows = json.loads(output)["rows"]
        if not any(row["cell_id"] == "stop" for row in rows):
            return []
        return [row for row in rows if row["cell_id"] in NOTEBOOK]

    return list(wait_until(read, "the last cell's record"))


def print_energy(rows: list[dict[str, Any]], theirs: dict[str, Any]) -> None:
    print(f"| Figure | REITOS | CodeCarbon {theirs['version']} | Difference |\n" + "|---" * 4 + "|")
    for title, field, key, factor, unit in [("Duration", "run_seconds", "seconds", 1, "s"),
                                            ("CPU", "kwh_cpu", "cpu", JOULES_PER_KWH, "J"),
                                            ("Memory", "kwh_memory", "memory", JOULES_PER_KWH, "J"),
                                            ("Energy", "kwh", "kwh", JOULES_PER_KWH, "J"),
                                            ("CO2e in Germany", "co2e_grams", "grams", 1000, "mg")]:
        ours = sum(row[field] for row in rows)
        print(f"| {title} | {ours * factor:.1f} {unit} | {theirs[key] * factor:.1f} {unit} "
              f"| {ours / theirs[key] - 1:+.0%} |")


def print_overhead(pid: int) -> bool:
    """Returns whether it is within the target."""
    print("\n| Cells of | Added to a cell | CPU time of the recording thread, per cell |\n|---|---|---|")
    medians = []
    for name, (length_us, count) in CELL_LENGTHS_US.items():
        with tempfile.TemporaryDirectory() as data:
            output = subprocess.check_output(
                [BUILD / "tests/footprint_cost", data, str(pid), str(count), str(length_us)], timeout=600)
        *added, thread = map(float, output.split())
        medians.append(statistics.median(added))
        print(f"| {name} | {format_distribution(added, 'ms', 3)} | {thread:.2f} ms |")
    return max(medians) <= TARGET_MS


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--seconds", type=float, default=10, help="of each of the three long cells")
    seconds, host = parser.parse_args().seconds, machine()
    unconfigured = {name: None for name in os.environ if name.upper().startswith("CODECARBON_")}
    server = Reitos(python=BUILD / "venv/bin/python", spares=0, preload="", carbon="DEU", env=unconfigured)
    server.start()
    try:
        api = client(server)
        channels = api.connect(api.start_kernel(name="python3"))
        pid = int(execute(channels, "import os; print(os.getpid())", "pid"))
        execute(channels, SETUP.format(packages=str(PACKAGES)), "setup")
        for name, code in NOTEBOOK.items():
            execute(channels, code.format(seconds=seconds), name)
        theirs = json.loads(execute(channels, STOP, "stop").splitlines()[-1])
        print_energy(read_rows(server), theirs)
        is_within_target = print_overhead(pid)
    finally:
        server.close()
    print(format_machine(host, "scripts/bench.sh footprint"))
    if not is_within_target:
        sys.exit(f"recording adds more than {TARGET_MS} ms to a cell")


if __name__ == "__main__":
    main()
