"""Finds the recorded end of a shorter loop from which a cell can continue, and joins the two parts' records.

A record's `loop_end` describes the cell up to the end of its counted loop (counted_loops.py). It has the
record's fields for results, so the code that reuses a cell also checks and restores it.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from reitos.audit.cache import DamagedObject, Json
from reitos.audit.host import UNKNOWN
from reitos.repeat.counted_loops import CountedLoop
from reitos.repeat.output_files import MustRun
from reitos.repeat.planner import Planner, Reuse
from reitos.repeat.printed_counts import update_lines


@dataclass
class FirstPart:
    """An earlier execution of the running cell, up to the end of its loop."""

    reuse: Reuse
    outputs: list[Json]  # with the new count
    widgets: Json
    appended_to: dict[str, str]  # the present tokens of the files that it appends to

    @property
    def record(self) -> Json:
        """The execution's record, with the fields of its `loop_end` in place."""
        return self.reuse.record


def _has_only_another_count(planner: Planner, record: Json, loop: CountedLoop) -> bool:
    """Returns whether a clean run would pass through the recorded end of the loop, given a higher count.

    That run would find what the recorded one has left behind. A library may then choose another name, or empty
    its folder. So, unlike for reusing a whole cell, no leftover is excused.
    """
    if record["loop_end"].get("claimed") != []:  # an older record does not say
        return False
    changes = planner.find_changes({**record, "own_lookups": {}}, planner.state, {})
    return all(key == f"var:{loop.variable}" for key, _ in changes)


def _load(planner: Planner, whole: Json, loop: CountedLoop, count: int) -> FirstPart | None:
    record = {**whole, **whole["loop_end"], "identities": []}
    try:
        reuse = planner.simulate_reuse(len(planner.done), record, planner.state.copy(), {})
        outputs = json.loads(planner.cache.join(record["outputs"]))
        widgets = json.loads(planner.cache.join(whole["outputs"]))["widgets"]
        planner.cache.verify(name for group in record["groups"] for name in group["pieces"])
    except (MustRun, DamagedObject):
        return None
    if reuse.files.kept:  # a run from the start would overwrite them
        return None
    for (_, template), printed in zip(loop.prints, record["printed"]):
        if printed and not update_lines(outputs, template, printed, record["count"], count):
            return None
    appended = (name for name, entry in reuse.files.writes.items() if "appended_to" in entry)
    tokens = {name: planner.host.file_token(planner.host.absolute(name)) for name in appended}
    return FirstPart(reuse, outputs, widgets, tokens)


def find_first_part(planner: Planner, loop: CountedLoop, key: str, count: int) -> FirstPart | None:
    """Returns the longest execution of the next cell that differs from it only in having a lower count."""
    index = len(planner.done)
    if planner.force or planner.needs_fresh_numbers(index):
        return None
    records = [record for record in planner.find_loop_records(index) if record["loop_end"]["key"] == key]
    for record in sorted(records, key=lambda record: -record["loop_end"]["count"]):
        if record["loop_end"]["count"] < count and _has_only_another_count(planner, record, loop):
            if part := _load(planner, record, loop, count):
                return part
    return None


def join_files(first: FirstPart, later: Json) -> Json:
    """Returns the `files` of both parts together."""
    files = {**first.record["files"], **later}
    for name in first.record["files"].keys() & later.keys():
        old, new = first.record["files"][name], later[name]
        entry = files[name] = {key: new[key] for key in ("token", "pieces", "mode") if key in new}
        entry.update((key, True) for key in ("if_absent", "may_empty") if old.get(key))
        if "appended_to" in new:
            is_stored = old["pieces"] is not None and new["pieces"] is not None
            entry["pieces"] = old["pieces"] + new["pieces"] if is_stored else None
            if "appended_to" in old:
                entry["appended_to"] = first.appended_to.get(name, old["appended_to"])
    return files


def join_inputs(first: FirstPart, later: dict[str, str]) -> dict[str, str]:
    """Returns the `inputs` of both parts together. `later` must have all variables that either has read."""
    inputs = {}
    for key, token in later.items():
        kind, _, name = key.partition(":")
        entry = first.record["files"].get(name) if kind in ("file", "stat") else None
        if entry is None:
            inputs[key] = token
        elif kind == "file" and "appended_to" in entry:  # the later part has also read what was there before
            inputs[key] = first.appended_to.get(name, UNKNOWN)
    inputs.update(item for item in first.record["inputs"].items() if not item[0].startswith("var:"))
    return inputs


def join_random_sources(first: FirstPart, record: Json) -> None:
    """Corrects the record of the later part, to which the restored generators have looked newly seeded."""
    for key in first.record["process"]:
        record["unseeded"].pop(key, None)
    for name in "unseeded", "generators", "stream_origins":
        record[name] = {**record[name], **first.record[name]}
