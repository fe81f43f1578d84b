"""Describes a plan to people and to programs."""

from __future__ import annotations

from typing import Any

from reitos.autosave.planning.changes import Change, ChangePlan
from reitos.wording import losses
from reitos.wording.messages import message, to_record


def _line(change: Change, width: int) -> str:
    values = change.new
    if change.old:
        values = f"{change.old} -> {change.new}"
    return losses.join([f"  {change.name:{width}}", values, change.note], "   ")


def lines(plan: ChangePlan) -> list[str]:
    """Returns one indented line for each change."""
    width = max((len(change.name) for change in plan.changes), default=0)
    return [_line(change, width) for change in plan.changes]


def as_text(plan: ChangePlan) -> str:
    """Returns the plan as a message."""
    if not plan.changes:
        return message("plan-empty", place=plan.place)
    return losses.join([message("plan", place=plan.place), *lines(plan)])


def as_record(plan: ChangePlan) -> dict[str, Any]:
    """Returns the plan as JSON data."""
    changes = [{"kind": change.kind.value, "name": change.name, "verdict": change.verdict.value,
                "old": change.old, "new": change.new, "note": to_record(change.note)}
               for change in plan.changes]
    return {"version": plan.version, "place": str(plan.place), "changes": changes}
