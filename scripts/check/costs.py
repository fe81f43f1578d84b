#!/usr/bin/env python3
"""Records in tests/costs.tsv what each test has cost in the last run of `.ci/run`.

The weights, from which CI draws its share, stay as they are, so recording moves no test in or out of CI.
"""

import argparse
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
TABLE = REPO / "tests/costs.tsv"
HEADER = """\
# Written by scripts/check/costs.py. The first column has a test's CPU seconds in CI, or "-" if CI leaves
# it out. The second has its weight in the draw of CI's share, or "-" if it always runs.
"""
DRAWING_STAGES = "integration", "serial-multinode", "serial"
OTHER_STAGES = "light-integration", "linux", "sanitize"
CPU_S_MIN = 0.5
ABSENT = "-"


def read_costs(folder: Path, stages: tuple[str, ...]) -> dict[str, str]:
    """Returns the CPU seconds of the costly tests that these stages have run."""
    costs = {}
    for stage in stages:
        for line in (folder / f"durations-{stage}.tsv").read_text().splitlines():
            _, cpu_s, test = line.split("\t")
            # An ID that contains the checkout's path would match in no other checkout.
            if float(cpu_s) >= CPU_S_MIN and "/build/venv" not in test:
                costs[test] = f"{float(cpu_s):.1f}"
    return costs


def read_column(column: int) -> dict[str, str]:
    """Returns the values that the table has in a column, by test."""
    rows = [line.split("\t") for line in TABLE.read_text().splitlines() if not line.startswith("#")]
    return {row[2]: row[column] for row in rows if row[column] != ABSENT}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", nargs="?", type=Path, default=REPO / "build/check", help="the run's times")
    parser.add_argument("--weights", action="store_true",
                        help="record the weights instead, from a run with CHECK_SHARE=all")
    options = parser.parse_args()
    costs, weights = read_column(0), read_column(1)
    if options.weights:
        weights = read_costs(options.folder, DRAWING_STAGES)
    else:
        costs = read_costs(options.folder, DRAWING_STAGES + OTHER_STAGES)
    tests = sorted({*costs, *weights})
    rows = (f"{costs.get(test, ABSENT)}\t{weights.get(test, ABSENT)}\t{test}\n" for test in tests)
    TABLE.write_text(HEADER + "".join(rows))


if __name__ == "__main__":
    main()
