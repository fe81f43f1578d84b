"""The manual's list of adapters, from their declarations, and its table of the outcomes of test_scenarios.py.

    build/venv-test/bin/python -m pytest tests/system/libraries
    build/venv-test/bin/python tests/system/libraries/library_table.py

A scenario that has not run keeps its entry, if it has one.
"""

import json
import re
import sys
import textwrap
from pathlib import Path

import ranges

REPO = Path(__file__).resolve().parents[3]
RESULTS = REPO / "build/check/libraries"
PAGE = REPO / "docs/reference/saved-objects.md"
HEADER = "| After a kill | Libraries |\n|---|---|\n"
SEPARATOR = "; "
OF_THE_KERNEL = "IPython", "ipykernel"  # the page lists them with Python
RANGES_START = "Adapters and their tested versions: "
COMPLETE, EXACT = "Complete", "Continues exactly"
INEXACT, PARTIAL, FAILS = "Continues with `--inexact`", "Restored in part, with a notice", "Fails"


def outcome(scenario):
    if scenario.training:
        return INEXACT if scenario.inexact else EXACT
    return PARTIAL if scenario.loss else COMPLETE


def record(scenario, passed):
    from scenario import USES_OLDEST, installed_version

    if USES_OLDEST:  # the table shows the newest versions
        return
    RESULTS.mkdir(parents=True, exist_ok=True)
    result = outcome(scenario) if passed else FAILS
    row = [scenario.library, installed_version(scenario), scenario.subject, result]
    (RESULTS / f"{scenario.name}.json").write_text(json.dumps(row))


def paragraph_of_ranges():
    """Lists each adapter with its tested version, or with both ends of its range."""
    entries = []
    for package, (oldest, tested) in sorted(ranges.declared_ranges().items(), key=lambda item: item[0].lower()):
        if tested and package not in OF_THE_KERNEL:
            versions = f"{oldest}\u2013{tested}" if oldest else tested
            entries.append(f"`{package}`\u00a0{versions}")
    return textwrap.fill(f"{RANGES_START}{', '.join(entries)}.", 130).replace("\u00a0", " ") + "\n"


def format_entry(library, version, subject, result):
    """Names the subject only if the result has a limit, so that a library's other scenarios share an entry."""
    assert SEPARATOR not in subject, subject
    entry = f"{library} {ranges.release(version)}"
    return entry if result in (COMPLETE, EXACT) else f"{entry} ({subject})"


def find_listed_row(scenario, page):
    """Returns the scenario's row as the page's table has it, or None."""
    table = page.partition(HEADER)[2].partition("\n\n")[0]
    listed = dict(line[2:-2].split(" | ") for line in table.splitlines())
    for result in FAILS, outcome(scenario):
        for entry in filter(None, listed.get(result, "").split(SEPARATOR)):
            row = [scenario.library, entry.split()[1], scenario.subject, result]
            if format_entry(*row) == entry:
                return row
    return None


def table_of_scenarios(rows):
    """Has a line for each result that occurs."""
    table = HEADER
    for result in COMPLETE, EXACT, INEXACT, PARTIAL, FAILS:
        entries = dict.fromkeys(format_entry(*row) for row in rows if row[-1] == result)
        if entries:
            table += f"| {result} | {SEPARATOR.join(entries)} |\n"
    return table


def main():
    sys.path += [str(REPO / "tests/lib"), str(REPO / "tests/system/differential")]
    from scenarios import SCENARIOS

    page = PAGE.read_text()
    rows = []
    for scenario in sorted(SCENARIOS, key=lambda scenario: scenario.library.lower()):
        file = RESULTS / f"{scenario.name}.json"
        if file.exists():
            rows.append(json.loads(file.read_text()))
            continue
        print(f"{scenario.name} has not run", file=sys.stderr)
        if row := find_listed_row(scenario, page):
            rows.append(row)
    table = table_of_scenarios(rows)
    page, count = re.subn(re.escape(HEADER) + r"(\|.*\n)*", lambda _: table, page)
    assert count == 1, f"{PAGE} has no table of libraries"
    page, count = re.subn(re.escape(RANGES_START) + r"(.+\n)+", lambda _: paragraph_of_ranges(), page)
    assert count == 1, f"{PAGE} has no list of adapters"
    PAGE.write_text(page)


if __name__ == "__main__":
    main()
