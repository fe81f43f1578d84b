#!/usr/bin/env python3
"""Records the weights of tests in tests/costs.tsv.

With files, it runs their tests that are not marked extended. Without, it takes the times of the tests that
scripts/check.sh has last run. Other tests keep their weights, and deleted files lose them.
"""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
TABLE = REPO / "tests/costs.tsv"
HEADER = """\
# Written by scripts/check/costs.py: the CPU seconds of each test that takes at least half a second.
# A file that has no such test in CI is listed with 0.
"""
STAGES = "light-integration", "integration", "serial-multinode", "serial", "linux", "sanitize"
CPU_S_MIN = 0.5
NO_TESTS_SELECTED = 5  # an exit code of pytest


def file_of(test: str) -> str:
    return test.partition("::")[0]


def read_durations(path: Path) -> dict[str, float]:
    """Returns the CPU seconds of each test in a file that pytest's --durations-file has written."""
    rows = [line.split("\t") for line in path.read_text().splitlines()]
    # An ID that contains the checkout's path would match in no other checkout.
    return {test: float(cpu_s) for _, cpu_s, test in rows if "/build/venv" not in test}


def run_files(files: list[str]) -> dict[str, float]:
    """Returns the CPU seconds of each test in these files. Exits if one fails: its time would be wrong."""
    with tempfile.NamedTemporaryFile() as durations:
        pytest = [str(REPO / "build/venv-test/bin/python"), "-m", "pytest", "-q", "-m", "not extended"]
        status = subprocess.call([*pytest, f"--durations-file={durations.name}", *files], cwd=REPO)
        if status not in (0, NO_TESTS_SELECTED):
            sys.exit(status)
        return read_durations(Path(durations.name))


def write_table(weights: dict[str, float]) -> None:
    files = {file_of(test) for test in weights if (REPO / file_of(test)).exists()}
    rows = {test: seconds for test, seconds in weights.items()
            if seconds >= CPU_S_MIN and file_of(test) in files}
    rows |= dict.fromkeys(files - set(map(file_of, rows)), 0.0)
    TABLE.write_text(HEADER + "".join(f"{rows[test]:.1f}\t{test}\n" for test in sorted(rows)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="*", type=Path)
    files = [str(path.resolve().relative_to(REPO)) for path in parser.parse_args().files]
    rows = [line.split("\t") for line in TABLE.read_text().splitlines() if not line.startswith("#")]
    weights = {test: float(seconds) for seconds, test in rows if file_of(test) not in files}
    if files:
        weights |= dict.fromkeys(files, 0.0) | run_files(files)
    else:
        for stage in STAGES:
            for path in (REPO / "build/check").glob(f"durations-{stage}.tsv"):
                weights |= read_durations(path)
    write_table(weights)


if __name__ == "__main__":
    main()
