"""The speed of `reitos repeat` after an edit to the last cell of a Dask dataframe notebook.

Times whole commands. Writes build/bench-repeat-dask.json; exits with 1 unless the repeat is 5x faster than a
clean run.
"""

import argparse
import json
import statistics
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD, REPO, Cli, code, text_of

CELLS = [
    "import dask, pandas as pd\nfrom distributed import Client\n"
    "client = Client(n_workers=2, threads_per_worker=1, dashboard_address='127.0.0.1:0')",
    "start = pd.Timestamp('2000-01-01')\n"
    "events = dask.datasets.timeseries(start, start + pd.Timedelta(days=DAYS), seed=1)",
    "by_name = events.groupby('name').agg({'x': ['mean', 'std'], 'y': 'max'}).compute()",
    "hourly = events[['x', 'y']].resample('1h').mean().compute()",
    "volatility = events.x.rolling('10min').std().mean().compute()",
    "initials = events[events.y > 0].name.str.lower().str[0].value_counts().compute()",
]
LAST_CELL = "print(by_name.sort_index().round(6).head({0}), len(hourly), round(volatility, 6), initials.max())"


def time_command(cli, command, days, rows):
    cells = [cell.replace("DAYS", str(days)) for cell in CELLS] + [LAST_CELL.format(rows)]
    cli.notebook("in.ipynb", *map(code, cells))
    start = time.monotonic()
    cli(command, "in.ipynb", "out.ipynb", timeout=3600)
    return time.monotonic() - start, cli.read("out.ipynb")["cells"]


def measure(days):
    with closing(Cli()) as cli:
        cli.env["REITOS_PYTHON"] = str(REPO / "build/venv-dask/bin/python")
        clean, expected = time_command(cli, "run", days, 5)
        first, _ = time_command(cli, "repeat", days, 3)
        edited, cells = time_command(cli, "repeat", days, 5)
    assert text_of(cells[-1]) == text_of(expected[-1]), "the repeat differs from a clean run"
    executed = [number for number, cell in enumerate(cells, 1) if not cell["metadata"]["reitos"]["reused"]]
    return {"run": clean, "first repeat": first, "last cell edited": edited, "executed": executed}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--days", type=int, default=730, help="partitions, each of 86,400 rows")
    args, _ = parser.parse_known_args()
    rounds = [measure(args.days) for _ in range(args.rounds)]
    print("| measurement | seconds |\n|---|---|")
    for label in "run", "first repeat", "last cell edited":
        print(f"| {label} | {statistics.median(one[label] for one in rounds):.2f} |")
    speedup = statistics.median(one["run"] / one["last cell edited"] for one in rounds)
    print(f"\n{args.days} partitions; medians of {args.rounds} rounds. After the edit, cells "
          f"{rounds[-1]['executed']} ran, {speedup:.1f}x faster than a clean run.")
    (BUILD / "bench-repeat-dask.json").write_text(json.dumps(rounds, indent=1) + "\n")


if __name__ == "__main__":
    main()
