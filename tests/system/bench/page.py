"""Writes results into docs/reference/benchmarks."""

import subprocess
from pathlib import Path

REPO = Path(__file__).resolve().parents[3]
PAGES = REPO / "docs/reference/benchmarks"


def without_targets(text):
    """Removes the last column from each table in which its title is Target."""
    lines, has_targets = [], False
    for line in text.splitlines():
        has_targets = line.endswith("| Target |") or (has_targets and line.startswith("|"))
        lines.append(line[:line.rindex("|", 0, -1) + 1] if has_targets else line)
    return "\n".join(lines)


def write_block(name, text):
    """Replaces the text between the markers of `name`, and redraws the plots."""
    begin, end = f"<!-- {name} begin -->", f"<!-- {name} end -->"
    (page,) = (path for path in PAGES.glob("*.md") if begin in path.read_text())
    head, rest = page.read_text().split(begin)
    page.write_text(f"{head}{begin}\n{without_targets(text)}\n{end}{rest.split(end)[1]}")
    subprocess.run([REPO / "scripts/lint/plots.py", "--write"], cwd=REPO, check=True)
