#!/usr/bin/env python3
"""Run the checks that a change can affect, as tests/changed.txt lists them."""

import argparse
import os
import subprocess
import sys
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath

REPO = Path(__file__).resolve().parents[2]
TABLE = REPO / "tests/changed.txt"
ADAPTERS = "python/reitos/state/adapters"
EVERYTHING = "everything"
C_SUFFIXES = (".c", ".h", ".inc")
LINTED_SUFFIXES = (".c", ".h", ".py", ".ts", ".tsx", ".mts", ".cts")


@dataclass
class Selection:
    stages: set[str] = field(default_factory=set)
    tests: set[str] = field(default_factory=set)  # files and folders for pytest
    adapters: set[str] = field(default_factory=set)
    linted: set[str] = field(default_factory=set)


def read_table() -> list[tuple[str, list[str]]]:
    """Return the pattern and the targets of each row."""
    text = TABLE.read_text().replace("\n ", " ")  # an indented line continues its row
    rows = [line.split() for line in text.splitlines() if not line.startswith("#")]
    return [(row[0], row[1:]) for row in rows if row]


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=REPO, text=True)


def default_base() -> str:
    """Return the branch's upstream, or HEAD if it has none."""
    has_upstream = subprocess.run(["git", "rev-parse", "@{upstream}"], cwd=REPO, capture_output=True)
    return "@{upstream}" if has_upstream.returncode == 0 else "HEAD"


def changed_files(base: str) -> list[str]:
    """Return the files that differ from `base` in commits or in the working tree, including deleted ones."""
    fork = git("merge-base", base, "HEAD").strip()
    listing = git("diff", "-z", "--name-only", "--no-renames", fork)
    listing += git("ls-files", "-z", "--others", "--exclude-standard")
    return [name for name in listing.split("\0") if name]


def targets_of(name: str, table: list[tuple[str, list[str]]]) -> list[str]:
    """Return the targets of the first row that matches, with their placeholders replaced."""
    path = PurePosixPath(name)
    for pattern, targets in table:
        if fnmatchcase(name, pattern):
            return [target.format(*path.parts, file=name, folder=path.parent) for target in targets]
    return [EVERYTHING]


def select(names: list[str]) -> Selection:
    selection = Selection()
    table = read_table()
    for name in names:
        for target in targets_of(name, table):
            if "/" not in target:
                selection.stages.add(target)
            else:
                selection.tests.update(str(found.relative_to(REPO)) for found in REPO.glob(target))
        path = PurePosixPath(name)
        if path.suffix in C_SUFFIXES:
            selection.stages.add("unit")
        if path.suffix == ".py" and path.is_relative_to(ADAPTERS):
            selection.adapters.add(path.stem)
        if path.suffix in LINTED_SUFFIXES and (REPO / name).exists():
            selection.linted.add(name)
    return selection


def stages_of(selection: Selection) -> list[str]:
    """Return the arguments for scripts/check.sh, the quickest stages first."""
    if EVERYTHING in selection.stages:
        stages = ["light", "heavy"]
    else:
        stages = ["setup", "style"]
        if selection.linted:
            stages.append("lint")
        stages += sorted(selection.stages, key=lambda stage: (stage != "unit", stage))
        if selection.tests:
            stages.append("changed-tests")
    if selection.adapters:
        stages.append("changed-scenarios")
    return stages


def outermost(paths: set[str]) -> list[str]:
    """Return the paths that are not inside another one."""
    return sorted(path for path in paths if paths.isdisjoint(map(str, PurePosixPath(path).parents)))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base", help="compare with this commit (default: the branch's upstream, or HEAD)")
    parser.add_argument("--list", action="store_true", help="print the selection, and run nothing")
    options, check_options = parser.parse_known_args()
    base = options.base or default_base()
    try:
        names = changed_files(base)
    except subprocess.CalledProcessError:
        parser.error(f"cannot compare with {base}")
    if not names:
        print(f"check: nothing differs from {base}. To compare with another commit, set BASE.")
        return 0
    selection = select(names)
    stages = stages_of(selection)
    variables = {"CHECK_SHARE": "all", "CHECK_ADAPTERS": " ".join(sorted(selection.adapters))}
    print("check: stages:", *stages)
    if EVERYTHING not in selection.stages:
        variables["CHECK_TESTS"] = " ".join(outermost(selection.tests))
        variables["CHECK_LINT"] = " ".join(sorted(selection.linted))
        print("check: tests:", variables["CHECK_TESTS"] or "none")
    if options.list:
        return 0
    sys.stdout.flush()
    return subprocess.call([REPO / "scripts/check.sh", *check_options, *stages], env=os.environ | variables)


if __name__ == "__main__":
    sys.exit(main())
