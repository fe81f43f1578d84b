"""Describes a plan to people and to programs. docs/internals/formats.md has the JSON."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass
from typing import Any

from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.wording import losses
from reitos.wording.losses import Note, code_of
from reitos.wording.messages import Wording, from_record, message, render, to_record

LINES_MAX = 20
FIELD_CHANGES_MAX = 100  # in a message, which may have to pass from a program to its cell
NAME_WIDTH_MAX = 40  # a longer name gets a line of its own
URGENCY = Verdict.REFUSED, Verdict.CONFIRM, Verdict.CERTAIN


def _most_urgent(changes: list[Change], count: int) -> list[Change]:
    if len(changes) <= count:
        return changes
    return sorted(changes, key=lambda change: URGENCY.index(change.verdict))[:count]


def _printable(text: str) -> str:
    """Returns the text with line breaks and a terminal's control characters escaped."""
    return "".join(letter if letter.isprintable() else repr(letter)[1:-1] for letter in text)


def _line(change: Change, width: int) -> str:
    values = change.new
    if change.old:
        values = f"{change.old} -> {change.new or '(none)'}"
    mark = "!" if change.verdict is Verdict.REFUSED else " "
    name = _printable(change.name)
    if not values and not change.note:
        return f"{mark} {name}"
    if len(change.name) > width:
        name += "\n  " + " " * width
    return losses.join([f"{mark} {name:{width}}", _printable(values), change.note], "   ")


def _lines(changes: list[Change]) -> list[str]:
    shown = _most_urgent(changes, LINES_MAX)
    width = max((len(change.name) for change in shown if len(change.name) <= NAME_WIDTH_MAX), default=0)
    lines = [_line(change, width) for change in shown]
    if len(shown) < len(changes):
        lines.append(message("plan-abridged", count=len(changes) - len(shown)))
    return lines


def _edit_lines(plan: ChangePlan) -> list[str]:
    lines: list[str] = []
    for name, changed in plan.edits.items():
        lines.append(message("plan-changed-lines", name=name))
        lines += (f"  {_printable(line)}" for line in changed)
    return lines


def as_text(plan: ChangePlan) -> str:
    """Returns the plan as a message. A refused change is marked with `!`."""
    if not plan.changes:
        return message("plan-empty", place=plan.place)
    return losses.join([message("plan", place=plan.place), *_lines(plan.changes), *_edit_lines(plan)])


def describe_applied(plan: ChangePlan) -> list[str]:
    """Returns the lines of a notice about the new values and the edited code with which a run continues.

    It has the certain changes too, since nobody has seen their plan. An input shows in the settings that it
    leads to, and a variable without values to show is named by the notice of the merge.
    """
    applied = [change for change in plan.changes if change.kind is Kind.SETTING and change.is_in_effect]
    applied += (change for change in plan.changes if change.kind is Kind.VARIABLE and change.new)
    if not applied:
        return _edit_lines(plan)
    return [message("plan-applied"), *_lines(applied), *_edit_lines(plan)]


def digest(value: object) -> str:
    """Returns a short digest of plain data. Stored acceptances have such digests, so it cannot change."""
    return hashlib.sha256(ascii(value).encode()).hexdigest()[:16]


def identify(plan: ChangePlan) -> str:
    """Returns an ID that differs between plans with other lines."""
    lines = sorted([change.kind.value, change.name, change.verdict.value, change.old, change.new,
                    code_of(change.note) or ""] for change in plan.changes)
    return hashlib.sha256(json.dumps([lines, plan.edits]).encode()).hexdigest()[:12]


def record_change(change: Change) -> dict[str, Any]:
    return {"kind": change.kind.value, "name": change.name, "verdict": change.verdict.value,
            "old": change.old, "new": change.new, "note": to_record(change.note),
            "unavoidable": change.is_unavoidable}


def read_change(record: dict[str, Any]) -> Change:
    """Returns the line that record_change() has described. It can only be shown."""
    return Change(Kind(record["kind"]), record["name"], Verdict(record["verdict"]), record["old"],
                  record["new"], from_record(record["note"]), is_unavoidable=record["unavoidable"])


def _outcome(plan: ChangePlan) -> str:
    if plan.is_blocked:
        return "blocked"
    if plan.has(Verdict.REFUSED):
        return "refused"
    if plan.has(Verdict.CONFIRM):
        return "needs-consent"
    return "continues"


def as_record(plan: ChangePlan) -> dict[str, Any]:
    """Returns the whole plan as JSON data."""
    record = {"outcome": _outcome(plan), "id": identify(plan), "version": plan.version,
              "place": str(plan.place), "changes": list(map(record_change, plan.changes)),
              "edits": plan.edits}
    if plan.has_programs:
        record["reason"] = to_record(message("plan-lacks-programs"))
    return record


def as_field(plan: ChangePlan) -> str:
    """Returns the plan as JSON text of a limited size, for the field `plan` of a message."""
    shown = _most_urgent(plan.changes, FIELD_CHANGES_MAX)
    return json.dumps({**as_record(plan), "changes": list(map(record_change, shown)),
                       "omitted": len(plan.changes) - len(shown)})


def find_field(text: object) -> dict[str, Any] | None:
    """Returns the plan that a message, or any message within it, has from as_field()."""
    if not isinstance(text, Note):
        return None
    if "plan" in text.fields:
        return dict(json.loads(str(text.fields["plan"])))
    for inner in (*text.parts, *text.fields.values()):
        if found := find_field(inner):
            return found
    return None


@dataclass(frozen=True)
class Preview:
    """The result of a dry run."""

    text: str
    record: dict[str, Any]

    @classmethod
    def without_plan(cls, outcome: str, reason: str) -> Preview:
        return cls(reason, {"outcome": outcome, "changes": [], "reason": to_record(reason)})

    def format(self, wording: Wording, as_json: bool) -> str:
        """Returns what the dry run prints."""
        if not as_json:
            return render(self.text, wording)
        record = dict(self.record)
        record["changes"] = [{**change, "note": _reword(change["note"], wording)}
                             for change in record["changes"]]
        if "reason" in record:
            record["reason"] = _reword(record["reason"], wording)
        return json.dumps(record)


def _reword(record: dict[str, Any], wording: Wording) -> dict[str, Any]:
    return to_record(render(from_record(record), wording))
