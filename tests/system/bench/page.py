"""Writes a benchmark's report into build/, and into docs/reference/measurements.md if that keeps it."""

import subprocess
from pathlib import Path

REPO = Path(__file__).resolve().parents[3]
PAGE = REPO / "docs/reference/measurements.md"
PAGE_WORDS_MAX = 3000


def write_with_plots(path, text):
    path.write_text(text)
    subprocess.run([REPO / "scripts/lint/plots.py", "--write", path], cwd=REPO, check=True)


def write_block(name, text):
    """Writes build/bench-NAME.md, and replaces the text between the page's markers of `name`.

    The page stays as it is if it lacks those markers, or if it would grow beyond its budget.
    """
    report = REPO / f"build/bench-{name}.md"
    write_with_plots(report, f"{text}\n")
    print(f"bench: wrote {report.relative_to(REPO)}")

    begin, end = f"<!-- {name} begin -->", f"<!-- {name} end -->"
    old = PAGE.read_text()
    head, _, rest = old.partition(begin)
    _, has_markers, tail = rest.partition(end)
    if not has_markers:
        return
    new = f"{head}{begin}\n{text}\n{end}{tail}"
    if len(new.split()) > max(PAGE_WORDS_MAX, len(old.split())):
        print(f"bench: left {PAGE.name} as it is, because it would have more than {PAGE_WORDS_MAX} words")
        return
    write_with_plots(PAGE, new)
