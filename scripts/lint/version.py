#!/usr/bin/env python3
"""Checks the files that must repeat the version as a literal, or with --write updates them.

The source is `__version__` in python/reitos/__init__.py. Meson and the Python packages read it from there.
"""

import re
import sys
from pathlib import Path

SOURCE = Path("python/reitos/__init__.py")
# Each pattern matches the version alone.
COPIES = {
    Path("CITATION.cff"): r"(?<=^version: ).*",
    Path("docs/reference/openapi.yaml"): r"(?<=^  version: ).*",
    Path("web/labextension/package.json"): r'(?<=^  "version": ")[^"]*',
}


def main() -> int:
    version = re.findall(r'^__version__ = "(.*)"$', SOURCE.read_text(), re.MULTILINE)[0]
    problems = []
    for path, pattern in COPIES.items():
        text = path.read_text()
        updated, found = re.subn(pattern, version, text, count=1, flags=re.MULTILINE)
        if not found:
            problems.append(f"{path}: states no version")
        elif updated != text and "--write" in sys.argv:
            path.write_text(updated)
        elif updated != text:
            problems.append(f"{path}: the version is not {version}; run scripts/lint/version.py --write")
    if f"## {version}" not in Path("CHANGELOG.md").read_text().splitlines():
        problems.append(f"CHANGELOG.md: there is no section for {version}")
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
