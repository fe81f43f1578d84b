"""Writes results into docs/reference/benchmarks."""

import subprocess
from pathlib import Path

REPO = Path(__file__).resolve().parents[3]
PAGES = REPO / "docs/reference/benchmarks"


def write_block(name, text):
    """Replaces the text between the markers of `name`, and redraws the plots."""
    begin, end = f"<!-- {name} begin -->", f"<!-- {name} end -->"
    (page,) = (path for path in PAGES.glob("*.md") if begin in path.read_text())
    head, rest = page.read_text().split(begin)
    page.write_text(f"{head}{begin}\n{text}\n{end}{rest.split(end)[1]}")
    subprocess.run([REPO / "scripts/lint/plots.py", "--write"], cwd=REPO, check=True)
