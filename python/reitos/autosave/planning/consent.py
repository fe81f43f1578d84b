"""Decides whether a run may continue with its plan.

Certain changes need no answer. Any other stops the run before its code runs, and the message names the choices.
The savepoint stays, so the user can then accept the plan, continue as saved, or start over. A dry run always
stops. The ranks of a job pool their plans and answers first, so that all of them go on or none does.

`--apply` accepts the lines that need consent, unless they are newer than the plans that were shown for this
savepoint. Before any plan was shown, it accepts the user's own changes, but no line that continuing as saved
has too. A word of REITOS_CONTINUE accepts only the lines that name it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace

from reitos.autosave.planning import report
from reitos.autosave.planning.changes import Change, ChangePlan, Verdict
from reitos.state.frames import NotResumable
from reitos.wording import losses
from reitos.wording.messages import has_code, message

Gather = Callable[[str, list[str]], list[str]]  # see checks/evidence.py
KEPT_CODES = {"setting-kept", "setting-keeps-file"}


@dataclass(frozen=True)
class Answer:
    """What the user has said about the plan in advance."""

    accepts: bool = False
    shown_id: str = ""  # if set, only the plan with this ID is accepted
    is_shared: bool = False  # with a parent or child, whose plan may be the one that was shown
    is_dry_run: bool = False
    words: Collection[str] = ()  # of REITOS_CONTINUE
    seen: set[str] | None = None  # the digests of the lines that were shown; None if any line is accepted


class PlanStopped(NotResumable):
    """The run has not continued. The message has the plan and the user's choices."""

    def __init__(self, plan: ChangePlan, *advice: str) -> None:
        super().__init__(losses.join([report.as_text(plan), *advice]))
        self.record = report.as_record(plan)
        self.digests = _digest_questions(plan)


def _digest_questions(plan: ChangePlan) -> set[str]:
    """Returns digests of the savepoint's number, of the lines that need consent, and of the edited code."""
    lines: list[object] = [plan.version, *plan.edits.values()]
    for change in plan.changes:
        if has_code(change.note, KEPT_CODES):  # its new value is not used, and may be another time stamp
            lines.append(change.name)
        elif change.verdict is Verdict.CONFIRM:
            # Only the note of an unavoidable line says what it is about, such as which files were replaced.
            lines.append([change.name, change.old, change.new, change.is_unavoidable and str(change.note)])
    return set(map(report.digest, lines))


def apply_words(change: Change, words: Collection[str]) -> Change:
    """Returns the line, as a certain one if it needs consent and one of the user's words gives that."""
    if change.verdict is Verdict.CONFIRM and any(word in words for word in change.words):
        return replace(change, verdict=Verdict.CERTAIN)
    return change


def _pool(plan: ChangePlan, answer: Answer, gather: Gather) -> ChangePlan:
    """Returns a plan to show, which has each change of any rank once. One rank's word counts for all."""
    words = gather("options", list(answer.words))
    own = [json.dumps(report.record_change(apply_words(change, words))) for change in plan.changes]
    records = dict.fromkeys(gather("plan", own))
    return replace(plan, changes=[report.read_change(json.loads(record)) for record in records])


def _describe_choices(plan: ChangePlan, quote: Callable[[str], str]) -> str:
    code = "plan-needs-consent"
    if plan.has(Verdict.REFUSED):
        code = "fork-plan-refused" if plan.is_fork else "plan-refused"
    elif plan.is_blocked or plan.is_fork:
        code = "plan-blocked"
    return message(code, version=plan.version, apply=quote("--apply"), as_saved=quote("--as-saved"),
                   plan=report.as_field(plan), start_over=message("start-cell-over"))


def require(plan: ChangePlan, answer: Answer, gather: Gather, quote: Callable[[str], str]) -> None:
    """Raises PlanStopped unless the run may continue with all of the plan's changes.

    quote(option) returns the command that continues a notebook's cell with that option.
    """
    plan = _pool(plan, answer, gather)
    is_doubtful = plan.has(Verdict.CONFIRM) or plan.has(Verdict.REFUSED)
    if answer.is_dry_run:
        advice: list[str] = []
        if plan.has_programs:
            advice.append(message("plan-lacks-programs"))
        if is_doubtful:
            advice.append(_describe_choices(plan, quote))
        raise PlanStopped(plan, *advice)
    is_other_plan = answer.shown_id not in ("", report.identify(plan))
    if is_other_plan and not answer.is_shared:
        raise PlanStopped(plan, message("plan-outdated"), _describe_choices(plan, quote))
    if not is_doubtful:
        return
    objections = gather("objections", [] if answer.accepts else ["not accepted"])
    if objections or is_other_plan or plan.has(Verdict.REFUSED):
        raise PlanStopped(plan, _describe_choices(plan, quote))
    is_unseen = plan.is_blocked and answer.seen is not None
    if answer.seen:
        is_unseen = not _digest_questions(plan) <= answer.seen
    if gather("unseen lines", ["unseen"] if is_unseen else []):
        raise PlanStopped(plan, message("plan-not-shown"), _describe_choices(plan, quote))
