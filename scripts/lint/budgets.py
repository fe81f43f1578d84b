#!/usr/bin/env python3
"""Each package of the product stays within its budget in budgets.txt.

Size is counted in tokens, without comments, docstrings and tests, so explaining code costs nothing and packing
lines gains nothing. `--write` sets each budget to its package's size, rounded up. A commit that raises a budget
may change nothing else, and must say why in its body.
"""

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

TABLE = Path("scripts/lint/budgets.txt")
HEADER = "# The most tokens that each package may have. See budgets.py.\n"
FOLDERS = "src", "python", "tools", "programs", "web"
SUFFIXES = ".c", ".h", ".cu", ".cl", ".py", ".ts", ".tsx"
STEP = 200  # so that a small fix seldom needs a new budget

TOKEN = r""""(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|\w+|\S"""
LONG_STRING = r'"""[\s\S]*?"""'
# The group matches what is free. A long string that starts its line is a docstring.
PYTHON = re.compile(rf"(#.*|^[ ]*r?{LONG_STRING})|{LONG_STRING}|{TOKEN}", re.MULTILINE)
C_LIKE = re.compile(rf"(//.*|/\*[\s\S]*?\*/)|{TOKEN}")


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True)


def package_of(path: Path) -> str:
    """Returns a folder such as src/saving, tools/repeat or python/reitos/autosave."""
    depth = 3 if path.is_relative_to("python/reitos") else 2
    return "/".join(path.parent.parts[:depth])


def measure() -> Counter[str]:
    """Returns the tokens of each package in the working tree."""
    sizes: Counter[str] = Counter()
    for path in map(Path, git("ls-files", "-co", "--exclude-standard", *FOLDERS).splitlines()):
        if path.suffix in SUFFIXES and "tests" not in path.parts and path.exists():
            pattern = PYTHON if path.suffix == ".py" else C_LIKE
            sizes[package_of(path)] += pattern.findall(path.read_text()).count("")
    return sizes


def parse(table: str) -> dict[str, int]:
    rows = [line.split() for line in table.splitlines() if not line.startswith("#")]
    return {package: int(tokens) for tokens, package in rows}


def check_sizes(sizes: Counter[str], budgets: dict[str, int]) -> list[str]:
    problems = [f"{TABLE}: {package} does not exist" for package in budgets if package not in sizes]
    for package, size in sizes.items():
        budget = budgets.get(package, 0)
        if size > budget:
            problems.append(f"{package} has {size} tokens, and a budget of {budget}. Delete code, or run "
                            "scripts/lint/budgets.py --write and commit that alone, with the reason.")
    return problems


def check_last_change() -> list[str]:
    """Checks the last commit that has changed the table. One that has added it raises nothing."""
    commit = git("log", "--ignore-missing", "-1", "--format=%h", "--diff-filter=M", "HEAD", "--",
                 str(TABLE)).strip()
    if not commit:
        return []
    before, after = parse(git("show", f"{commit}^:{TABLE}")), parse(git("show", f"{commit}:{TABLE}"))
    if all(budget <= before.get(package, 0) for package, budget in after.items()):
        return []
    if git("show", "--format=", "--name-only", commit).splitlines() != [str(TABLE)]:
        return [f"commit {commit} raises a budget, so it may change only {TABLE}"]
    if not git("show", "--format=%b", "--no-patch", commit).strip():
        return [f"commit {commit} raises a budget, so its body must say why"]
    return []


def main() -> int:
    sizes = measure()
    if sys.argv[1:] == ["--write"]:
        rows = [f"{size + -size % STEP:7} {package}\n" for package, size in sorted(sizes.items())]
        TABLE.write_text(HEADER + "".join(rows))
        return 0
    problems = check_sizes(sizes, parse(TABLE.read_text())) + check_last_change()
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
