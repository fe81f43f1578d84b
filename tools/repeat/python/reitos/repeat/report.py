"""`reitos repeat --plan`: predicts which cells will run, and explains why."""

from __future__ import annotations

from reitos.audit.cache import Json
from reitos.audit.host import ALL_BUT_JOB, PROXIES, UNKNOWN
from reitos.repeat.notebook_state import Group, NotebookState, find_access
from reitos.repeat.planner import Planner, Reuse
from reitos.state.process.library_state import DERIVED, STATE

SOURCE_COLUMNS = 36
REASONS_MAX = 3
EXPENSIVE_S = 1.0
PATTERN_NAMES = {
    "env:*": "the environment",
    f"env:{ALL_BUT_JOB}": "the environment",
    f"env:{PROXIES}": "a proxy setting",
    "package:*": "a package",
}
INPUT_NAMES = {
    "var": "variable {}",
    "file": "file {}",
    "stat": "file {}",
    "list": "folder {}",
    "link": "link {}",
    "env": "environment variable {}",
    "package": "package {}",
    "module": "module {}",
    "import": "import of {}",
    "setting": "setting {}",
    "random": "random stream {}",
    "names": "the set of variables",
    "hooks": "a patch or callback",
    "global-hooks": "a patch or callback",
    "library": "the state of library {}",
    "modules": "a local module",
    "module-variables": "a local module",
    "setup": "the kernel's set-up",
    "environment": "the environment",
    "history": "an earlier cell",
    "folder": "the working folder",
    "home": "the home folder",
    "devices": "the set of GPUs",
    "cores": "the number of cores",
}


def is_library_state(key: str) -> bool:
    """Such state is tracked like variables, under names such as "handlers of logger bokeh"."""
    return key.startswith("library:") or (key.startswith("var:") and " " in key)


def describe_input(key: str) -> str:
    kind, _, name = key.partition(":")
    if kind == "var" and is_library_state(key):
        if not name.startswith((STATE, DERIVED)):
            return name
        kind, name = "library", name.removeprefix(STATE).removeprefix(DERIVED).partition(".")[0]
    return PATTERN_NAMES.get(key) or INPUT_NAMES[kind].format(name)


def join_reasons(reasons: list[str]) -> str:
    unique = list(dict.fromkeys(reasons))
    more = f" and {len(unique) - REASONS_MAX} more" if len(unique) > REASONS_MAX else ""
    return ", ".join(unique[:REASONS_MAX]) + more


def explain(planner: Planner, record: Json, state: NotebookState, pending: dict[str, str]) -> tuple[str, str]:
    """The action and reason for a record whose inputs do not match."""
    if record["volatile"]:
        return "run", f"volatile: {record['volatile']}"
    changed, uncertain = [], []
    # Only the first few reasons are shown, and the notebook's own inputs mean more to its author.
    changes = planner.find_changes(record, state, pending)
    for key, token in sorted(changes, key=lambda item: is_library_state(item[0])):
        if token == UNKNOWN:
            uncertain.append(describe_input(key))
        else:
            changed.append(describe_input(key) + (" changed" if token else " is missing"))
    return ("run", join_reasons(changed)) if changed else ("maybe", "depends on " + join_reasons(uncertain))


def assume_executed(
    planner: Planner, index: int, record: Json | None, state: NotebookState, pending: dict[str, str]
) -> None:
    """Marks what the cell is expected to write as unknown. Imports and settings rarely change."""
    facts = planner.facts[index]
    written = set(facts.assigns)
    if record:
        state.apply(index, record)
        written.update(name for name, number in record["variables"].items() if number is not None)
        state.tokens.update(
            (key, UNKNOWN) for key in record["tokens"] if key.startswith(("random:", "modules"))
        )
        pending.update((planner.host.absolute(name), UNKNOWN) for name in record["files"])
    else:
        written |= facts.reads & state.variables.keys()
    state.variables.update(dict.fromkeys(written, Group(index, UNKNOWN)))
    state.tokens["history"] = UNKNOWN


def make_row(planner: Planner, index: int, action: str, reason: str, seconds: float | None) -> Json:
    def printable(text: str) -> str:
        return "".join(c if c.isprintable() else " " for c in text)

    source = planner.cells[index]["source"].strip().partition("\n")[0][:SOURCE_COLUMNS]
    return {
        "cell": index + 1,
        "action": action,
        "reason": printable(reason),
        "seconds": seconds,
        "time": "unknown" if seconds is None else f"{seconds:.1f} s",
        "source": printable(source),
    }


