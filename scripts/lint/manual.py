#!/usr/bin/env python3
"""Checks the length of the manual and the README, and that the pages which the source names exist.

Words are counted as `wc -w` counts them, so examples and the bars of tables count too.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

MANUAL_WORDS = 80_000
README_WORDS = 800
# Nobody reads these from top to bottom, and they grow with the product.
LOOK_UP_TABLES = {Path("docs/reference", f"{name}.md") for name in ("messages", "patches", "metrics", "csv")}
PAGE_NAME = r"\bdocs/[a-z/-]+\.md"
# These tests make up pages of their own.
EXCLUDED = ":!tests/system/lint", ":!tests/costs.tsv"


def count_words(path: Path) -> int:
    return len(path.read_text().split())


def check_lengths() -> Iterator[str]:
    words = sum(count_words(page) for page in Path("docs").rglob("*.md") if page not in LOOK_UP_TABLES)
    if words > MANUAL_WORDS:
        yield f"docs: the manual has {words:,} words, and may have {MANUAL_WORDS:,}"
    readme = Path("README.md")
    if readme.exists() and count_words(readme) > README_WORDS:
        yield f"README.md: it has {count_words(readme):,} words, and may have {README_WORDS:,}"


def check_named_pages() -> Iterator[str]:
    """Finds pages in comments and messages. docs.py follows the links of Markdown files."""
    command = ["git", "grep", "--untracked", "-InoE", PAGE_NAME, "--", "src", "python", "tools", "programs"]
    command += ["web", "tests", "examples", "packaging", *EXCLUDED]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode > 1:  # 1 means that nothing matches
        sys.exit(found.stderr)
    for place, page in re.findall(r"^(.*):(.*)$", found.stdout, re.MULTILINE):
        if not Path(page).exists():
            yield f"{place}: there is no page {page}"


def main() -> int:
    problems = [*check_lengths(), *check_named_pages()]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
