"""Finds the recorded end of a shorter loop from which a cell can continue, and joins the two parts' records.

A record's `loop_end` describes the cell up to the end of its counted loop (counted_loops.py). It has the
record's fields for results, so the code that reuses a cell also checks and restores it.
"""

from __future__ import annotations

import json
import os
import re
from dataclasses import dataclass

from reitos.audit.cache import DamagedObject, Json
from reitos.audit.host import DIRECTORY, UNKNOWN
from reitos.repeat.counted_loops import CountedLoop
from reitos.repeat.file_audit import FileAudit
from reitos.repeat.output_files import MustRun
from reitos.repeat.planner import Planner, Reuse
from reitos.repeat.printed_counts import update_lines
from reitos.repeat.report import find_previous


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


def _is_spelled_out(name: str, text: str) -> bool:
    """Returns whether a path in the text has this part. A field such as `{epoch}` may stand for a number."""
    pattern = re.escape(name)
    if re.search(r"[^\W\d_]", name):  # bare numbers would match any field
        pattern = re.sub(r"\d+", lambda number: rf"(?:{number[0]}|\{{[^{{}}]*\}})", pattern)
    return re.search(rf"""["'/]{pattern}["'/]""", text) is not None


def has_unnamed_folder(files: FileAudit, cells: list[Json]) -> bool:
    """Returns whether the cell has made a folder whose name the notebook does not spell out.

    A library may have named it after the time or the next free number. A clean run would then make another
    folder, whereas more iterations would overwrite the files in this one.
    """
    text = "\n".join(cell["source"] for cell in cells)
    made = (name for name, size in files.sizes.items() if size is None)
    folders = (name for name in made if files.outputs[name]["token"] == DIRECTORY)
    return not all(_is_spelled_out(os.path.basename(name), text) for name in folders)


def _has_only_another_count(planner: Planner, record: Json, loop: CountedLoop) -> bool:
    return all(key == f"var:{loop.variable}" for key, _ in planner.find_changes(record, planner.state, {}))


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
    codes = {planner.codes[index], find_previous(planner, index).get("code", planner.codes[index])}
    records = [record for code in sorted(codes) for record in planner.cache.records(code)]
    records = [record for record in records if record.get("loop_end", {}).get("key") == key]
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
