"""Words the drafted corrections as lines of the plan for continuing.

Code that is still to run is certain. A *late* edit, to a line that the running call or iteration has passed,
needs consent, and its note says what becomes of it. A script or batch notebook also needs consent for an edit
to code that may have run, because its file may hold another experiment by now. A late edit is certain if only
the set-up runs that code, and was seen to build the same values with it. It is refused if neither the set-up
nor a later iteration or call can give it an effect.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from reitos.autosave.continuing.corrections.draft import NEVER, Draft
from reitos.autosave.planning.changes import Change, Kind, Verdict
from reitos.wording.messages import message


@dataclass(frozen=True)
class SetUpResult:
    """What running the set-up again has shown."""

    depth: int  # it has run the lines up to this depth; see running_loops.py
    has_changes: bool


def _is_harmless(text: str, depth: int, set_up: SetUpResult | None) -> bool:
    """Returns whether a late edit was seen to change nothing, and cannot reach the loop either."""
    if set_up is None or set_up.has_changes:
        return False
    return depth == 0 and not text.endswith(".__init__()")  # the loop may create further instances


def _judge_late(text: str, draft: Draft, set_up: SetUpResult | None) -> tuple[Verdict, str]:
    """Returns the verdict and the note for a late edit."""
    depth = draft.late[text]
    if _is_harmless(text, depth, set_up):
        return Verdict.CERTAIN, message("edit-without-effect")
    if set_up and set_up.has_changes and 0 <= depth <= set_up.depth:
        return Verdict.CONFIRM, message("edit-through-set-up")
    if depth > 0:
        return Verdict.CONFIRM, message("edit-from-next-iteration")
    if depth == NEVER or text in draft.callable_again:
        return Verdict.CONFIRM, message("edit-from-next-call")
    return Verdict.REFUSED, message("edit-cannot-apply")


def lines(draft: Draft, set_up: SetUpResult | None, words: tuple[str, ...]) -> list[Change]:
    """Returns one line for each edit. `words` are those of REITOS_CONTINUE that accept all edits."""
    found = [Change(Kind.CODE, name, Verdict.CERTAIN, new="edited") for name in draft.changed]
    for name, own_words in draft.unaccepted.items():
        note = message("edit-may-have-run", what=name)
        found.append(Change(Kind.CODE, name, Verdict.CONFIRM, note=note, words=own_words))
    for text in draft.late:
        verdict, why = _judge_late(text, draft, set_up)
        found.append(Change(Kind.CODE, text, verdict, note=why, words=words))
    for text in draft.constants:
        note = message("value-applies-from-savepoint", statement=text)
        found.append(Change(Kind.CODE, text, Verdict.CONFIRM, note=note, words=words))
    for name, doubt in draft.doubts.items():
        found.append(Change(Kind.CODE, name, Verdict.CONFIRM, note=doubt, words=words))
    for text, setting in draft.library_settings.items():
        note = message("edit-runs-now")
        found.append(Change(Kind.CODE, text, Verdict.CONFIRM, note=note, words=words, apply=setting.apply))
    by_edit = {change.name: change for change in found}  # the last line about an edit counts
    about_values = [replace(change, words=words) for change in draft.overwritten + draft.conversions]
    return [*by_edit.values(), *about_values]
