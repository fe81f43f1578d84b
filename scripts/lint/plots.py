#!/usr/bin/env python3
"""Checks the plots of a page against their tables, or with --write draws them.

The page is docs/reference/measurements.md, unless another is named, such as a benchmark's report in build/.
A plot is a line `![TITLE](FOLDER/bench-NAME.svg)` below a table, with a path relative to the page. It has one
bar for each row, from the column that COLUMNS names, whose cells must each hold a number.
"""

import argparse
import re
import sys
from html import escape
from pathlib import Path

PAGE = Path("docs/reference/measurements.md")
COLUMNS = {
    "state": "Total overhead",
    "policies": "GPU-hours allocated per GPU-hour used",
    "kernel-start": "Median",
}
LINK = r"!\[(.*)\]\(([\w./]*bench-([\w-]+)\.svg)\)"
PLOT = re.compile(rf"((?:^\|.*\n)+)\n{LINK}", re.MULTILINE)
CHARACTER, ROW, LONGEST_BAR, MARGIN, TOP = 7, 26, 340, 12, 40  # pixels


def read_bars(table: str, column: str) -> list[tuple[str, str, float]]:
    """The label, the cell's text and its number, for each row."""
    titles, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
    cells = [(row[0].replace("`", ""), row[titles.index(column)]) for row in rows]
    return [(label, text, float(text.split()[0].replace(",", ""))) for label, text in cells]


def draw(title: str, bars: list[tuple[str, str, float]]) -> str:
    """Horizontal bars on a linear scale from zero. The background is opaque, for dark themes."""
    left = 2 * MARGIN + CHARACTER * max(len(label) for label, _, _ in bars)
    width = left + LONGEST_BAR + 2 * MARGIN + CHARACTER * max(len(text) for _, text, _ in bars)
    height, largest = TOP + ROW * len(bars) + MARGIN, max(value for _, _, value in bars)
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" role="img" '
        'font-family="sans-serif" font-size="13" fill="#1f2328">',
        f"<title>{escape(title)}</title>",
        f'<rect width="{width}" height="{height}" fill="#fff"/>',
        f'<text x="{MARGIN}" y="24" font-weight="bold">{escape(title)}</text>',
    ]
    for number, (label, text, value) in enumerate(bars):
        y, length = TOP + ROW * number, max(1, round(LONGEST_BAR * value / largest))
        lines += [
            f'<text x="{left - 8}" y="{y + 14}" text-anchor="end">{escape(label)}</text>',
            f'<rect x="{left}" y="{y}" width="{length}" height="18" fill="#2f6fb3"/>',
            f'<text x="{left + length + 6}" y="{y + 14}">{escape(text)}</text>',
        ]
    return "\n".join([*lines, "</svg>\n"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--write", action="store_true")
    parser.add_argument("page", nargs="?", type=Path, default=PAGE)
    args = parser.parse_args()
    text = args.page.read_text() if args.page.exists() else ""
    plots, problems = PLOT.findall(text), []
    if len(plots) != len(re.findall(LINK, text)):
        problems.append(f"{args.page}: a plot does not follow a table")
    for table, title, link, name in plots:
        path, wanted = args.page.parent / link, draw(title, read_bars(table, COLUMNS[name]))
        if args.write:
            path.write_text(wanted)
        elif not path.exists() or path.read_text() != wanted:
            problems.append(f"{path}: differs from its table; run scripts/lint/plots.py --write")
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
