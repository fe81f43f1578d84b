#!/usr/bin/env python3
"""Each pytest file is in tests/costs.tsv. CI runs all tests without a weight, and would grow unnoticed."""

import subprocess
import sys
from pathlib import Path

TABLE = Path("tests/costs.tsv")


def main() -> int:
    listing = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", "*/test_*.py"],
                                      text=True)
    files = {name for name in listing.splitlines() if Path(name).exists()}
    rows = [line.split("\t") for line in TABLE.read_text().splitlines() if not line.startswith("#")]
    recorded = {test.partition("::")[0] for _, test in rows}
    for name in sorted(files - recorded):
        print(f"{name} has no weights. Run: scripts/check/costs.py {name}")
    for name in sorted(recorded - files):
        print(f"{TABLE}: {name} does not exist. Run: scripts/check/costs.py")
    return 0 if files == recorded else 1


if __name__ == "__main__":
    sys.exit(main())