def summarize(rows: list[Json]) -> str:
    parts = []
    for action, label in ("run", "Will run"), ("maybe", "May run"), ("reuse", "Reused"):
        times = [row["seconds"] for row in rows if row["action"] == action]
        untimed = f", {times.count(None)} not yet timed" if None in times else ""
        parts.append(f"{label}: {len(times)} ({sum(filter(None, times)):.1f} s{untimed}).")
    return " ".join(parts)


def describe_run(
    planner: Planner, index: int, refusal: str | None, state: NotebookState, pending: dict[str, str]
) -> tuple[Json, Json | None]:
    """The row and the closest record of a cell that is not reused. `refusal` is the reason, if known."""
    code, previous = planner.codes[index], planner.find_previous(index)
    record = planner.cache.read_record(previous["record"]) if previous.get("record") else None
    if not record or record["code"] != code:
        record = next(iter(planner.cache.records(code)), record)
    if refusal:
        action, reason = "run", refusal
    elif record and record["code"] == code:
        action, reason = explain(planner, record, state, pending)
    elif previous.get("code") == code:
        action, reason = "run", "not cached" if previous["record"] else "failed in the last run"
    else:
        action, reason = "run", "code changed" if previous else "not run before"
    return make_row(planner, index, action, reason, (record or previous).get("seconds")), record


def find_volatile_causes(planner: Planner, index: int) -> set[int]:
    """The unedited volatile cells whose new values reach the cell that is about to run."""
    causes: set[int] = set()
    for record in planner.cache.records(planner.codes[index])[:1]:
        for name, group in planner.state.variables.items():
            key, cell = f"var:{name}", group.producer
            is_cause = cell in planner.overridable and bool(planner.cache.records(planner.codes[cell]))
            if key not in record["inputs"] or not (is_cause or planner.causes.get(cell)):
                continue
            if record["inputs"][key] != planner.state.token(key, find_access(record)):
                causes |= planner.causes.get(cell, set())
                if is_cause and not has_same_result(planner, cell, name):
                    causes.add(cell)
    return causes


def has_same_result(planner: Planner, index: int, name: str) -> bool:
    """Whether a cell that has run again left a variable as it did the last time."""
    old, new = planner.cache.records(planner.codes[index])[0], planner.records[index]
    if old["variables"].get(name) is None:
        return False
    return len({record["groups"][record["variables"][name]]["token"] for record in (old, new)}) == 1


def explain_next_run(planner: Planner) -> list[str]:
    """A line for the cell that is about to run, if it was expensive before."""
    index = len(planner.done)
    planner.causes[index] = find_volatile_causes(planner, index)
    earlier = planner.find_previous(index) or next(iter(planner.cache.records(planner.codes[index])), {})
    if planner.force or earlier.get("seconds", 0) < EXPENSIVE_S:
        return []
    match = planner.match(index, planner.state.copy(), {})
    if isinstance(match, Reuse):
        match = planner.needed.get(index, "a thread or task runs in the background")
    row, _ = describe_run(planner, index, match, planner.state, {})
    line = f"Cell {index + 1} runs again ({row['time']} last time): {row['reason']}."
    for cell in sorted(planner.causes[index])[:REASONS_MAX]:
        line += f" Volatile cell {cell + 1} gave other values; tag it not-volatile to reuse its result."
    return [line]


def make_plan(planner: Planner) -> Json:
    state, rows, matches = planner.state.copy(), [], []
    pending: dict[str, str] = {}
    for index in range(len(planner.codes)):
        matches.append(match := planner.match(index, state, pending))
        if isinstance(match, Reuse):
            notes = [f"keeps your changes to {name}" for name in match.files.kept]
            notes += [f"replaces your changes to {name}" for name in match.files.replaced]
            rows.append(make_row(planner, index, "reuse", join_reasons(notes), match.record["seconds"]))
            continue
        row, record = describe_run(planner, index, match, state, pending)
        rows.append(row)
        assume_executed(planner, index, record, state, pending)
    next_run = len(rows)
    for index, match in reversed(list(enumerate(matches))):
        if isinstance(match, Reuse) and (dependent := planner.find_dependent(index, match, next_run)):
            rows[index].update(action=rows[next_run]["action"], reason=dependent)
        if rows[index]["action"] != "reuse":
            next_run = index
    return {"rows": rows, "summary": summarize(rows)}
